//! Serves an app on a TCP port, with or without TLS.

use std::future::ready;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix_http::{HttpService, Protocol};
use actix_service::{IntoServiceFactory, ServiceFactoryExt, map_config};
use actix_tls::accept::rustls_0_23::{Acceptor, TlsStream};
use actix_web::dev::{AppConfig, Extensions, Server, ServiceFactory, fn_service};
use actix_web::rt::net::TcpStream;
use config::value::canonical_address;
use futures::future::LocalBoxFuture;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};

use super::apps::{HEAD_TIMEOUT, HttpApp, HttpListener, HttpServing, Opened};
use super::guard::ClientCertificate;
use super::urls::LenientStream;
use crate::error::NodeError;

/// How long a client gets to close a connection that the server has ended.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an idle connection stays open. If the server closes it first, a request may be on its
/// way. So this is longer than the 600 s of Google's load balancer, which cannot be changed.
const KEEP_ALIVE: Duration = Duration::from_secs(620);

/// Most connections of one worker.
const WORKER_CONNECTIONS_MAX: usize = 25_600;

/// A TCP port, served by actix' worker threads.
pub(crate) struct TcpHttp {
    listener: TcpListener,
    address: SocketAddr,
    connections_max: usize,
    tls: Option<ServerConfig>,
    open: Arc<AtomicUsize>,
    /// The connections that the workers of the last app accept together.
    accepted_max: AtomicUsize,
}

/// Counts a connection as open while it is kept with that connection's data.
struct Counted(Arc<AtomicUsize>);

impl Counted {
    fn new(open: &Arc<AtomicUsize>) -> Counted {
        open.fetch_add(1, Ordering::Relaxed);
        Counted(open.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl TcpHttp {
    /// Listens. Connections over the limit wait until others close.
    pub(crate) fn bind(
        address: SocketAddr,
        connections_max: usize,
        tls: Option<ServerConfig>,
    ) -> std::io::Result<TcpHttp> {
        let listener = super::socket::bind(address)?;
        let address = listener.local_addr()?;
        let accepted_max = AtomicUsize::new(usize::MAX);
        Ok(TcpHttp { listener, address, connections_max, tls, open: Arc::default(), accepted_max })
    }

    fn start(&self, app: HttpApp) -> std::io::Result<Serving> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let workers = app.workers.unwrap_or(cores);
        let connections_max = (self.connections_max / workers).clamp(1, WORKER_CONNECTIONS_MAX);
        self.accepted_max.store(connections_max * workers, Ordering::Relaxed);
        let open = self.open.clone();
        // TLS handshakes at the same time: silent ones must not keep others out.
        actix_tls::accept::max_concurrent_tls_connect(connections_max);
        let server = Server::build()
            .disable_signals()
            // The caller of `stop` has the time limit; actix' own would end requests after 30 s.
            .shutdown_timeout(u64::MAX)
            .workers(workers)
            .max_concurrent_connections(connections_max);
        let stopping = server.graceful_shutdown_signal();
        let stopping = move || {
            let stopping = stopping.clone();
            async move { stopping.notified().await }
        };
        let listener = self.listener.try_clone()?;
        // Senders have plain URLs, and their bodies are not to be copied once more.
        let is_lenient = !app.is_write_port();
        let server = match self.tls.clone() {
            None => server.listen("http", listener, move || {
                fn_service(move |stream: TcpStream| {
                    let peer = set_up(&stream);
                    ready(Ok((LenientStream::new(stream, is_lenient, peer), Protocol::Http1, peer)))
                })
                .and_then(http_service(
                    &app,
                    stopping.clone(),
                    open.clone(),
                    |_| None,
                ))
            })?,
            Some(mut tls) => {
                tls.alpn_protocols.insert(0, b"http/1.1".to_vec());
                server.listen("https", listener, move || {
                    Acceptor::new(tls.clone())
                        .map_err(drop)
                        .map(move |stream: TlsStream<TcpStream>| {
                            let peer = set_up(stream.get_ref().0);
                            (LenientStream::new(stream, is_lenient, peer), Protocol::Http1, peer)
                        })
                        .and_then(http_service(
                            &app,
                            stopping.clone(),
                            open.clone(),
                            certificate_of,
                        ))
                })?
            }
        };
        let server = server.run();
        let handle = server.handle();
        tokio::spawn(server);
        Ok(Serving(handle))
    }
}

/// Sets the options of an accepted connection, and returns the client's address.
fn set_up(stream: &TcpStream) -> Option<SocketAddr> {
    // Else the second part of a response waits 40 ms for the client's delayed ACK.
    stream.set_nodelay(true).ok()?;
    stream.peer_addr().ok().map(canonical_address)
}

/// Serves an app on accepted connections, and closes idle ones when the server is `stopping`.
fn http_service<S, F, W>(
    app: &HttpApp,
    stopping: F,
    open: Arc<AtomicUsize>,
    certificate: fn(&S) -> Option<ClientCertificate>,
) -> impl ServiceFactory<
    (LenientStream<S>, Protocol, Option<SocketAddr>),
    Config = (),
    Response = (),
    Error = (),
    InitError = (),
> + use<S, F, W>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
    F: Fn() -> W + 'static,
    W: Future<Output = ()> + 'static,
{
    let routes = app.build().into_factory().map_err(|error| error.error_response());
    let is_write_port = app.is_write_port();
    HttpService::build()
        .graceful_shutdown_signal(stopping)
        // Else actix does not notice that the client of a query has left.
        .h1_allow_half_closed(is_write_port)
        .keep_alive(KEEP_ALIVE)
        .client_request_timeout(HEAD_TIMEOUT)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        .on_connect_ext(move |stream: &LenientStream<S>, data: &mut Extensions| {
            data.insert(Counted::new(&open));
            if is_write_port {
                data.insert(Opened::now());
            } else {
                data.insert(stream.long_urls());
            }
            if let Some(certificate) = certificate(&stream.inner) {
                data.insert(certificate);
            }
        })
        .finish(map_config(routes, |()| AppConfig::default()))
        .map_err(drop)
}

/// The certificate that a client showed, for the guard.
fn certificate_of(stream: &TlsStream<TcpStream>) -> Option<ClientCertificate> {
    let shown = stream.get_ref().1.peer_certificates()?.first()?;
    Some(ClientCertificate(shown.clone().into_owned()))
}

impl HttpListener for TcpHttp {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn is_full(&self) -> bool {
        self.open.load(Ordering::Relaxed) >= self.accepted_max.load(Ordering::Relaxed)
            || self.listener.try_clone().is_err()
    }

    fn serve(&self, app: HttpApp) -> Result<Box<dyn HttpServing>, NodeError> {
        match self.start(app) {
            Ok(serving) => Ok(Box::new(serving)),
            Err(error) => Err(NodeError::Internal(format!("HTTP at {}: {error}", self.address))),
        }
    }
}

struct Serving(actix_web::dev::ServerHandle);

impl HttpServing for Serving {
    fn stop(&self, graceful: bool) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.0.stop(graceful))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_connections_send_without_delay() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!(set_up(&accepted), client.local_addr().ok());
        assert!(accepted.nodelay().unwrap());
    }
}
