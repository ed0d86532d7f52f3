//! Listeners and connections of simulated hosts, over turmoil.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster::{Channel, ClusterError, Dial};
use env::server::apps::HttpListener;
use env::{Connection, GrpcListener, Kubernetes, Listen};
use futures::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use tonic::codegen::http::Uri;
use tonic::transport::Endpoint;
use turmoil::net::{TcpListener, TcpStream};

use super::duplication::Duplication;
use super::http::{AckedEpochs, SimulatedHttp};
use super::kubernetes::ApiServer;
use super::links::Links;
use super::socket::Traced;
use crate::trace::SharedTrace;

// As in production.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
const PING_AFTER: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(4);

/// The network as one host sees it.
#[derive(Debug, Clone)]
pub struct Network {
    pub trace: SharedTrace,
    pub duplication: Duplication,
    pub links: Links,
    pub acked_epochs: AckedEpochs,
    pub api_server: ApiServer,
}

impl Dial for Network {
    fn channel(&self, address: &str) -> cluster::Result<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| ClusterError::Options(format!("address {address:?}: {error}")))?;
        let trace = self.trace.clone();
        let links = self.links.clone();
        let name = endpoint.uri().host().unwrap_or_default().to_owned();
        let dial = tower::service_fn(move |uri: Uri| {
            let other = uri.host().and_then(|name| links.host_of(name));
            let other =
                other.and_then(|host| format!("http://{host}:{}", uri.port()?).parse().ok());
            connect(other.unwrap_or(uri), trace.clone())
        });
        let channel = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(dial);
        Ok(self.links.wrap(name, self.duplication.wrap(channel)))
    }
}

pub(super) async fn connect(uri: Uri, trace: SharedTrace) -> io::Result<TokioIo<Traced>> {
    let host = uri.host().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
    let port = uri.port_u16().ok_or(io::ErrorKind::InvalidInput)?;
    let stream = TcpStream::connect((host, port)).await?;
    Ok(TokioIo::new(Traced::new(stream, trace)))
}

/// Binds a port on all addresses of the host.
pub(super) async fn bind(port: u16) -> io::Result<TcpListener> {
    TcpListener::bind((IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)).await
}

#[async_trait]
impl Listen for Network {
    async fn grpc(&self, address: SocketAddr) -> io::Result<GrpcListener> {
        let listener = bind(address.port()).await?;
        let address = listener.local_addr()?;
        let trace = self.trace.clone();
        Ok(GrpcListener {
            address,
            incoming: stream::unfold(
                (listener, trace),
                |(listener, trace): (TcpListener, SharedTrace)| async move {
                    let accepted = listener.accept().await;
                    Some((
                        accepted
                            .map(|(stream, _)| Connection::new(Traced::new(stream, trace.clone()))),
                        (listener, trace),
                    ))
                },
            )
            .boxed(),
        })
    }

    fn kubernetes(&self) -> Result<Arc<dyn Kubernetes>, String> {
        Ok(Arc::new(self.api_server.clone()))
    }

    async fn http(&self, address: SocketAddr) -> io::Result<Arc<dyn HttpListener>> {
        let listener = bind(address.port()).await?;
        Ok(Arc::new(SimulatedHttp::new(listener, self.clone())?))
    }
}
