//! The histograms that belong to a column of floats.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Bytes of a float sample: time and value.
const SAMPLE_BYTES: usize = 16;

/// Number of float samples that a histogram counts for in the limit on samples.
pub(crate) fn weight(histogram: &FloatHistogram) -> usize {
    histogram.bytes() / SAMPLE_BYTES
}

/// The histograms among the values of a column. A value is a histogram if this column has one at
/// its index: the float there is 0. Otherwise the value is a float. This column may be shorter than
/// the column of floats, and is empty if there are no histograms. A histogram at the index of an
/// absent value has no meaning.
#[derive(Clone, Debug, Default)]
pub struct HistogramColumn {
    slots: Vec<Option<Arc<FloatHistogram>>>,
}

impl Serialize for HistogramColumn {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.slots.iter().map(Option::as_deref))
    }
}

impl<'de> Deserialize<'de> for HistogramColumn {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<HistogramColumn, D::Error> {
        let slots = Vec::<Option<Box<FloatHistogram>>>::deserialize(deserializer)?;
        Ok(HistogramColumn { slots: slots.into_iter().map(|slot| slot.map(Arc::from)).collect() })
    }
}

impl HistogramColumn {
    /// Whether there is no histogram at all, so that all values are floats.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The histogram at `index`; `None` if the value is a float.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&Arc<FloatHistogram>> {
        self.slots.get(index).and_then(Option::as_ref)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, index: usize) -> Option<&mut Arc<FloatHistogram>> {
        self.slots.get_mut(index).and_then(Option::as_mut)
    }

    pub(crate) fn first(&self) -> Option<&Arc<FloatHistogram>> {
        self.slots.iter().flatten().next()
    }

    pub fn set(&mut self, index: usize, histogram: Arc<FloatHistogram>) {
        if self.slots.len() <= index {
            self.slots.resize(index + 1, None);
        }
        self.slots[index] = Some(histogram);
    }

    /// Makes the value at `index` a float.
    pub(crate) fn unset(&mut self, index: usize) {
        if let Some(slot) = self.slots.get_mut(index) {
            *slot = None;
        }
    }

    /// Removes and returns the histogram at `index`.
    pub(crate) fn take(&mut self, index: usize) -> Option<Arc<FloatHistogram>> {
        self.slots.get_mut(index).and_then(Option::take)
    }

    /// Inserts a float at `index`, before the value that was there.
    pub(crate) fn shift(&mut self, index: usize) {
        if index < self.slots.len() {
            self.slots.insert(index, None);
        }
    }

    pub fn clear(&mut self) {
        self.slots.clear();
    }

    /// Appends the `range` of another column, for values from index `at` on.
    pub(crate) fn append(
        &mut self,
        at: usize,
        other: &HistogramColumn,
        range: std::ops::Range<usize>,
    ) {
        let end = range.end.min(other.slots.len());
        if range.start >= end {
            return;
        }
        self.slots.resize(at, None);
        self.slots.extend_from_slice(&other.slots[range.start..end]);
    }

    /// Removes the histograms from index `at` on, and returns them.
    pub(crate) fn split_off(&mut self, at: usize) -> HistogramColumn {
        HistogramColumn { slots: self.slots.split_off(at.min(self.slots.len())) }
    }

    /// Removes the buckets of the histograms, for functions that need only count and sum. Before
    /// that it finds the counter resets, which need the buckets, and sets the hints.
    pub(crate) fn keep_statistics(&mut self) {
        let mut last: Option<Arc<FloatHistogram>> = None;
        for slot in self.slots.iter_mut().flatten() {
            let hint = match (slot.counter_reset_hint, &last) {
                (CounterResetHint::Unknown, Some(last)) if slot.is_reset_after(last) => {
                    CounterResetHint::Reset
                }
                (CounterResetHint::Unknown, Some(_)) => CounterResetHint::NotReset,
                (hint, _) => hint,
            };
            let statistics = FloatHistogram {
                counter_reset_hint: hint,
                schema: slot.schema,
                count: slot.count,
                sum: slot.sum,
                ..FloatHistogram::default()
            };
            last = Some(std::mem::replace(slot, Arc::new(statistics)));
        }
    }

    /// Weight of the histograms, in float samples. Repeated ones count once.
    pub(crate) fn samples(&self) -> usize {
        let mut last: Option<&Arc<FloatHistogram>> = None;
        let fresh = self.slots.iter().flatten().filter(|histogram| {
            let again = last.is_some_and(|last| Arc::ptr_eq(last, histogram));
            last = Some(histogram);
            !again
        });
        fresh.map(|histogram| weight(histogram)).sum()
    }

    pub(crate) fn largest_bytes(&self) -> usize {
        self.slots.iter().flatten().map(|histogram| histogram.bytes()).max().unwrap_or(0)
    }

    /// Memory of the histograms in bytes. Repeated ones count each time.
    pub(crate) fn bytes(&self) -> usize {
        let histograms = self.slots.iter().flatten().map(|histogram| histogram.bytes());
        self.slots.len() * size_of::<Option<Arc<FloatHistogram>>>() + histograms.sum::<usize>()
    }
}
