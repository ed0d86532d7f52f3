//! Compaction's worker for the jobs on the disk and in the bucket. It runs one at a time, and
//! erases deleted series from the disk in between.

use blocks::compactor::Rounds;
use blocks::cutoffs::DiskExpiry;
use blocks::jobs::Retries;

use super::Services;
use super::erasure::DiskErasure;
use super::periodic::{Passed, Periodic};

#[derive(Clone)]
pub(super) struct MergeActor(pub Services);

#[derive(Default)]
pub(super) struct MergeState {
    on_disk: Retries,
    in_bucket: Rounds,
    erasure: DiskErasure,
    expiry: DiskExpiry,
}

impl Periodic for MergeActor {
    type State = MergeState;

    async fn pass(&self, state: &mut MergeState) -> Passed {
        let Services { blocks, sync_interval, metrics, .. } = &self.0;
        state.erasure.advance(&self.0).await;
        // The bucket goes first: its jobs read the blocks of the disk while those are there.
        if let Some(compactor) = blocks.compactor() {
            state.in_bucket.run(compactor, *sync_interval, metrics).await;
        }
        blocks.merge_on_disk(&mut state.on_disk, *sync_interval, metrics).await;
        blocks.expire_series_on_disk(&mut state.expiry, *sync_interval, metrics).await;
        Ok(*sync_interval)
    }
}
