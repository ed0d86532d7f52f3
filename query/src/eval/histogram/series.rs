//! Groups series into histograms. The buckets of a classic histogram differ only in the label `le`.

use std::sync::Arc;

use proto::FloatHistogram;

use super::classic::Bucket;
use crate::dictionary::{NameId, PairId};
use crate::error::QueryError;
use crate::eval::groups::Groups;
use crate::eval::{LabelTable, Matrix, RowLabels, Run, is_present, present};
use crate::histogram_column::HistogramColumn;
use crate::plan::Grid;
use crate::syntax::{Expr, quote};

#[derive(Default)]
pub(super) struct Histogram {
    /// Ascending by upper bound.
    classic: Vec<BucketIndex>,
    /// Index of the series of native histograms.
    native: Option<usize>,
}

struct BucketIndex {
    upper: f64,
    series: usize,
}

pub(super) struct Histograms {
    pub matrix: Matrix,
    /// The labels of each histogram: the metric's name is there, `le` is not.
    pub labels: LabelTable,
    pub histograms: Vec<Histogram>,
}

pub(super) struct HistogramSeries<'m> {
    classic: Vec<BucketSeries<'m>>,
    native: Option<Series<'m>>,
}

struct BucketSeries<'m> {
    upper: f64,
    series: Series<'m>,
}

#[derive(Clone, Copy)]
struct Series<'m> {
    values: &'m [f64],
    histograms: &'m HistogramColumn,
}

impl<'m> Series<'m> {
    fn of(matrix: &'m Matrix, index: usize) -> Series<'m> {
        Series { values: matrix.values(index), histograms: matrix.histograms(index) }
    }
}

impl Histograms {
    pub(super) fn series_of(&self, histogram: &Histogram) -> HistogramSeries<'_> {
        let buckets = histogram.classic.iter().map(|bucket| BucketSeries {
            upper: bucket.upper,
            series: Series::of(&self.matrix, bucket.series),
        });
        let native = histogram.native.map(|index| Series::of(&self.matrix, index));
        HistogramSeries { classic: buckets.collect(), native }
    }
}

impl<'m> HistogramSeries<'m> {
    #[inline]
    pub(super) fn buckets_at(&self, step: usize, buckets: &mut Vec<Bucket>) {
        buckets.clear();
        buckets.extend(self.classic.iter().filter_map(|BucketSeries { upper, series }| {
            let count = series.values[step];
            let is_float = is_present(count) && series.histograms.get(step).is_none();
            is_float.then_some(Bucket { upper: *upper, count })
        }));
    }

    #[inline]
    pub(super) fn native_at(&self, step: usize) -> Option<&'m FloatHistogram> {
        let Series { values, histograms } = self.native?;
        histograms.get(step).filter(|_| is_present(values[step])).map(Arc::as_ref)
    }
}

impl Run<'_> {
    /// Collects the series of an expression and groups them into histograms.
    pub(super) fn histograms(&mut self, arg: &Expr, grid: Grid) -> Result<Histograms, QueryError> {
        let matrix = self.collect(arg, grid)?;
        let le = self.names.intern_name("le");
        let mut groups = Groups::default();
        let mut histograms = Vec::<Histogram>::new();
        for index in 0..matrix.len() {
            let row = matrix.labels(index);
            if has_histograms(&matrix, index) {
                histogram_of(row.into(), &mut groups, &mut histograms).native = Some(index);
            }
            if !has_floats(&matrix, index) {
                continue;
            }
            let Some(upper) = self.bucket_bound(arg, row, le) else { continue };
            let kept = row.iter().copied().filter(|pair| self.names.name_of(*pair) != le);
            let histogram = histogram_of(kept.collect(), &mut groups, &mut histograms);
            histogram.classic.push(BucketIndex { upper, series: index });
        }
        for histogram in &mut histograms {
            histogram.classic.sort_by(|a, b| a.upper.total_cmp(&b.upper));
        }
        Ok(Histograms { matrix, labels: groups.labels, histograms })
    }

    /// The upper bound of a bucket series. Warns if `le` is no number.
    fn bucket_bound(&mut self, arg: &Expr, labels: &[PairId], le: NameId) -> Option<f64> {
        let value = self.names.value_of(labels, le);
        let bound = value.parse().ok().filter(|bound: &f64| !value.is_empty() && !bound.is_nan());
        if bound.is_none() {
            let name = self.shown_name(labels);
            let value = quote(value.as_bytes());
            let mut text =
                format!("bucket label \"le\" is missing or has a malformed value of {value}");
            if !name.is_empty() {
                text.push_str(&format!(" for metric name {}", quote(name.as_bytes())));
            }
            self.notes.warn(&self.plan.query, arg.span.start, &text);
        }
        bound
    }

    /// The metric's name for annotations. Prometheus has it there only if the end of the query
    /// drops the names.
    pub(super) fn shown_name(&self, labels: &[PairId]) -> &str {
        if self.plan.options.delayed_name_removal { self.metric_name(labels) } else { "" }
    }
}

/// Finds the histogram with these labels, or adds it.
fn histogram_of<'h>(
    labels: RowLabels,
    groups: &mut Groups,
    histograms: &'h mut Vec<Histogram>,
) -> &'h mut Histogram {
    let (group, new) = groups.number(labels);
    if new {
        histograms.push(Histogram::default());
    }
    &mut histograms[group]
}

fn has_floats(matrix: &Matrix, index: usize) -> bool {
    let histograms = matrix.histograms(index);
    present(matrix.values(index)).any(|(step, _)| histograms.get(step).is_none())
}

fn has_histograms(matrix: &Matrix, index: usize) -> bool {
    let histograms = matrix.histograms(index);
    !histograms.is_empty()
        && present(matrix.values(index)).any(|(step, _)| histograms.get(step).is_some())
}
