//! Tells when the sources of a block do not say which samples it has.
//!
//! A compactor that splits by series, such as Mimir's, gives all parts the same sources. So a block
//! that another program has merged may have only some series of its sources. A job that reads such
//! a raw block names it as one more source of the result, and only that proves its replacement. See
//! docs/dev/adr/0031.

use std::collections::{BTreeMap, BTreeSet};

use ulid::Ulid;

use crate::block::is_own_source;
use crate::bucket::ListedBlock;

impl ListedBlock {
    /// Whether the block may lack some series of its sources.
    pub(in crate::bucket) fn may_be_part(&self) -> bool {
        !self.is_result
            && !self.has_only_samples_of_nodes()
            && !self.sources.iter().all(|source| is_own_source(self.ulid, *source))
    }

    /// The source that a result has only if it was made of this very block. A downsampled block has
    /// none: a result with a source that no other resolution has could never expire.
    pub(in crate::bucket) fn identity(&self) -> Option<Ulid> {
        (self.resolution_ms == 0 && self.may_be_part()).then_some(self.ulid)
    }

    /// Whether another program or an operator has marked it for deletion.
    pub(in crate::bucket) fn is_marked_by_others(&self) -> bool {
        self.marked_s.is_some() && self.own_mark.is_none()
    }

    /// Whether another block with one of its sources may have other series of that source.
    fn is_rivaled_by(&self, other: &ListedBlock) -> bool {
        let is_peer = other.resolution_ms == self.resolution_ms;
        if self.resolution_ms == 0 {
            is_peer || other.is_result
        } else {
            is_peer && other.may_be_part()
        }
    }
}

/// The blocks for which no block of another resolution can stand in by its sources alone. All
/// `blocks` have the same external labels.
///
/// Any other block counts as whole. Otherwise the downsampled blocks of Thanos would be of no use.
pub(in crate::bucket) fn split_blocks<'b>(
    blocks: impl Iterator<Item = &'b ListedBlock>,
) -> BTreeSet<Ulid> {
    let blocks: Vec<&ListedBlock> = blocks.filter(|block| !block.is_marked_by_others()).collect();
    let mut split = BTreeSet::new();
    if !blocks.iter().any(|block| block.may_be_part()) {
        return split;
    }
    let mut by_source: BTreeMap<Ulid, Vec<&ListedBlock>> = BTreeMap::new();
    for block in &blocks {
        block.origins().for_each(|(_, source)| by_source.entry(source).or_default().push(block));
    }
    for block in blocks.iter().filter(|block| block.may_be_part()) {
        let mut others = block.sources.iter().flat_map(|source| &by_source[source]);
        if others.any(|other| other.ulid != block.ulid && block.is_rivaled_by(other)) {
            split.insert(block.ulid);
        }
    }
    split
}
