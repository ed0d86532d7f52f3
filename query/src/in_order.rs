//! Computes numbered items on several threads and takes their results in order, so that the outcome
//! is the same for any number of threads.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// How many items each thread may compute before the next one is taken.
const AHEAD_PER_WORKER: usize = 4;

/// Runs `lead` on this thread and `help` on `helpers` others, and returns when all have ended.
pub type Spread = fn(helpers: usize, help: &(dyn Fn() + Sync), lead: &mut dyn FnMut());

/// The threads that one computation may use.
#[derive(Clone, Copy, Debug)]
pub struct Workers {
    /// Their number, including the thread of the caller.
    pub count: usize,
    /// Runs the others. It may run fewer; then the work only takes longer.
    pub spread: Spread,
}

impl Workers {
    /// Only the thread of the caller.
    pub fn one() -> Workers {
        Workers { count: 1, spread: |_, _, lead| lead() }
    }

    /// Two threads, and another one for each `per_thread` of `work`. Starting a thread costs about
    /// as much as a small query, so `per_thread` should stand for a millisecond or more.
    #[must_use]
    pub fn sized(self, work: usize, per_thread: usize) -> Workers {
        Workers { count: self.count.min(2 + work / per_thread.max(1)), ..self }
    }
}

/// Computes the items `0..count` on several threads and calls `take` with each result, in order and
/// on the thread of the caller. The first error ends the work.
pub fn in_order<T: Send, E>(
    workers: Workers,
    count: usize,
    compute: &(dyn Fn(usize) -> T + Sync),
    take: &mut dyn FnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    let threads = workers.count.min(count);
    if threads < 2 {
        return (0..count).try_for_each(|item| take(compute(item)));
    }
    let ahead = AHEAD_PER_WORKER * threads;
    let board = Mutex::new(Board {
        next: 0,
        taken: 0,
        ready: BTreeMap::new(),
        ended: false,
        lead_waits: false,
        helpers_waiting: 0,
    });
    let work =
        Work { count, ahead, compute, board, has_next: Condvar::new(), has_room: Condvar::new() };
    let mut outcome = Ok(());
    (workers.spread)(threads - 1, &|| work.help(), &mut || outcome = work.lead(take));
    outcome
}

struct Board<T> {
    next: usize,
    /// Number of results that were taken.
    taken: usize,
    /// Results that were not taken yet.
    ready: BTreeMap<usize, T>,
    /// Set by an error, a panic, or the last item.
    ended: bool,
    /// Nobody is woken in vain: that costs a system call, which is more than a small item.
    lead_waits: bool,
    helpers_waiting: usize,
}

struct Work<'w, T> {
    count: usize,
    /// How many items may be computed before the next one is taken.
    ahead: usize,
    compute: &'w (dyn Fn(usize) -> T + Sync),
    board: Mutex<Board<T>>,
    /// Wakes the leading thread.
    has_next: Condvar,
    /// Wakes helpers.
    has_room: Condvar,
}

/// Ends the work when it is dropped, also by a panic, so that no thread waits forever.
struct EndOnDrop<'w, T>(&'w Work<'w, T>);

impl<T> Drop for EndOnDrop<'_, T> {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.has_next.notify_all();
        self.0.has_room.notify_all();
    }
}

impl<T> Work<'_, T> {
    fn lock(&self) -> MutexGuard<'_, Board<T>> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the next item to compute, unless the threads are too far ahead.
    fn claim(&self, board: &mut Board<T>) -> Option<usize> {
        let item = board.next;
        if item >= self.count.min(board.taken + self.ahead) {
            return None;
        }
        board.next += 1;
        Some(item)
    }

    fn compute<'b>(
        &'b self,
        item: usize,
        board: MutexGuard<'b, Board<T>>,
    ) -> MutexGuard<'b, Board<T>> {
        drop(board);
        let result = (self.compute)(item);
        let mut board = self.lock();
        board.ready.insert(item, result);
        if board.lead_waits && item == board.taken {
            self.has_next.notify_one();
        }
        board
    }

    /// Computes items until there are no more.
    fn help(&self) {
        let end_on_panic = EndOnDrop(self);
        let mut board = self.lock();
        while !board.ended && board.next < self.count {
            board = match self.claim(&mut board) {
                Some(item) => self.compute(item, board),
                None => {
                    board.helpers_waiting += 1;
                    board = self.has_room.wait(board).unwrap_or_else(PoisonError::into_inner);
                    board.helpers_waiting -= 1;
                    board
                }
            };
        }
        drop(board);
        // Other threads may still compute items, which `lead` has to take.
        std::mem::forget(end_on_panic);
    }

    /// Takes the results in order. While the next one is missing, it computes items itself.
    fn lead<E>(&self, take: &mut dyn FnMut(T) -> Result<(), E>) -> Result<(), E> {
        let _end = EndOnDrop(self);
        let mut board = self.lock();
        while board.taken < self.count {
            let next = board.taken;
            if let Some(result) = board.ready.remove(&next) {
                board.taken += 1;
                // A helper that waits is ahead. It goes on when it can compute several items.
                let is_wanted = board.next < self.count.min(board.taken + self.ahead / 2);
                if is_wanted && board.helpers_waiting > 0 {
                    self.has_room.notify_one();
                }
                drop(board);
                take(result)?;
                board = self.lock();
            } else if board.ended {
                // A helper panicked. `Spread` waits for its thread and passes the panic on.
                return Ok(());
            } else if let Some(item) = self.claim(&mut board) {
                board = self.compute(item, board);
            } else {
                board.lead_waits = true;
                board = self.has_next.wait(board).unwrap_or_else(PoisonError::into_inner);
                board.lead_waits = false;
            }
        }
        drop(board);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn threads(count: usize) -> Workers {
        Workers { count, spread }
    }

    fn spread(helpers: usize, help: &(dyn Fn() + Sync), lead: &mut dyn FnMut()) {
        std::thread::scope(|scope| {
            (0..helpers).for_each(|_| drop(scope.spawn(help)));
            lead();
        });
    }

    #[test]
    fn results_come_in_order_for_any_number_of_threads() {
        for workers in [0, 1, 2, 3, 9] {
            let mut seen = Vec::new();
            let ended = in_order(threads(workers), 100, &|item| item * item, &mut |square| {
                seen.push(square);
                Ok::<(), ()>(())
            });
            assert_eq!(ended, Ok(()));
            assert_eq!(seen, (0..100).map(|i| i * i).collect::<Vec<_>>(), "{workers} workers");
        }
    }

    #[test]
    fn threads_follow_the_work_and_not_the_machine() {
        let counts = [0, 99, 100, 1_000, 1_000_000].map(|work| threads(64).sized(work, 100).count);
        assert_eq!(counts, [2, 2, 3, 12, 64]);
        assert_eq!(threads(1).sized(1_000, 100).count, 1);
    }

    #[test]
    fn an_error_ends_the_work() {
        for workers in [1, 4] {
            let mut seen = 0;
            let ended = in_order(threads(workers), 1000, &|item| item, &mut |item| {
                seen += 1;
                if item == 7 { Err(item) } else { Ok(()) }
            });
            assert_eq!((ended, seen), (Err(7), 8));
        }
    }
}
