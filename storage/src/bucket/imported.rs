//! What a bucket has of imported blocks. Their sources have a tag, which outlasts each merge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::TenantName;
use serde_json::Value;
use ulid::Ulid;

use super::access::is_refusal;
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
    /// Dates what another compactor has made of imports by those imports. The sources have
    /// the times of the original blocks, and do not tell.
    pub(super) fn date_inputs(&mut self, known: &Listing) {
        if self.undated_since(known).next().is_none() {
            return;
        }
        let all = known.blocks.iter().chain(&self.blocks).filter(|(_, block)| block.is_imported());
        let all: BTreeMap<Ulid, _> = all.map(|(ulid, block)| (*ulid, block.clone())).collect();
        let mut dates: BTreeMap<Ulid, i64> = BTreeMap::new();
        // Inputs come before their results.
        for (ulid, mut block) in all {
            if block.has_undated_inputs() && !known.blocks.contains_key(&ulid) {
                let inputs = block.sources.iter().map(|source| dates.get(source).copied());
                let inputs: Option<Vec<i64>> = inputs.collect();
                Arc::make_mut(&mut block).inputs_ms = inputs.into_iter().flatten().max();
                self.blocks.insert(ulid, block.clone());
            }
            for source in &block.sources {
                let date_ms = dates.entry(*source).or_insert(i64::MIN);
                *date_ms = block.imported_ms().max(*date_ms);
            }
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

/// What the clusters' backups say of the last deletion of a tenant that applies to its imports.
#[derive(Clone, Copy, Default)]
pub(crate) struct LastDeletion {
    pub(crate) began_ms: Option<i64>,
    pub(crate) ended_ms: Option<i64>,
    /// Whether a backup could not be read.
    pub(crate) is_unsure: bool,
}

impl LastDeletion {
    async fn of(bucket: &Bucket, tenant: &TenantName) -> Result<LastDeletion, StorageError> {
        let store = bucket.store().as_ref();
        let mut is_unsure = false;
        // The backup of a lost cluster may have an earlier stage of the same deletion.
        let mut last = None;
        for cluster in Marker::all_clusters(store).await? {
            let backup = match ClusterRecord::Backup.read::<Value>(store, &cluster).await {
                Err(error) if error.is_retryable() && !is_refusal(&error) => return Err(error),
                read => read.inspect_err(|_| is_unsure = true).unwrap_or_default(),
            };
            let state = &backup.unwrap_or_default()["state"];
            let deletion = &state["deletions"][tenant.as_str()];
            let mut kept = state["kept_tenants"].as_array().into_iter().flatten();
            let is_kept = kept.any(|name| name == tenant.as_str());
            let began_ms = deletion["began_ms"].as_i64();
            last = last.max(began_ms.map(|at_ms| (at_ms, is_kept, deletion["ended_ms"].as_i64())));
        }
        let last = last.filter(|(_, is_kept, _)| !is_kept);
        let (began_ms, ended_ms) = (last.map(|it| it.0), last.and_then(|it| it.2));
        Ok(LastDeletion { began_ms, ended_ms, is_unsure })
    }

    pub(crate) fn goes_on(self) -> bool {
        self.began_ms.is_some() && self.ended_ms.is_none()
    }
}

/// What an import must know of the bucket.
pub(crate) struct Inventory {
    listing: Arc<Listing>,
    /// The sources of all sound blocks, with their resolutions.
    origins: BTreeSet<(i64, Ulid)>,
    /// The blocks of which the bucket has all series: the resolution, and the part of the ULID that
    /// is the same in each import.
    known: BTreeSet<(i64, u128)>,
    /// For the raw sources of earlier imports that no job has merged yet: the least number of
    /// sources of a block with that source.
    unmerged: BTreeMap<Ulid, usize>,
    /// The blocks of earlier imports.
    earlier: Vec<Arc<ListedBlock>>,
    /// Blocks without a meta.
    pub(crate) partial: BTreeSet<Ulid>,
    /// The names of the external labels in blocks of nodes.
    pub(crate) label_names_of_nodes: BTreeSet<String>,
    /// Whether a cluster has left its mark.
    pub(crate) is_used: bool,
    /// Imports from before this time belong to a deleted tenant of the same name.
    pub(crate) from_ms: i64,
    pub(crate) deletion: LastDeletion,
}

impl Inventory {
    pub(crate) async fn of(
        bucket: &Bucket,
        tenant: &TenantName,
        now_ms: i64,
    ) -> Result<Inventory, StorageError> {
        let deletion = LastDeletion::of(bucket, tenant).await?;
        let objects = Objects::list(bucket, None).await?;
        let listing = Arc::new(Listing::of(bucket, objects.blocks, &Listing::default()).await?);
        let is_used = !objects.of_clusters.is_empty();
        Ok(Inventory { is_used, ..Inventory::of_listing(&listing, deletion, now_ms) })
    }

    /// That of another tenant, by the same listing.
    pub(crate) async fn again(
        &self,
        bucket: &Bucket,
        tenant: &TenantName,
        now_ms: i64,
    ) -> Result<Inventory, StorageError> {
        let deletion = LastDeletion::of(bucket, tenant).await?;
        Ok(Inventory::of_listing(&self.listing, deletion, now_ms))
    }

    fn of_listing(listing: &Arc<Listing>, deletion: LastDeletion, now_ms: i64) -> Inventory {
        let after_ms = deletion.ended_ms.map_or(0, |ended_ms| ended_ms.saturating_add(1));
        let from_ms = if deletion.goes_on() { now_ms } else { after_ms };
        let sound = listing.blocks.values().filter(|block| {
            block.is_reliable() && !(block.is_imported() && block.imported_ms() < from_ms)
        });
        let of_nodes = listing.blocks.values().filter(|block| block.has_only_samples_of_nodes());
        let mut inventory = Inventory {
            listing: listing.clone(),
            origins: sound.clone().flat_map(|block| block.origins()).collect(),
            known: BTreeSet::new(),
            unmerged: BTreeMap::new(),
            earlier: sound.clone().filter(|block| block.is_imported()).cloned().collect(),
            label_names_of_nodes: of_nodes.flat_map(|block| block.labels.keys()).cloned().collect(),
            partial: listing.partial.clone(),
            is_used: true,
            from_ms,
            deletion,
        };
        sound.filter(|block| block.is_imported()).for_each(|block| inventory.add_listed(block));
        inventory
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

    pub(crate) fn add(&mut self, meta: &BlockMeta) {
        self.known.insert((meta.resolution_ms(), meta.ulid.random()));
        self.origins.extend(meta.origins().map(|source| (meta.resolution_ms(), source)));
    }

    /// Whether a block of any resolution has this source.
    pub(crate) fn has_source(&self, source: Ulid) -> bool {
        [0, 300_000, 3_600_000].iter().any(|at_ms| self.origins.contains(&(*at_ms, source)))
    }

    /// Whether the bucket has all sources of a block, though perhaps with other series.
    pub(crate) fn has_sources(&self, meta: &BlockMeta) -> bool {
        meta.origins().all(|source| self.origins.contains(&(meta.resolution_ms(), source)))
    }

    /// Whether an earlier import from another source may have the same series at the same times.
    pub(crate) fn overlaps(&self, meta: &BlockMeta) -> bool {
        let is_new = meta.origins().all(|source| !self.origins.contains(&(0, source)));
        let labels = meta.thanos.as_ref().map(|thanos| &thanos.labels);
        is_new
            && self.earlier.iter().any(|block| {
                block.min_time < meta.max_time
                    && meta.min_time < block.max_time
                    && labels == Some(&*block.labels)
            })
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
