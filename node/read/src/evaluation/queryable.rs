//! Adapts the read pipeline to the PromQL engine: turns a selector into batches of series.

use std::ops::Range;
use std::sync::{Arc, Once};

use query::queryable::{BATCH_SERIES_MAX, Ranges, Substitute};
use query::{
    Aggregate, Columns, Dictionary, PairId, SelectRequest, SeriesBatch, SeriesSet, SourceError,
};

pub use crate::context::MERGED_AT_ONCE_MAX;
use crate::context::notices::Notices;
use crate::context::{LabelRules, Notice, QuerySlot, TimeRange};
use crate::decode::downsampled::ReadPurpose;
use crate::decode::ha_pairs::joined::Joining;
use crate::decode::samples::SampleSpec;
use crate::merge::MergedSeries;
use crate::select::{MergedRead, Pipeline, SampleUse};

/// The series of a selector, with the labels that `rules` give them. Also returns the notices that
/// the slot gets once the engine reads their samples.
pub(crate) async fn select_noting(
    pipeline: &Pipeline,
    rules: &LabelRules,
    request: &SelectRequest,
    dictionary: &Dictionary,
) -> Result<(SeriesSet, Notices), SourceError> {
    let context = &pipeline.context;
    let times = TimeRange { start_ms: request.start_ms, end_ms: request.end_ms };
    let resolution_max_ms = context.request.resolution_max_ms.min(request.resolution_max_ms);
    let mut selection = context.selection(&request.matchers, times);
    selection.labels_only = request.labels_only;
    selection.latest_only = request.latest_only;
    selection.resolution_max_ms = resolution_max_ms;
    let (reading, samples) = match request.range_ms {
        _ if request.labels_only => (ReadPurpose::Range, SampleUse::None),
        0 => (ReadPurpose::Instant, SampleUse::Instants),
        _ => (ReadPurpose::Range, SampleUse::Ranges),
    };
    let MergedRead { merged, missing, sample_notices } =
        pipeline.series(&[selection], rules, samples, dictionary).await?;
    let too_coarse = sample_notices.iter().find_map(|it| too_coarse_for(request, it));
    let notices = Notices::from_iter(sample_notices.into_iter().chain(too_coarse));
    context.slot.expect_series(merged.len());
    let batches = batches(BatchSource {
        merged,
        resolution_max_ms,
        reading,
        slot: context.slot.clone(),
        notices: notices.clone(),
        noted: Once::new(),
    });
    Ok((SeriesSet { batches, warnings: missing, infos: Vec::new() }, notices))
}

/// Returns a further notice if `notice` reports data that is too coarse for this selector.
fn too_coarse_for(request: &SelectRequest, notice: &Notice) -> Option<Notice> {
    match *notice {
        Notice::Coarser { .. } if request.resolution_max_ms == 0 => Some(Notice::NeedsRaw),
        Notice::Coarser { found_ms, .. } if found_ms > request.usable_resolution_ms() => {
            Some(Notice::ShortRange { found_ms })
        }
        _ => None,
    }
}

fn batches(selected: BatchSource) -> Vec<Box<dyn SeriesBatch>> {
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

struct BatchSource {
    merged: MergedSeries,
    resolution_max_ms: i64,
    reading: ReadPurpose,
    slot: Arc<QuerySlot>,
    /// Passed to the slot when samples are first read, and no earlier: several rules select at once
    /// in one slot, and the engine also selects just to plan how to split a query.
    notices: Notices,
    noted: Once,
}

/// A range of the merged series. Their samples are decoded when the engine reads them.
struct MergedBatch {
    of: Arc<BatchSource>,
    series: Range<usize>,
}

impl MergedBatch {
    fn begin_read(&self, start_ms: i64, end_ms: i64, aggregate: Aggregate) -> SampleSpec {
        self.of.noted.call_once(|| self.of.slot.note(self.of.notices.iter().cloned()));
        let times = TimeRange { start_ms, end_ms };
        SampleSpec { times, aggregate, resolution_max_ms: self.of.resolution_max_ms }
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
        let index = self.series.start + index;
        let merged = &self.of.merged;
        let delivered_ms = merged.is_of_pair(index).then(|| merged.delivered_ms());
        let joining = Joining { delivered_ms, ..Joining::default() };
        merged.read_for(index, &wanted, self.of.reading, joining, columns)?;
        Ok(())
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

    fn read_latest(
        &self,
        index: usize,
        ranges: &Ranges,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, SourceError> {
        let wanted = self.begin_read(ranges.start_ms, ranges.end_ms, aggregate);
        Ok(self.of.merged.read_latest(self.series.start + index, &wanted, ranges, columns)?)
    }

    fn bytes(&self) -> usize {
        self.of.merged.bytes(self.series.clone())
    }
}
