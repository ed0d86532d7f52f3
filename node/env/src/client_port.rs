//! A gRPC port for clients: TCP, with the TLS of the HTTP ports if they have it.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::{StreamExt, stream};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::os::{PREFACE_TIMEOUT, accept_one};
use super::peer_socket::PeerSocket;
use super::{Connection, GrpcListener, Origin};
use crate::server::socket;

/// A connection before its handshake.
struct Accepted {
    stream: TcpStream,
    address: SocketAddr,
    permit: OwnedSemaphorePermit,
}

/// Listens. Connections over the limit wait until others close.
pub(super) async fn listen(
    address: SocketAddr,
    connections_max: usize,
    tls: Option<ServerConfig>,
) -> io::Result<GrpcListener> {
    let listener = TcpListener::from_std(socket::bind(address)?)?;
    let address = listener.local_addr()?;
    let connections_max = connections_max.clamp(1, Semaphore::MAX_PERMITS);
    let permits = Arc::new(Semaphore::new(connections_max));
    let acceptor = tls.map(|mut tls| {
        tls.alpn_protocols = vec![b"h2".to_vec()];
        TlsAcceptor::from(Arc::new(tls))
    });
    let accepted = stream::unfold((listener, permits), |(listener, permits)| async move {
        // The semaphore is never closed.
        let permit = permits.clone().acquire_owned().await.ok()?;
        let (stream, address) = accept_one(&listener).await;
        Some((Accepted { stream, address, permit }, (listener, permits)))
    });
    // Handshakes run side by side, so that a silent client keeps nobody waiting.
    let opened = accepted.map(move |accepted| accepted.open(acceptor.clone()));
    let incoming = opened.buffer_unordered(connections_max).filter_map(ready).map(Ok);
    Ok(GrpcListener { address, incoming: incoming.boxed() })
}

impl Accepted {
    /// `None` if the handshake fails or takes too long.
    async fn open(self, acceptor: Option<TlsAcceptor>) -> Option<Connection> {
        let Accepted { stream, address, permit } = self;
        let mut origin = Origin { address: Some(address), certificate: None };
        let Some(acceptor) = acceptor else {
            return Some(Connection::of(origin, PeerSocket::new(stream, PREFACE_TIMEOUT, permit)));
        };
        let stream = timeout(PREFACE_TIMEOUT, acceptor.accept(stream)).await.ok()?;
        let stream = stream
            .inspect_err(|error| tracing::debug!(%address, %error, "a TLS handshake failed"))
            .ok()?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        origin.certificate = shown.cloned();
        Some(Connection::of(origin, PeerSocket::new(stream, PREFACE_TIMEOUT, permit)))
    }
}
