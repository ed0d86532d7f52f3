//! What a bucket has of imported blocks. Their sources have a tag, which outlasts each merge.

use std::collections::BTreeSet;

use ulid::Ulid;

use super::listing::{ListedBlock, Listing, Objects};
use crate::StorageError;
use crate::block::is_tagged_as_import;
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
    pub(crate) origins: BTreeSet<(i64, Ulid)>,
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
        Ok(Inventory {
            origins: sound.flat_map(|block| block.origins()).collect(),
            label_names_of_nodes: of_nodes.flat_map(|block| block.labels.keys()).cloned().collect(),
            partial: listing.partial,
            is_used: !objects.of_clusters.is_empty(),
        })
    }
}
