//! Lets reads take turns if their memory does not suffice for all of them at once (ADR 0083).
//!
//! Nobody knows what a read needs before it runs. So one that is refused memory frees all that it
//! has, waits for a reservation, and starts again.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use storage::StorageError;
use tokio::time::{Instant, timeout_at};

use crate::context::{Budget, QuerySlot, ReadError};
use crate::select::Pipeline;

/// The pauses of a read for which another node has no memory.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Repeats `attempt` until it finds memory, or until the deadline. Returns its result with the
/// memory that this holds.
pub(super) async fn in_turn<T, E: Display, F: Future<Output = Result<T, E>>>(
    pipeline: &Pipeline,
    mut attempt: impl FnMut(Pipeline) -> F,
) -> Result<(T, Arc<Budget>), E> {
    let slot = &pipeline.context.slot;
    let mut pause = PAUSE_MIN;
    loop {
        let began = Instant::now();
        let part = pipeline.part(slot.attempt());
        let budget = part.context.slot.budget.clone();
        let error = match attempt(part).await {
            Ok(found) => return Ok((found, budget)),
            Err(error) if is_out_of_memory(&error) => error,
            Err(error) => return Err(error),
        };
        // The time of the attempt spreads reads of different nodes that have failed together.
        pause = (pause * 2).saturating_add(began.elapsed() / 2).min(PAUSE_MAX);
        // Boxed, as most reads never get here.
        let turn = Box::pin(async {
            QuerySlot::abandon(budget).await;
            slot.await_memory(pause).await;
        });
        let deadline = pipeline.context.deadline;
        if timeout_at(deadline, turn).await.is_err() || Instant::now() >= deadline {
            return Err(error);
        }
    }
}

/// [`in_turn`] for a lookup, whose result is in use until the query ends.
pub(crate) async fn read_in_turn<T, F: Future<Output = Result<T, ReadError>>>(
    pipeline: &Pipeline,
    attempt: impl FnMut(Pipeline) -> F,
) -> Result<T, ReadError> {
    let (found, memory) = in_turn(pipeline, attempt).await?;
    pipeline.context.slot.keep(memory);
    pipeline.context.slot.begin_response();
    Ok(found)
}

/// The engine and other nodes pass on only the text of this error.
fn is_out_of_memory(error: &impl Display) -> bool {
    error.to_string().ends_with(&StorageError::NoMemory.to_string())
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;
    use crate::context::Admission;
    use crate::fakes;

    const MIB: u64 = 1 << 20;
    const SECOND: Duration = Duration::from_secs(1);

    async fn admitted(admission: &Admission, timeout: Duration) -> Pipeline {
        let slot = admission.enter(&None, None, u64::MAX, Vec::new()).await;
        let mut pipeline = fakes::fanout(fakes::sources(1, 1, vec![]), MIB).pipeline().part(slot);
        pipeline.context.deadline = Instant::now() + timeout;
        pipeline
    }

    /// A read that takes one MiB each second.
    async fn read(admission: &Admission, mib: u64, timeout: Duration) -> Result<(), ReadError> {
        let pipeline = admitted(admission, timeout).await;
        let read = read_in_turn(&pipeline, |part| async move {
            for _ in 0..mib {
                part.context.slot.budget.take(MIB)?;
                sleep(SECOND).await;
            }
            Ok(())
        });
        read.await
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_fit_in_turn_all_succeed() {
        let admission = Admission::of_queries(8, 128 * MIB, 1);
        let reads = (0..30).map(|number| read(&admission, 52 - number, 10_000 * SECOND));
        assert!(join_all(reads).await.iter().all(Result::is_ok));
        assert_eq!((admission.slots_used(), admission.shared_bytes_used()), (0, 0));
        let too_large = read(&admission, 53, 10_000 * SECOND).await;
        assert!(matches!(too_large, Err(ReadError::Limit(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_waits_without_its_slot_and_memory_until_its_deadline() {
        let admission = Admission::of_queries(2, 128 * MIB, 1);
        let large = admitted(&admission, SECOND).await;
        large.context.slot.budget.take(large.context.slot.budget.limit()).unwrap();
        let held = admission.shared_bytes_used();
        let beside = async {
            sleep(50 * SECOND).await;
            assert_eq!((admission.slots_used(), admission.shared_bytes_used()), (1, held));
            read(&admission, 16, 20 * SECOND).await
        };
        let (late, small) = tokio::join!(read(&admission, 40, 100 * SECOND), beside);
        assert!(matches!(late, Err(ReadError::Busy(_))) && small.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_another_node_refuses_is_repeated_without_a_reservation() {
        let admission = Admission::of_queries(2, 128 * MIB, 1);
        let mut replies = [Err(StorageError::NoMemory.into()), Ok(())].into_iter();
        let pipeline = admitted(&admission, SECOND).await;
        read_in_turn(&pipeline, |_| std::future::ready(replies.next().unwrap())).await.unwrap();
        assert_eq!(admission.shared_bytes_used(), 0);
    }
}
