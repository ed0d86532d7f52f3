//! Lists the blocks of the bucket, and knows which of them can be read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::TenantName;
use ulid::Ulid;

use super::access::serves_all_files;
use super::deleted::DeletedTenants;
use super::listing::{ListedBlock, Listing, Objects, ReadBlocks};
use super::pages::Pages;
use super::pages::disk::DiskPages;
use super::readable::{Readable, ReadableBlocks, Refreshed};
use super::saved::SavedLists;
use crate::StorageError;
use crate::block::cache::Cache;
use crate::block::reader::BlockReader;
use crate::block::{ForeignBlocks, ReadOptions, SelectionCache};
use crate::changes::ChangeLog;
use crate::objstore::Bucket;
use crate::series::Selection;

mod reads;

/// Most blocks with passing damage that one list asks for. Reads ask for the others.
const RECHECKS_MAX: usize = 8;
/// Most blocks that are kept open.
const OPEN_BLOCKS_MAX: usize = 4_096;

/// The blocks of a bucket, as of the last list that was [adopted](BucketIndex::adopt).
pub struct BucketIndex {
    bucket: Bucket,
    /// The last list, and when it was made.
    pub(super) listed: Mutex<(Arc<Listing>, i64)>,
    read_since: ReadBlocks,
    pub(super) state: Mutex<ReadableBlocks>,
    pub(super) open: Cache<Ulid, BlockReader>,
    pub(super) pages: Arc<Pages>,
    selections: Option<Arc<SelectionCache>>,
    changes: ChangeLog,
    /// See [`BucketIndex::opening_of`].
    opening: Mutex<BTreeMap<Ulid, Arc<tokio::sync::Mutex<()>>>>,
}

impl BucketIndex {
    /// An empty list. `cache_bytes_max` limits the memory for what was read: half of it is for the
    /// tables of open blocks, half for pages of all their files.
    pub fn new(bucket: Bucket, options: ReadOptions, cache_bytes_max: usize) -> BucketIndex {
        let options = Arc::new(options);
        let state = Mutex::new(ReadableBlocks { options, ..ReadableBlocks::default() });
        let open = Cache::new(cache_bytes_max / 2, OPEN_BLOCKS_MAX);
        let pages = Arc::new(Pages::for_queries(bucket.store().clone(), cache_bytes_max / 2));
        BucketIndex {
            bucket,
            listed: Mutex::default(),
            read_since: Mutex::default(),
            opening: Mutex::default(),
            state,
            open,
            pages,
            selections: None,
            changes: ChangeLog::default(),
        }
    }

    /// Keeps what was read on a disk, too.
    #[must_use]
    pub fn with_disk(self, disk: Arc<DiskPages>) -> BucketIndex {
        BucketIndex { pages: Arc::new(self.pages.with_disk(disk)), ..self }
    }

    /// Keeps the series that reads select, if there is a cache.
    #[must_use]
    pub fn with_selections(self, selections: Option<Arc<SelectionCache>>) -> BucketIndex {
        BucketIndex { selections, ..self }
    }

    /// Says how blocks of others are read. If that is new, returns what can be read now.
    pub(crate) fn set_foreign(&self, foreign: Option<ForeignBlocks>) -> Option<Refreshed> {
        let options = self.state.lock().options.clone();
        if options.foreign == foreign {
            return None;
        }
        let deleted = self.state.lock().deleted.clone();
        Some(self.read_with(Arc::new(ReadOptions { foreign, ..(*options).clone() }), deleted))
    }

    /// Says whose blocks are left out. If that is new, returns what can be read now.
    pub(crate) fn set_deleted(&self, deleted: DeletedTenants) -> Option<Refreshed> {
        let is_new = *self.state.lock().deleted != deleted;
        is_new.then(|| self.read_with(self.options(), Arc::new(deleted)))
    }

    pub(super) fn deleted(&self) -> Arc<DeletedTenants> {
        self.state.lock().deleted.clone()
    }

    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Rises whenever blocks come or go.
    pub fn version(&self) -> u64 {
        self.state.lock().version
    }

    /// Which blocks have come or gone.
    pub fn changes(&self) -> &ChangeLog {
        &self.changes
    }

    /// Rises whenever a damaged block is repaired or deleted. A selection that is under way may
    /// have skipped it, and [`BucketIndex::damaged_for`] no longer says so.
    pub fn repairs(&self) -> u64 {
        self.state.lock().repairs
    }

    /// All blocks that can be read, sorted.
    pub fn list(&self) -> Vec<Ulid> {
        self.state.lock().blocks.keys().copied().collect()
    }

    pub fn tenants(&self) -> Vec<TenantName> {
        self.state.lock().by_tenant.keys().cloned().collect()
    }

    /// Whether the block's samples can be read here. The last refresh must have found the block, or
    /// one that a compactor made of it, with all files. And no selection may have found it damaged
    /// since.
    pub fn contains(&self, ulid: Ulid) -> bool {
        let state = self.state.lock();
        let listed = state.with_samples_of(ulid);
        listed.is_some_and(|listed| !state.damaged.has(listed.ulid))
    }

    /// Why the block's samples cannot be read here, although the bucket has them.
    pub fn why_unreadable(&self, ulid: Ulid) -> Option<String> {
        let state = self.state.lock();
        let listed = state.with_samples_of(ulid);
        state.damaged.why(listed.map_or(ulid, |listed| listed.ulid))
    }

    /// The block that a compactor made of this one and others, if the last refresh found one.
    pub fn merged_into(&self, ulid: Ulid) -> Option<Ulid> {
        self.state.lock().merged.get(&ulid).copied()
    }

    /// The value for [`Selection::except_blocks`].
    pub fn mixed_sources(&self, selection: &Selection) -> BTreeSet<Ulid> {
        self.state.lock().mixed_sources(selection)
    }

    /// Blocks that are damaged, and why. Selections skip them.
    pub fn damaged(&self) -> Vec<(Ulid, String)> {
        let state = self.state.lock();
        let mut damaged = state.damaged.list();
        damaged.extend(state.vanished.iter().map(vanished_damage));
        damaged
    }

    pub fn options(&self) -> Arc<ReadOptions> {
        self.state.lock().options.clone()
    }

    /// The list that was adopted last.
    pub fn listing(&self) -> Arc<Listing> {
        self.listed.lock().0.clone()
    }

    /// A tenant whose shortened retention hides selected blocks that are not deleted yet.
    pub fn cut_off_tenant(&self, selection: &Selection) -> Option<TenantName> {
        self.state.lock().cut_off_tenant(selection).cloned()
    }

    /// Damaged blocks that are `wanted` and may have samples of a selection. If there are any, an
    /// answer to the selection may lack samples. Call it after the selection, which may find more
    /// of them.
    pub fn damaged_for(
        &self,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
    ) -> Vec<(Ulid, String)> {
        let listing = self.listing();
        let state = self.state.lock();
        let mut damaged = state.damaged.list_for(selection);
        let vanished = state.vanished_for(selection);
        damaged.extend(vanished.iter().filter(|gone| wanted(&gone.block)).map(vanished_damage));
        if damaged.is_empty() {
            return damaged;
        }
        let needed = state.blocks_for(selection);
        let needed: BTreeSet<Ulid> = needed
            .into_iter()
            .filter(|readable| wanted(&readable.block))
            .map(|readable| readable.block.ulid)
            .collect();
        damaged.retain(|(ulid, _)| match state.blocks.contains_key(ulid) {
            true => needed.contains(ulid),
            // The list itself has found the damage, or the block has vanished.
            false => listing.blocks.get(ulid).is_none_or(|block| wanted(block)),
        });
        damaged
    }

    /// Lists the bucket. What the last list has of a block is not fetched again. With `first`, only
    /// blocks from this one on are listed, and the last list has the others. If nodes share lists,
    /// `saved` deletes those that nobody needs any more.
    pub async fn make_list(
        &self,
        first: Option<Ulid>,
        saved: Option<&SavedLists>,
    ) -> Result<Listing, StorageError> {
        let Objects { blocks, of_clusters } = Objects::list(&self.bucket, first).await?;
        if let Some(saved) = saved
            && let Err(error) = saved.clean(&of_clusters).await
        {
            tracing::warn!(%error, "old lists stay in the bucket");
        }
        let known = self.listed.lock().0.clone();
        let mut listing = Listing::resume(&self.bucket, blocks, &known, &self.read_since).await?;
        match first {
            // Its inputs may be old blocks that have just come back.
            Some(_) if self.deleted().may_have_new(&listing, &known, &self.options()) => {
                let all = Objects::list(&self.bucket, None).await?.blocks;
                listing = Listing::resume(&self.bucket, all, &known, &self.read_since).await?;
            }
            Some(first) => listing.add_older(&self.bucket, &known, first).await?,
            None => {}
        }
        self.recheck_withheld().await;
        Ok(listing)
    }

    /// Asks for some blocks whose files the store did not hand out, so that no query has to.
    pub(crate) async fn recheck_withheld(&self) {
        let passing: Vec<Ulid> = self.state.lock().damaged.passing().take(RECHECKS_MAX).collect();
        for ulid in passing {
            self.recheck(ulid).await;
        }
    }

    /// Ends the passing damage of a block if the store hands out all its files again.
    async fn recheck(&self, ulid: Ulid) {
        let block = self.state.lock().blocks.get(&ulid).map(|readable| readable.block.clone());
        let Some(block) = block else { return };
        if !serves_all_files(&self.pages, &block).await {
            return;
        }
        let mut state = self.state.lock();
        if state.damaged.may_pass(ulid) {
            state.damaged.remove(ulid);
            state.repairs += 1;
            tracing::info!(%ulid, "a block can be read again");
        }
    }

    /// Reads the blocks of this list from now on, which was made at `listed_ms`.
    pub(crate) fn adopt(&self, listing: Listing, listed_ms: i64) -> Refreshed {
        *self.listed.lock() = (Arc::new(listing), listed_ms);
        self.read_since.lock().clear();
        let deleted = self.state.lock().deleted.clone();
        self.read_with(self.options(), deleted)
    }

    fn read_with(&self, options: Arc<ReadOptions>, deleted: Arc<DeletedTenants>) -> Refreshed {
        let (listing, listed_ms) = self.listed.lock().clone();
        let mut next = ReadableBlocks::of(&listing, options, deleted, listed_ms);
        for block in listing.blocks.values().filter(|block| !block.has_meta && block.max_time > 0) {
            next.damaged.end_at(block.ulid, block.max_time);
        }
        let mut state = self.state.lock();
        // Damage that readers found stays. Each list looks anew for files that were missing.
        next.damaged.add_missing(&state.damaged, |ulid| {
            next.blocks.contains_key(&ulid) && state.blocks.contains_key(&ulid)
        });
        let marked = listing.blocks.values().filter(|block| block.marked_s.is_some());
        let gone = state.blocks.keys().filter(|ulid| !next.blocks.contains_key(ulid));
        let gone: Vec<Ulid> = gone.copied().collect();
        let report = Refreshed {
            blocks: next.blocks.len(),
            added: next.blocks.len() + gone.len() - state.blocks.len(),
            removed: gone.len(),
            partial: listing.partial.len(),
            marked: marked.count(),
            foreign: next.foreign,
            damaged: next.damaged.len() + next.vanished.len(),
        };
        let is_reopened = state.options != next.options;
        let is_repaired = state.damaged.list().iter().any(|(ulid, _)| !next.damaged.has(*ulid))
            || next.vanished.len() < state.vanished.len();
        next.repairs = state.repairs + u64::from(is_repaired);
        next.version = state.version + u64::from(report.added + report.removed > 0);
        let before = std::mem::replace(&mut *state, next);
        state.log_changes(&before, &self.changes);
        drop(state);
        // Blocks of others may belong to another tenant now.
        let reopened = before.blocks.values().filter(|readable| !readable.block.is_of_nodes);
        let reopened = reopened.filter(|_| is_reopened).map(|readable| readable.block.ulid);
        reopened.for_each(|ulid| self.open.remove(ulid));
        for ulid in gone {
            self.open.remove(ulid);
            self.pages.forget(ulid);
        }
        report
    }
}

fn vanished_damage(gone: &Readable) -> (Ulid, String) {
    (gone.block.ulid, super::vanished::WHY.to_owned())
}
