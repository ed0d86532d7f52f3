//! Searches the bucket for the samples of deleted series.

use std::collections::BTreeSet;
use std::sync::Arc;

use object_store::ObjectStore;
use proto::TenantName;
use proto::tombstones::Tombstone;
use ulid::Ulid;

use super::access::is_refusal;
use super::deleted::erasure::JOB_FILE;
use super::marks::{NoCompact, Reason, fetch};
use super::pages::Pages;
use super::upload::size_of;
use super::{BucketIndex, ListedBlock, Listing, is_marked, object_path};
use crate::StorageError;
use crate::block::damage::is_damage;
use crate::block::format::{INDEX_FILE, segment_path};
use crate::block::index::Index;
use crate::block::reader::BlockReader;
use crate::block::{META_FILE, ReadOptions};
use crate::erase::may_have;

const CACHE_BYTES: usize = 32 << 20;

/// A cache for one search. The node's own would copy deleted samples to its disk.
pub(crate) fn private_pages(store: Arc<dyn ObjectStore>) -> Arc<Pages> {
    Arc::new(Pages::new(store, CACHE_BYTES))
}

/// Why a block with deleted samples is still in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// A job has yet to rewrite it.
    NotRewritten,
    /// It is replaced, and a job has yet to delete it.
    Replaced,
    /// It has expired or was marked by another program, and waits for the delete delay.
    Marked,
    /// Another program wrote it, and jobs may not change it.
    NotOwned,
    /// It has a `no-compact-mark.json` of another program.
    NoCompact,
    /// It cannot be read.
    Damaged,
    /// It has no meta, so its tenant is unknown.
    Unfinished,
}

impl ListedBlock {
    /// Whether it may have samples of a tenant that a tombstone covers.
    pub fn may_have_deleted(&self, tombstone: &Tombstone) -> bool {
        !self.has_meta || may_have(tombstone, self.min_time, self.max_time, self.resolution_ms)
    }

    /// From its first time until after its last one.
    pub fn times_ms(&self) -> std::ops::Range<i64> {
        self.min_time..self.max_time
    }

    /// Why it is still there. `is_mixed` says whether it is one of the
    /// [`mixed_blocks`](super::compaction::mixed_blocks).
    pub fn obstacle(&self, owns_foreign: bool, is_mixed: bool) -> Obstacle {
        let is_own = self.has_only_samples_of_nodes()
            || self.is_imported()
            || owns_foreign && !self.is_of_nodes;
        match (self.marked_s, self.own_mark) {
            _ if !self.has_meta => Obstacle::Damaged,
            _ if !is_own || is_mixed => Obstacle::NotOwned,
            (Some(_), Some(Reason::Replaced)) => Obstacle::Replaced,
            (Some(_), _) => Obstacle::Marked,
            _ if self.is_held => Obstacle::Marked,
            _ if !self.is_reliable() => Obstacle::Damaged,
            _ if self.no_compact == Some(NoCompact::ByOthers) => Obstacle::NoCompact,
            _ => Obstacle::NotRewritten,
        }
    }
}

impl Listing {
    /// All blocks with their tenants, also marked ones. The tenant is `None` if the meta cannot be
    /// read. Blocks that belong to no tenant are left out.
    pub fn blocks_with_tenants(
        &self,
        options: &ReadOptions,
    ) -> impl Iterator<Item = (&ListedBlock, Option<TenantName>)> {
        self.blocks.values().filter_map(|block| match block.has_meta {
            true => Some((block.as_ref(), Some(options.tenant_of(&block.labels).ok()?))),
            false => Some((block.as_ref(), None)),
        })
    }

    /// The folders without a meta, such as those of an interrupted upload or removal.
    pub fn unfinished_uploads(&self) -> impl Iterator<Item = Ulid> {
        self.partial.iter().copied()
    }
}

/// `Ok(None)` for an error that would happen again with this block, and not with others.
fn unless_unreadable<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(error) if is_damage(&error) || is_refusal(&error) => Ok(None),
        result => result.map(Some),
    }
}

impl BucketIndex {
    /// The deletions whose samples a block has. `None` if the block cannot be read.
    pub async fn deletions_in(
        &self,
        block: &ListedBlock,
        tombstones: &[&Tombstone],
    ) -> Result<Option<BTreeSet<String>>, StorageError> {
        let pages = private_pages(self.bucket().store().clone());
        let index = pages.file(block.ulid, INDEX_FILE, 0, block.index_bytes);
        let segments = Vec::from_iter(block.segments.iter().zip(0..).map(|(bytes, number)| {
            pages.file(block.ulid, &segment_path(number), number + 1, *bytes)
        }));
        let options = self.options();
        let search = async {
            let reader = BlockReader::open(block.to_meta(), &options, index, segments).await?;
            let reader = reader.with_labels_of_all(&options);
            let mut found = BTreeSet::new();
            for tombstone in tombstones {
                found.extend(
                    reader.has_deleted(tombstone).await?.then(|| tombstone.deletion.clone()),
                );
            }
            Ok(found)
        };
        unless_unreadable(search.await)
    }

    /// The same for one of [`Listing::unfinished_uploads`].
    pub async fn deletions_in_upload(
        &self,
        ulid: Ulid,
        tombstones: &[&Tombstone],
    ) -> Result<Option<BTreeSet<String>>, StorageError> {
        let store = self.bucket().store();
        let search = async {
            let mut found = BTreeSet::new();
            let Some(bytes) = size_of(store.as_ref(), &object_path(ulid, INDEX_FILE)).await? else {
                return Ok(found);
            };
            let index = Index::open(private_pages(store.clone()).file(ulid, INDEX_FILE, 0, bytes));
            let index = index.await?;
            for tombstone in tombstones {
                let has_deleted = index.has_deleted(tombstone, &[]).await?;
                found.extend(has_deleted.then(|| tombstone.deletion.clone()));
            }
            Ok(found)
        };
        unless_unreadable(search.await)
    }

    /// The deletions that the job which began a folder leaves out, as far as its note says. `None`
    /// if the folder has become a block since the list.
    pub async fn deletions_of_earlier_job(
        &self,
        ulid: Ulid,
    ) -> Result<Option<BTreeSet<String>>, StorageError> {
        let store = self.bucket().store().as_ref();
        // In this order: a job uploads its meta before it removes its note.
        let note = fetch(store, ulid, JOB_FILE).await?;
        let is_spare = note.is_some() || is_marked(store, ulid).await?;
        if !is_spare || size_of(store, &object_path(ulid, META_FILE)).await?.is_some() {
            return Ok(None);
        }
        let note = note.unwrap_or_default();
        let ids = note["deletions"].as_array().into_iter().flatten();
        Ok(Some(ids.filter_map(|id| Some(id.as_str()?.to_owned())).collect()))
    }
}
