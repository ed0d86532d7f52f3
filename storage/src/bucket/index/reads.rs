//! Answers selections from the blocks of the bucket.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;

use super::BucketIndex;
use crate::block::damage::is_damage;
use crate::block::format::{INDEX_FILE, segment_path};
use crate::block::reader::BlockReader;
use crate::bucket::access::{is_refusal, is_refused};
use crate::bucket::listing::ListedBlock;
use crate::bucket::readable::Readable;
use crate::series::Selection;
use crate::{PackedSeries, StorageError};

/// Blocks that a read asks side by side, however large they are.
const BLOCK_READS_MIN: usize = 4;
/// The same if they are small: then the time goes into round trips, and memory is no concern.
const BLOCK_READS_MAX: usize = 64;
/// Bytes of the files that more than [`BLOCK_READS_MIN`] blocks may have together.
const BLOCK_READS_BYTES_MAX: u64 = 128 << 20;

impl BucketIndex {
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
    pub(in crate::bucket) async fn block(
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

/// How many of these blocks fit into [`BLOCK_READS_BYTES_MAX`], if `bytes` of each are read.
fn fitting_reads(blocks: &[Readable], bytes: impl Fn(&ListedBlock) -> u64) -> usize {
    let largest = blocks.iter().map(|readable| bytes(&readable.block)).max().unwrap_or(0);
    (BLOCK_READS_BYTES_MAX / largest.max(1)).min(BLOCK_READS_MAX as u64) as usize
}
