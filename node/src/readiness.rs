//! Whether the node may serve.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::RwLock;
use storage::head::{Head, MemoryUse};

/// The readiness that `/-/ready` reports.
#[derive(Debug)]
pub struct Readiness {
    /// Why the node is not ready; `None` if it is.
    reason: RwLock<Option<String>>,
    stopping: AtomicBool,
    closed: AtomicBool,
    head: OnceLock<Weak<Head>>,
    tight_head: OnceLock<MemoryUse>,
}

impl Readiness {
    /// Not ready, for this reason.
    pub fn starting(reason: &str) -> Readiness {
        Readiness {
            reason: RwLock::new(Some(reason.to_owned())),
            stopping: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            head: OnceLock::new(),
            tight_head: OnceLock::new(),
        }
    }

    /// Makes the first readiness depend on the memory of this head, which has just been replayed.
    pub(crate) fn watch_head(&self, head: &Arc<Head>) {
        self.head.get_or_init(|| Arc::downgrade(head));
        self.tight_head();
    }

    /// The head's memory when it was first seen to be too full for new series. An early cut makes
    /// room only until the senders have sent all their series again, so it does not count.
    pub(crate) fn tight_head(&self) -> Option<MemoryUse> {
        let memory = self.head.get()?.upgrade()?.memory();
        if memory.is_tight() {
            self.tight_head.get_or_init(|| memory);
        }
        self.tight_head.get().copied()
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
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Makes the node ready.
    pub fn set_ready(&self) {
        *self.reason.write() = None;
    }

    /// Makes the node unready, for this reason.
    pub fn set_unready(&self, reason: &str) {
        *self.reason.write() = Some(reason.to_owned());
    }

    /// `Err` with the reason while the node is not ready.
    pub fn check(&self) -> Result<(), String> {
        self.reason.read().clone().map_or(Ok(()), Err)
    }
}
