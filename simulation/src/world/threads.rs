//! The threads of a host: tasks that a slow disk can delay.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use env::Threads;
use futures::future::BoxFuture;
use journal::Blocking;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// The delay of each turn of a host's disk work. Clones share it.
#[derive(Clone, Debug)]
pub struct Slowness {
    /// Least delay: the disk without faults.
    base: Duration,
    /// Least delay while a process starts: nothing is in the page cache.
    cold: Duration,
    is_cold: Arc<AtomicBool>,
    /// Set by faults.
    delay: Arc<Mutex<Duration>>,
}

impl Slowness {
    pub fn new(base: Duration, cold: Duration) -> Slowness {
        Slowness { base, cold, is_cold: Arc::default(), delay: Arc::default() }
    }

    /// Sets whether a process is starting.
    pub fn set_starting(&self, is_starting: bool) {
        self.is_cold.store(is_starting, Ordering::Relaxed);
    }

    /// Delays every later turn.
    pub fn set(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    fn get(&self) -> Duration {
        let cold = if self.is_cold.load(Ordering::Relaxed) { self.cold } else { Duration::ZERO };
        self.base.max(cold).max(*self.delay.lock())
    }
}

/// Threads as tasks of the host's runtime.
pub struct Tasks {
    pub cores: usize,
    pub slowness: Slowness,
}

impl Threads for Tasks {
    fn spawn(&self, name: &str, work: BoxFuture<'static, ()>) -> std::io::Result<()> {
        // Only the journal's driver writes to the disk.
        if name == "journal" {
            tokio::spawn(Paced { work, slowness: self.slowness.clone(), pause: None });
        } else {
            tokio::spawn(work);
        }
        Ok(())
    }

    fn blocking(&self) -> Blocking {
        let slowness = self.slowness.clone();
        Blocking::new(move |work| {
            let delay = slowness.get();
            if delay.is_zero() {
                return work();
            }
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                work();
            });
        })
    }

    fn cores(&self) -> usize {
        self.cores
    }
}

/// Work whose turns a slow disk delays.
struct Paced {
    work: BoxFuture<'static, ()>,
    slowness: Slowness,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Future for Paced {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let delay = self.slowness.get();
        if self.pause.is_none() && !delay.is_zero() {
            self.pause = Some(Box::pin(sleep_until(Instant::now() + delay)));
        }
        if let Some(pause) = &mut self.pause {
            if pause.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            self.pause = None;
        }
        self.work.as_mut().poll(cx)
    }
}
