//! Reads and computes the series of a selector on several threads, and yields them in order.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use super::kernels::Scratch;
use super::mixed::Output;
use super::ranges::remove_stale;
use super::windows::Windows;
use super::{
    ABSENT, Account, Reservation, Row, Run, SAMPLE_BYTES, Values, any_present, is_present,
};
use crate::annotations::NoteSet;
use crate::dictionary::PairId;
use crate::error::QueryError;
use crate::histogram_column::HistogramColumn;
use crate::in_order::{Workers, in_order};
use crate::plan::too_many_samples;
use crate::queryable::{Aggregate, Columns, Ranges, SeriesBatch, Substitute};
use crate::result::SampleCounts;
use crate::syntax::Selector;

/// Most series that a thread computes at a time.
const ITEM_SERIES_MAX: usize = 64;
/// Most values that a thread computes at a time, unless one series has more.
const ITEM_VALUES_MAX: usize = 64 << 10;
/// About the most samples that a thread reads at a time, so that few long series use all threads.
const ITEM_SAMPLES_MAX: usize = 256 << 10;
/// Bytes of series, or values of rows, that are worth another thread.
pub(super) const THREAD_WORK: usize = 1 << 20;
/// Rows of at least this many steps have an allocation of their own. Shorter rows share one: to
/// allocate each separately would cost more than to copy those that are kept.
const OWNED_STEPS_MIN: usize = 512;

/// How many series a thread computes at a time.
pub(super) fn item_length(steps: usize) -> usize {
    (ITEM_VALUES_MAX / steps.max(1)).clamp(1, ITEM_SERIES_MAX)
}

/// Computes the values of a series from its labels and samples. All values are absent before.
/// Returns whether there is any.
pub(super) type Compute<'c> =
    dyn Fn(&[PairId], &Columns, &mut Scratch, Output<'_>) -> bool + Sync + 'c;

/// Receives the rows in order of the series, with their notes. A row without values comes only if
/// it has notes.
pub(super) type Take<'t> = dyn FnMut(&mut Run<'_>, Row<'_>, NoteSet) -> Result<(), QueryError> + 't;

/// The samples of a window that count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Seen {
    /// The latest one, which may be a stale marker.
    Latest,
    /// All but stale markers.
    All,
    /// The same, and the downsampled values on both sides.
    Around,
}

struct Reader<'q> {
    windows: &'q Windows<'q>,
    aggregate: Aggregate,
    seen: Seen,
    count_samples: bool,
    /// Whether histograms need no buckets.
    statistics_only: bool,
    samples_max: usize,
    samples_left: usize,
    cancel: &'q AtomicBool,
    account: &'q Account,
}

/// The rows of the series that a thread computes at a time.
#[derive(Default)]
struct Item<'q> {
    rows: Vec<ComputedRow<'q>>,
    /// The values of all rows without an allocation of their own.
    shared: Vec<f64>,
    counts: SampleCounts,
    /// Weight of the rows' histograms in float samples, and their memory.
    histogram_samples: usize,
    memory: Reservation,
    /// The error of the series after the last row.
    failure: Option<QueryError>,
}

struct ComputedRow<'q> {
    labels: &'q [PairId],
    /// `None` if the values are among the shared ones.
    owned: Option<Box<[f64]>>,
    histograms: HistogramColumn,
    notes: NoteSet,
}

impl<'q> Run<'q> {
    /// Reads the series of a selector, computes each and passes the rows on.
    pub(super) fn each_series(
        &mut self,
        selector: &Selector,
        windows: &Windows<'_>,
        seen: Seen,
        compute: &Compute<'_>,
        take: &mut Take<'_>,
    ) -> Result<(), QueryError> {
        let samples_max = self.plan.options.samples_max;
        let steps = windows.count;
        let reader = Reader {
            windows,
            aggregate: self.plan.aggregate_of(selector),
            seen,
            count_samples: self.plan.options.count_samples,
            statistics_only: self.plan.needs_statistics_only(selector),
            samples_max,
            samples_left: samples_max.saturating_sub(self.live),
            cancel: self.cancel,
            account: self.account,
        };
        let set = self.selected(selector);
        let mut length = item_length(steps);
        let mut done = 0;
        // A row of histograms weighs as much as many rows of floats. The first series shows which
        // kind there is, and so how many rows may wait for their turn; and how long series are.
        if let Some(batch) = set.batches.first().filter(|batch| batch.len() > 2) {
            done = 1;
            let first = reader.item(&**batch, 0..done, compute);
            if steps > 1 {
                length = item_length(steps + first.histogram_samples);
            }
            length = length.min(ITEM_SAMPLES_MAX.div_ceil(first.counts.read.max(1)));
            self.take_item(first, steps, take)?;
        }
        let mut items: Vec<(&dyn SeriesBatch, Range<usize>)> = Vec::new();
        for batch in &set.batches {
            let starts = (std::mem::take(&mut done)..batch.len()).step_by(length);
            items.extend(starts.map(|at| (&**batch, at..(at + length).min(batch.len()))));
        }
        let mut workers = self.workers_for(steps);
        if workers.count.min(items.len()) > 2 {
            let work = set.batches.iter().map(|batch| batch.bytes() + batch.len() * steps);
            workers = workers.sized(work.sum(), THREAD_WORK);
        }
        in_order(
            workers,
            items.len(),
            &|item: usize| reader.item(items[item].0, items[item].1.clone(), compute),
            &mut |item| self.take_item(item, steps, take),
        )
    }

    /// The threads that may compute rows of this length. Very long rows are computed one after the
    /// other, as only a few can be held.
    pub(super) fn workers_for(&self, steps: usize) -> Workers {
        if steps > ITEM_VALUES_MAX { Workers::one() } else { self.plan.options.workers }
    }

    fn take_item(
        &mut self,
        mut item: Item<'_>,
        steps: usize,
        take: &mut Take<'_>,
    ) -> Result<(), QueryError> {
        self.check_cancel()?;
        self.count_read(item.counts);
        let mut shared = item.shared.chunks_exact_mut(steps.max(1));
        for ComputedRow { labels, owned, histograms, notes } in item.rows {
            proto::throttle::point();
            let values = match owned {
                Some(values) => Values::Owned(values),
                None => Values::Borrowed(shared.next().expect("every row has values")),
            };
            take(self, Row { labels, drop_name: false, values, histograms }, notes)?;
        }
        item.failure.map_or(Ok(()), Err)
    }
}

impl<'q> Item<'q> {
    fn push(
        &mut self,
        labels: &'q [PairId],
        values: &[f64],
        histograms: HistogramColumn,
        notes: NoteSet,
    ) {
        let owned = (values.len() >= OWNED_STEPS_MIN).then(|| Box::from(values));
        if owned.is_none() {
            self.shared.extend_from_slice(values);
        }
        self.rows.push(ComputedRow { labels, owned, histograms, notes });
    }
}

impl Reader<'_> {
    fn item<'b>(
        &self,
        batch: &'b dyn SeriesBatch,
        series: Range<usize>,
        compute: &Compute<'_>,
    ) -> Item<'b> {
        let shares = self.windows.count < OWNED_STEPS_MIN;
        let room = if shares { series.len() * self.windows.count } else { 0 };
        let mut item = Item { shared: Vec::with_capacity(room), ..Item::default() };
        item.failure = self.fill(&mut item, batch, series, compute).err();
        item
    }

    fn fill<'b>(
        &self,
        item: &mut Item<'b>,
        batch: &'b dyn SeriesBatch,
        series: Range<usize>,
        compute: &Compute<'_>,
    ) -> Result<(), QueryError> {
        let mut columns = Columns::default();
        let mut scratch = Scratch::default();
        // A scratch remembers the timestamps of the previous series.
        let mut other_scratch = Scratch::default();
        let mut values = vec![ABSENT; self.windows.count];
        for index in series {
            let substitutes = self.read(batch, index, &mut columns)?;
            let SampleCounts { total, read, peak } = self.seen.counts(&columns, self.counted());
            let read = read + substitutes.iter().map(|it| it.columns.samples()).sum::<usize>();
            item.counts.total += total;
            item.counts.read += read;
            item.counts.peak = item.counts.peak.max(peak);
            if columns.is_empty() && substitutes.is_empty() {
                continue;
            }
            values.fill(ABSENT);
            let mut histograms = HistogramColumn::default();
            let mut notes = NoteSet::default();
            let output =
                Output { values: &mut values, histograms: &mut histograms, notes: &mut notes };
            let labels = batch.labels(index);
            let all = substitutes.iter().map(|it| &it.columns).chain([&columns]);
            let bytes = all.map(|it| self.new_histogram_bytes(it)).fold(0, usize::saturating_add);
            let at_most = self.account.reserve(bytes)?;
            let mut any = !columns.is_empty() && compute(labels, &columns, &mut scratch, output);
            for substitute in &substitutes {
                let _row = self.account.reserve(size_of_val(values.as_slice()))?;
                let output =
                    Output { values: &mut values, histograms: &mut histograms, notes: &mut notes };
                any = replace_steps(substitute, labels, compute, &mut other_scratch, output);
            }
            drop(at_most);
            if any || !notes.is_empty() {
                let samples = histograms.samples();
                self.account.grow(&mut item.memory, samples * SAMPLE_BYTES)?;
                item.histogram_samples += samples;
                item.push(labels, &values, histograms, notes);
            }
        }
        Ok(())
    }

    /// An instant selector only passes on the histograms that it has read.
    fn new_histogram_bytes(&self, columns: &Columns) -> usize {
        if self.seen == Seen::Latest { 0 } else { self.windows.histogram_bytes(columns) }
    }

    fn read(
        &self,
        batch: &dyn SeriesBatch,
        index: usize,
        columns: &mut Columns,
    ) -> Result<Vec<Substitute>, QueryError> {
        proto::throttle::point();
        if self.cancel.load(Ordering::Relaxed) {
            return Err(QueryError::Canceled);
        }
        columns.clear();
        let start_ms = self.windows.first_seen();
        let end_ms = self.windows.last_seen();
        let Windows { step: step_ms, count: steps, .. } = *self.windows;
        let interpolates = self.seen == Seen::Around;
        let ranges = Ranges { start_ms, end_ms, step_ms, steps, interpolates };
        let mut substitutes = match self.seen {
            Seen::Latest => batch.read_latest(index, &ranges, self.aggregate, columns)?,
            Seen::All | Seen::Around => {
                batch.read_ranges(index, &ranges, self.aggregate, columns)?
            }
        };
        self.prepare(columns)?;
        substitutes.iter_mut().try_for_each(|it| self.prepare(&mut it.columns))?;
        Ok(substitutes)
    }

    fn prepare(&self, columns: &mut Columns) -> Result<(), QueryError> {
        if self.seen != Seen::Latest {
            remove_stale(columns);
        }
        if self.statistics_only {
            columns.histograms.keep_statistics();
        }
        if columns.samples() > self.samples_left {
            return Err(too_many_samples(self.samples_max));
        }
        Ok(())
    }

    fn counted(&self) -> Option<&Windows<'_>> {
        self.count_samples.then_some(self.windows)
    }
}

/// Computes some steps of a row from other samples. Returns whether the row then has any value.
fn replace_steps(
    substitute: &Substitute,
    labels: &[PairId],
    compute: &Compute<'_>,
    scratch: &mut Scratch,
    row: Output<'_>,
) -> bool {
    // A scratch also remembers how far it has extrapolated.
    if scratch.continues != substitute.continues {
        *scratch = Scratch::continuing(substitute.continues);
    }
    let mut values = vec![ABSENT; row.values.len()];
    let mut histograms = HistogramColumn::default();
    if !substitute.columns.is_empty() {
        let output = Output { values: &mut values, histograms: &mut histograms, notes: row.notes };
        compute(labels, &substitute.columns, scratch, output);
    }
    for step in substitute.steps.iter().cloned().flatten() {
        row.values[step] = values[step];
        match histograms.take(step) {
            Some(histogram) => row.histograms.set(step, histogram),
            None => row.histograms.unset(step),
        }
    }
    any_present(row.values)
}

impl Seen {
    /// Counts the samples of a series. The total, if `windows` are given, counts each sample once
    /// for each window that sees it.
    pub(super) fn counts(self, columns: &Columns, windows: Option<&Windows<'_>>) -> SampleCounts {
        let total = windows.map_or(0, |windows| self.total(columns, windows));
        SampleCounts { total, read: columns.samples(), peak: columns.samples() }
    }

    /// Sum of the samples that each window sees. Histograms count by their weight.
    fn total(self, columns: &Columns, windows: &Windows<'_>) -> usize {
        let mut total = 0;
        if self == Seen::Latest {
            windows.sweep(&columns.timestamps, |_, range| {
                let last = range.end - 1;
                let is_there = is_present(columns.values[last]);
                total += if is_there { columns.sample_weight(last) } else { 0 };
            });
        } else if columns.histograms.is_empty() {
            windows.sweep(&columns.timestamps, |_, range| total += range.len());
        } else {
            let mut weight_before = vec![0];
            for index in 0..columns.len() {
                weight_before.push(weight_before[index] + columns.sample_weight(index));
            }
            windows.sweep(&columns.timestamps, |_, range| {
                total += weight_before[range.end] - weight_before[range.start];
            });
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::FloatHistogram;

    use super::*;

    #[test]
    fn windows_count_the_samples_that_they_see() {
        let cancel = &AtomicBool::new(false);
        let windows = Windows { first_end: 10, step: 10, count: 4, width: 20, reach: None, cancel };
        let mut columns = Columns::default();
        columns.push(5, 1.0);
        columns.push_histogram(15, Arc::new(FloatHistogram::default()));
        let heavy = columns.sample_weight(1);
        assert!(heavy > 1, "a histogram weighs more than a float");
        // The float at 10, the histogram at 20 and 30, at 40 nothing.
        assert_eq!(Seen::Latest.total(&columns, &windows), 1 + 2 * heavy);
        // Both at 20.
        assert_eq!(Seen::All.total(&columns, &windows), 1 + (1 + heavy) + heavy);
        columns.push(25, ABSENT);
        let without_stale = Seen::Latest.total(&columns, &windows);
        assert_eq!(without_stale, 1 + heavy, "a stale marker is no sample");
        assert_eq!(Seen::Latest.counts(&columns, None).total, 0);
    }
}
