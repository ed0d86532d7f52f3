//! Connections to the StoreAPI of servers outside of the cluster.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::tls::{Trust, certificates};
use cluster::Channel;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::Endpoint;
use tower::service_fn;
use tower::util::BoxCloneSyncService;

use super::Socket;

/// Time limit for connecting, with the TLS handshake. The server may be in another region.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Bytes of one response that a server may send ahead, outside of the query's memory.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// So large that responses which nobody reads now never stop the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

#[derive(Clone, Debug)]
pub struct StoreAddress {
    /// `host:port` to connect to.
    pub address: String,
    /// The name that an ingress routes by, and that the certificate must have.
    pub host: String,
    pub tls: Option<Arc<ClientConfig>>,
}

/// TLS settings, with the texts of their files.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreTls {
    /// Without it, the system's authorities count.
    pub ca: Option<String>,
    pub certificate_and_key: Option<[String; 2]>,
    pub skips_verification: bool,
    pub needs_tls13: bool,
}

impl StoreTls {
    pub fn config(&self) -> Result<Arc<ClientConfig>, String> {
        let versions = if self.needs_tls13 { &[&TLS13][..] } else { &[&TLS13, &TLS12] };
        let trust = match &self.ca {
            _ if self.skips_verification => Trust::Any,
            Some(text) => Trust::Only(certificates("ca_file", text)?),
            None => Trust::SystemAnd(Vec::new()),
        };
        let mut config = trust.config(versions, self.certificate_and_key.as_ref())?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

/// A channel that connects when it is first used. It sends no pings: servers in Go hang up on them.
pub(super) fn channel(store: &StoreAddress) -> Result<Channel, String> {
    let scheme = if store.tls.is_some() { "https" } else { "http" };
    let origin = format!("{scheme}://{}", store.host);
    let endpoint = Endpoint::from_shared(format!("http://{}", store.address));
    let store = store.clone();
    let channel = endpoint
        .map_err(|error| error.to_string())?
        .origin(origin.parse().map_err(|_| format!("{origin} is no valid address"))?)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .connect_with_connector_lazy(service_fn(move |_| connect(store.clone())));
    Ok(BoxCloneSyncService::new(channel))
}

type Connected = Result<TokioIo<Box<dyn Socket>>, Box<dyn Error + Send + Sync>>;

async fn connect(store: StoreAddress) -> Connected {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, async {
        let stream = TcpStream::connect(&store.address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = store.tls else { return Ok(TokioIo::new(Box::new(stream) as _)) };
        let name = ServerName::try_from(store.host.trim_matches(['[', ']']).to_owned())?;
        Ok(TokioIo::new(Box::new(TlsConnector::from(tls).connect(name, stream).await?) as _))
    });
    connected.await.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}
