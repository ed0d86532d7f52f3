//! Functions of native histograms, and of classic ones, whose buckets are series with a label `le`.

mod classic;
mod native;
mod series;

pub(super) use native::value_text;

use proto::{FixedSet, FloatHistogram};

use super::each_series::{THREAD_WORK, item_length};
use super::labels::with_label;
use super::{ABSENT, Row, Run, Scalar, Sink, Values, any_present, present_mut};
use crate::annotations::{Note, NoteSet, RaisedBuckets};
use crate::dictionary::{NameId, PairId};
use crate::error::QueryError;
use crate::histogram_column::HistogramColumn;
use crate::in_order::in_order;
use crate::numbers::go_general;
use crate::plan::Grid;
use crate::syntax::Expr;
use classic::Bucket;
use series::{Histogram, Histograms};

enum Estimate<'s> {
    Quantile(&'s Scalar),
    /// The share of the observations between two values.
    Fraction {
        lower: &'s Scalar,
        upper: &'s Scalar,
    },
}

impl Run<'_> {
    pub(super) fn histogram_quantile(
        &mut self,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let q = self.scalar(&args[0], grid)?;
        self.warn_bad_quantiles(args[0].span.start, (0..grid.count).map(|step| q.at(step)));
        let found = self.histograms(&args[1], grid)?;
        let rows = self.estimates(&args[1], grid, &found, Estimate::Quantile(&q), sink);
        self.release(&found.matrix);
        rows
    }

    /// Streams several quantiles, each with a label that names it.
    pub(super) fn histogram_quantiles(
        &mut self,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let label = self.text(&args[1])?;
        let label = self.names.intern_name(label);
        let found = self.histograms(&args[0], grid)?;
        for arg in &args[2..] {
            let q = self.scalar(arg, grid)?;
            self.warn_bad_quantiles(arg.span.start, (0..grid.count).map(|step| q.at(step)));
            self.labeled_quantile(&args[0], grid, &found, label, &q, sink)?;
        }
        self.release(&found.matrix);
        Ok(())
    }

    /// Streams a quantile with a label that names it. If the quantile changes from step to step,
    /// each of its values has rows of its own.
    fn labeled_quantile(
        &mut self,
        arg: &Expr,
        grid: Grid,
        found: &Histograms,
        label: NameId,
        q: &Scalar,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let mut seen = FixedSet::default();
        for step in 0..grid.count {
            let value = q.at(step);
            if !seen.insert(value.to_bits()) {
                continue;
            }
            let pair = self.make_label(label, &open_metrics_float(value))?;
            let estimate = Estimate::Quantile(q);
            self.estimates(arg, grid, found, estimate, &mut |run, mut row| {
                let steps = row.values.iter_mut().enumerate();
                let others = steps.filter(|(s, _)| q.at(*s).to_bits() != value.to_bits());
                others.for_each(|(_, slot)| *slot = ABSENT);
                if row.is_absent() {
                    return Ok(());
                }
                let labels = with_label(run, row.labels, label, Some(pair));
                sink(run, Row { labels: &labels, ..row })
            })?;
        }
        Ok(())
    }

    pub(super) fn histogram_fraction(
        &mut self,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let lower = self.scalar(&args[0], grid)?;
        let upper = self.scalar(&args[1], grid)?;
        let found = self.histograms(&args[2], grid)?;
        let estimate = Estimate::Fraction { lower: &lower, upper: &upper };
        let rows = self.estimates(&args[2], grid, &found, estimate, sink);
        self.release(&found.matrix);
        rows
    }

    /// Streams a number computed from each native histogram.
    pub(super) fn histogram_number(
        &mut self,
        arg: &Expr,
        number: fn(&FloatHistogram) -> f64,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        self.stream(arg, grid, &mut |run, mut row| {
            if row.histograms.is_empty() {
                return Ok(());
            }
            let histograms = std::mem::take(&mut row.histograms);
            for (step, value) in present_mut(&mut row.values) {
                *value = histograms.get(step).map_or(ABSENT, |histogram| number(histogram));
            }
            if row.is_absent() { Ok(()) } else { run.emit_renamed(row, sink) }
        })
    }

    fn estimates(
        &mut self,
        arg: &Expr,
        grid: Grid,
        found: &Histograms,
        estimate: Estimate<'_>,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let length = item_length(grid.count);
        let items: Vec<&[Histogram]> = found.histograms.chunks(length).collect();
        let mut index = 0;
        in_order(
            // An estimate looks at about a dozen buckets.
            self.workers_for(grid.count)
                .sized(found.histograms.len() * grid.count, THREAD_WORK / 12),
            items.len(),
            &|item: usize| -> Vec<Estimated> {
                items[item].iter().map(|of| estimate.of(found, of, grid.count)).collect()
            },
            &mut |item| {
                self.check_cancel()?;
                for estimated in item {
                    let labels = found.labels.get(index);
                    index += 1;
                    let Estimated { values, notes, raised } = estimated;
                    self.annotate_estimate(arg.span.start, grid, labels, notes, raised);
                    if any_present(&values) {
                        let histograms = HistogramColumn::default();
                        let values = Values::Owned(values);
                        self.emit_renamed(
                            Row { labels, drop_name: true, values, histograms },
                            sink,
                        )?;
                    }
                }
                Ok(())
            },
        )
    }

    fn annotate_estimate(
        &mut self,
        at: usize,
        grid: Grid,
        labels: &[PairId],
        notes: NoteSet,
        raised: Vec<(usize, RaisedBuckets)>,
    ) {
        if notes.is_empty() && raised.is_empty() {
            return;
        }
        let name = self.shown_name(labels).to_owned();
        for (step, buckets) in raised {
            self.notes.add_raised(&self.plan.query, at, &name, grid.at(step), buckets);
        }
        self.notes.add_all(&self.plan.query, at, notes, &name);
    }
}

struct Estimated {
    /// One for each step.
    values: Box<[f64]>,
    notes: NoteSet,
    /// The steps at which bucket counts had to be raised.
    raised: Vec<(usize, RaisedBuckets)>,
}

impl Estimate<'_> {
    /// Computes the estimate at each step.
    fn of(&self, found: &Histograms, histogram: &Histogram, steps: usize) -> Estimated {
        let mut values = vec![ABSENT; steps].into_boxed_slice();
        let mut notes = NoteSet::default();
        let mut raised = Vec::new();
        let mut buckets = Vec::new();
        let series = found.series_of(histogram);
        for (step, value) in values.iter_mut().enumerate() {
            series.buckets_at(step, &mut buckets);
            *value = match series.native_at(step) {
                Some(_) if !buckets.is_empty() => {
                    notes.add(Note::MixedClassicNative);
                    ABSENT
                }
                Some(native) => self.native(step, native, &mut notes),
                None if buckets.is_empty() => ABSENT,
                None => {
                    let (value, buckets) = self.classic(step, &mut buckets);
                    raised.extend(buckets.map(|buckets| (step, buckets)));
                    value
                }
            };
        }
        Estimated { values, notes, raised }
    }

    fn classic(&self, step: usize, buckets: &mut Vec<Bucket>) -> (f64, Option<RaisedBuckets>) {
        match self {
            Estimate::Quantile(q) => classic::quantile(q.at(step), buckets),
            Estimate::Fraction { lower, upper } => {
                (classic::fraction(lower.at(step), upper.at(step), buckets), None)
            }
        }
    }

    fn native(&self, step: usize, histogram: &FloatHistogram, notes: &mut NoteSet) -> f64 {
        match self {
            Estimate::Quantile(q) => native::quantile(q.at(step), histogram, notes),
            Estimate::Fraction { lower, upper } => {
                native::fraction(lower.at(step), upper.at(step), histogram, notes)
            }
        }
    }
}

/// A number as the OpenMetrics format writes it: never as an integer.
fn open_metrics_float(value: f64) -> String {
    let text = go_general(value);
    if !value.is_finite() || text.contains(['.', 'e']) { text } else { format!("{text}.0") }
}
