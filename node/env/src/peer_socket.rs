//! A socket of another node, which nobody can keep open in silence.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};

/// Bytes with which every HTTP/2 client begins.
const PREFACE_BYTES: usize = 24;

/// A connection that ends unless its client begins to speak HTTP/2 in time. The server's own
/// keep-alive asks silent clients only after that. The permit is one of the port's connections.
pub(super) struct PeerSocket<S> {
    socket: S,
    /// Missing bytes of the preface, and until when they must be there.
    awaited: Option<(usize, Pin<Box<Sleep>>)>,
    _permit: OwnedSemaphorePermit,
}

impl<S> PeerSocket<S> {
    pub(super) fn new(socket: S, limit: Duration, permit: OwnedSemaphorePermit) -> PeerSocket<S> {
        let awaited = Some((PREFACE_BYTES, Box::pin(sleep(limit))));
        PeerSocket { socket, awaited, _permit: permit }
    }
}

impl<S> PeerSocket<S> {
    /// Ends the wait of `polled`, if the preface is late. The server may begin with a write, and
    /// waits then until the socket is ready for it.
    fn in_time<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if let Some((_, deadline)) = &mut self.awaited
            && polled.is_pending()
            && deadline.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeerSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if let Some((missing, _)) = &mut self.awaited {
            *missing = missing.saturating_sub(buffer.filled().len() - before);
        }
        self.awaited.take_if(|(missing, _)| *missing == 0);
        self.in_time(read, cx)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PeerSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.in_time(written, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, buffers);
        self.in_time(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        self.in_time(flushed, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::PeerTls;
    use crate::handshake::Handshake;
    use config::PeerTrust;

    const LIMIT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn silence_ends_a_connection_only_before_the_preface() {
        for (sent, ends) in [(0, true), (PREFACE_BYTES - 1, true), (PREFACE_BYTES, false)] {
            let permits = Arc::new(Semaphore::new(1));
            let permit = permits.clone().try_acquire_owned().unwrap();
            let (mut client, server) = duplex(64);
            let mut server = PeerSocket::new(server, LIMIT, permit);
            client.write_all(&vec![b'x'; sent]).await.unwrap();
            server.read_exact(&mut vec![0; sent]).await.unwrap();
            let silent = tokio::time::timeout(LIMIT * 2, server.read_u8()).await;
            assert_eq!(silent.is_ok_and(|read| read.is_err()), ends, "{sent} bytes");
            drop(server);
            assert_eq!(permits.available_permits(), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_begins_with_a_write_waits_no_longer() {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let (_client, server) = duplex(64);
        let tls = PeerTls::open(PeerTrust::Nobody).unwrap();
        let caller = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut server = PeerSocket::new(Handshake::new(&tls, server, caller), LIMIT, permit);
        let written = tokio::time::timeout(LIMIT * 2, server.write_all(b"x")).await;
        assert_eq!(written.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
