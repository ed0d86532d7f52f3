//! The node as the query engine sees it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Once};

use async_trait::async_trait;
use cluster::state::REVISION_LABEL;
use futures::FutureExt;
use futures::future::BoxFuture;
use proto::{Matcher, NodeId};
use query::queryable::{BATCH_SERIES_MAX, Ranges, Substitute};
use query::{
    Aggregate, Columns, Dictionary, Memory, PairId, Queryable, SelectRequest, SeriesBatch,
    SeriesSet, SourceError,
};
use storage::packed::PackedGroup;
use storage::{PackedSeries, Selection};
use tokio::sync::oneshot;
use tokio::time::Instant;
use ulid::Ulid;

use super::downsampled::Reading;
use super::fanout::{Answer, BucketQuestion, Fanout};
use super::merge::{LabelRules, Merged, merge};
use super::notices::{Notice, Notices};
use super::samples::Wanted;
use super::sources::{BucketReader, BucketShare, Completeness, LocalSeries, TimeRange};
use super::{QuerySlot, ReadError};

/// Most series, or strings, that are merged or written on the thread that serves the request; more
/// would hold up other requests.
pub const MERGED_AT_ONCE_MAX: usize = 512;

impl From<ReadError> for SourceError {
    fn from(error: ReadError) -> SourceError {
        match error {
            ReadError::Limit(text) => SourceError::Limit(text),
            ReadError::Busy(text) | ReadError::Unavailable(text) => SourceError::Unavailable(text),
            ReadError::Damaged(text) => SourceError::Internal(text),
            ReadError::Canceled => SourceError::Unavailable(error.to_string()),
        }
    }
}

impl Fanout {
    /// What to ask the sources for, within the reader's scope and budget.
    pub(super) fn selection(&self, matchers: &[Matcher], times: TimeRange) -> Selection {
        let (tenants, matchers) = self.split(matchers);
        Selection {
            tenants,
            matchers,
            start_ms: times.start_ms,
            end_ms: times.end_ms,
            budget: Some(self.slot.budget.clone()),
            ..Selection::default()
        }
    }

    pub(super) fn rules(&self) -> LabelRules {
        LabelRules {
            tenant_label: self.tenant_label.clone(),
            hides_tenant: self.slot.implied_tenant().is_some(),
            keeps_own_name: self.slot.owner_across().is_some(),
            replica_labels: self.replica_labels.clone(),
            external_labels: self.sources.local.external_labels(),
        }
    }

    /// This holds for any read, also for one that finds nothing.
    pub(super) fn note_unrestored(&self) {
        let former = self.sources.bucket.as_ref().and_then(|bucket| bucket.unrestored_cluster());
        self.slot.note(former.map(|cluster| Notice::NotRestored { cluster }));
    }

    /// The selected series of all sources, with their deleted samples and not merged yet.
    pub(super) async fn stored_series(
        &self,
        selection: &Selection,
    ) -> Result<Answer<Vec<PackedSeries>>, ReadError> {
        let own = self.selection_at(None, selection).into_owned();
        let slot = self.slot.clone();
        let counted_as = slot.costs().map(|_| self.sources.views.view().own);
        if let Some(sharded) = &slot.sharded {
            sharded.check_selection(selection)?;
        }
        let (sender, read) = oneshot::channel();
        let read = read.map(|sent| sent.unwrap_or(Ok(BTreeSet::new()))).shared();
        let bucket = self.sources.bucket.as_ref().filter(|_| !selection.exemplars);
        let bucket = bucket.map(|bucket| BucketQuestion {
            ask: Box::new(move |share| self.select_stored(bucket, selection, share, read.clone())),
        });
        let asked = self.ask(
            TimeRange::of_samples(selection),
            &selection.tenants,
            move |replica| {
                let began = Instant::now();
                let found = match &slot.sharded {
                    Some(sharded) => replica.select_shards(&own, &sharded.filter),
                    None => replica.select(&own),
                };
                let found = found.map_err(ReadError::from);
                // Without a bucket nobody receives this.
                let _ = sender.send(match &found {
                    Ok(LocalSeries { blocks, .. }) => Ok(blocks.clone()),
                    // The same blocks would need even more memory from the bucket.
                    Err(error @ (ReadError::Limit(_) | ReadError::Busy(_))) => Err(error.clone()),
                    Err(_) => Ok(BTreeSet::new()),
                });
                let series = found?.series;
                slot.count_read(counted_as, began, &series);
                Ok(series)
            },
            |node| self.select_remote(node, selection).boxed(),
            bucket,
        );
        let mut answer = asked.await?;
        for part in &mut answer.parts {
            // A source that ignores the selection must not show another tenant's series.
            for packed in part {
                packed.retain_tenants(|tenant| selection.takes_tenant(tenant));
            }
        }
        Ok(answer)
    }

    async fn select_remote(
        &self,
        node: NodeId,
        selection: &Selection,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        if let Some(empty) = self.slot.sharded.as_ref().and_then(|it| it.empty.get(&node)) {
            return Ok((Vec::new(), empty.completeness.clone()));
        }
        let began = Instant::now();
        let selection = self.selection_at(Some(node), selection);
        let (series, completeness) =
            self.sources.remote.select(node, &selection, &self.slot).await?;
        self.slot.count_read(Some(node), began, &series);
        Ok((series, completeness))
    }

    /// The series of a share of the bucket's blocks, without the blocks that this node has on its
    /// disk. Those that it failed to read, as they are damaged or were just deleted, are then read
    /// from the bucket too. `read` gives the blocks that this node did read.
    fn select_stored(
        &self,
        bucket: &Arc<dyn BucketReader>,
        selection: &Selection,
        share: BucketShare,
        read: impl Future<Output = Result<BTreeSet<Ulid>, ReadError>> + Send + 'static,
    ) -> BoxFuture<'_, Result<(Vec<PackedSeries>, Completeness), ReadError>> {
        let own = self.sources.local.blocks(selection);
        let pool = bucket.pool(selection, share);
        let (bucket, selection) = (bucket.clone(), selection.clone());
        let selected = async move {
            let selection = &selection;
            let version = bucket.version();
            let (mut series, completeness) = bucket.select(selection, share, &own).await?;
            if own.is_empty() {
                return Ok((series, completeness));
            }
            let read = read.await?;
            let unread: BTreeSet<Ulid> = own.difference(&read).copied().collect();
            if unread.is_empty() {
                return Ok((series, completeness));
            }
            let (mut others, again) = bucket.select_only(selection, share, &unread).await?;
            if bucket.version() != version {
                return bucket.select(selection, share, &read).await;
            }
            series.append(&mut others);
            Ok((series, completeness.and(again)))
        };
        let slot = self.slot.clone();
        let counted = async move {
            let began = Instant::now();
            let (mut series, completeness) = selected.await?;
            slot.count_read(None, began, &series);
            if let Some(sharded) = &slot.sharded {
                series.iter_mut().for_each(|packed| {
                    packed.retain_shards_without(&sharded.filter, REVISION_LABEL)
                });
            }
            Ok((series, completeness))
        };
        self.read_on(pool, counted.boxed())
    }

    /// Runs a computation that may take long on the local replica's pool.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let blocking = self.sources.local.blocking();
        let computed = self.slot.run(&blocking, work).await;
        computed.ok_or_else(|| ReadError::Damaged("a merge ended without an answer".to_owned()))
    }
}

#[async_trait]
impl Queryable for Fanout {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        let (mut set, notices) = self.select_noting(self.rules(), request, dictionary).await?;
        notices.write(self.reader(), &mut set.warnings, &mut set.infos);
        Ok(set)
    }

    fn memory(&self) -> Option<Arc<dyn Memory>> {
        Some(self.slot.clone())
    }
}

impl Fanout {
    /// The merged series, with the labels that `rules` give them. The warnings are only about
    /// missing data, and the slot gets the other notices.
    pub(super) async fn select_by(
        &self,
        rules: LabelRules,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        Ok(self.select_noting(rules, request, dictionary).await?.0)
    }

    async fn select_noting(
        &self,
        rules: LabelRules,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<(SeriesSet, Notices), SourceError> {
        let times = TimeRange { start_ms: request.start_ms, end_ms: request.end_ms };
        let reading = if request.range_ms == 0 { Reading::Instant } else { Reading::Range };
        let mut selection = self.selection(&request.matchers, times);
        selection.labels_only = request.labels_only;
        selection.latest_only = request.latest_only;
        selection.resolution_max_ms = self.resolution_max_ms.min(request.resolution_max_ms);
        let resolution_max_ms = selection.resolution_max_ms;
        let Answer { parts, warnings } = self.shown_series(selection).await?;
        let parts: Vec<PackedSeries> = parts.into_iter().flatten().collect();
        if let Some(sharded) = &self.slot.sharded {
            sharded.check_labels(&parts, &rules)?;
        }
        self.note_unrestored();
        let mut notices = Notices::from_iter(self.replica_notices(&parts));
        if let Some(notice) = resolution_notice(&parts, resolution_max_ms) {
            if request.resolution_max_ms == 0 {
                notices.add(Notice::NeedsRaw);
            } else if let Notice::Coarser { found_ms, .. } = notice
                && found_ms > request.usable_resolution_ms()
            {
                notices.add(Notice::ShortRange { found_ms });
            }
            notices.add(notice);
        }
        let merged = self.merged(parts, rules.clone(), dictionary).await?;
        let merged = self.with_survey(merged, request, rules, dictionary).await?;
        self.slot.expect_series(merged.len());
        let batches = batches(Selected {
            merged,
            resolution_max_ms,
            reading,
            slot: self.slot.clone(),
            notices: notices.clone(),
            noted: Once::new(),
        });
        Ok((SeriesSet { batches, warnings, infos: Vec::new() }, notices))
    }

    async fn merged(
        &self,
        parts: Vec<PackedSeries>,
        rules: LabelRules,
        dictionary: &Dictionary,
    ) -> Result<Merged, ReadError> {
        let workers = self.sources.local.workers();
        // Another selector of the query may hold the dictionary during a large merge.
        if is_small(&parts, &self.slot)
            && let Some(mut names) = dictionary.try_lock()
        {
            return merge(parts, &rules, &mut names, workers, &self.slot);
        }
        let dictionary = dictionary.clone();
        let slot = self.slot.clone();
        self.compute(move || merge(parts, &rules, &mut dictionary.lock(), workers, &slot)).await?
    }
}

/// Whether merging these holds up no other request, and escapes no CPU quota.
pub(super) fn is_small(parts: &[PackedSeries], slot: &QuerySlot) -> bool {
    slot.cpu.is_none() && parts.iter().map(PackedSeries::len).sum::<usize>() <= MERGED_AT_ONCE_MAX
}

/// Says that some series are downsampled. This goes by the chunks and not by their values, because
/// a result also changes if a window has its value outside the range.
pub(super) fn resolution_notice(parts: &[PackedSeries], allowed_ms: i64) -> Option<Notice> {
    let groups = parts.iter().flat_map(PackedSeries::groups);
    match groups.map(PackedGroup::resolution_ms).max()? {
        0 => None,
        found_ms if found_ms > allowed_ms => Some(Notice::Coarser { found_ms, allowed_ms }),
        _ => Some(Notice::Downsampled),
    }
}

fn batches(selected: Selected) -> Vec<Box<dyn SeriesBatch>> {
    let len = selected.merged.len();
    let selected = Arc::new(selected);
    (0..len)
        .step_by(BATCH_SERIES_MAX)
        .map(|start| -> Box<dyn SeriesBatch> {
            let series = start..(start + BATCH_SERIES_MAX).min(len);
            Box::new(MergedBatch { of: selected.clone(), series })
        })
        .collect()
}

/// What the batches of one selector share.
struct Selected {
    merged: Merged,
    resolution_max_ms: i64,
    reading: Reading,
    slot: Arc<QuerySlot>,
    /// The slot gets them when samples are first read. Several rules select at once in one slot,
    /// and the engine also selects just to plan its pieces.
    notices: Notices,
    noted: Once,
}

/// A range of the merged series. Their samples are decoded when the engine reads them.
struct MergedBatch {
    of: Arc<Selected>,
    series: Range<usize>,
}

impl MergedBatch {
    fn begin_read(&self, start_ms: i64, end_ms: i64, aggregate: Aggregate) -> Wanted {
        self.of.noted.call_once(|| self.of.slot.note(self.of.notices.iter().cloned()));
        let times = TimeRange { start_ms, end_ms };
        Wanted { times, aggregate, resolution_max_ms: self.of.resolution_max_ms }
    }
}

impl SeriesBatch for MergedBatch {
    fn len(&self) -> usize {
        self.series.len()
    }

    fn labels(&self, index: usize) -> &[PairId] {
        self.of.merged.pairs(self.series.start + index)
    }

    fn read(
        &self,
        index: usize,
        start_ms: i64,
        end_ms: i64,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<(), SourceError> {
        let wanted = self.begin_read(start_ms, end_ms, aggregate);
        Ok(self.of.merged.read_for(self.series.start + index, &wanted, self.of.reading, columns)?)
    }

    fn read_ranges(
        &self,
        index: usize,
        ranges: &Ranges,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, SourceError> {
        let wanted = self.begin_read(ranges.start_ms, ranges.end_ms, aggregate);
        Ok(self.of.merged.read_ranges(self.series.start + index, &wanted, ranges, columns)?)
    }

    fn bytes(&self) -> usize {
        self.of.merged.bytes(self.series.clone())
    }
}
