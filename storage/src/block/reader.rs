//! Reads a block by ranges of its index and of its segments. It does not matter where they are.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use proto::TenantName;
use proto::ids::tenant_seed;
use proto::tombstones::Tombstone;

use super::index::{Found, Index};
use super::matched::{Indexed, Matched, Scope};
use super::plan::{ChunkRead, Plan, bytes_of};
use super::selections::{BlockSelections, SelectionCache};
use super::source::Source;
use super::{BlockMeta, ReadOptions};
use crate::erase::{may_have, touches};
use crate::packed::KnownSeries;
use crate::series::Selection;
use crate::shards::ShardFilter;
use crate::usage::{BlockUsage, Grouping};
use crate::{Budget, PackedSeries, StorageError};

/// Segments that are read at once.
const SEGMENTS_AT_ONCE: usize = 16;

/// Which series of a block a selection takes.
enum Share {
    All,
    /// All that have samples in a part of its time.
    SomeTime,
    Other,
}

/// An open block, on this node or in the bucket.
pub(crate) struct BlockReader {
    pub(crate) meta: BlockMeta,
    pub(crate) tenant: TenantName,
    tenant_seed: u64,
    /// See [`BlockMeta::labels_of_all`].
    labels: Vec<(String, String)>,
    index: Index,
    segments: Vec<Source>,
    selections: Option<BlockSelections>,
}

/// The series that some matchers select.
enum Lookup<'a> {
    Cached(Arc<Matched>),
    /// Their entries in the index are still to be read.
    Unread(Found<'a>),
}

impl BlockReader {
    /// Opens a block from its index and its segments, in order.
    pub(crate) async fn open(
        meta: BlockMeta,
        options: &ReadOptions,
        index: Source,
        segments: Vec<Source>,
    ) -> Result<BlockReader, StorageError> {
        let tenant = meta.tenant(&options.tenant_label, options.foreign.as_ref())?;
        let tenant_seed = tenant_seed(&tenant, options.cluster_seed);
        let index = Index::open(index).await?;
        Ok(BlockReader {
            meta,
            tenant,
            tenant_seed,
            labels: vec![],
            index,
            segments,
            selections: None,
        })
    }

    /// Adds the labels that all series of a block in the bucket get.
    pub(crate) fn with_labels_of_all(mut self, options: &ReadOptions) -> BlockReader {
        self.labels = self.meta.labels_of_all(options);
        self
    }

    /// Keeps the series that reads select, if there is a cache.
    pub(crate) fn with_selections(self, cache: Option<Arc<SelectionCache>>) -> BlockReader {
        let selections = cache.map(|cache| BlockSelections::new(cache, &self.meta.stats));
        BlockReader { selections, ..self }
    }

    /// Bytes of memory that the open block takes.
    pub(crate) fn tables_bytes(&self) -> usize {
        self.index.tables_bytes()
    }

    /// The selected series, packed, with the chunks that overlap the time.
    pub(crate) async fn select(&self, selection: &Selection) -> Result<PackedSeries, StorageError> {
        self.select_beyond(selection, &KnownSeries::default(), None).await
    }

    /// The same, where `known` series may be missing. A filter needs a block without added labels.
    pub(crate) async fn select_beyond(
        &self,
        selection: &Selection,
        known: &KnownSeries,
        filter: Option<&ShardFilter>,
    ) -> Result<PackedSeries, StorageError> {
        let Some(mut plan) = self.plan(selection, known, filter).await? else {
            return Ok(PackedSeries::default());
        };
        let sizes: Vec<u64> = self.segments.iter().map(Source::size).collect();
        let mut reads = plan.reads(&sizes)?;
        while !reads.is_empty() {
            selection.charge(bytes_of(&reads))?;
            reads = self.read_chunks(&mut plan, &reads).await?;
        }
        plan.finish(&self.tenant)
    }

    /// Returns further reads for chunks that are longer than expected.
    async fn read_chunks(
        &self,
        plan: &mut Plan,
        reads: &[ChunkRead],
    ) -> Result<Vec<ChunkRead>, StorageError> {
        let mut reading = Vec::new();
        for reads in reads.chunk_by(|a, b| a.segment == b.segment) {
            reading.push(self.read_segment(reads));
        }
        let mut reading = stream::iter(reading).buffered(SEGMENTS_AT_ONCE);
        let mut longer = Vec::new();
        while let Some((reads, all)) = reading.try_next().await? {
            for (read, bytes) in reads.iter().zip(all) {
                let name = self.segments[read.segment].name();
                longer.append(&mut plan.take(read, &bytes, name)?);
            }
        }
        Ok(longer)
    }

    async fn read_segment<'a>(
        &self,
        reads: &'a [ChunkRead],
    ) -> Result<(&'a [ChunkRead], Vec<Bytes>), StorageError> {
        let ranges: Vec<Range<u64>> = reads.iter().map(|read| read.start..read.end).collect();
        let segment = &self.segments[reads[0].segment];
        Ok((reads, segment.read_all(&ranges).await?))
    }

    /// Plans the reads for a selection; `None` if the block has another time or tenant.
    async fn plan(
        &self,
        selection: &Selection,
        known: &KnownSeries,
        filter: Option<&ShardFilter>,
    ) -> Result<Option<Plan>, StorageError> {
        let Some(selection) = self.within_block(selection) else { return Ok(None) };
        let scope = Scope {
            selection: &selection,
            except: known.of(&self.tenant).filter(|_| self.labels.is_empty()),
            filter: filter.map(|filter| filter.of(&self.tenant)),
        };
        Ok(Some(Plan::new(match self.look_up(&selection).await? {
            Lookup::Cached(all) => all.narrowed(scope)?,
            Lookup::Unread(found) => Matched::read(self.indexed(), &found, scope).await?,
        })))
    }

    async fn look_up<'s>(&self, selection: &'s Selection) -> Result<Lookup<'s>, StorageError> {
        let matchers = &selection.matchers;
        if let Some(all) = self.selections.as_ref().and_then(|cache| cache.get(matchers)) {
            return Ok(Lookup::Cached(all));
        }
        let found = self.index.select(matchers).await?;
        // A canceled query fails here, and does not fill the cache for each further block.
        selection.charge(0)?;
        if let Some(cache) = &self.selections
            && let Some(all) = cache.add(matchers, self.indexed(), &found).await?
        {
            return Ok(Lookup::Cached(all));
        }
        selection.charge(size_of_val(found.ids.as_slice()) as u64)?;
        Ok(Lookup::Unread(found))
    }

    fn indexed(&self) -> Indexed<'_> {
        let stats = self.meta.thanos.as_ref().map(|thanos| thanos.index_stats.chunk_max_size);
        Indexed {
            index: &self.index,
            tenant_seed: self.tenant_seed,
            entry_bytes_max: stats.unwrap_or(0),
            labels: &self.labels,
        }
    }

    /// The selection without matchers on labels that all series of the block have; `None` if one of
    /// them does not match, or if the block has another time or tenant.
    fn within_block<'a>(&self, selection: &'a Selection) -> Option<Cow<'a, Selection>> {
        let in_time = self.meta.overlaps(selection.start_ms, selection.end_ms);
        if !in_time || !selection.takes_tenant(&self.tenant) {
            return None;
        }
        if self.labels.is_empty() {
            return Some(Cow::Borrowed(selection));
        }
        let value_of = |name: &str| {
            let label = self.labels.iter().find(|(known, _)| known == name);
            label.map(|(_, value)| value.as_str())
        };
        let mut matchers = Vec::new();
        for matcher in &selection.matchers {
            match value_of(matcher.name()) {
                Some(value) if !matcher.matches(value) => return None,
                Some(_) => {}
                None => matchers.push(matcher.clone()),
            }
        }
        Some(match matchers.len() == selection.matchers.len() {
            true => Cow::Borrowed(selection),
            false => Cow::Owned(Selection { matchers, ..selection.clone() }),
        })
    }

    /// Label names of the selected series. Those that are `known` may be missing.
    pub(crate) async fn label_names(
        &self,
        selection: &Selection,
        known: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, StorageError> {
        let found;
        let mut names: BTreeSet<&str> = match self.share_of(selection) {
            Share::All => self.index.label_names().collect(),
            Share::SomeTime if self.labels.is_empty() => {
                self.index.label_names_in(selection, known).await?
            }
            // Any name shows that the labels of all series belong to the answer.
            Share::SomeTime => self.index.label_names_in(selection, &BTreeSet::new()).await?,
            Share::Other => {
                found = self.series_only(selection).await?;
                found.pairs().texts().map(|(name, _)| name).collect()
            }
        };
        if !names.is_empty() {
            names.extend(self.labels.iter().map(|(name, _)| name.as_str()));
        }
        Ok(names.into_iter().filter(|name| !known.contains(*name)).map(str::to_owned).collect())
    }

    /// Values of a label of the selected series. Those that are `known` may be missing.
    pub(crate) async fn label_values(
        &self,
        name: &str,
        selection: &Selection,
        known: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, StorageError> {
        if let Some((_, value)) = self.labels.iter().find(|(known, _)| known == name) {
            let has_series = !self.label_names(selection, &BTreeSet::new()).await?.is_empty();
            return Ok(has_series.then(|| value.clone()).into_iter().collect());
        }
        Ok(match self.share_of(selection) {
            Share::All => self.index.values_and_lists(name, known).await?.0.into_iter().collect(),
            Share::SomeTime => {
                self.index.label_values_in(name, selection, known).await?.into_iter().collect()
            }
            Share::Other => match self.within_block(selection) {
                Some(selection) => {
                    self.matching_values(name, &selection.for_texts(), known).await?
                }
                None => BTreeSet::new(),
            },
        })
    }

    async fn matching_values(
        &self,
        name: &str,
        selection: &Selection,
        known: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, StorageError> {
        match self.look_up(selection).await? {
            Lookup::Cached(all) => {
                let values = all.values_of(name, selection).filter(|it| !known.contains(*it));
                Ok(values.map(str::to_owned).collect())
            }
            Lookup::Unread(found) => {
                self.index.label_values_of(name, &found, selection, known).await
            }
        }
    }

    pub(crate) async fn has_deleted(&self, tombstone: &Tombstone) -> Result<bool, StorageError> {
        let resolution_ms = self.meta.resolution_ms();
        if !may_have(tombstone, self.meta.min_time, self.meta.max_time, resolution_ms) {
            return Ok(false);
        }
        if self.index.has_deleted(tombstone, &self.labels).await? {
            return Ok(true);
        }
        if resolution_ms == 0 || tombstone.end_ms >= self.meta.max_time.saturating_sub(1) {
            return Ok(false);
        }
        // The index does not show how far back the first window of a chunk reaches.
        let selection = Selection {
            matchers: tombstone.matchers.clone(),
            start_ms: tombstone.end_ms,
            end_ms: tombstone.end_ms.saturating_add(resolution_ms),
            ..Selection::default()
        };
        let deleted = [tombstone].into_iter().collect();
        let found = self.select(&selection).await?;
        let mut series = found.groups().iter().flat_map(|g| (0..g.len()).map(|at| g.chunks(at)));
        Ok(series.any(|mut chunks| chunks.any(|chunk| touches(chunk, &deleted, resolution_ms))))
    }

    pub(crate) async fn usage(
        &self,
        grouping: &Grouping,
        budget: &Arc<Budget>,
    ) -> Result<BlockUsage, StorageError> {
        let sizes: Vec<u64> = self.segments.iter().map(Source::size).collect();
        self.index.usage(grouping, &sizes, &self.labels, budget).await
    }

    fn share_of(&self, selection: &Selection) -> Share {
        let Selection { start_ms, end_ms, .. } = *selection;
        let is_wanted =
            selection.takes_tenant(&self.tenant) && self.meta.overlaps(start_ms, end_ms);
        if !is_wanted || !selection.matchers.is_empty() {
            Share::Other
        } else if start_ms <= self.meta.min_time && end_ms >= self.meta.max_time - 1 {
            Share::All
        } else {
            Share::SomeTime
        }
    }

    /// Each pair of the result belongs to a selected series.
    async fn series_only(&self, selection: &Selection) -> Result<PackedSeries, StorageError> {
        let found = self.select(&selection.for_texts()).await?;
        Ok(if found.is_empty() { PackedSeries::default() } else { found })
    }
}
