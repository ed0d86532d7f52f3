//! Decides whose samples a merged block has.
//!
//! Thanos' compactor copies granary's extensions onto all blocks that it makes in a group, also
//! onto those with samples of Thanos. So only the sources tell. A source is granary's if its ULID
//! has granary's tag, or if a list has it as a block of the nodes. The lists keep the result,
//! because the compactor deletes the sources.

mod parts;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use ulid::Ulid;

use super::listing::{ListedBlock, Listing};
use crate::block::is_tagged;

pub(super) use parts::split_blocks;

/// Where the samples of a merged block come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Origin {
    /// Nodes of granary wrote all sources.
    Nodes,
    /// Others may have written some sources, and nodes the rest. It is read as a block of others.
    Mixed,
}

impl ListedBlock {
    /// Whether each sample of the block was on a node's disk. If not, queries read the block also
    /// for times that the nodes still have.
    pub(crate) fn has_only_samples_of_nodes(&self) -> bool {
        self.is_of_nodes && (!self.is_merged() || self.origin == Some(Origin::Nodes))
    }

    /// The same, also for a block whose meta is unreadable. Its ULID then tells.
    pub fn was_on_nodes(&self) -> bool {
        self.has_only_samples_of_nodes() || !self.has_meta && is_tagged(self.ulid)
    }

    pub(super) fn is_merged(&self) -> bool {
        self.sources.iter().any(|source| *source != self.ulid)
    }
}

/// What two lists say of sources.
#[derive(Default)]
struct Evidence {
    of_nodes: BTreeSet<Ulid>,
    of_others: BTreeSet<Ulid>,
    /// Sources of blocks that an earlier release has listed as granary's, without a check.
    unchecked: BTreeSet<Ulid>,
}

impl Evidence {
    fn of(listing: &Listing, known: &Listing) -> Evidence {
        let mut evidence = Evidence::default();
        for block in listing.blocks.values().chain(known.blocks.values()) {
            if block.has_only_samples_of_nodes() {
                evidence.of_nodes.extend(&block.sources);
            } else if !block.is_of_nodes && !block.is_merged() {
                evidence.of_others.extend(&block.sources);
            } else if block.is_of_nodes && known.blocks.contains_key(&block.ulid) {
                evidence.unchecked.extend(&block.sources);
            }
        }
        evidence
    }

    fn origin_of(&self, block: &ListedBlock) -> Option<Origin> {
        if block.is_result && block.is_of_nodes {
            return Some(Origin::Nodes);
        }
        let mut rest = block.sources.clone();
        rest.retain(|source| !is_tagged(*source) && !self.of_nodes.contains(source));
        if !block.is_of_nodes {
            // The compactor took the extensions of another block, or copies none.
            return (rest.len() < block.sources.len()).then_some(Origin::Mixed);
        }
        if rest.is_empty() {
            return Some(Origin::Nodes);
        }
        // An update must not change the labels of granary's own series.
        let stays = rest
            .iter()
            .all(|source| self.unchecked.contains(source) && !self.of_others.contains(source));
        (!stays).then_some(Origin::Mixed)
    }
}

impl Listing {
    /// Whether some blocks have samples that no node wrote.
    pub fn has_foreign_samples(&self) -> bool {
        self.blocks.values().any(|block| !block.has_only_samples_of_nodes())
    }

    /// Sets the origin of merged blocks that have none. `known` is the list before this one.
    pub(super) fn find_origins(&mut self, known: &Listing) {
        let open = self.blocks.values().filter(|block| {
            let is_new = known.blocks.get(&block.ulid).is_none_or(|known| !known.has_meta);
            block.origin.is_none() && block.is_merged() && (block.is_of_nodes || is_new)
        });
        let open: Vec<Arc<ListedBlock>> = open.cloned().collect();
        if open.is_empty() {
            return;
        }
        let evidence = Evidence::of(self, known);
        for block in open {
            let Some(origin) = evidence.origin_of(&block) else { continue };
            let is_of_nodes = origin == Origin::Nodes;
            let block = ListedBlock { origin: Some(origin), is_of_nodes, ..(*block).clone() };
            self.blocks.insert(block.ulid, Arc::new(block));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::block::tests::options;
    use crate::block::{everything, tagged};
    use crate::bucket::readable::ReadableBlocks;

    fn block(number: u128, is_of_nodes: bool, sources: &[u128]) -> ListedBlock {
        let labels = [("tenant_id", "a"), ("env", "prod")];
        ListedBlock {
            ulid: Ulid(number),
            max_time: 10,
            sources: sources.iter().copied().map(Ulid).collect(),
            labels: Arc::new(BTreeMap::from(labels.map(|(n, v)| (n.to_owned(), v.to_owned())))),
            is_of_nodes,
            has_meta: true,
            ..ListedBlock::default()
        }
    }

    fn listing(blocks: impl IntoIterator<Item = ListedBlock>) -> Listing {
        let blocks = blocks.into_iter().map(|block| (block.ulid, Arc::new(block))).collect();
        Listing { blocks, ..Listing::default() }
    }

    #[test]
    fn a_merged_block_is_judged_by_its_sources() {
        // Nodes wrote 1 and 2, Thanos 3. An earlier release listed 6, whose sources are gone.
        let cut = [block(1, true, &[1]), block(2, true, &[2]), block(3, false, &[3])];
        let known = listing(cut.into_iter().chain([block(6, true, &[4, 5])]));
        let own = tagged(Ulid(7)).0;
        for (has_extension, sources, origin) in [
            (true, [1, 2], Some(Origin::Nodes)),
            (true, [1, own], Some(Origin::Nodes)),
            (true, [1, 3], Some(Origin::Mixed)),
            (true, [3, 8], Some(Origin::Mixed)),
            (true, [own, 8], Some(Origin::Mixed)),
            (true, [1, 4], None),
            (false, [1, 3], Some(Origin::Mixed)),
            (false, [3, 8], None),
        ] {
            let mut next = listing([block(9, has_extension, &sources)]);
            next.find_origins(&known);
            let found = &next.blocks[&Ulid(9)];
            assert_eq!(found.origin, origin, "{sources:?}");
            assert_eq!(found.has_only_samples_of_nodes(), origin == Some(Origin::Nodes));
            assert_eq!(found.is_of_nodes, has_extension && origin != Some(Origin::Mixed));

            let mut later = next.clone();
            later.find_origins(&next);
            assert_eq!(later, next, "the result outlasts the sources");
        }
    }

    #[test]
    fn lists_with_and_without_an_origin_are_read() {
        let without = block(9, true, &[1, 2]);
        let line = serde_json::to_string(&without).unwrap();
        assert!(!line.contains("origin"), "{line}");
        assert_eq!(serde_json::from_str::<ListedBlock>(&line).unwrap(), without);
        let with = ListedBlock { origin: Some(Origin::Nodes), ..without };
        let longer = serde_json::to_string(&with).unwrap();
        assert_eq!(longer.replace(r#""origin":"nodes","#, ""), line);
        assert_eq!(serde_json::from_str::<ListedBlock>(&longer).unwrap(), with);
    }

    #[test]
    fn a_mixed_block_stands_for_its_sources_of_nodes() {
        let mut all =
            listing([block(1, true, &[1]), block(2, true, &[2]), block(9, true, &[1, 3])]);
        all.find_origins(&Listing::default());
        assert_eq!(crate::bucket::compaction::mixed_blocks(&all), [Ulid(1), Ulid(9)]);
        let readable = ReadableBlocks::of(&all, Arc::new(options()), Arc::default(), 0);
        let selection = everything(vec![]);
        assert_eq!(readable.mixed_sources(&selection), [Ulid(1), Ulid(3)].into());
        let read = readable.blocks_for(&selection);
        assert_eq!(read.iter().map(|read| read.block.ulid.0).collect::<Vec<_>>(), [2, 9]);
    }
}
