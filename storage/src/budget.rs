//! The memory budget of one query.

use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::StorageError;
use crate::series::SeriesChunks;

/// Bytes that a series or chunk counts beside its labels or data.
pub(crate) const ENTRY_BYTES: u64 = 64;
/// A budget takes at least this much at once from the memory that queries share, if there is that
/// much.
const STEP_BYTES: u64 = 1 << 20;

/// Memory that queries share.
pub trait SharedMemory: Debug + Send + Sync {
    /// Takes so many bytes for the query.
    ///
    /// # Errors
    /// It gets no more now.
    fn take(&self, bytes: u64) -> Result<(), StorageError>;

    /// Takes back bytes that the query no longer needs.
    fn give_back(&self, bytes: u64);
}

/// What a part of a budget has taken out of the whole; given back at the end.
#[derive(Debug)]
struct BudgetPart {
    whole: Arc<Budget>,
    taken: Mutex<u64>,
}

impl SharedMemory for BudgetPart {
    fn take(&self, bytes: u64) -> Result<(), StorageError> {
        self.whole.take(bytes)?;
        *self.taken.lock() += bytes;
        Ok(())
    }

    fn give_back(&self, bytes: u64) {
        *self.taken.lock() -= bytes;
        self.whole.give_back(bytes);
    }
}

impl Drop for BudgetPart {
    fn drop(&mut self) {
        self.whole.give_back(*self.taken.lock());
    }
}

/// Bytes that one query may hold, over all its selections and sources. A source takes bytes out of
/// the budget before it allocates them.
#[derive(Debug)]
pub struct Budget {
    limit: u64,
    /// Bytes that do not come out of the shared memory.
    own: u64,
    /// The least that it takes from the shared memory at once.
    step: u64,
    shared: Option<Arc<dyn SharedMemory>>,
    state: Mutex<BudgetState>,
}

#[derive(Debug, Default)]
struct BudgetState {
    used: u64,
    used_max: u64,
    /// Bytes that may be used without taking more from the shared memory.
    granted: u64,
    is_closed: bool,
    has_refused: bool,
}

impl Budget {
    /// A budget of `limit` bytes of its own.
    pub fn new(limit: u64) -> Budget {
        let state = Mutex::new(BudgetState { granted: limit, ..BudgetState::default() });
        Budget { limit, own: limit, step: 0, shared: None, state }
    }

    /// A budget of `limit` bytes. The first `own` of them are there for sure, and the others come
    /// out of the shared memory.
    pub fn sharing(limit: u64, own: u64, shared: Arc<dyn SharedMemory>) -> Budget {
        let state = Mutex::new(BudgetState { granted: own, ..BudgetState::default() });
        Budget { limit, own, step: STEP_BYTES, shared: Some(shared), state }
    }

    /// A part of the budget for work whose memory is free before the query ends.
    pub fn part(self: &Arc<Budget>) -> Budget {
        self.part_within(self.limit)
    }

    /// A part that may take at most `limit` bytes.
    pub fn part_within(self: &Arc<Budget>, limit: u64) -> Budget {
        let limit = limit.min(self.limit);
        let part = BudgetPart { whole: self.clone(), taken: Mutex::new(0) };
        // What the part takes ahead is missing in the whole.
        let step = STEP_BYTES.min(limit / 256);
        Budget { step, ..Budget::sharing(limit, 0, Arc::new(part)) }
    }

    /// A part that takes nothing ahead, so the whole is used as if there were no part.
    pub fn exact_part(self: &Arc<Budget>) -> Budget {
        Budget { step: 0, ..self.part() }
    }

    /// Takes bytes out. They are returned when the budget is dropped.
    ///
    /// # Errors
    /// [`StorageError::OverBudget`] if fewer are left, and [`StorageError::NoMemory`] if other
    /// queries use the shared memory.
    pub fn take(&self, bytes: u64) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let taken = self.take_with(&mut state, bytes);
        state.has_refused |= taken.is_err();
        taken
    }

    fn take_with(&self, state: &mut BudgetState, bytes: u64) -> Result<(), StorageError> {
        let used = state.used.saturating_add(bytes);
        if used > self.limit || state.is_closed {
            return Err(StorageError::OverBudget { limit: self.limit });
        }
        if used > state.granted {
            let lacking = used - state.granted;
            let Some(shared) = &self.shared else { return Err(StorageError::NoMemory) };
            let step = lacking.max(self.step);
            state.granted += match shared.take(step) {
                Ok(()) => step,
                Err(_) => shared.take(lacking).map(|()| lacking)?,
            };
        }
        state.used = used;
        state.used_max = state.used_max.max(used);
        Ok(())
    }

    /// Other queries may use the memory of a part that has ended.
    fn give_back(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.used -= bytes;
        let surplus = state.granted.saturating_sub(state.used.max(self.own));
        if let Some(shared) = self.shared.as_ref().filter(|_| surplus > 0) {
            state.granted -= surplus;
            shared.give_back(surplus);
        }
    }

    /// Whether [`Budget::take`] has ever failed.
    pub fn has_refused(&self) -> bool {
        self.state.lock().has_refused
    }

    /// Refuses all further bytes, so that the sources of a canceled query end soon.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
    }

    pub fn take_series(&self, series: &[SeriesChunks]) -> Result<(), StorageError> {
        self.take(series.iter().map(series_bytes).sum())
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// The most bytes that were in use at one time.
    pub fn peak(&self) -> u64 {
        self.state.lock().used_max
    }

    /// Bytes that are left.
    pub fn left(&self) -> u64 {
        self.limit.saturating_sub(self.state.lock().used)
    }
}

fn series_bytes(series: &SeriesChunks) -> u64 {
    let chunks = series.chunks.iter().map(|chunk| chunk.data.len() as u64 + ENTRY_BYTES);
    series.labels.as_bytes().len() as u64 + ENTRY_BYTES + chunks.sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So many bytes are left.
    #[derive(Debug)]
    struct Shared(Mutex<u64>);

    impl SharedMemory for Shared {
        fn take(&self, bytes: u64) -> Result<(), StorageError> {
            let mut left = self.0.lock();
            *left = left.checked_sub(bytes).ok_or(StorageError::NoMemory)?;
            Ok(())
        }

        fn give_back(&self, bytes: u64) {
            *self.0.lock() += bytes;
        }
    }

    #[test]
    fn other_queries_get_the_memory_of_a_part_that_has_ended() {
        let shared = Arc::new(Shared(Mutex::new(9 * STEP_BYTES)));
        let whole = Arc::new(Budget::sharing(8 * STEP_BYTES, STEP_BYTES, shared.clone()));
        whole.take(2 * STEP_BYTES).unwrap();
        let part = Arc::new(whole.part());
        part.part().take(5 * STEP_BYTES).unwrap();
        assert_eq!(*shared.0.lock(), 8 * STEP_BYTES);
        assert!(part.take(7 * STEP_BYTES).is_err() && part.has_refused());
        part.take(6 * STEP_BYTES).unwrap();
        drop(part);
        assert_eq!(*shared.0.lock(), 8 * STEP_BYTES);
    }

    #[test]
    fn a_part_of_a_budget_is_given_back() {
        let whole = Arc::new(Budget::new(3 * STEP_BYTES));
        for _ in 0..10 {
            let part = whole.part();
            part.take(2 * STEP_BYTES).unwrap();
            assert_eq!(whole.left(), STEP_BYTES);
            let over = part.take(2 * STEP_BYTES);
            assert!(matches!(over, Err(StorageError::OverBudget { .. })), "{over:?}");
        }
        assert_eq!(whole.left(), 3 * STEP_BYTES);
    }

    #[test]
    fn only_what_a_query_needs_beyond_its_own_bytes_is_shared() {
        let shared = Arc::new(Shared(Mutex::new(STEP_BYTES + 100)));
        let budget = Budget::sharing(3 * STEP_BYTES, 1000, shared.clone());
        budget.take(1000).unwrap();
        assert_eq!(*shared.0.lock(), STEP_BYTES + 100);
        budget.take(1).unwrap();
        assert_eq!(*shared.0.lock(), 100, "it takes a whole step");
        budget.take(STEP_BYTES - 1).unwrap();
        budget.take(60).unwrap();
        assert_eq!(*shared.0.lock(), 40, "less than a step was left");
        assert!(matches!(budget.take(41), Err(StorageError::NoMemory)));
        budget.take(40).expect("a refused part is not counted");
        let over = budget.take(2 * STEP_BYTES);
        assert!(matches!(over, Err(StorageError::OverBudget { limit }) if limit == 3 * STEP_BYTES));
    }
}
