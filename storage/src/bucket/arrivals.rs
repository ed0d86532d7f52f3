//! Blocks that turn up in the bucket although no member has just uploaded them.

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::DeletedTenants;
use super::listing::{ListedBlock, Listing};
use crate::block::ReadOptions;

/// What a list remembers of such blocks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Arrivals {
    /// The end of the last block of nodes that the members' disks never had.
    strays_until_ms: Option<i64>,
    /// For each deleted tenant with blocks that turned up after its deletion, when the last did.
    pub(super) late_ms: BTreeMap<String, i64>,
}

impl Arrivals {
    pub(super) fn is_default(&self) -> bool {
        *self == Arrivals::default()
    }
}

impl Listing {
    /// Finds new blocks of nodes that are neither a member's upload nor made of listed blocks.
    pub fn find_strays(&mut self, earlier: &Listing, is_member: impl Fn(NodeId) -> bool) {
        let new = self.blocks.values().filter(|block| {
            block.has_only_samples_of_nodes()
                && !earlier.blocks.get(&block.ulid).is_some_and(|known| known.has_meta)
        });
        let (merged, cut): (Vec<_>, Vec<_>) = new.partition(|block| block.is_merged());
        let (uploads, mut strays): (Vec<_>, Vec<_>) =
            cut.into_iter().partition(|block| block.node.is_none_or(|id| is_member(NodeId(id))));
        let mut unknown = BTreeSet::from_iter(merged.iter().flat_map(|block| &block.sources));
        if !unknown.is_empty() {
            for block in earlier.blocks.values().chain(uploads) {
                block.sources.iter().chain([&block.ulid]).for_each(|id| _ = unknown.remove(id));
            }
        }
        strays.extend(merged.iter().filter(|it| it.sources.iter().any(|id| unknown.contains(id))));
        let until_ms = strays.iter().map(|block| block.max_time).max();
        self.arrivals.strays_until_ms = until_ms.max(earlier.arrivals.strays_until_ms);
    }

    /// Before this time, the bucket may have samples of nodes that the members' disks never had.
    pub fn strays_until_ms(&self) -> Option<i64> {
        self.arrivals.strays_until_ms
    }

    /// The end of the last block that may have samples of former nodes, whether it is there or not.
    pub fn samples_of_others_until_ms(&self, is_member: impl Fn(NodeId) -> bool) -> Option<i64> {
        let vanished = self.vanished.blocks.iter().map(|gone| &gone.block);
        let all = self.blocks.values().map(|block| block.as_ref()).chain(vanished);
        let is_upload = |it: &ListedBlock| it.node.is_some_and(|id| is_member(NodeId(id)));
        let all = all.filter(|it| it.is_merged() || !is_upload(it));
        all.filter(|it| it.has_only_samples_of_nodes() || !it.has_meta).map(|it| it.max_time).max()
    }

    /// Records since when the bucket has blocks of tenants whose deletion has ended.
    pub fn find_late(
        &mut self,
        earlier: &Listing,
        deleted: &DeletedTenants,
        options: &ReadOptions,
        now_ms: i64,
    ) {
        let mut late_ms: BTreeMap<String, i64> = BTreeMap::new();
        for block in self.blocks.values() {
            let Some(tenant) = deleted.of_late(block, options) else { continue };
            let known_ms = earlier.arrivals.late_ms.get(tenant.as_str());
            let known_ms = known_ms.filter(|_| earlier.blocks.contains_key(&block.ulid));
            let since_ms = late_ms.entry(tenant.to_string()).or_insert(i64::MIN);
            *since_ms = known_ms.copied().unwrap_or(now_ms).max(*since_ms);
        }
        self.arrivals.late_ms = late_ms;
    }

    /// The blocks that a node has uploaded, that end after a time and that `checked` lacks.
    pub fn uploads_of(&self, node: NodeId, since_ms: i64, checked: &Listing) -> Vec<&ListedBlock> {
        let own =
            self.blocks.values().filter(|it| it.node == Some(node.0) && it.max_time > since_ms);
        let own =
            own.filter(|it| checked.blocks.get(&it.ulid).is_none_or(|old| old.node.is_none()));
        own.map(|block| block.as_ref()).collect()
    }

    /// The end of the last of these uploads that are not `present` and not a deleted tenant's.
    pub fn last_lacking_ms(
        uploads: &[&ListedBlock],
        present: &BTreeSet<Ulid>,
        deleted: &DeletedTenants,
        options: &ReadOptions,
    ) -> Option<i64> {
        let lacking = uploads.iter().filter(|block| {
            !present.contains(&block.ulid) && deleted.tenant_of(block, options).is_none()
        });
        lacking.map(|block| block.max_time).max()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::TenantName;

    use super::*;
    use crate::block::tests::options;
    use crate::bucket::origin::Origin;

    /// A block of tenant `a` that ends at its number.
    fn block(number: u64, node: Option<u64>, sources: &[u64]) -> ListedBlock {
        ListedBlock {
            ulid: Ulid::from_parts(number, 0),
            max_time: number as i64,
            sources: sources.iter().map(|source| Ulid::from_parts(*source, 0)).collect(),
            labels: Arc::new([("tenant_id".to_owned(), "a".to_owned())].into()),
            origin: Some(Origin::Nodes),
            is_of_nodes: true,
            has_meta: true,
            node,
            ..ListedBlock::default()
        }
    }

    fn listing(blocks: impl IntoIterator<Item = ListedBlock>) -> Listing {
        let blocks = blocks.into_iter().map(|block| (block.ulid, Arc::new(block))).collect();
        Listing { blocks, ..Listing::default() }
    }

    fn deleted(ended_ms: i64) -> DeletedTenants {
        DeletedTenants([(TenantName::new("a").unwrap(), Some(ended_ms))].into())
    }

    #[test]
    fn a_new_block_is_a_stray_unless_a_member_or_a_merge_of_listed_blocks_explains_it() {
        let earlier = listing([block(1, Some(9), &[1])]);
        for (new, expected) in [
            (vec![block(1, Some(9), &[1])], None),
            (vec![block(2, Some(7), &[2])], None),
            (vec![block(2, Some(9), &[2])], Some(2)),
            (vec![block(2, Some(7), &[2]), block(3, None, &[1, 2])], None),
            (vec![block(3, None, &[1, 2])], Some(3)),
        ] {
            let mut next = listing(new.clone());
            next.find_strays(&earlier, |node| node == NodeId(7));
            assert_eq!(next.strays_until_ms(), expected, "{new:?}");
            let mut later = Listing::default();
            later.find_strays(&next, |_| true);
            assert_eq!(later.strays_until_ms(), expected, "it outlasts the block");
        }
    }

    #[test]
    fn each_late_block_restarts_the_delay_of_its_tenant() {
        let mut earlier = Listing::default();
        for (numbers, now_ms, expected) in [
            (&[1][..], 50, Some(50)),
            (&[1, 11], 60, Some(50)),
            (&[1, 2], 70, Some(70)),
            (&[], 80, None),
        ] {
            let mut next = listing(numbers.iter().map(|number| block(*number, None, &[*number])));
            next.find_late(&earlier, &deleted(10), &options(), now_ms);
            assert_eq!(next.arrivals.late_ms.get("a").copied(), expected, "{numbers:?}");
            earlier = next;
        }
    }

    #[test]
    fn a_disk_lacks_its_own_uploads_that_are_neither_there_nor_deleted() {
        let all = listing([3, 4, 5, 6].map(|it| block(it, Some(7 + it / 6), &[it])));
        let uploads = all.uploads_of(NodeId(7), 3, &Listing::default());
        assert_eq!(uploads.len(), 2);
        assert!(all.uploads_of(NodeId(7), 0, &all).is_empty());
        let present = [Ulid::from_parts(5, 0)].into();
        for (ended_ms, expected) in [(3, Some(4)), (4, None)] {
            let found =
                Listing::last_lacking_ms(&uploads, &present, &deleted(ended_ms), &options());
            assert_eq!(found, expected);
        }
    }
}
