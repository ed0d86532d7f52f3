//! A row: one series with its value at each step. A step without a value holds the stale marker,
//! which no evaluation yields.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use proto::{FloatHistogram, STALE_NAN_BITS};
use smallvec::SmallVec;

use crate::dictionary::PairId;
use crate::histogram_column::HistogramColumn;

/// No value at this step.
pub(crate) const ABSENT: f64 = f64::from_bits(STALE_NAN_BITS);

#[inline]
pub(crate) fn is_present(value: f64) -> bool {
    value.to_bits() != STALE_NAN_BITS
}

/// Whether there is a value at any step.
#[inline]
pub(crate) fn any_present(values: &[f64]) -> bool {
    // Most series that begin within a graph last until its end.
    values.last().is_some_and(|last| is_present(*last))
        || values[present_span(values)].iter().any(|value| is_present(*value))
}

/// Steps outside of which there is no value. Pods are gone for most of a long graph.
#[inline]
pub(crate) fn present_span(values: &[f64]) -> std::ops::Range<usize> {
    const BLOCK: usize = 8;
    let is_absent = |block: &&[f64; BLOCK]| {
        block.iter().fold(0, |any, value| any | (value.to_bits() ^ STALE_NAN_BITS)) == 0
    };
    let start = BLOCK * values.as_chunks().0.iter().take_while(is_absent).count();
    let after = values[start..].as_rchunks().1.iter().rev().take_while(is_absent).count();
    start..values.len() - BLOCK * after
}

#[inline]
pub(crate) fn present(values: &[f64]) -> impl Iterator<Item = (usize, f64)> {
    values.iter().copied().enumerate().filter(|(_, value)| is_present(*value))
}

/// The values that are present, mutable and with their steps.
#[inline]
pub(crate) fn present_mut(values: &mut [f64]) -> impl Iterator<Item = (usize, &mut f64)> {
    values.iter_mut().enumerate().filter(|(_, value)| is_present(**value))
}

/// The label ids of one row; on the stack for usual series.
pub(crate) type RowLabels = SmallVec<PairId, 16>;

/// One series over all steps. The receiver of a row may change its values.
pub(crate) struct Row<'r> {
    /// In order of the names.
    pub labels: &'r [PairId],
    pub drop_name: bool,
    /// One for each step: [`ABSENT`] without a value, 0 for a histogram.
    pub values: Values<'r>,
    pub histograms: HistogramColumn,
}

impl<'r> Row<'r> {
    pub(crate) fn floats(labels: &'r [PairId], drop_name: bool, values: &'r mut [f64]) -> Row<'r> {
        let values = Values::Borrowed(values);
        let histograms = HistogramColumn::default();
        Row { labels, drop_name, values, histograms }
    }

    /// Whether no step has a value.
    pub(crate) fn is_absent(&self) -> bool {
        !any_present(&self.values)
    }

    pub(crate) fn has_floats(&self) -> bool {
        present(&self.values).any(|(step, _)| self.histograms.get(step).is_none())
    }

    /// Removes the histograms and returns whether there were any.
    pub(crate) fn remove_histograms(&mut self) -> bool {
        if self.histograms.is_empty() {
            return false;
        }
        let mut any = false;
        for (step, value) in present_mut(&mut self.values) {
            if self.histograms.get(step).is_some() {
                *value = ABSENT;
                any = true;
            }
        }
        self.histograms.clear();
        any
    }
}

#[derive(Debug)]
pub(crate) enum Values<'v> {
    /// A buffer that the next row uses again.
    Borrowed(&'v mut [f64]),
    /// An allocation of the row's own, which can be kept without a copy.
    Owned(Box<[f64]>),
}

impl Values<'_> {
    pub(crate) fn into_boxed(self) -> Box<[f64]> {
        match self {
            Values::Borrowed(values) => Box::from(&*values),
            Values::Owned(values) => values,
        }
    }
}

impl Deref for Values<'_> {
    type Target = [f64];

    #[inline]
    fn deref(&self) -> &[f64] {
        match self {
            Values::Borrowed(values) => values,
            Values::Owned(values) => values,
        }
    }
}

impl DerefMut for Values<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [f64] {
        match self {
            Values::Borrowed(values) => values,
            Values::Owned(values) => values,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

impl From<FloatHistogram> for Value {
    fn from(histogram: FloatHistogram) -> Value {
        Value::Histogram(Arc::new(histogram))
    }
}

/// A borrowed value of either kind.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ValueRef<'v> {
    Float(f64),
    Histogram(&'v Arc<FloatHistogram>),
}

impl<'v> ValueRef<'v> {
    /// The histogram at `step`, or `value` if there is none.
    #[inline]
    pub(crate) fn at(value: f64, histograms: &'v HistogramColumn, step: usize) -> ValueRef<'v> {
        histograms.get(step).map_or(ValueRef::Float(value), ValueRef::Histogram)
    }
}

/// Sets the value at a step.
pub(crate) fn put(
    value: Option<Value>,
    step: usize,
    values: &mut [f64],
    histograms: &mut HistogramColumn,
) {
    match value {
        None => values[step] = ABSENT,
        Some(Value::Float(value)) => {
            values[step] = value;
            histograms.unset(step);
        }
        Some(Value::Histogram(histogram)) => {
            values[step] = 0.0;
            histograms.set(step, histogram);
        }
    }
}
