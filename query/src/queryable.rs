//! The interface between the engine and the sources of samples.
//!
//! Series come in batches of up to [`BATCH_SERIES_MAX`], with labels as ids of the query's
//! dictionary. One call for each series decodes its samples into columns.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use async_trait::async_trait;
use proto::{FloatHistogram, Matcher};

use crate::dictionary::{Dictionary, PairId};
use crate::histogram_column::{HistogramColumn, weight};

/// Most series in one [`SeriesBatch`].
pub const BATCH_SERIES_MAX: usize = 1024;

/// What a function needs of data that is downsampled: the number that stands for all samples of a
/// window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Aggregate {
    #[default]
    Average,
    Sum,
    Min,
    Max,
    /// The last one of a counter that never starts again: all increases are added up.
    Counter,
}

impl Aggregate {
    /// The aggregate for the function or aggregation of this name, as Thanos chooses it.
    pub fn of(function: &str) -> Aggregate {
        match function {
            "sum_over_time" => Aggregate::Sum,
            "min" | "min_over_time" | "ts_of_min_over_time" => Aggregate::Min,
            "max" | "max_over_time" | "ts_of_max_over_time" => Aggregate::Max,
            "rate" | "increase" | "irate" | "resets" => Aggregate::Counter,
            _ => Aggregate::Average,
        }
    }
}

#[derive(Clone, Debug)]
pub struct SelectRequest {
    /// A series must match all of them. The tenant label is a label like any other.
    pub matchers: Vec<Matcher>,
    /// First timestamp, inclusive, in milliseconds since the Unix epoch.
    pub start_ms: i64,
    /// Last timestamp, inclusive.
    pub end_ms: i64,
    /// Step of a range query, 0 for an instant query. A hint.
    pub step_ms: i64,
    /// Width of the range selector, 0 for an instant selector. A hint.
    pub range_ms: i64,
    /// Name of the function or aggregation around the selector, "" if there is none. A hint.
    pub function: &'static str,
    /// The function is of no use on samples that are further apart than this, in milliseconds. A
    /// hint.
    pub resolution_max_ms: i64,
    /// Whether the engine needs only the labels: sources may leave out all samples.
    pub labels_only: bool,
    /// Whether the engine needs only the latest sample of each series: sources may leave out the
    /// others.
    pub latest_only: bool,
}

/// The reason why a source failed.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The request crossed a limit. The text has the limit, its value and its flag.
    #[error("{0}")]
    Limit(String),
    /// The data cannot be read now.
    #[error("{0}")]
    Unavailable(String),
    /// The source cannot supply a part of the series by itself, for this reason.
    #[error("{0}")]
    Indivisible(&'static str),
    /// Stored data is corrupt, or the source has a defect.
    #[error("{0}")]
    Internal(String),
}

pub trait Memory: Send + Sync {
    /// Takes so many bytes until the query ends.
    ///
    /// # Errors
    /// `Limit` if the query may not hold so much, and `Unavailable` if other queries do.
    fn take(&self, bytes: usize) -> Result<(), SourceError>;
}

/// A source of series: the node's merge of head, blocks, peers and bucket, or a store in memory.
#[async_trait]
pub trait Queryable: Send + Sync {
    /// Returns all series that match, ready to be decoded without waiting. No two may have equal
    /// labels. They may be in any order.
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError>;

    /// The budget for all that the engine allocates; `None` if only the limit on samples holds.
    fn memory(&self) -> Option<Arc<dyn Memory>> {
        None
    }
}

#[derive(Default)]
pub struct SeriesSet {
    pub batches: Vec<Box<dyn SeriesBatch>>,
    /// Warnings for the user, such as "incomplete: node x did not answer".
    pub warnings: Vec<String>,
    /// Remarks for the user on an answer that is complete.
    pub infos: Vec<String>,
}

/// A batch of series. Decoding them is pure computation, which never waits.
pub trait SeriesBatch: Send + Sync {
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The labels of series `index`, in order of their names.
    fn labels(&self, index: usize) -> &[PairId];

    /// Appends the samples of series `index` within `start_ms..=end_ms` to `columns`, stale markers
    /// included. Timestamps must be strictly ascending. Data that is downsampled gives `aggregate`,
    /// and may begin earlier, with a value that stands for a time after `start_ms`.
    fn read(
        &self,
        index: usize,
        start_ms: i64,
        end_ms: i64,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<(), SourceError>;

    /// [`read`](Self::read) for a function of a range selector. Returns the steps that are to be
    /// computed from other samples than `columns`, which may also have earlier ones than asked for.
    fn read_ranges(
        &self,
        index: usize,
        ranges: &Ranges,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, SourceError> {
        self.read(index, ranges.start_ms, ranges.end_ms, aggregate, columns)?;
        Ok(Vec::new())
    }

    /// The same for an instant selector. `ranges` has the lookback of each step.
    fn read_latest(
        &self,
        index: usize,
        ranges: &Ranges,
        aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, SourceError> {
        self.read(index, ranges.start_ms, ranges.end_ms, aggregate, columns)?;
        Ok(Vec::new())
    }

    /// Memory of this batch in bytes, for the budget of the query.
    fn bytes(&self) -> usize;
}

/// The times that a range selector reads at its steps, in milliseconds. All bounds are inclusive.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ranges {
    pub start_ms: i64,
    pub end_ms: i64,
    /// From one range to the next; 0 if `@` fixes the time.
    pub step_ms: i64,
    pub steps: usize,
    /// Whether the function interpolates between a downsampled value and the previous one. The
    /// source should then add such values at both ends, and mark the first one after a gap as raw.
    pub interpolates: bool,
}

impl Ranges {
    pub fn one(start_ms: i64, end_ms: i64) -> Ranges {
        Ranges { start_ms, end_ms, steps: 1, ..Ranges::default() }
    }

    #[inline]
    pub fn at(&self, step: usize) -> RangeInclusive<i64> {
        let before_ms = self.step_ms.saturating_mul(step as i64);
        let after_ms = self.step_ms.saturating_mul(self.steps.saturating_sub(step + 1) as i64);
        self.start_ms.saturating_add(before_ms)..=self.end_ms.saturating_sub(after_ms)
    }

    /// The steps whose ranges include any of these times.
    pub fn steps_over(&self, times_ms: RangeInclusive<i64>) -> Range<usize> {
        let (start_ms, end_ms) = self.at(0).into_inner();
        // How many ranges are shifted by less than this from the first one.
        let within = |distance_ms: i64| match (distance_ms, self.step_ms) {
            (..=0, _) => 0,
            (_, ..=0) => self.steps,
            (_, step_ms) => self.steps.min(((distance_ms - 1) / step_ms + 1) as usize),
        };
        let first = within(times_ms.start().saturating_sub(end_ms));
        first..within(times_ms.end().saturating_sub(start_ms).saturating_add(1))
    }
}

/// Other samples of a series for some steps, such as those of the second server of an HA pair.
#[derive(Debug, Default)]
pub struct Substitute {
    /// The steps that use them.
    pub steps: Vec<Range<usize>>,
    /// At least the samples in the ranges of these steps.
    pub columns: Columns,
    /// Whether the series is known to go on beyond the start of these ranges, and beyond their end.
    /// `rate` then extrapolates all the way there, however uneven the distances of its samples are.
    pub continues: [bool; 2],
}

impl Substitute {
    /// Leaves in `columns` the samples of a single range, as its `substitutes` say.
    pub fn apply_to_one(mut substitutes: Vec<Substitute>, range: &Ranges, columns: &mut Columns) {
        if let Some(last) = substitutes.pop() {
            *columns = last.columns;
        }
        let is_early = |at: &usize| {
            columns.timestamps[*at].saturating_add(columns.resolution_ms(*at)) < range.start_ms
        };
        let early = (0..columns.len()).take_while(is_early).count();
        if early > 0 {
            *columns = columns.split_off(early);
        }
        columns.split_off(columns.timestamps.partition_point(|ms| *ms <= range.end_ms));
    }
}

/// The samples of one series. `timestamps` and `values` have the same length. The other columns may
/// be shorter: samples after their end have no histogram or start timestamp, and are not
/// downsampled.
#[derive(Default, Debug, Clone)]
pub struct Columns {
    /// Milliseconds since the Unix epoch, strictly ascending.
    pub timestamps: Vec<i64>,
    /// The floats; 0 for a native histogram.
    pub values: Vec<f64>,
    pub histograms: HistogramColumn,
    /// When the counter of each sample started, in milliseconds since the Unix epoch; 0 if unknown.
    pub start_timestamps: Vec<i64>,
    /// The number of raw samples that each value stands for.
    pub counts: Vec<f64>,
    /// The time that each value stands for, in milliseconds; 0 if it is a raw sample.
    pub resolutions_ms: Vec<i64>,
}

impl Columns {
    /// Empties the columns and keeps their memory.
    pub fn clear(&mut self) {
        self.timestamps.clear();
        self.values.clear();
        self.histograms.clear();
        self.start_timestamps.clear();
        self.counts.clear();
        self.resolutions_ms.clear();
    }

    /// Appends one float sample.
    #[inline]
    pub fn push(&mut self, timestamp_ms: i64, value: f64) {
        self.timestamps.push(timestamp_ms);
        self.values.push(value);
    }

    pub fn push_histogram(&mut self, timestamp_ms: i64, histogram: Arc<FloatHistogram>) {
        self.histograms.set(self.values.len(), histogram);
        self.push(timestamp_ms, 0.0);
    }

    /// Says of the last value that it stands for `count` raw samples of a time.
    pub fn mark_downsampled(&mut self, count: f64, resolution_ms: i64) {
        self.mark_all_downsampled(std::iter::once(count), resolution_ms);
    }

    /// The same for as many of the last values as there are counts.
    #[inline]
    pub fn mark_all_downsampled(
        &mut self,
        counts: impl ExactSizeIterator<Item = f64>,
        resolution_ms: i64,
    ) {
        if counts.len() > 0 {
            let first = self.len().saturating_sub(counts.len());
            self.counts.resize(first, 1.0);
            self.counts.extend(counts);
            self.resolutions_ms.resize(first, 0);
            self.resolutions_ms.resize(self.counts.len(), resolution_ms);
        }
    }

    /// Makes room for so many more raw floats.
    pub fn reserve(&mut self, samples: usize) {
        self.timestamps.reserve(samples);
        self.values.reserve(samples);
    }

    /// Makes room for so many more downsampled floats.
    pub fn reserve_downsampled(&mut self, values: usize) {
        self.reserve(values);
        self.counts.reserve(values);
        self.resolutions_ms.reserve(values);
    }

    /// The number of raw samples that value `index` stands for.
    #[inline]
    pub fn count(&self, index: usize) -> f64 {
        self.counts.get(index).copied().unwrap_or(1.0)
    }

    /// The time that value `index` stands for; 0 if it is a raw sample.
    #[inline]
    pub fn resolution_ms(&self, index: usize) -> i64 {
        self.resolutions_ms.get(index).copied().unwrap_or(0)
    }

    /// When the counter of sample `index` started; 0 if unknown.
    #[inline]
    pub fn start_timestamp(&self, index: usize) -> i64 {
        self.start_timestamps.get(index).copied().unwrap_or(0)
    }

    pub fn append(&mut self, other: &Columns, range: Range<usize>) {
        let at = self.len();
        self.timestamps.extend_from_slice(&other.timestamps[range.clone()]);
        self.values.extend_from_slice(&other.values[range.clone()]);
        self.histograms.append(at, &other.histograms, range.clone());
        append_short(&mut self.start_timestamps, at, 0, &other.start_timestamps, &range);
        append_short(&mut self.counts, at, 1.0, &other.counts, &range);
        append_short(&mut self.resolutions_ms, at, 0, &other.resolutions_ms, &range);
    }

    /// Removes the samples from index `at` on, and returns them.
    pub fn split_off(&mut self, at: usize) -> Columns {
        Columns {
            timestamps: self.timestamps.split_off(at),
            values: self.values.split_off(at),
            histograms: self.histograms.split_off(at),
            start_timestamps: self.start_timestamps.split_off(at.min(self.start_timestamps.len())),
            counts: self.counts.split_off(at.min(self.counts.len())),
            resolutions_ms: self.resolutions_ms.split_off(at.min(self.resolutions_ms.len())),
        }
    }

    /// Weight of sample `index` in the limit on samples: 1, plus the weight of its histogram.
    pub(crate) fn sample_weight(&self, index: usize) -> usize {
        1 + self.histograms.get(index).map_or(0, |histogram| weight(histogram))
    }

    /// Weight of all samples in the limit on samples, and in memory.
    pub fn samples(&self) -> usize {
        self.len() + self.histograms.samples()
    }

    pub fn len(&self) -> usize {
        self.timestamps.len()
    }

    /// Whether there are no samples.
    pub fn is_empty(&self) -> bool {
        self.timestamps.is_empty()
    }
}

/// Appends the `range` of a column that may be shorter than the others, for values from index `at`
/// on. `missing` stands for the values that a column lacks.
fn append_short<T: Copy>(
    column: &mut Vec<T>,
    at: usize,
    missing: T,
    other: &[T],
    range: &Range<usize>,
) {
    let end = range.end.min(other.len());
    if range.start < end {
        column.resize(at, missing);
        column.extend_from_slice(&other[range.start..end]);
    }
}
