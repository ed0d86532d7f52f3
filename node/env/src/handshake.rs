//! An accepted connection whose TLS handshake happens while it is first used, so that a slow caller
//! keeps nobody else waiting.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::Accept;
use tokio_rustls::server::TlsStream;

use super::PeerTls;

pub(super) enum Handshake<S> {
    Begun(Accept<S>, SocketAddr, PeerTls),
    Done(TlsStream<S>),
    Failed,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Handshake<S> {
    pub(super) fn new(tls: &PeerTls, socket: S, caller: SocketAddr) -> Handshake<S> {
        Handshake::Begun(tls.acceptor().accept(socket), caller, tls.clone())
    }

    /// The connection once the handshake is done.
    fn poll_stream(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<S>>>> {
        if let Handshake::Begun(accept, caller, tls) = self {
            match ready!(Pin::new(accept).poll(cx)) {
                Ok(stream) => *self = Handshake::Done(stream),
                Err(error) => {
                    tls.tell_refused(*caller, &error);
                    *self = Handshake::Failed;
                    return Poll::Ready(Err(error));
                }
            }
        }
        match self {
            Handshake::Done(stream) => Poll::Ready(Ok(Pin::new(stream))),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Handshake<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(cx))?.poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Handshake<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx))?.poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Handshake::Done(stream) => Pin::new(stream).poll_shutdown(cx),
            Handshake::Begun(..) | Handshake::Failed => Poll::Ready(Ok(())),
        }
    }
}
