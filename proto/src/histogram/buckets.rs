//! The buckets of one side of a histogram.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::HistogramError;
use crate::sample::same_value;

/// A run of neighbouring buckets, as remote write sends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Number of buckets between the previous span and this one; for the first span, its first
    /// index.
    pub offset: i32,
    pub length: u32,
}

/// Buckets by ascending index, each with its count. A missing index means no observations; a
/// present one may have none, too. Histograms of one series mostly have the same indices and share
/// them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Buckets {
    #[serde(with = "crate::serialized::shared_slice")]
    indices: Arc<[i32]>,
    counts: Vec<f64>,
}

impl Buckets {
    pub fn from_spans(spans: &[Span], counts: Vec<f64>) -> Result<Buckets, HistogramError> {
        let needed = spans.iter().fold(0u64, |sum, span| sum + u64::from(span.length));
        if needed != counts.len() as u64 {
            return Err(HistogramError::BucketsMismatch { needed, given: counts.len() });
        }
        let mut indices = Vec::with_capacity(counts.len());
        let mut next = 0i32;
        for (number, span) in spans.iter().enumerate() {
            if number > 0 && span.offset < 0 {
                return Err(HistogramError::NegativeOffset(span.offset));
            }
            let end = next.checked_add(span.offset).and_then(|start| {
                let end = start.checked_add(i32::try_from(span.length).ok()?)?;
                indices.extend(start..end);
                Some(end)
            });
            next = end.ok_or(HistogramError::IndexOverflow)?;
        }
        Ok(Buckets { indices: indices.into(), counts })
    }

    /// Neighbouring buckets from index `first` on.
    pub fn contiguous(first: i32, counts: Vec<f64>) -> Result<Buckets, HistogramError> {
        let length = u32::try_from(counts.len()).map_err(|_| HistogramError::IndexOverflow)?;
        Buckets::from_spans(&[Span { offset: first, length }], counts)
    }

    /// Buckets from their indices, which ascend, and counts.
    pub(super) fn of(buckets: &[(i32, f64)]) -> Buckets {
        let indices = buckets.iter().map(|(index, _)| *index).collect();
        Buckets { indices, counts: buckets.iter().map(|(_, count)| *count).collect() }
    }

    /// The same buckets, which are shared, with other counts. There must be one for each bucket.
    pub fn with_counts(&self, counts: Vec<f64>) -> Buckets {
        assert_eq!(counts.len(), self.len(), "each bucket has one count");
        Buckets { indices: Arc::clone(&self.indices), counts }
    }

    /// The runs of neighbouring buckets.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        let mut next = 0;
        for index in &*self.indices {
            match spans.last_mut() {
                Some(span) if *index == next => span.length += 1,
                _ => spans.push(Span { offset: index.wrapping_sub(next), length: 1 }),
            }
            next = index.wrapping_add(1);
        }
        spans
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.indices.len()
    }

    /// Whether there are no buckets.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.indices.is_empty()
    }

    /// Indices, strictly ascending.
    #[inline]
    pub fn indices(&self) -> &[i32] {
        &self.indices
    }

    /// Counts in order of the indices.
    #[inline]
    pub fn counts(&self) -> &[f64] {
        &self.counts
    }

    #[inline]
    pub(super) fn counts_mut(&mut self) -> &mut [f64] {
        &mut self.counts
    }

    /// Index and count of each bucket.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (i32, f64)> + '_ {
        self.indices.iter().copied().zip(self.counts.iter().copied())
    }

    pub(super) fn same(&self, other: &Buckets) -> bool {
        self.has_indices_of(other.indices())
            && self.counts.iter().zip(&other.counts).all(|(a, b)| same_value(*a, *b))
    }

    pub(super) fn bytes(&self) -> usize {
        self.len() * (size_of::<i32>() + size_of::<f64>())
    }

    /// Whether the indices are equal; fast if they are shared.
    #[inline]
    pub(super) fn has_indices_of(&self, indices: &[i32]) -> bool {
        std::ptr::eq(&*self.indices, indices) || *self.indices == *indices
    }

    pub(super) fn compact(&mut self) {
        self.retain_with(&mut Vec::new(), |count, _| count != 0.0);
    }

    /// Keeps the buckets for which `keep` of count and compensation is true.
    pub(super) fn retain_with(
        &mut self,
        compensation: &mut Vec<f64>,
        keep: impl Fn(f64, f64) -> bool,
    ) {
        let lost = compensation.iter().copied().chain(std::iter::repeat(0.0));
        if self.counts.iter().zip(lost).all(|(count, lost)| keep(*count, lost)) {
            return;
        }
        let mut indices = Vec::with_capacity(self.len());
        for at in 0..self.len() {
            if !keep(self.counts[at], compensation.get(at).copied().unwrap_or(0.0)) {
                continue;
            }
            let kept = indices.len();
            indices.push(self.indices[at]);
            self.counts[kept] = self.counts[at];
            if !compensation.is_empty() {
                compensation[kept] = compensation[at];
            }
        }
        self.counts.truncate(indices.len());
        compensation.truncate(indices.len());
        self.indices = indices.into();
    }

    /// Adds an empty bucket, here and in the compensation, for each of `indices` that is missing.
    pub(super) fn widen(&mut self, indices: &[i32], compensation: Option<&mut Vec<f64>>) {
        if self.has_indices_of(indices) {
            return;
        }
        let capacity = self.len() + indices.len();
        let mut wide = Vec::with_capacity(capacity);
        let mut counts = Vec::with_capacity(capacity);
        let mut from = Vec::with_capacity(capacity);
        let mut mine = 0;
        let mut others = indices.iter().copied().peekable();
        while mine < self.len() || others.peek().is_some() {
            let own = self.indices.get(mine).copied();
            let other = others.peek().copied();
            let index =
                own.into_iter().chain(other).min().expect("one of the two has a bucket left");
            others.next_if_eq(&index);
            let is_own = own == Some(index);
            wide.push(index);
            counts.push(if is_own { self.counts[mine] } else { 0.0 });
            from.push(is_own.then_some(mine));
            mine += usize::from(is_own);
        }
        if let Some(compensation) = compensation {
            let moved = from.iter().map(|at| at.map_or(0.0, |at| compensation[at]));
            *compensation = moved.collect();
        }
        *self = Buckets { indices: wide.into(), counts };
    }

    /// Gives each bucket a new index, in ascending order, and merges buckets with equal ones.
    pub(super) fn regroup(
        &mut self,
        compensation: Option<&mut Vec<f64>>,
        target: impl Fn(i32) -> i32,
    ) {
        let mut nothing = Vec::new();
        let mut indices = Vec::<i32>::with_capacity(self.len());
        let compensated = compensation.is_some();
        let lost = compensation.unwrap_or(&mut nothing);
        for at in 0..self.len() {
            let index = target(self.indices[at]);
            let count = self.counts[at];
            let merges = indices.last() == Some(&index);
            let slot = if merges { indices.len() - 1 } else { indices.len() };
            if !merges {
                indices.push(index);
                self.counts[slot] = count;
                if compensated {
                    lost[slot] = lost[at];
                }
            } else if compensated {
                let mut sum =
                    crate::kahan::Sum { sum: self.counts[slot], compensation: lost[slot] };
                sum.add(count);
                sum.add(lost[at]);
                self.counts[slot] = sum.sum;
                lost[slot] = sum.compensation;
            } else {
                self.counts[slot] += count;
            }
        }
        self.counts.truncate(indices.len());
        lost.truncate(indices.len());
        self.indices = indices.into();
    }
}
