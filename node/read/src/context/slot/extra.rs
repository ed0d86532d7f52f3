//! The memory of a read beyond what comes with its slot.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use storage::{SharedMemory, StorageError};
use tenants::fair_budget::{FairBudget, Held, Payer};

/// A read may exceed its tenant's share by so much to write its response. Otherwise it could fail
/// just before it frees all its memory.
const GRACE_BYTES_MAX: u64 = 2 << 20;

/// A read's part of the memory that all reads share.
#[derive(Debug)]
pub struct Extra {
    shared: Arc<FairBudget>,
    payer: Payer,
    /// Memory that comes with the slot.
    own_bytes: u64,
    state: Mutex<ExtraMemoryState>,
}

#[derive(Debug, Default)]
struct ExtraMemoryState {
    held: Option<Held>,
    /// What the read uses of `held`.
    used: u64,
    /// What it holds even while it uses less, because it has waited for that.
    reserved: u64,
    /// What it may still take beyond its tenant's share.
    grace: u64,
    was_refused: bool,
    /// Whether what it holds is for the response, which outlives the pieces of the query.
    is_for_response: bool,
}

impl ExtraMemoryState {
    fn held_bytes(&self) -> u64 {
        self.held.as_ref().map_or(0, Held::amount)
    }

    fn add(&mut self, more: Held) {
        match &mut self.held {
            Some(held) => held.join(more),
            None => self.held = Some(more),
        }
    }

    fn release_surplus(&mut self) {
        let needed = self.used.max(self.reserved);
        self.held.iter_mut().for_each(|held| held.shrink_to(needed));
    }
}

/// What a read reserves after an attempt that was refused at `peak` bytes. Doubling ends in a few
/// attempts, and lets reads that need only a part of the memory run at the same time.
fn next_reservation(reserved: u64, peak: u64, most: u64) -> u64 {
    reserved.max(peak).saturating_mul(2).clamp(most / 8, most)
}

impl Extra {
    pub fn new(shared: Arc<FairBudget>, payer: Payer, own_bytes: u64) -> Extra {
        Extra { shared, payer, own_bytes, state: Mutex::default() }
    }

    /// Uses exactly so many bytes from now on; `false` if it gets no more now.
    fn resize(&self, state: &mut ExtraMemoryState, bytes: u64) -> bool {
        let lacking = bytes.saturating_sub(state.held_bytes());
        if lacking > 0 {
            let mut more = self.shared.try_take(&self.payer, lacking);
            if more.is_none() && lacking <= state.grace {
                more = self.shared.try_take_free(&self.payer, lacking);
                state.grace -= more.as_ref().map_or(0, Held::amount);
            }
            let Some(more) = more else { return false };
            state.add(more);
        }
        state.used = bytes;
        if lacking == 0 && state.held_bytes() > bytes.max(state.reserved) {
            state.release_surplus();
        }
        true
    }

    pub(super) fn begin_attempt(&self) {
        let mut state = self.state.lock();
        state.grace = 0;
        state.was_refused = false;
    }

    pub(super) fn begin_response(&self) {
        self.state.lock().grace = GRACE_BYTES_MAX.min(self.shared.total() / 8);
    }

    /// Holds only the bytes of a response from now on; `false` if it does not get them.
    pub(super) fn keep_for_response(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.is_for_response = true;
        state.reserved = 0;
        state.grace = 0;
        self.resize(&mut state, bytes)
    }

    /// Gives up the reservation of an attempt that has failed, and waits for that of the next one.
    /// A read that waits holds nothing, so reads cannot wait for each other in a circle.
    pub(super) async fn reserve(&self, peak: u64, limit: u64, pause: Duration) {
        let (before, was_refused) = self.release();
        let [peak, most] = [peak, limit].map(|bytes| bytes.saturating_sub(self.own_bytes));
        // If another node has refused, a larger reservation would only keep out that node's reads.
        let wanted = if was_refused { next_reservation(before, peak, most) } else { before };
        if wanted <= before {
            tokio::time::sleep(pause).await;
        }
        if wanted > 0 {
            let reserved = self.shared.take(&self.payer, wanted).await;
            let mut state = self.state.lock();
            state.reserved = reserved.amount();
            state.add(reserved);
            state.release_surplus();
        }
    }

    /// Returns what was reserved, and whether the attempt has asked for more in vain.
    fn release(&self) -> (u64, bool) {
        let mut state = self.state.lock();
        let reserved = std::mem::take(&mut state.reserved);
        state.release_surplus();
        (reserved, state.was_refused)
    }
}

impl SharedMemory for Extra {
    fn take(&self, bytes: u64) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let used = state.used.saturating_add(bytes);
        let is_taken = self.resize(&mut state, used);
        state.was_refused |= !is_taken;
        is_taken.then_some(()).ok_or(StorageError::NoMemory)
    }

    fn give_back(&self, bytes: u64) {
        let mut state = self.state.lock();
        if !state.is_for_response {
            state.used = state.used.saturating_sub(bytes);
            state.release_surplus();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_doubles_up_to_the_limit_of_the_read() {
        for (reserved, peak, next) in [(0, 0, 100), (0, 150, 300), (300, 310, 620), (620, 0, 800)] {
            assert_eq!(next_reservation(reserved, peak, 800), next);
        }
    }

    #[test]
    fn only_a_response_exceeds_the_share_of_its_tenant() {
        let extra = Extra::new(FairBudget::with_reserve(800), None, 0);
        extra.take(600).unwrap();
        assert!(extra.take(1).is_err());
        extra.begin_response();
        assert!(extra.take(100).is_ok() && extra.take(1).is_err());
    }
}
