//! What a bucket has of imported blocks. Their sources have a tag, which outlasts each merge.

use std::collections::{BTreeMap, BTreeSet};

use ulid::Ulid;

use super::listing::{ListedBlock, Listing, Objects};
use crate::StorageError;
use crate::block::{BlockMeta, is_tagged_as_import};
use crate::objstore::Bucket;

impl ListedBlock {
    /// Whether all its samples were imported. Then it is the cluster's, although no node wrote it.
    pub(super) fn is_imported(&self) -> bool {
        !self.sources.is_empty() && self.sources.iter().copied().all(is_tagged_as_import)
    }
}

/// What an import must know of the bucket.
pub(crate) struct Inventory {
    /// The sources of all sound blocks, with their resolutions.
    origins: BTreeSet<(i64, Ulid)>,
    /// The blocks of which the bucket has all series: the resolution, and the part of the ULID that
    /// is the same in each import.
    known: BTreeSet<(i64, u128)>,
    /// For the raw sources of earlier imports that no job has merged yet: the least number of
    /// sources of a block with that source.
    unmerged: BTreeMap<Ulid, usize>,
    /// Blocks without a meta.
    pub(crate) partial: BTreeSet<Ulid>,
    /// The names of the external labels in blocks of nodes.
    pub(crate) label_names_of_nodes: BTreeSet<String>,
    /// Whether a cluster has left its mark.
    pub(crate) is_used: bool,
}

impl Inventory {
    pub(crate) async fn of(bucket: &Bucket) -> Result<Inventory, StorageError> {
        let objects = Objects::list(bucket, None).await?;
        let listing = Listing::of(bucket, objects.blocks, &Listing::default()).await?;
        let sound = listing.blocks.values().filter(|block| block.is_reliable());
        let of_nodes = listing.blocks.values().filter(|block| block.has_only_samples_of_nodes());
        let mut inventory = Inventory {
            origins: sound.clone().flat_map(|block| block.origins()).collect(),
            known: BTreeSet::new(),
            unmerged: BTreeMap::new(),
            label_names_of_nodes: of_nodes.flat_map(|block| block.labels.keys()).cloned().collect(),
            partial: listing.partial.clone(),
            is_used: !objects.of_clusters.is_empty(),
        };
        sound.filter(|block| block.is_imported()).for_each(|block| inventory.add_listed(block));
        Ok(inventory)
    }

    fn add_listed(&mut self, block: &ListedBlock) {
        self.known.insert((block.resolution_ms, block.ulid.random()));
        if !block.may_be_part() {
            self.known.extend(block.origins().map(|(at_ms, source)| (at_ms, source.random())));
        }
        if !block.is_result && block.resolution_ms == 0 {
            for source in &block.sources {
                let least = self.unmerged.entry(*source).or_insert(usize::MAX);
                *least = block.sources.len().min(*least);
            }
        }
    }

    /// Adds a block that was just imported.
    pub(crate) fn add(&mut self, meta: &BlockMeta) {
        self.known.insert((meta.resolution_ms(), meta.ulid.random()));
        self.origins.extend(meta.origins().map(|source| (meta.resolution_ms(), source)));
    }

    /// Whether the bucket has all sources of a block, though perhaps with other series.
    pub(crate) fn has_sources(&self, meta: &BlockMeta) -> bool {
        meta.origins().all(|source| self.origins.contains(&(meta.resolution_ms(), source)))
    }

    /// Whether the bucket has this very block, or a result of it.
    pub(crate) fn has_block(&self, meta: &BlockMeta) -> bool {
        let resolution_ms = meta.resolution_ms();
        // A result does not name the downsampled blocks that it was made of.
        self.known.contains(&(resolution_ms, meta.ulid.random()))
            || resolution_ms > 0
                && meta.origins().all(|s| self.known.contains(&(resolution_ms, s.random())))
    }

    /// Whether earlier imports have brought smaller blocks with all sources of this one.
    pub(crate) fn has_parents(&self, meta: &BlockMeta) -> bool {
        let count = meta.origins().count();
        meta.origins().all(|source| self.unmerged.get(&source).is_some_and(|least| *least < count))
    }
}
