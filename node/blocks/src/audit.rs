//! Compares each list of the bucket with this node's disk. See ADR 0043.
//!
//! Queries skip the bucket for the times that the disks claim to cover. So if the bucket has
//! samples of nodes that this disk should have and lacks, the node gives up its claim to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::Command;
use cluster::state::CustodyChange;
use env::error::NodeError;
use env::run_blocking;
use storage::bucket::Listing;

use super::Blocks;
use super::agreed::{deleted_tenants, leased_ms};

/// What a node remembers from one audit to the next.
#[derive(Default)]
pub struct Audit {
    checked: Arc<Listing>,
    /// Whether the cluster has yet to hear that this disk is an old one.
    must_report: bool,
}

impl Audit {
    /// Checks the current list, if it is new.
    pub async fn advance(&mut self, blocks: &Arc<Blocks>) -> Result<(), NodeError> {
        let now_ms = leased_ms(&blocks.cluster);
        let Some((shipping, now_ms)) = blocks.shipping().zip(now_ms) else { return Ok(()) };
        let listings = shipping.listings();
        if !listings.is_compared() {
            return Ok(());
        }
        let is_after_start = listings.is_after_start();
        let listing = shipping.index().listing();
        let mut since_ms = listing.strays_until_ms();
        if !Arc::ptr_eq(&listing, &self.checked) {
            let lacking_ms = blocks.last_lacking_ms(&listing, &self.checked).await?;
            since_ms = since_ms.max(lacking_ms);
            if lacking_ms.is_some_and(|it| !listings.is_audited() && !blocks.is_gap_known(it)) {
                tracing::error!("this disk is an old copy: it lacks blocks that it has uploaded");
                self.must_report = true;
                // It also lacks what it had not uploaded, which other replicas now upload.
                since_ms = since_ms.max(Some(blocks.cluster.keeping().unshipped(now_ms).to_ms));
            }
        }
        // First, because a later start would not find the disk old again.
        self.must_report = self.must_report && !blocks.report_old_disk(now_ms).await;
        if since_ms > Some(blocks.local.kept_since_ms()) {
            let own = blocks.clone();
            run_blocking(&*blocks.threads, move || own.record_kept_since(since_ms, now_ms))
                .await??;
        }
        self.checked = listing;
        if is_after_start && !self.must_report {
            listings.note_audited();
        }
        Ok(())
    }
}

impl Blocks {
    /// The end of the last block that this node has uploaded and should still have, but lacks.
    async fn last_lacking_ms(
        self: &Arc<Self>,
        listing: &Arc<Listing>,
        checked: &Arc<Listing>,
    ) -> Result<Option<i64>, NodeError> {
        let [listing, checked] = [listing, checked].map(Arc::clone);
        let blocks = self.clone();
        let found = run_blocking(&*self.threads, move || {
            let Blocks { local, cluster, shipping, .. } = &*blocks;
            let mut uploads =
                listing.uploads_of(cluster.node_id(), local.kept_since_ms(), &checked);
            uploads.retain(|block| local.meta(block.ulid).is_none());
            if journal::planted!("disks-are-not-audited") {
                uploads.clear();
            }
            if uploads.is_empty() {
                return None;
            }
            let mut present = BTreeSet::new();
            local.list().iter().for_each(|meta| present.extend(meta.origins()));
            present.extend(blocks.damaged_blocks());
            // The sources of a damaged block may be unknown. It heals by itself.
            uploads.retain(|it| local.damaged_within(it.min_time, it.max_time - 1).is_empty());
            // After the look at the disk: a block is removed only once these two explain that.
            uploads.retain(|block| block.max_time > local.kept_since_ms());
            let deleted = deleted_tenants(&cluster.state());
            let options = shipping.as_ref()?.index().options();
            Listing::last_lacking_ms(&uploads, &present, &deleted, &options)
        });
        found.await
    }

    /// Whether a restore has made queries read the bucket up to this time already.
    fn is_gap_known(&self, end_ms: i64) -> bool {
        let state = self.cluster.state();
        state.ring_with(self.cluster.node_id()).is_none_or(|ring| {
            let all_copies = ring.removed_ms.get(ring.read_copies().saturating_sub(1) as usize);
            all_copies.is_some_and(|removed_ms| *removed_ms >= end_ms - 1)
        })
    }

    /// Returns whether that is done.
    async fn report_old_disk(&self, now_ms: i64) -> bool {
        let cluster = &self.cluster;
        // The disk may be from before the first write, and an unused ring records no loss.
        let ring = cluster.state().ring_with(cluster.node_id()).map(|ring| ring.name.clone());
        if let Some(hashring) = ring
            && cluster.propose(Command::MarkRingUsed { hashring }).await.is_err()
        {
            return false;
        }
        if cluster.has_bucket() {
            return cluster.report_damage().await.is_ok();
        }
        let times = cluster.keeping().unshipped(now_ms);
        let loss = CustodyChange::LoseSamples { node: cluster.node_id(), times };
        cluster.change_custody(loss).await.is_ok()
    }
}
