//! Sums up the blocks of a list for [`crate::survey`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proto::TenantName;

use super::{Retention, Retentions};
use crate::block::ReadOptions;
use crate::bucket::compaction::{Erasure, Job, Rules, Work, plan_jobs};
use crate::bucket::listing::{ListedBlock, Listing};
use crate::bucket::marks::Reason;
use crate::bucket::origin::Origin;
use crate::bucket::{DeletedTenants, RemovalRules};
use crate::survey::{
    Amount, Confirmable, ExpiredBlocks, ForeignSummary, Shortening, ShorteningStage,
};

impl Amount {
    pub(in crate::bucket) fn add(&mut self, block: &ListedBlock) {
        self.add_block(block.min_time..block.max_time, bytes_of(block));
    }
}

fn bytes_of(block: &ListedBlock) -> u64 {
    block.segments.iter().copied().fold(block.index_bytes, u64::saturating_add)
}

/// Whether a mark of this time is too late for a block that has simply aged out.
pub(in crate::bucket::compaction) fn is_cut_off(
    block: &ListedBlock,
    retention: Retention,
    range_ms: i64,
    marked_ms: i64,
) -> bool {
    // An expired block waits until its range is closed and downsampled.
    let expiry_ms = block.max_time.saturating_add(retention.of(block.resolution_ms));
    let mut coarser = retention.still_kept(block.resolution_ms, block.max_time, expiry_ms);
    let usual_ms = if coarser.next().is_some() { 2 * range_ms } else { range_ms / 2 };
    marked_ms.saturating_sub(expiry_ms) > usual_ms
}

impl Listing {
    /// The blocks that are marked as expired. `range_ms` is the range of a merged block.
    pub fn expired_blocks(
        &self,
        options: &ReadOptions,
        retentions: &Retentions,
        range_ms: i64,
    ) -> ExpiredBlocks {
        let mut found = ExpiredBlocks::default();
        for block in self.blocks.values().filter(|block| block.own_mark == Some(Reason::Expired)) {
            found.all.add(block);
            let Ok(tenant) = options.tenant_of(&block.labels) else { continue };
            let marked_ms = block.marked_s.unwrap_or(0).saturating_mul(1_000);
            if is_cut_off(block, retentions.of(&tenant), range_ms, marked_ms) {
                found.cut_off.entry(tenant).or_default().add(block);
            }
        }
        found
    }

    /// What shorter retentions delete or hide, including the blocks that `jobs` have yet to mark.
    pub fn shortenings(
        &self,
        rules: &RemovalRules,
        retentions: &Retentions,
        range_ms: i64,
        jobs: &[Job],
    ) -> Vec<Shortening> {
        let marking = jobs
            .iter()
            .filter(|job| matches!(job.work, Work::Mark { reason: Reason::Expired, .. }));
        let unmarked = BTreeSet::from_iter(marking.flat_map(|job| &job.blocks));
        let mut all = BTreeMap::new();
        for block in self.blocks.values() {
            let is_marked = block.own_mark == Some(Reason::Expired);
            if !is_marked && !unmarked.contains(&block.ulid) {
                continue;
            }
            let Ok(tenant) = rules.options.tenant_of(&block.labels) else { continue };
            let retention = retentions.of(&tenant);
            let marked_ms = block.marked_s.map_or(rules.now_ms, |s| s.saturating_mul(1_000));
            let has_expired =
                retention.has_expired(block.resolution_ms, block.max_time, rules.now_ms);
            let stage = match is_marked {
                true if !has_expired => ShorteningStage::Hidden,
                _ if !is_cut_off(block, retention, range_ms, marked_ms) => continue,
                true => ShorteningStage::Marked,
                false => ShorteningStage::Unmarked,
            };
            let due_ms = rules.due_ms(marked_ms);
            let empty =
                Shortening { tenant: tenant.clone(), stage, amount: Amount::default(), due_ms };
            let found = all.entry((tenant, stage)).or_insert(empty);
            found.amount.add(block);
            found.due_ms = found.due_ms.min(due_ms);
        }
        all.into_values().collect()
    }

    /// The blocks that jobs would delete now if an operator confirmed them.
    pub fn confirmable(&self, rules: &Rules, blocks_max: usize) -> Confirmable {
        let all = Erasure { confirmed: self.ulids().collect(), ..Erasure::default() };
        let jobs = plan_jobs(self, rules, &all);
        let mut expired = Vec::new();
        for job in jobs.iter().filter(|job| matches!(job.work, Work::DeleteConfirmed { .. })) {
            expired.extend(job.blocks.iter().map(|ulid| (&job.tenant, &self.blocks[ulid])));
        }
        expired.sort_by_key(|(_, block)| Reverse(bytes_of(block)));
        let blocks_left = expired.len().saturating_sub(blocks_max);
        let mut found = Confirmable { blocks_left, ..Confirmable::default() };
        for (tenant, block) in expired.into_iter().take(blocks_max) {
            found.blocks.insert(block.ulid);
            found.tenants.entry(tenant.clone()).or_default().add(block);
        }
        found
    }

    /// The blocks of others, by tenant.
    pub fn foreign_summaries(
        &self,
        options: &ReadOptions,
        retentions: &Retentions,
        deleted: &DeletedTenants,
        now_ms: i64,
    ) -> BTreeMap<TenantName, ForeignSummary> {
        let mut found: BTreeMap<TenantName, ForeignSummary> = BTreeMap::new();
        let present = self.blocks.values().filter(|b| b.has_meta && b.marked_s.is_none());
        for block in present.filter(|b| !b.has_only_samples_of_nodes() && !b.is_imported()) {
            let Ok(tenant) = options.tenant_of(&block.labels) else { continue };
            let retention = retentions.of(&tenant);
            let is_deleted = deleted.has(&tenant, block, options);
            let summary = found.entry(tenant).or_default();
            if !is_deleted && (block.is_of_nodes || block.origin == Some(Origin::Mixed)) {
                summary.mixed.add(block);
                continue;
            }
            summary.all.add(block);
            let has_expired = retention.has_expired(block.resolution_ms, block.max_time, now_ms);
            let mut coarser = retention.still_kept(block.resolution_ms, block.max_time, now_ms);
            if is_deleted || has_expired && coarser.next().is_none() {
                summary.deleted.add(block);
            } else if has_expired {
                summary.downsampled.add(block);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ulid::Ulid;

    use super::*;
    use crate::block::tests::options;
    use crate::bucket::compaction::RANGE_MS;

    const DAY_MS: i64 = 86_400_000;
    const NOW_MS: i64 = 1_000 * DAY_MS;

    fn block(tenant: &str, age_days: i64) -> ListedBlock {
        ListedBlock {
            min_time: NOW_MS - (age_days + 1) * DAY_MS,
            max_time: NOW_MS - age_days * DAY_MS,
            labels: Arc::new([("tenant_id".to_owned(), tenant.to_owned())].into()),
            index_bytes: 1,
            segments: vec![2, 7],
            has_meta: true,
            ..ListedBlock::default()
        }
    }

    fn listing(blocks: impl IntoIterator<Item = ListedBlock>) -> Listing {
        let blocks = (1..).map(Ulid).zip(blocks.into_iter().map(Arc::new)).collect();
        Listing { blocks, ..Listing::default() }
    }

    fn days(raw: i64, coarser: i64) -> Retentions {
        let kept_ms = coarser * DAY_MS;
        let default =
            Retention { raw_ms: raw * DAY_MS, five_minutes_ms: kept_ms, hour_ms: kept_ms };
        Retentions { default, ..Retentions::default() }
    }

    #[test]
    fn blocks_that_age_out_are_told_from_those_that_a_shorter_retention_deletes() {
        // The retentions of raw and downsampled blocks, the age at the mark, and the outcome.
        for (raw, coarser, age_days, is_cut_off) in [
            (30, 30, 30, false),
            (1, 1, 30, true),
            (1, 1, 3, true),
            (1, 0, 3, false),
            (1, 0, 30, true),
            (365, 365, 30, false),
            (0, 0, 30, false),
        ] {
            let marked = ListedBlock { marked_s: Some(NOW_MS / 1_000), ..block("a", age_days) };
            let listing = listing([
                ListedBlock { own_mark: Some(Reason::Expired), ..marked.clone() },
                ListedBlock { own_mark: Some(Reason::Replaced), ..marked },
            ]);
            let found = listing.expired_blocks(&options(), &days(raw, coarser), RANGE_MS);
            let cut_off: u64 = found.cut_off.values().map(|amount| amount.bytes).sum();
            let expected = (10, if is_cut_off { 10 } else { 0 });
            assert_eq!((found.all.bytes, cut_off), expected, "{raw} {coarser} {age_days}");
        }
    }

    #[test]
    fn the_summary_says_what_owning_the_bucket_would_delete() {
        let listing = listing([
            block("a", 5),
            block("a", 20),
            block("a", 200),
            block("a", 300),
            ListedBlock { origin: Some(Origin::Mixed), ..block("a", 400) },
            ListedBlock { is_of_nodes: true, ..block("a", 400) },
            block("b", 5),
        ]);
        let deleted = DeletedTenants([(TenantName::new("b").unwrap(), None)].into());
        let found = listing.foreign_summaries(&options(), &days(10, 100), &deleted, NOW_MS);
        let counts = found.values().map(|one| {
            [one.all, one.downsampled, one.deleted, one.mixed].map(|amount| amount.blocks)
        });
        assert_eq!(Vec::from_iter(counts), [[4, 1, 2, 1], [1, 0, 1, 0]]);
        let Amount { bytes, from_ms, until_ms, .. } = found.values().next().unwrap().deleted;
        assert_eq!((bytes, from_ms, until_ms), (20, 699 * DAY_MS, 800 * DAY_MS));
    }
}
