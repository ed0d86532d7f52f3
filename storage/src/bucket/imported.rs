//! What a bucket has of imported blocks. Their sources have a tag, which outlasts each merge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::TenantName;
use serde_json::Value;
use ulid::Ulid;

use super::listing::{ListedBlock, Listing, Objects};
use super::{ClusterRecord, Marker};
use crate::StorageError;
use crate::block::{BlockMeta, is_tagged_as_import};
use crate::objstore::Bucket;

impl ListedBlock {
    /// Whether all its samples were imported. Then it is the cluster's, although no node wrote it.
    pub(super) fn is_imported(&self) -> bool {
        !self.sources.is_empty() && self.sources.iter().copied().all(is_tagged_as_import)
    }

    /// When the samples of an imported block came into the bucket, as far as that is known.
    pub(super) fn imported_ms(&self) -> i64 {
        self.inputs_ms.unwrap_or(self.ulid.timestamp_ms() as i64)
    }

    /// Whether another compactor has made it of imports, and no list has had those.
    pub(super) fn has_undated_inputs(&self) -> bool {
        self.is_imported() && !is_tagged_as_import(self.ulid) && self.inputs_ms.is_none()
    }
}

impl Listing {
    /// Dates what another compactor has made of imports by those imports. Each import of a block
    /// has the same sources, so these cannot tell a deleted tenant's samples from its successor's.
    pub(super) fn date_inputs(&mut self, known: &Listing) {
        let mut new = Vec::from_iter(self.undated_since(known).cloned());
        if new.is_empty() {
            return;
        }
        let mut dates: BTreeMap<Ulid, i64> = BTreeMap::new();
        let all = self.blocks.values().chain(known.blocks.values());
        for block in all.filter(|block| block.is_imported() && !block.has_undated_inputs()) {
            for source in &block.sources {
                let date_ms = dates.entry(*source).or_insert(i64::MIN);
                *date_ms = block.imported_ms().max(*date_ms);
            }
        }
        new.retain(|block| block.sources.iter().all(|source| dates.contains_key(source)));
        for block in new {
            let inputs_ms = block.sources.iter().map(|source| dates[source]).max();
            self.blocks.insert(block.ulid, Arc::new(ListedBlock { inputs_ms, ..(*block).clone() }));
        }
    }

    /// The blocks with undated inputs that `known` lacks.
    pub(super) fn undated_since<'a>(
        &'a self,
        known: &'a Listing,
    ) -> impl Iterator<Item = &'a Arc<ListedBlock>> {
        let undated = self.blocks.values().filter(|block| block.has_undated_inputs());
        undated.filter(|block| !known.blocks.contains_key(&block.ulid))
    }
}

/// The least time for an import that no deletion of its tenant covers, by the clusters' backups.
/// `None` while a deletion goes on.
async fn after_deletions_ms(
    bucket: &Bucket,
    tenant: &TenantName,
) -> Result<Option<i64>, StorageError> {
    let store = bucket.store().as_ref();
    // The backup of a lost cluster may have an earlier stage of the same deletion.
    let mut last = None;
    for cluster in Marker::all_clusters(store).await? {
        let backup = match ClusterRecord::Backup.read::<Value>(store, &cluster).await {
            Err(StorageError::Corrupt { .. }) => None,
            read => read?,
        };
        let state = &backup.unwrap_or_default()["state"];
        let deletion = &state["deletions"][tenant.as_str()];
        let mut kept = state["kept_tenants"].as_array().into_iter().flatten();
        let is_kept = kept.any(|name| name == tenant.as_str());
        let began_ms = deletion["began_ms"].as_i64();
        last = last.max(began_ms.map(|at_ms| (at_ms, is_kept, deletion["ended_ms"].as_i64())));
    }
    Ok(match last {
        Some((_, false, ended_ms)) => ended_ms.map(|ended_ms| ended_ms.saturating_add(1)),
        _ => Some(0),
    })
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
    /// Imports from before this time belong to a deleted tenant of the same name.
    pub(crate) from_ms: i64,
    pub(crate) is_deleting: bool,
}

impl Inventory {
    pub(crate) async fn of(
        bucket: &Bucket,
        tenant: &TenantName,
        now_ms: i64,
    ) -> Result<Inventory, StorageError> {
        let after_ms = after_deletions_ms(bucket, tenant).await?;
        let from_ms = after_ms.unwrap_or(now_ms);
        let objects = Objects::list(bucket, None).await?;
        let listing = Listing::of(bucket, objects.blocks, &Listing::default()).await?;
        let sound = listing.blocks.values().filter(|block| {
            block.is_reliable() && !(block.is_imported() && block.imported_ms() < from_ms)
        });
        let of_nodes = listing.blocks.values().filter(|block| block.has_only_samples_of_nodes());
        let mut inventory = Inventory {
            origins: sound.clone().flat_map(|block| block.origins()).collect(),
            known: BTreeSet::new(),
            unmerged: BTreeMap::new(),
            label_names_of_nodes: of_nodes.flat_map(|block| block.labels.keys()).cloned().collect(),
            partial: listing.partial.clone(),
            is_used: !objects.of_clusters.is_empty(),
            from_ms,
            is_deleting: after_ms.is_none(),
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
