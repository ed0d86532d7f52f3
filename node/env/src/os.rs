//! The seams in production.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster::kv::{KeyValue, MemoryStore, SledStore};
use cluster::{Channel, ClusterError, Dial, Seed, WallClock};
use config::value::canonical_address;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use journal::Blocking;
use journal::files::{Files, OsFiles, is_shortage};
use proto::HashKey;
use query::Workers;
use tenants::limits_file::Limits;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio_rustls::client::TlsStream;
use tonic::codegen::http::Uri;
use tonic::transport::Endpoint;
use tower::util::BoxCloneSyncService;
use tower::{Service, service_fn};

use super::handshake::Handshake;
use super::hosts::Hosts;
use super::peer_socket::PeerSocket;
use super::{
    ClientTls, Clients, Connection, Env, GrpcListener, Listen, LoadedFiles, PeerTls, StoreAddress,
    Threads,
};
use crate::error::NodeError;
use crate::server::apps::{HttpListener, TcpHttp};
use crate::server::socket;
use crate::threads::spread;

/// Exit status of a process whose thread panicked.
const EXIT_PANIC: i32 = 70;
/// Each of the two HTTP ports may use a quarter of the process' open files. The other half is for
/// the disk, the bucket and other nodes.
const HTTP_PORT_SHARE: usize = 4;
/// Other nodes' connections may use an eighth.
const PEER_PORT_SHARE: usize = 8;
/// Those of `--thanos.address` may use a sixteenth.
const CLIENT_PORT_SHARE: usize = 16;
/// What an operator looks at if nodes do not trust each other.
const TRUST_FLAGS: &str = "compare the files of --cluster.secret-file, or the certificates";
/// Time limit for a caller to begin to speak HTTP/2, the TLS handshake included.
pub(super) const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a connection could not be accepted.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Time limit for connecting to a node whose addresses are known.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// A connection that is idle for so long gets a ping.
const PING_AFTER: Duration = Duration::from_secs(2);
/// Time limit for that ping. A dead connection is thus replaced well within a lease.
const PING_TIMEOUT: Duration = Duration::from_secs(4);
/// Bytes of one answer that a node may send ahead. Acks and heartbeats queue behind them.
const ANSWER_WINDOW_BYTES: u32 = 512 << 10;
/// The same for all answers together. It is so large that answers which nobody reads now never
/// stop the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

pub(super) fn production(
    tls: &PeerTls,
    clients: &Clients,
    limits: Arc<Limits>,
    loaded: watch::Receiver<LoadedFiles>,
) -> Result<Env, NodeError> {
    let handle = tokio::runtime::Handle::try_current()
        .map_err(|error| NodeError::Internal(error.to_string()))?;
    let files_max = raise_open_files_max()
        .map_err(|error| NodeError::Internal(format!("the limit of open files: {error}")))?;
    let seed = rand::random();
    HashKey::set_for_process(seed);
    Ok(Env {
        files: Arc::new(OsFiles),
        key_value: Arc::new(open_sled),
        clock: Arc::new(SystemClock),
        dial: Arc::new(TlsDial {
            tls: tls.clone(),
            hosts: Hosts::of_system(),
            handle: handle.clone(),
        }),
        listen: Arc::new(TcpListen {
            http_connections_max: files_max / HTTP_PORT_SHARE,
            peer_connections_max: files_max / PEER_PORT_SHARE,
            client_connections_max: files_max / CLIENT_PORT_SHARE,
            tls: tls.clone(),
            client_tls: clients.tls.clone(),
        }),
        bucket: None,
        users: clients.users.clone(),
        limits,
        hashrings: Arc::default(),
        otlp: Arc::default(),
        rule_files: Arc::default(),
        alertmanagers: Arc::new(Vec::new()),
        loaded,
        threads: Arc::new(OsThreads { handle }),
        seed,
    })
}

/// If the disk has no space for sled, the cache stays in memory until the next start: all of it can
/// be rebuilt.
fn open_sled(directory: &Path) -> io::Result<Arc<dyn KeyValue>> {
    // Make the directory first: sled's own would be readable by all users of the machine.
    OsFiles.create_dir_durable(directory)?;
    match SledStore::open(directory) {
        Err(error) if is_shortage(&error) => {
            tracing::warn!(%error, "the cluster state is not cached on disk until the next start");
            Ok(Arc::new(MemoryStore::default()))
        }
        opened => Ok(Arc::new(opened?)),
    }
}

#[derive(Debug)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now_ms(&self) -> i64 {
        wall_clock_ms()
    }
}

/// Milliseconds since 1970 by the system's clock.
#[allow(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
pub fn wall_clock_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX))
}

/// Connects over TCP and TLS when a channel is first used.
#[derive(Debug)]
struct TlsDial {
    tls: PeerTls,
    hosts: Arc<Hosts>,
    handle: tokio::runtime::Handle,
}

#[async_trait]
impl Dial for TlsDial {
    async fn resolve(&self, seed: Seed<'_>) -> Result<BTreeSet<String>, String> {
        super::dns::resolve(seed).await
    }

    fn channel(&self, address: &str) -> cluster::Result<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| ClusterError::Options(format!("address {address:?}: {error}")))?;
        let tls = self.tls.clone();
        let hosts = self.hosts.clone();
        // All threads share a channel, so its tasks must not end with an HTTP worker's runtime.
        let _runtime = self.handle.enter();
        let channel = endpoint
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(ANSWER_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .connect_with_connector_lazy(service_fn(move |uri| {
                connect(uri, tls.clone(), hosts.clone())
            }));
        Ok(BoxCloneSyncService::new(channel))
    }
}

type Connected = Result<TokioIo<TlsStream<TcpStream>>, Box<dyn Error + Send + Sync>>;

/// The limit is here and not in tonic, which would report it as another kind of error.
async fn connect(uri: Uri, tls: PeerTls, hosts: Arc<Hosts>) -> Connected {
    let addresses = hosts.addresses(uri.host().unwrap_or_default()).await?;
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect_to(uri, addresses, tls)).await;
    connected.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}

async fn connect_to(uri: Uri, addresses: Vec<SocketAddr>, tls: PeerTls) -> Connected {
    let mut tcp = HttpConnector::new_with_resolver(service_fn(move |_: Name| {
        std::future::ready(io::Result::Ok(addresses.clone().into_iter()))
    }));
    tcp.set_nodelay(true);
    // Names with several addresses share this time.
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let stream = tcp.call(uri).await?.into_inner();
    let (connector, name) = tls.connector();
    let connected = connector.connect(name, stream).await;
    // A node that closes the connection during the handshake may only be on its way down.
    let stream = connected.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("it does not prove that it belongs to this cluster; {TRUST_FLAGS}: {error}"),
        ),
        _ => error,
    })?;
    Ok(TokioIo::new(stream))
}

/// Raises the limit of open files as far as possible and returns it. The default is often 1,024,
/// for the sake of programs that use `select`.
fn raise_open_files_max() -> io::Result<usize> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid for the write.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the pointer is valid for the read.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(usize::try_from(limit.rlim_cur).unwrap_or(usize::MAX))
}

struct TcpListen {
    http_connections_max: usize,
    /// Most connections of the gRPC port.
    peer_connections_max: usize,
    /// Most connections of the port for Thanos.
    client_connections_max: usize,
    tls: PeerTls,
    client_tls: Option<Arc<ClientTls>>,
}

#[async_trait]
impl Listen for TcpListen {
    async fn grpc(&self, address: SocketAddr) -> io::Result<GrpcListener> {
        let listener = tokio::net::TcpListener::from_std(socket::bind(address)?)?;
        let address = listener.local_addr()?;
        let permits =
            Arc::new(Semaphore::new(self.peer_connections_max.min(Semaphore::MAX_PERMITS)));
        let parts = (listener, permits, self.tls.clone());
        let incoming = stream::unfold(parts, |(listener, permits, tls)| async move {
            if permits.available_permits() == 0 {
                tracing::warn!("as many nodes are connected as the limit of open files allows");
            }
            // The semaphore is never closed.
            let permit = permits.clone().acquire_owned().await.ok()?;
            let (stream, caller) = accept_one(&listener).await;
            let stream = Handshake::new(&tls, stream, caller);
            let connection = Connection::new(PeerSocket::new(stream, PREFACE_TIMEOUT, permit));
            Some((Ok(connection), (listener, permits, tls)))
        });
        Ok(GrpcListener { address, incoming: incoming.boxed() })
    }

    async fn client_grpc(&self, address: SocketAddr) -> io::Result<GrpcListener> {
        let tls = self.client_tls.as_ref().map(|tls| tls.server()).transpose();
        let tls = tls.map_err(io::Error::other)?;
        super::client_port::listen(address, self.client_connections_max, tls).await
    }

    fn connect_to_store(&self, store: &StoreAddress, _: &dyn Dial) -> Result<Channel, String> {
        super::outside::channel(store)
    }

    async fn http(&self, address: SocketAddr) -> io::Result<Arc<dyn HttpListener>> {
        let tls = self.client_tls.as_ref().map(|tls| tls.server()).transpose();
        let tls = tls.map_err(io::Error::other)?;
        Ok(Arc::new(TcpHttp::bind(address, self.http_connections_max, tls)?))
    }
}

/// Waits for a connection. Logs errors and retries, since an error would end the server; the usual
/// one, no free file descriptor, is temporary.
pub(super) async fn accept_one(listener: &tokio::net::TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        let accepted = listener.accept().await;
        match accepted.and_then(|accepted| accepted.0.set_nodelay(true).map(|()| accepted)) {
            Ok((stream, caller)) => return (stream, canonical_address(caller)),
            Err(error) => {
                tracing::warn!(%error, "a gRPC connection could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

struct OsThreads {
    handle: tokio::runtime::Handle,
}

impl Threads for OsThreads {
    fn spawn(&self, name: &str, work: BoxFuture<'static, ()>) -> io::Result<()> {
        let label = name.to_owned();
        let handle = self.handle.clone();
        let thread = std::thread::Builder::new().name(name.to_owned());
        let started = thread.spawn(move || {
            let work = std::panic::AssertUnwindSafe(|| handle.block_on(work));
            if std::panic::catch_unwind(work).is_err() {
                // Other tasks would wait for this thread for ever. The next start replays the
                // journal.
                tracing::error!(thread = label, "a thread of the node panicked; the process ends");
                std::process::exit(EXIT_PANIC);
            }
        });
        started.map(|_| ())
    }

    fn blocking(&self) -> Blocking {
        let handle = self.handle.clone();
        Blocking::new(move |work| {
            handle.spawn_blocking(work);
        })
    }

    fn polling(&self) -> Option<Blocking> {
        Some(self.blocking())
    }

    fn lower_priority(&self) {
        // A tenth of a core when another thread wants it, so that a busy node still gets on.
        const NICE: i32 = 10;
        // Elsewhere the call would concern the whole process.
        if cfg!(target_os = "linux") {
            // SAFETY: the call takes no pointer. If it fails, the priority stays.
            unsafe { libc::nice(NICE) };
        }
    }

    fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn cores(&self) -> usize {
        std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
    }

    fn workers(&self) -> Workers {
        Workers { count: self.cores(), spread }
    }
}
