//! Finds the blocks in the bucket that have series past their retention rule. Each node searches
//! only those that it would rewrite itself, so nothing has to be reported.

use std::collections::BTreeMap;

use proto::tombstones::Tombstone;
use storage::StorageError;
use storage::bucket::compaction::Job;
use storage::bucket::remnants::Obstacle;
use tokio::time::Instant;
use ulid::Ulid;

use super::Compactor;
use crate::agreed::leased_ms;
use crate::expired::ExpiredSeries;
use crate::jobs::ROUND_MAX;
use crate::permit::EraseExpired;

impl Compactor {
    /// After a restore or an adoption, the rules meet blocks that they have not hidden for long.
    fn may_erase_expired(&self) -> bool {
        self.cluster.state().has_cutoffs()
            && self.shipping.listings().custody().check::<EraseExpired>().is_ok()
            && leased_ms(&self.cluster)
                .is_some_and(|now_ms| self.delay_of_marks_ms(self.guarded_ms(now_ms)) < i64::MAX)
    }

    pub(super) async fn search_expired(&self, searched: &mut ExpiredSeries) {
        let may_erase = self.may_erase_expired();
        let found = if may_erase { self.with_expired(searched).await } else { BTreeMap::new() };
        self.last_round.lock().with_expired = found;
    }

    async fn with_expired(&self, searched: &mut ExpiredSeries) -> BTreeMap<Ulid, i64> {
        let state = self.cluster.state();
        let index = self.shipping.index();
        let listing = index.listing();
        let options = index.options();
        searched.keep(&listing.ulids().collect());
        let began = Instant::now();
        let (rules, _) = self.limits.retention_rules();
        let checksum = self.retention_checksum();
        let mut found = BTreeMap::new();
        for (block, tenant) in Vec::from_iter(listing.blocks_with_tenants(&options)) {
            let Some(tenant) = tenant.filter(|_| began.elapsed() < ROUND_MAX) else { continue };
            let times_ms = block.times_ms();
            let cutoffs = Vec::from_iter(state.final_cutoffs(
                tenant.as_str(),
                times_ms.end,
                &rules,
                checksum,
            ));
            if cutoffs.is_empty()
                || block.obstacle(state.settings.owns_foreign, false) != Obstacle::NotRewritten
                || !self.is_own(tenant.as_str(), times_ms.start)
            {
                continue;
            }
            let search = async {
                let matching = index.deletions_in(block, &cutoffs).await?;
                Ok::<_, StorageError>(matching.is_some_and(|rules| !rules.is_empty()))
            };
            match searched.find(block.ulid, &cutoffs, search).await {
                Ok(has_expired) => found.extend(has_expired.then_some((block.ulid, times_ms.end))),
                Err(error) => {
                    tracing::warn!(%error, "the search for expired series goes on later");
                    break;
                }
            }
        }
        found
    }

    /// Only a rewrite erases expired series, because only that compares what it keeps.
    pub(super) fn cutoffs_of(&self, job: &Job) -> Vec<Tombstone> {
        let max_time = self.last_round.lock().with_expired.get(&job.blocks[0]).copied();
        let max_time = max_time.filter(|_| job.kind() == "erase" && self.may_erase_expired());
        let Some(max_time) = max_time else { return Vec::new() };
        let (rules, _) = self.limits.retention_rules();
        let checksum = self.retention_checksum();
        self.cluster
            .state()
            .final_cutoffs(&job.tenant, max_time, &rules, checksum)
            .cloned()
            .collect()
    }
}
