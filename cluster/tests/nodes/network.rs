//! A network in memory. Sockets would let the paused clock advance while bytes are on their way.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cluster::{Channel, ClusterError, Dial};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, Sleep, sleep};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Endpoint;

const BUFFER_BYTES: usize = 64 << 10;

thread_local! {
    // All nodes of a test run on its thread.
    static LISTENERS: RefCell<BTreeMap<String, UnboundedSender<Result<DuplexStream>>>> =
        RefCell::default();
    static BYTE_TIME: Cell<Duration> = Cell::default();
}

/// From now on, callers send at this rate on each connection.
pub fn limit_rate(bytes_per_s: u32) {
    BYTE_TIME.set(Duration::from_secs(1) / bytes_per_s);
}

pub struct Listener {
    pub address: String,
    pub incoming: UnboundedReceiverStream<Result<DuplexStream>>,
}

/// Listens on an address that no node has had before.
pub fn listen() -> Listener {
    let (sender, incoming) = unbounded_channel();
    LISTENERS.with_borrow_mut(|listeners| {
        let address = format!("host-{}:10901", listeners.len());
        listeners.insert(address.clone(), sender);
        Listener { address, incoming: incoming.into() }
    })
}

/// Addresses that no node can reach at the moment.
#[derive(Clone, Debug, Default)]
pub struct Cut(Arc<Mutex<Vec<String>>>);

impl Cut {
    /// Cuts off these addresses and no others.
    pub fn set(&self, addresses: &[&str]) {
        *self.0.lock() = addresses.iter().map(|a| (*a).to_owned()).collect();
    }

    fn contains(&self, address: &str) -> bool {
        self.0.lock().iter().any(|a| a == address)
    }
}

/// Dials for the node at `me`.
#[derive(Debug, Default)]
pub struct Dialer {
    pub me: String,
    pub cut: Cut,
}

impl Dial for Dialer {
    fn channel(&self, address: &str) -> cluster::Result<Channel> {
        let endpoint = Endpoint::new(format!("http://{address}"))
            .map_err(|e| ClusterError::Options(e.to_string()))?;
        let link = Link { from: self.me.clone(), to: address.to_owned(), cut: self.cut.clone() };
        let connector = tower::service_fn(move |_| std::future::ready(link.clone().connect()));
        Ok(Channel::new(endpoint.connect_with_connector_lazy(connector)))
    }
}

#[derive(Clone)]
struct Link {
    from: String,
    to: String,
    cut: Cut,
}

impl Link {
    fn check(&self) -> Result<()> {
        match self.cut.contains(&self.from) || self.cut.contains(&self.to) {
            true => Err(ErrorKind::ConnectionReset.into()),
            false => Ok(()),
        }
    }

    fn connect(self) -> Result<TokioIo<Connection>> {
        self.check()?;
        let (stream, accepted) = tokio::io::duplex(BUFFER_BYTES);
        let sent = LISTENERS.with_borrow(|all| all.get(&self.to)?.send(Ok(accepted)).ok());
        sent.ok_or_else(|| Error::from(ErrorKind::ConnectionRefused))?;
        Ok(TokioIo::new(Connection { stream, link: self, busy: Box::pin(sleep(Duration::ZERO)) }))
    }
}

/// A stream that breaks when one of its ends is cut off.
struct Connection {
    stream: DuplexStream,
    link: Link,
    busy: Pin<Box<Sleep>>,
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        Poll::Ready(self.link.check())
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        self.link.check()?;
        if Instant::now() < self.busy.deadline() {
            ready!(self.busy.as_mut().poll(cx));
        }
        let count = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.busy.as_mut().reset(Instant::now() + BYTE_TIME.get() * count as u32);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
