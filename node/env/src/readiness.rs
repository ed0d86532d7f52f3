//! Whether the node may serve.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use storage::head::{Head, MemoryUse};
use tokio::time::Instant;

/// An early cut makes room only until the senders have sent all their series again.
const REFILL_TIME: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub struct Readiness {
    /// Why the node is not ready; `None` if it is.
    reason: RwLock<Option<String>>,
    stopping: AtomicBool,
    closed: AtomicBool,
    head: OnceLock<Weak<Head>>,
    tightness: Mutex<Tightness>,
}

impl Readiness {
    /// Not ready, for this reason.
    pub fn starting(reason: &str) -> Readiness {
        Readiness {
            reason: RwLock::new(Some(reason.to_owned())),
            stopping: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            head: OnceLock::new(),
            tightness: Mutex::default(),
        }
    }

    /// Makes the first readiness depend on the memory of this head, which has just been replayed.
    pub fn watch_head(&self, head: &Arc<Head>) {
        self.head.get_or_init(|| Arc::downgrade(head));
        self.tight_head();
    }

    /// The head's memory, if it has lately been too full for new series.
    pub fn tight_head(&self) -> Option<MemoryUse> {
        let memory = self.head.get()?.upgrade()?.memory();
        self.tightness.lock().observe(memory)
    }

    /// Makes the node unready for good, since it is stopping.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.set_unready("the node is stopping");
    }

    /// Whether [`Readiness::stop`] was called.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Records that the edges have stopped: no more write may begin.
    pub fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    pub fn set_ready(&self) {
        *self.reason.write() = None;
    }

    pub fn set_unready(&self, reason: &str) {
        *self.reason.write() = Some(reason.to_owned());
    }

    /// `Err` with the reason while the node is not ready.
    pub fn check(&self) -> Result<(), String> {
        self.reason.read().clone().map_or(Ok(()), Err)
    }
}

/// When the head was last tight, and its memory when that began.
#[derive(Debug, Default)]
struct Tightness(Option<(Instant, MemoryUse)>);

impl Tightness {
    fn observe(&mut self, memory: MemoryUse) -> Option<MemoryUse> {
        self.0.take_if(|(seen, _)| seen.elapsed() >= REFILL_TIME);
        if memory.is_tight() {
            self.0 = Some((Instant::now(), self.0.map_or(memory, |(_, first)| first)));
        }
        self.0.map(|(_, first)| first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_head_counts_as_tight_until_it_has_stayed_small_for_a_while() {
        let mut tightness = Tightness::default();
        let mut seen = Vec::new();
        for bytes in [50, 120, 50, 91, 50, 50] {
            let memory = tightness.observe(MemoryUse { bytes, bytes_max: 100 });
            seen.push(memory.map_or(0, |it| it.bytes));
            tokio::time::advance(REFILL_TIME * 2 / 5).await;
        }
        assert_eq!(seen, [0, 120, 120, 120, 120, 120]);
        assert_eq!(tightness.observe(MemoryUse { bytes: 50, bytes_max: 100 }), None);
    }
}
