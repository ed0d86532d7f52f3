//! Sums up the blocks that a node reads, so that nodes can compare their lists.

use proto::{SeriesId, TenantName};

use super::{BucketIndex, ListedBlock};

/// The blocks that a node reads, in short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digests {
    /// Equal on nodes that read the same blocks.
    pub all: u64,
    /// The same for the blocks with samples that no node wrote.
    pub imports: u64,
    /// The first and the last time of those.
    pub import_times: Option<(i64, i64)>,
}

impl Digests {
    pub(super) fn add(&mut self, block: &ListedBlock, tenant: &TenantName) {
        let mut digest = (block.ulid.0 >> 64) as u64 ^ block.ulid.0 as u64;
        if !block.has_only_samples_of_nodes() {
            // Its tenant may depend on the adoption.
            digest = SeriesId::of(tenant.as_str().as_bytes(), digest).0 as u64;
            self.imports = self.imports.wrapping_add(digest);
            let (first_ms, last_ms) = self.import_times.unwrap_or((i64::MAX, i64::MIN));
            let own_last_ms = block.max_time.saturating_sub(1);
            self.import_times = Some((first_ms.min(block.min_time), last_ms.max(own_last_ms)));
        }
        self.all = self.all.wrapping_add(digest);
    }

    pub(super) fn add_vanished(&mut self, count: usize) {
        self.all = self.all.wrapping_add(count as u64);
    }
}

impl BucketIndex {
    /// The cluster time of the list, which is 0 without one, and its digests.
    pub fn digests(&self) -> (i64, Digests) {
        let state = self.state.lock();
        (state.listed_ms, state.digests)
    }

    /// Records that a later list has the same blocks.
    pub(crate) fn confirm(&self, listed_ms: i64) {
        self.listed.lock().1 = listed_ms;
        self.state.lock().listed_ms = listed_ms;
    }
}
