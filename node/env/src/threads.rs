//! The seam for threads and blocking work, and the metering of CPU time.

use std::time::Duration;

use futures::future::BoxFuture;
use journal::Blocking;
use query::Workers;

use crate::error::NodeError;

mod cpu;

pub(crate) use cpu::spread;
pub use cpu::{CpuTime, give_way, giving_way, metered};

/// Starts threads and runs blocking work.
pub trait Threads: Send + Sync {
    /// Runs work on a thread of its own (under simulation: a task) for as long as the node lives.
    /// The work may block between its awaits.
    fn spawn(&self, name: &str, work: BoxFuture<'static, ()>) -> std::io::Result<()>;
    /// Where work goes that blocks for a while.
    fn blocking(&self) -> Blocking;
    /// Where a future is polled that computes for long. Under simulation its own task does that, as
    /// no time passes meanwhile.
    fn polling(&self) -> Option<Blocking> {
        None
    }
    /// Pauses the calling thread, which does blocking work. Under simulation this returns at once,
    /// as no time passes during blocking work.
    fn pause(&self, _time: Duration) {}
    /// Lets other threads go first whenever they compete with the calling one, from now on.
    fn lower_priority(&self) {}
    /// How many threads can run at once.
    fn cores(&self) -> usize;
    /// Threads for one computation, whose result does not depend on their number. Under simulation
    /// only the caller's own.
    fn workers(&self) -> Workers {
        Workers::one()
    }
}

/// Runs a computation that blocks and waits for it without blocking.
pub async fn run_blocking<T: Send + 'static>(
    threads: &dyn Threads,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NodeError> {
    let result = threads.blocking().run(work).await;
    result.ok_or_else(|| NodeError::Internal("blocking work ended without a result".to_owned()))
}
