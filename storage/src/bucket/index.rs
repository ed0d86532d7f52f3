//! Lists the blocks of the bucket, and answers selections from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use proto::TenantName;
use ulid::Ulid;

use super::access::{is_refusal, is_refused, serves_all_files};
use super::deleted::DeletedTenants;
use super::listing::{ListedBlock, Listing, Objects, ReadBlocks};
use super::pages::Pages;
use super::pages::disk::DiskPages;
use super::readable::{Readable, ReadableBlocks, Refreshed};
use super::saved::SavedLists;
use crate::block::cache::Cache;
use crate::block::damage::is_damage;
use crate::block::format::{INDEX_FILE, segment_path};
use crate::block::reader::BlockReader;
use crate::block::{ForeignBlocks, ReadOptions, SelectionCache};
use crate::changes::ChangeLog;
use crate::objstore::Bucket;
use crate::series::Selection;
use crate::{PackedSeries, StorageError};

/// Blocks that a read asks side by side, however large they are.
const BLOCK_READS_MIN: usize = 4;
/// The same if they are small: then the time goes into round trips, and memory is no concern.
const BLOCK_READS_MAX: usize = 64;
/// Bytes of the files that more than [`BLOCK_READS_MIN`] blocks may have together.
const BLOCK_READS_BYTES_MAX: u64 = 128 << 20;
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

    /// The tenants of those blocks.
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

    /// How the blocks are read.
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

    /// The selected series of each `wanted` block, packed. Damaged blocks are skipped; see
    /// [`BucketIndex::damaged_for`].
    pub async fn select(
        &self,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
    ) -> Result<Vec<PackedSeries>, StorageError> {
        let blocks = self.blocks_for(selection, wanted);
        let at_once =
            fitting_reads(&blocks, |block| block.index_bytes + block.segments.iter().sum::<u64>());
        let answers = blocks.into_iter().map(|readable| async move {
            let resolution_ms = readable.block.resolution_ms;
            let selection = &selection.at_resolution(resolution_ms);
            let answer =
                self.ask(&readable, |block| async move { block.select(selection).await }.boxed());
            let mut series = answer.await?;
            series.set_resolution(resolution_ms);
            if !readable.block.is_of_nodes {
                series.set_hidden_labels(&self.options().hidden_of(&readable.block.labels));
                series.set_external_labels(&self.options().shown_of(&readable.block.labels));
            }
            Ok(series)
        });
        stream::iter(answers).buffer_unordered(at_once.max(BLOCK_READS_MIN)).try_collect().await
    }

    /// Label names of the selected series of all `wanted` blocks, except damaged ones.
    pub async fn label_names(
        &self,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
    ) -> Result<BTreeSet<String>, StorageError> {
        let blocks = self.blocks_for(selection, wanted);
        self.texts(blocks, selection, None).await
    }

    /// Values of a label of the selected series of all `wanted` blocks, except damaged ones.
    pub async fn label_values(
        &self,
        name: &str,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
    ) -> Result<BTreeSet<String>, StorageError> {
        let blocks = self.blocks_for(selection, wanted);
        self.texts(blocks, selection, Some(name)).await
    }

    /// The values of a label, or else all names.
    async fn texts(
        &self,
        blocks: Vec<Readable>,
        selection: &Selection,
        label: Option<&str>,
    ) -> Result<BTreeSet<String>, StorageError> {
        // With matchers each block under way holds its series, at the cost of the budget.
        let reads_min = if selection.matchers.is_empty() { BLOCK_READS_MIN } else { 1 };
        let at_once = fitting_reads(&blocks, |block| block.index_bytes).max(reads_min);
        let answers = blocks.into_iter().map(|readable| async move {
            let answer = self.ask(&readable, |block| match label {
                Some(name) => {
                    async move { block.label_values(name, selection, &BTreeSet::new()).await }
                        .boxed()
                }
                None => async move { block.label_names(selection, &BTreeSet::new()).await }.boxed(),
            });
            answer.await
        });
        let mut answers = stream::iter(answers).buffer_unordered(at_once);
        let mut found = BTreeSet::new();
        while let Some(texts) = answers.try_next().await? {
            selection.add_texts(&mut found, texts)?;
        }
        Ok(found)
    }

    /// Whether a read of the `wanted` blocks has any to read.
    pub fn has_blocks(&self, selection: &Selection, wanted: impl Fn(&ListedBlock) -> bool) -> bool {
        !self.blocks_for(selection, wanted).is_empty()
    }

    /// The first and the last time of the `wanted` blocks that a read has to read.
    pub fn times_of(
        &self,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
    ) -> Option<(i64, i64)> {
        let blocks = self.blocks_for(selection, wanted);
        let first_ms = blocks.iter().map(|readable| readable.block.min_time).min();
        first_ms.zip(blocks.iter().map(|readable| readable.block.max_time - 1).max())
    }

    fn blocks_for(
        &self,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
    ) -> Vec<Readable> {
        let mut blocks = self.state.lock().blocks_for(selection);
        blocks.retain(|readable| wanted(&readable.block));
        blocks
    }

    /// Asks a block. If its bytes are damaged or withheld, they are read anew from the bucket. If
    /// they still are, that is recorded, and the answer is empty.
    async fn ask<'a, T: Default>(
        &self,
        readable: &Readable,
        ask: impl Fn(Arc<BlockReader>) -> BoxFuture<'a, Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let ulid = readable.block.ulid;
        let mut error = match self.ask_once(readable, &ask).await {
            Ok(answer) => {
                let may_pass = self.state.lock().damaged.may_pass(ulid);
                if may_pass {
                    self.recheck(ulid).await;
                }
                return Ok(answer);
            }
            Err(error) => error,
        };
        let is_known = self.state.lock().damaged.has(ulid);
        let store = self.bucket.store().as_ref();
        if !is_known {
            if !is_damage(&error) && !is_refused(store, ulid, &error).await {
                return Err(error);
            }
            self.open.remove(ulid);
            self.pages.forget(ulid);
            error = match self.ask_once(readable, &ask).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
        }
        if !is_damage(&error) && !is_refusal(&error) {
            return Err(error);
        }
        let mut damage = readable.damage(error.to_string());
        if matches!(error, StorageError::Bucket { .. }) {
            damage = damage.passing();
        }
        self.state.lock().damaged.add(ulid, damage);
        Ok(T::default())
    }

    async fn ask_once<'a, T>(
        &self,
        readable: &Readable,
        ask: &impl Fn(Arc<BlockReader>) -> BoxFuture<'a, Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        ask(self.block(&readable.block).await?).await
    }

    /// Held while a block is opened. That takes several MiB, which no budget counts, and many
    /// queries may want the same new block.
    fn opening_of(&self, ulid: Ulid) -> Arc<tokio::sync::Mutex<()>> {
        let mut opening = self.opening.lock();
        opening.retain(|_, turn| Arc::strong_count(turn) > 1);
        opening.entry(ulid).or_default().clone()
    }

    /// Opens a block, unless it is open already.
    pub(super) async fn block(
        &self,
        listed: &ListedBlock,
    ) -> Result<Arc<BlockReader>, StorageError> {
        let ulid = listed.ulid;
        if let Some(block) = self.open.get(&ulid) {
            return Ok(block);
        }
        let turn = self.opening_of(ulid);
        let _turn = turn.lock().await;
        if let Some(block) = self.open.get(&ulid) {
            return Ok(block);
        }
        let options = self.state.lock().options.clone();
        let index = self.pages.file(ulid, INDEX_FILE, 0, listed.index_bytes);
        let segments = listed.segments.iter().zip(0..).map(|(bytes, number)| {
            self.pages.file(ulid, &segment_path(number), number + 1, *bytes)
        });
        let segments = segments.collect();
        let opened = BlockReader::open(listed.to_meta(), &options, index, segments);
        let block = opened.await?.with_labels_of_all(&options);
        let block = Arc::new(block.with_selections(self.selections.clone()));
        // The block may belong to another tenant by now. The lock keeps the rule as it is.
        let state = self.state.lock();
        if state.options == options {
            self.open.put(ulid, block.clone(), block.tables_bytes());
        }
        Ok(block)
    }
}

fn vanished_damage(gone: &Readable) -> (Ulid, String) {
    (gone.block.ulid, super::vanished::WHY.to_owned())
}

/// How many of these blocks fit into [`BLOCK_READS_BYTES_MAX`], if `bytes` of each are read.
fn fitting_reads(blocks: &[Readable], bytes: impl Fn(&ListedBlock) -> u64) -> usize {
    let largest = blocks.iter().map(|readable| bytes(&readable.block)).max().unwrap_or(0);
    (BLOCK_READS_BYTES_MAX / largest.max(1)).min(BLOCK_READS_MAX as u64) as usize
}
