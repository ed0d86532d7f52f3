//! Remembers blocks that have left the bucket without a deletion mark, so that answers over their
//! time say that they may be incomplete.
//!
//! Only granary's own records excuse such a block: a mark, a merge, a deletion, its retention or a
//! claim. Its age does not, and neither does a coarser resolution that still has the samples.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::TenantName;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::listing::{ListedBlock, Listing};
use super::{BucketIndex, DeletedTenants};
use crate::block::ReadOptions;
use crate::survey::Amount;

/// Why answers are flagged.
pub(super) const WHY: &str = "it has vanished from the bucket without a deletion mark; restore it \
    (after a move, from the old bucket), or accept the loss with `granary bucket claim`. If a \
    lifecycle rule removes blocks, set a shorter retention in granary";
/// More blocks are remembered as one for each set of labels and resolution.
const BLOCKS_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Vanished {
    /// The claim of the bucket when the list was made.
    claim: Option<u64>,
    pub(super) blocks: Vec<VanishedBlock>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct VanishedBlock {
    pub(super) block: ListedBlock,
    /// Always written as false: release 0.7 cannot read a list without this key.
    #[serde(skip_deserializing)]
    may_be_expired: bool,
}

impl Vanished {
    pub(super) fn is_default(&self) -> bool {
        *self == Vanished::default()
    }
}

impl Listing {
    /// Finds the blocks of an earlier list whose samples this one lacks. A new `claim` of the
    /// bucket accepts all losses.
    pub fn find_vanished(&mut self, earlier: &Listing, claim: Option<u64>) {
        self.vanished = Vanished { claim, blocks: Vec::new() };
        if earlier.vanished.claim == claim {
            self.add_vanished(earlier);
        }
    }

    /// The same for the first list of a claim that accepts no loss.
    pub fn inherit_vanished(&mut self, earlier: &[&Listing], claim: Option<u64>) {
        self.vanished = Vanished { claim, blocks: Vec::new() };
        earlier.iter().for_each(|earlier| self.add_vanished(earlier));
    }

    /// The list without the blocks of these IDs, so that the next one does not miss them.
    pub fn without(&self, ids: &[String]) -> Cow<'_, Listing> {
        let mut rest = Cow::Borrowed(self);
        for ulid in ids.iter().flat_map(|id| id.parse::<Ulid>()) {
            rest.to_mut().blocks.remove(&ulid);
            rest.to_mut().vanished.blocks.retain(|gone| gone.block.ulid != ulid);
        }
        rest
    }

    /// Whether the list was made under this claim of the bucket.
    pub fn is_of_claim(&self, claim: Option<u64>) -> bool {
        self.vanished.claim == claim
    }

    pub fn vanished_by_tenant(&self, options: &ReadOptions) -> BTreeMap<TenantName, Amount> {
        by_tenant(&self.vanished.blocks, options)
    }

    /// The blocks of each tenant that an earlier list has or misses, and whose samples this one
    /// lacks.
    pub fn lacking_by_tenant(
        &self,
        earlier: &Listing,
        deleted: &DeletedTenants,
        options: &ReadOptions,
    ) -> BTreeMap<TenantName, Amount> {
        let mut lacking = self.lacking(earlier);
        lacking.retain(|gone| deleted.tenant_of(&gone.block, options).is_none());
        by_tenant(&lacking, options)
    }

    fn add_vanished(&mut self, earlier: &Listing) {
        let all = self.lacking(earlier);
        self.vanished.blocks = if all.len() > BLOCKS_MAX { joined(all) } else { all };
    }

    fn lacking(&self, earlier: &Listing) -> Vec<VanishedBlock> {
        let new = earlier.blocks.values().filter(|block| {
            !self.blocks.contains_key(&block.ulid) && block.has_meta && block.marked_s.is_none()
        });
        let new =
            new.map(|block| VanishedBlock { block: (**block).clone(), may_be_expired: false });
        let mut all: Vec<_> = earlier.vanished.blocks.iter().cloned().chain(new).collect();
        if all.is_empty() {
            return self.vanished.blocks.clone();
        }
        all.extend_from_slice(&self.vanished.blocks);
        all.sort_by_key(|gone| gone.block.ulid);
        all.dedup_by_key(|gone| gone.block.ulid);
        let mut by_source: BTreeMap<Ulid, Vec<&ListedBlock>> = BTreeMap::new();
        for block in self.blocks.values() {
            block
                .origins()
                .for_each(|(_, source)| by_source.entry(source).or_default().push(block));
        }
        all.retain(|VanishedBlock { block, .. }| {
            !block.origins().all(|(_, source)| {
                by_source.get(&source).into_iter().flatten().any(|other| stands_in(other, block))
            })
        });
        all
    }
}

impl BucketIndex {
    /// Blocks that have left the bucket without a deletion mark.
    pub fn vanished(&self) -> BTreeSet<Ulid> {
        self.state.lock().vanished.iter().map(|gone| gone.block.ulid).collect()
    }

    /// The blocks that nodes had uploaded and whose samples those had.
    pub fn vanished_sources(&self) -> BTreeSet<Ulid> {
        let state = self.state.lock();
        let raw = state.vanished.iter().filter(|gone| gone.block.resolution_ms == 0);
        raw.flat_map(|gone| gone.block.origins()).map(|(_, source)| source).collect()
    }

    /// Also changes the list, from which the next one takes its vanished blocks.
    pub(super) fn forget_vanished(&self, blocks: &BTreeSet<Ulid>) {
        if blocks.is_empty() {
            return;
        }
        let mut listed = self.listed.lock();
        let listing = Arc::make_mut(&mut listed.0);
        listing.vanished.blocks.retain(|gone| !blocks.contains(&gone.block.ulid));
        drop(listed);
        self.state.lock().vanished.retain(|gone| !blocks.contains(&gone.block.ulid));
    }
}

fn by_tenant(blocks: &[VanishedBlock], options: &ReadOptions) -> BTreeMap<TenantName, Amount> {
    let mut found: BTreeMap<TenantName, Amount> = BTreeMap::new();
    for VanishedBlock { block, .. } in blocks {
        if let Ok(tenant) = options.tenant_of(&block.labels) {
            found.entry(tenant).or_default().add(block);
        }
    }
    found
}

/// Whether a block makes up for a vanished one in a source that they share.
fn stands_in(block: &ListedBlock, gone: &ListedBlock) -> bool {
    // An import of the same block has another time in its ULID.
    let is_other_part = gone.may_be_part()
        && block.may_be_part()
        && block.resolution_ms == gone.resolution_ms
        && block.sources == gone.sources
        && block.ulid.random() != gone.ulid.random();
    block.resolution_ms <= gone.resolution_ms && !is_other_part
}

fn first_source(block: &ListedBlock) -> Ulid {
    block.origins().map(|(_, source)| source).min().unwrap_or(block.ulid)
}

/// One block for each set of labels and resolution, over all their times. No real block has its
/// source.
fn joined(all: Vec<VanishedBlock>) -> Vec<VanishedBlock> {
    let mut by_labels: BTreeMap<_, VanishedBlock> = BTreeMap::new();
    for next in all {
        let key = (Arc::clone(&next.block.labels), next.block.resolution_ms);
        let first = by_labels.entry(key).or_insert_with(|| next.clone());
        let newest = first_source(&first.block).max(first_source(&next.block));
        first.block.min_time = first.block.min_time.min(next.block.min_time);
        first.block.max_time = first.block.max_time.max(next.block.max_time);
        first.block.sources = vec![Ulid::from_parts(newest.timestamp_ms(), 0)];
    }
    by_labels.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A block that was made on this day.
    fn block(day: u64) -> ListedBlock {
        let ulid = Ulid::from_parts(day * 86_400_000, 1);
        let min_time = day as i64;
        ListedBlock { ulid, min_time, max_time: min_time + 1, has_meta: true, ..Default::default() }
    }

    fn listing(blocks: impl IntoIterator<Item = ListedBlock>) -> Listing {
        let blocks = blocks.into_iter().map(|block| (block.ulid, Arc::new(block))).collect();
        Listing { blocks, ..Listing::default() }
    }

    fn days(listing: &Listing) -> Vec<i64> {
        listing.vanished.blocks.iter().map(|gone| gone.block.min_time).collect()
    }

    #[test]
    fn even_the_oldest_blocks_are_missed_if_they_go_without_a_mark() {
        // The days of three lists in a row; what the last one misses.
        let table: [([&[u64]; 3], &[i64]); 6] = [
            ([&[1, 2, 3], &[2, 3], &[3]], &[1, 2]),
            ([&[1, 2, 3], &[1, 3], &[1, 3]], &[2]),
            ([&[1, 2, 3], &[1, 3], &[3]], &[1, 2]),
            ([&[1, 2, 3], &[1, 2], &[1, 2, 4]], &[3]),
            ([&[1, 2, 3], &[], &[4]], &[1, 2, 3]),
            ([&[1, 2, 3], &[], &[1, 3]], &[2]),
        ];
        for (lists, missed) in table {
            let last = lists.iter().fold(Listing::default(), |earlier, days| {
                let mut next = listing(days.iter().copied().map(block));
                next.find_vanished(&earlier, None);
                next
            });
            assert_eq!(days(&last), missed, "{lists:?}");
        }
    }

    #[test]
    fn marks_merges_and_claims_explain_a_block_that_is_gone() {
        let marked = ListedBlock { marked_s: Some(1), ..block(2) };
        let earlier = listing([block(1), marked, block(3), block(4)]);
        let merged = ListedBlock { sources: vec![block(3).ulid], ..block(5) };
        let mut next = listing([block(1), merged]);
        next.find_vanished(&earlier, None);
        assert_eq!(days(&next), [4]);
        next.find_vanished(&earlier, Some(7));
        assert!(days(&next).is_empty());
    }

    #[test]
    fn a_takeover_misses_even_the_oldest_blocks_of_all_lists_before_it() {
        let mut own = listing([block(4)]);
        own.find_vanished(&listing([3, 4].map(block)), None);
        let mut next = listing([block(2)]);
        next.inherit_vanished(&[&listing([1, 2, 4].map(block)), &own], Some(7));
        assert_eq!(days(&next), [1, 3, 4]);
        let mut later = listing([block(2)]);
        later.find_vanished(&next, Some(7));
        assert_eq!(days(&later), [1, 3, 4]);
    }

    #[test]
    fn a_gap_stays_when_the_blocks_before_it_are_merged() {
        let mut second = listing([block(1), block(3)]);
        second.find_vanished(&listing([1, 2, 3].map(block)), None);
        let merged = ListedBlock { sources: vec![block(1).ulid, block(3).ulid], ..block(4) };
        let mut third = listing([merged, block(5)]);
        third.find_vanished(&second, None);
        assert_eq!(days(&third), [2]);
        let mut fourth = listing([block(5)]);
        fourth.find_vanished(&third, None);
        assert_eq!(days(&fourth), [2, 4]);
    }

    #[test]
    fn lists_keep_the_key_that_earlier_releases_require_and_ignore_its_value() {
        let gone = VanishedBlock { block: block(1), may_be_expired: false };
        let json = serde_json::to_string(&gone).unwrap();
        assert!(json.contains(r#""may_be_expired":false"#), "{json}");
        let earlier = json.replace(r#""may_be_expired":false"#, r#""may_be_expired":true"#);
        assert_eq!(serde_json::from_str::<VanishedBlock>(&earlier).unwrap(), gone);
    }

    #[test]
    fn a_preview_counts_each_lacking_block_except_those_of_deleted_tenants() {
        let tenant = TenantName::new("a").unwrap();
        let labels = Arc::new(BTreeMap::from([("tenant_id".to_owned(), "a".to_owned())]));
        let known =
            listing((1..=2_000).map(|day| ListedBlock { labels: labels.clone(), ..block(day) }));
        let found = listing([block(2_000)]);
        let options = crate::block::tests::options();
        let lacking = found.lacking_by_tenant(&known, &DeletedTenants(BTreeMap::new()), &options);
        let Amount { blocks, from_ms, until_ms, .. } = lacking[&tenant];
        assert_eq!((blocks, from_ms, until_ms), (1_999, 1, 2_000));
        let deleted = DeletedTenants([(tenant, None)].into());
        assert!(found.lacking_by_tenant(&known, &deleted, &options).is_empty());
    }

    #[test]
    fn many_blocks_are_remembered_as_one() {
        let mut next = Listing::default();
        next.find_vanished(&listing((1..=2_000).map(block)), None);
        let times = next.vanished.blocks.iter().map(|v| (v.block.min_time, v.block.max_time));
        assert_eq!(times.collect::<Vec<_>>(), [(1, 2_001)]);
    }
}
