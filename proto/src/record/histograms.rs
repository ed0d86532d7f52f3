//! The native histograms of a batch, beside its floats.

use std::ops::Range;

use super::{RecordError, put_slice, take_count};
use crate::histogram::{BUCKETS_MAX, FlatHistogram};
use crate::varint::{put_uvarint, put_varint, take_bytes, take_uvarint, take_varint};

/// Valid histograms in order of their series, each as the bytes of [`FlatHistogram::encode`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistogramColumns {
    /// For each histogram the index of its series.
    series: Vec<u32>,
    timestamps: Vec<i64>,
    /// Where each body ends.
    ends: Vec<usize>,
    bodies: Vec<u8>,
}

impl HistogramColumns {
    #[inline]
    pub fn len(&self) -> usize {
        self.series.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// About how many bytes they take.
    pub fn bytes(&self) -> usize {
        self.bodies.len() + self.len() * (size_of::<u32>() + size_of::<i64>() + size_of::<usize>())
    }

    /// Clears the columns and keeps their memory.
    pub fn clear(&mut self) {
        self.series.clear();
        self.timestamps.clear();
        self.ends.clear();
        self.bodies.clear();
    }

    /// Makes room for up to `count` histograms of the mean size in `other`.
    pub fn reserve_like(&mut self, other: &HistogramColumns, count: usize) {
        let count = count.min(other.len());
        self.series.reserve(count);
        self.timestamps.reserve(count);
        self.ends.reserve(count);
        self.bodies.reserve(other.bodies.len().div_ceil(other.len().max(1)) * count);
    }

    /// Adds a [normalised](FlatHistogram::normalise) histogram of the last series or a later one.
    pub fn push(&mut self, series: usize, timestamp_ms: i64, histogram: &FlatHistogram) {
        histogram.encode(&mut self.bodies);
        self.end(series, timestamp_ms);
    }

    /// Adds some histograms of other columns, as those of `series`.
    #[inline]
    pub fn extend(&mut self, series: usize, from: &HistogramColumns, range: Range<usize>) {
        for at in range {
            self.bodies.extend_from_slice(from.body(at));
            self.end(series, from.timestamps[at]);
        }
    }

    #[inline]
    fn end(&mut self, series: usize, timestamp_ms: i64) {
        debug_assert!(self.series.last().is_none_or(|last| *last as usize <= series));
        self.series.push(series as u32);
        self.timestamps.push(timestamp_ms);
        self.ends.push(self.bodies.len());
    }

    /// Positions of the histograms of a series.
    #[inline]
    pub fn of_series(&self, series: usize) -> Range<usize> {
        if self.is_empty() {
            return 0..0;
        }
        let is_before = |of: &u32| (*of as usize) < series;
        // No search is needed where each series has one.
        let start = match self.series.get(series.wrapping_sub(1)..=series) {
            Some([before, own]) if is_before(before) && !is_before(own) => series,
            _ => self.series.partition_point(is_before),
        };
        start..start + self.series[start..].iter().take_while(|of| **of as usize == series).count()
    }

    /// The series of the histogram at a position.
    pub fn series(&self, at: usize) -> usize {
        self.series[at] as usize
    }

    pub fn timestamps(&self) -> &[i64] {
        &self.timestamps
    }

    /// Makes `histogram` the one at a position.
    pub fn read(&self, at: usize, histogram: &mut FlatHistogram) {
        histogram.decode(self.body(at)).expect("only valid histograms are added");
    }

    #[inline]
    fn body(&self, at: usize) -> &[u8] {
        &self.bodies[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }

    pub(super) fn encode(&self, plain: &mut Vec<u8>) {
        put_uvarint(plain, self.len() as u64);
        let mut previous_series = 0;
        let mut previous_ms = 0i64;
        for (at, (series, time_ms)) in self.series.iter().zip(&self.timestamps).enumerate() {
            put_uvarint(plain, u64::from(series - previous_series));
            put_varint(plain, time_ms.wrapping_sub(previous_ms));
            put_slice(plain, self.body(at));
            previous_series = *series;
            previous_ms = *time_ms;
        }
    }

    /// Reads and checks the histograms of a batch with so many series.
    pub(super) fn decode(rest: &mut &[u8], series: usize) -> Result<HistogramColumns, RecordError> {
        let mut columns = HistogramColumns::default();
        let mut histogram = FlatHistogram::default();
        let count = take_count(rest, 3)?;
        let mut index = 0u64;
        let mut time_ms = 0i64;
        columns.bodies.reserve(rest.len());
        for _ in 0..count {
            let entry = take_uvarint(rest).zip(take_varint(rest)).zip(take_bytes(rest));
            let ((step, delta), body) = entry.ok_or(RecordError::Malformed("histogram"))?;
            index = index.saturating_add(step);
            time_ms = time_ms.wrapping_add(delta);
            if index >= series as u64 || !is_normal(body, &mut histogram) {
                return Err(RecordError::Malformed("histogram"));
            }
            columns.bodies.extend_from_slice(body);
            columns.end(index as usize, time_ms);
        }
        if count == 0 { Err(RecordError::Malformed("trailing bytes")) } else { Ok(columns) }
    }
}

/// Whether a body is that of a normalised histogram.
fn is_normal(body: &[u8], histogram: &mut FlatHistogram) -> bool {
    histogram.decode(body).is_some() && {
        let before = (histogram.schema, histogram.positive.len(), histogram.negative.len());
        histogram.normalise(BUCKETS_MAX).is_ok()
            && before == (histogram.schema, histogram.positive.len(), histogram.negative.len())
    }
}
