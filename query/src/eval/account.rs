//! The memory that an evaluation holds. The query's budget takes nothing back before the query
//! ends, so the account takes from it only the most that is held at one time.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::error::QueryError;
use crate::queryable::Memory;

/// The account takes at least this much from the budget at once.
const STEP_BYTES: usize = 16 << 10;
/// Larger amounts count as this one, which no budget has, so that sums do not overflow.
const AMOUNT_BYTES_MAX: usize = usize::MAX >> 12;

/// Counts the bytes of one evaluation, on all its threads. Without a budget it counts nothing.
#[derive(Clone, Default)]
pub(super) struct Account(Option<Arc<Balance>>);

struct Balance {
    memory: Arc<dyn Memory>,
    held: AtomicUsize,
    /// Bytes that were taken from `memory`.
    paid: AtomicUsize,
}

/// Bytes that count until this is dropped.
#[derive(Default)]
#[must_use]
pub(super) struct Reservation {
    account: Account,
    bytes: usize,
}

impl Account {
    pub(super) fn new(memory: Option<Arc<dyn Memory>>) -> Account {
        Account(memory.map(|memory| {
            Arc::new(Balance { memory, held: AtomicUsize::new(0), paid: AtomicUsize::new(0) })
        }))
    }

    /// Counts bytes that are about to be allocated. Fails if the budget has no room for them.
    pub(super) fn take(&self, bytes: usize) -> Result<(), QueryError> {
        let Some(balance) = &self.0 else { return Ok(()) };
        let bytes = bytes.min(AMOUNT_BYTES_MAX);
        let held = balance.held.fetch_add(bytes, Relaxed) + bytes;
        let lacking = held.saturating_sub(balance.paid.load(Relaxed));
        if lacking > 0 {
            let more = lacking.max(STEP_BYTES);
            balance.memory.take(more).inspect_err(|_| self.give_back(bytes))?;
            balance.paid.fetch_add(more, Relaxed);
        }
        Ok(())
    }

    /// Stops counting bytes that were taken.
    pub(super) fn give_back(&self, bytes: usize) {
        if let Some(balance) = &self.0 {
            balance.held.fetch_sub(bytes.min(AMOUNT_BYTES_MAX), Relaxed);
        }
    }

    /// Like [`Account::take`], for memory that is freed before the evaluation ends.
    #[inline]
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reservation, QueryError> {
        if bytes == 0 {
            return Ok(Reservation::default());
        }
        self.take(bytes)?;
        Ok(Reservation { account: self.clone(), bytes })
    }

    /// Adds bytes to a reservation.
    #[inline]
    pub(super) fn grow(
        &self,
        reservation: &mut Reservation,
        bytes: usize,
    ) -> Result<(), QueryError> {
        if reservation.bytes == 0 {
            *reservation = self.reserve(bytes)?;
        } else if bytes > 0 {
            self.take(bytes)?;
            reservation.bytes += bytes;
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.give_back(self.bytes);
    }
}
