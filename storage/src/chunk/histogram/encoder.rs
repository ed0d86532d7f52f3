//! Writes chunks of histograms with integer counts (encoding 2) and float counts (3).

use std::iter;
use std::sync::Arc;

use proto::histogram::{CUSTOM_SCHEMA, CounterResetHint, FlatHistogram, FloatHistogram};
use proto::{STALE_NAN_BITS, same_value};

use super::{ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM, GAUGE, HistogramIter};
use crate::chunk::bits::{BitStream, BitWriter};
use crate::chunk::writer::CHUNK_SAMPLES_MAX;
use crate::chunk::xor::XoredFloat;
use crate::prefetch::{prefetch, prefetch_all};
use crate::series::{Chunk, ChunkView};

/// A chunk ends at this size, as in Prometheus: a new bucket rewrites it, and a read decodes it.
const FULL_BYTES: usize = 1 << 10;
/// Before it has so many samples it does not, or large histograms would compress badly.
const FULL_SAMPLES_MIN: u16 = 10;
/// A chunk ends when its samples have so many buckets together. A bucket takes at most 60 bytes,
/// so the chunk stays below [`CHUNK_BYTES_MAX`](crate::chunk::CHUNK_BYTES_MAX).
pub(crate) const CHUNK_BUCKETS_MAX: usize = 1 << 14;
/// Greatest custom bound that Prometheus stores in thousandths.
const BOUND_THOUSANDTHS_MAX: u64 = (1 << 25) - 2;

pub(crate) fn bucket_count(histogram: &FloatHistogram) -> usize {
    histogram.positive.len() + histogram.negative.len()
}

/// Whether two successive histograms may share a chunk. Prometheus takes for granted that no
/// counter is reset within one.
pub(crate) fn may_follow(last: &FloatHistogram, next: &FloatHistogram) -> bool {
    last.schema == next.schema
        && same_value(last.zero_threshold, next.zero_threshold)
        && last.custom_values == next.custom_values
        && is_gauge(last) == is_gauge(next)
        && (is_gauge(next) || !next.is_reset_after(last))
}

fn is_gauge(histogram: &FloatHistogram) -> bool {
    histogram.counter_reset_hint == CounterResetHint::Gauge
}

/// Encodes histograms and the stale markers after them with float counts, or returns `None` without
/// histograms. Each one must satisfy [`may_follow`]. A histogram gets the buckets of the others as
/// empty ones.
pub(crate) fn encode_histograms(
    samples: &[(i64, Arc<FloatHistogram>)],
    stale_times_ms: &[i64],
) -> Option<Chunk> {
    let mut flat = FlatHistogram::default();
    flat.set(&samples.first()?.1);
    let mut layout = Layout { is_whole: false, ..Layout::of(&flat) };
    for (_, histogram) in samples {
        add_indices(&mut layout.positive, histogram.positive.indices().iter().copied());
        add_indices(&mut layout.negative, histogram.negative.indices().iter().copied());
    }
    let mut encoder = HistogramEncoder::new(layout);
    for (time_ms, histogram) in samples {
        flat.set(histogram);
        encoder.push(*time_ms, &flat);
    }
    stale_times_ms.iter().for_each(|time_ms| encoder.push_stale(*time_ms));
    Some(encoder.finish())
}

fn add_indices(all: &mut Vec<i32>, indices: impl Iterator<Item = i32> + Clone) {
    if !indices.clone().eq(all.iter().copied()) {
        all.extend(indices);
        all.sort();
        all.dedup();
    }
}

fn indices_of(side: &[(i32, f64)]) -> impl Iterator<Item = i32> + Clone {
    side.iter().map(|(index, _)| *index)
}

/// The count of each of `indices`, which include all of `side`.
#[inline]
fn counts_at(side: &[(i32, f64)], indices: &[i32]) -> impl Iterator<Item = f64> {
    let mut own = side.iter().peekable();
    indices.iter().map(move |index| own.next_if(|own| own.0 == *index).map_or(0.0, |own| own.1))
}

/// What all samples of a chunk share.
#[derive(Clone, Debug)]
struct Layout {
    /// Whether counts are stored as integers.
    is_whole: bool,
    is_gauge: bool,
    schema: i32,
    zero_threshold: f64,
    bounds: Vec<f64>,
    positive: Vec<i32>,
    negative: Vec<i32>,
}

impl Layout {
    fn of(histogram: &FlatHistogram) -> Layout {
        Layout {
            is_whole: histogram.is_whole(),
            is_gauge: histogram.is_gauge(),
            schema: histogram.schema,
            zero_threshold: histogram.zero_threshold,
            bounds: histogram.custom_values.clone(),
            positive: indices_of(&histogram.positive).collect(),
            negative: indices_of(&histogram.negative).collect(),
        }
    }

    /// Whether a histogram is of this kind, whichever buckets it has.
    fn suits(&self, histogram: &FlatHistogram) -> bool {
        self.schema == histogram.schema
            && self.is_gauge == histogram.is_gauge()
            && same_value(self.zero_threshold, histogram.zero_threshold)
            && self.bounds == histogram.custom_values
            && (!self.is_whole || histogram.is_whole())
    }

    fn buckets(&self) -> usize {
        self.positive.len() + self.negative.len()
    }

    fn write(&self, bits: &mut BitWriter<'_>) {
        push_threshold(bits, self.zero_threshold);
        bits.push_varbit_int(self.schema.into());
        for indices in [&self.positive, &self.negative] {
            let spans = indices.chunk_by(|a, b| a + 1 == *b);
            bits.push_varbit_uint(spans.clone().count() as u64);
            let mut next = 0;
            for span in spans {
                let start = i64::from(span[0]);
                bits.push_varbit_uint(span.len() as u64);
                bits.push_varbit_int(start - next);
                next = start + span.len() as i64;
            }
        }
        if self.schema == CUSTOM_SCHEMA {
            bits.push_varbit_uint(self.bounds.len() as u64);
            self.bounds.iter().for_each(|bound| push_bound(bits, *bound));
        }
    }
}

/// A chunk of histograms that takes one after the other, and can be read meanwhile.
#[derive(Debug)]
pub(crate) struct HistogramEncoder {
    layout: Layout,
    stream: BitStream,
    samples: u16,
    min_ms: i64,
    last_ms: i64,
    last_delta: i64,
    sum: XoredFloat,
    /// Count, zero bucket, positive and negative buckets of the last histogram.
    last: Vec<f64>,
    /// With integer counts, the last change of each stored number.
    changes: Vec<i64>,
    /// With float counts, the state of each.
    floats: Vec<XoredFloat>,
}

/// Positions in [`HistogramEncoder::last`] before the buckets.
const TOTALS: usize = 2;

impl HistogramEncoder {
    pub(crate) fn of(time_ms: i64, histogram: &FlatHistogram) -> HistogramEncoder {
        let mut encoder = HistogramEncoder::new(Layout::of(histogram));
        encoder.push(time_ms, histogram);
        encoder
    }

    fn new(layout: Layout) -> HistogramEncoder {
        let mut stream = BitStream::default();
        // 0 says that a reset before the chunk is unknown. That stays true when late samples come.
        stream.bytes.extend([0, 0, if layout.is_gauge { GAUGE << 6 } else { 0 }]);
        stream.append(|bits| layout.write(bits));
        let numbers = TOTALS + layout.buckets();
        HistogramEncoder {
            stream,
            samples: 0,
            min_ms: 0,
            last_ms: 0,
            last_delta: 0,
            sum: XoredFloat::of(0.0),
            last: vec![0.0; numbers],
            changes: vec![0; if layout.is_whole { numbers } else { 0 }],
            floats: vec![XoredFloat::of(0.0); if layout.is_whole { 0 } else { numbers }],
            layout,
        }
    }

    /// Adds a later histogram, unless it must begin a new chunk. Prometheus takes for granted that
    /// no counter is reset within one.
    pub(crate) fn try_push(&mut self, time_ms: i64, histogram: &FlatHistogram) -> bool {
        let is_full = usize::from(self.samples) >= CHUNK_SAMPLES_MAX
            || self.samples >= FULL_SAMPLES_MIN && self.stream.bytes.len() >= FULL_BYTES;
        if is_full || proto::is_stale(self.sum.value()) || !self.layout.suits(histogram) {
            return false;
        }
        let (totals, buckets) = self.last.split_at(TOTALS);
        let (positive, negative) = buckets.split_at(self.layout.positive.len());
        let positive = Comparison::of(&histogram.positive, &self.layout.positive, positive);
        let negative = Comparison::of(&histogram.negative, &self.layout.negative, negative);
        let mut is_reset = histogram.counter_reset_hint == CounterResetHint::Reset
            || histogram.count < totals[0]
            || histogram.zero_count < totals[1]
            || positive.fell
            || negative.fell;
        if journal::planted!("histogram-chunk-over-reset") {
            is_reset = false;
        }
        let new = positive.new + negative.new;
        let buckets = usize::from(self.samples + 1) * (self.layout.buckets() + new);
        if is_reset && !self.layout.is_gauge || buckets > CHUNK_BUCKETS_MAX {
            return false;
        }
        if new > 0 {
            *self = self.with_buckets_of(histogram);
        }
        self.push(time_ms, histogram);
        true
    }

    #[cold]
    fn with_buckets_of(&self, histogram: &FlatHistogram) -> HistogramEncoder {
        let mut layout = self.layout.clone();
        add_indices(&mut layout.positive, indices_of(&histogram.positive));
        add_indices(&mut layout.negative, indices_of(&histogram.negative));
        let mut wider = HistogramEncoder::new(layout);
        let mut flat = FlatHistogram::default();
        let ChunkView { encoding, data, .. } = self.view();
        for sample in HistogramIter::new(encoding, data).expect("the encoder wrote the chunk") {
            let (time_ms, histogram) = sample.expect("the encoder wrote the chunk");
            flat.set(&histogram.expect("no histogram follows a stale marker"));
            wider.push(time_ms, &flat);
        }
        wider
    }

    /// Adds a histogram whose buckets the layout has.
    fn push(&mut self, time_ms: i64, histogram: &FlatHistogram) {
        self.push_totals(time_ms, [histogram.count, histogram.zero_count], histogram.sum);
        let HistogramEncoder { layout, stream, last, changes, floats, .. } = self;
        let is_first = self.samples == 0;
        let mut start = TOTALS;
        for (side, indices) in
            [(&histogram.positive, &layout.positive), (&histogram.negative, &layout.negative)]
        {
            let own = start..start + indices.len();
            start = own.end;
            let last = &mut last[own.clone()];
            if !layout.is_whole {
                let counts = iter::zip(counts_at(side, indices), last);
                push_floats(stream, counts, &mut floats[own], is_first);
            } else if side.len() < indices.len() {
                let counts = iter::zip(counts_at(side, indices), last);
                push_integers(stream, counts, &mut changes[own], is_first);
            } else if !side.is_empty() {
                let counts = iter::zip(side.iter().map(|(_, count)| *count), last);
                push_integers(stream, counts, &mut changes[own], is_first);
            }
        }
        self.count_sample();
    }

    /// Adds a stale marker. Only more of them can follow.
    pub(crate) fn push_stale(&mut self, time_ms: i64) {
        self.push_totals(time_ms, [0.0; TOTALS], f64::from_bits(STALE_NAN_BITS));
        self.count_sample();
    }

    /// Writes what a sample has before its buckets.
    fn push_totals(&mut self, time_ms: i64, totals: [f64; TOTALS], sum: f64) {
        let is_first = self.samples == 0;
        let mut time = time_ms;
        if is_first {
            self.min_ms = time_ms;
        } else {
            let delta = time_ms.wrapping_sub(self.last_ms);
            time = delta.wrapping_sub(std::mem::replace(&mut self.last_delta, delta));
        }
        self.last_ms = time_ms;
        self.stream.append(|bits| {
            bits.push_varbit_int(time);
            for (at, total) in totals.into_iter().enumerate() {
                if !self.layout.is_whole {
                    push_float(bits, &mut self.floats[at], total, is_first);
                } else if is_first {
                    bits.push_varbit_uint(total as u64);
                } else {
                    let change = (total - self.last[at]) as i64;
                    bits.push_varbit_int(change - self.changes[at]);
                    self.changes[at] = change;
                }
                self.last[at] = total;
            }
            push_float(bits, &mut self.sum, sum, is_first);
        });
    }

    /// Loads the memory that the next histogram changes, without waiting for it.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch_all(&self.layout.positive);
        prefetch_all(&self.last);
        prefetch_all(&self.changes);
        let bytes = &self.stream.bytes;
        bytes.first().into_iter().chain(bytes.last()).for_each(prefetch);
    }

    fn count_sample(&mut self) {
        self.samples += 1;
        self.stream.bytes[..2].copy_from_slice(&self.samples.to_be_bytes());
    }

    pub(crate) fn samples(&self) -> u16 {
        self.samples
    }

    pub(crate) fn view(&self) -> ChunkView<'_> {
        let encoding =
            if self.layout.is_whole { ENCODING_HISTOGRAM } else { ENCODING_FLOAT_HISTOGRAM };
        ChunkView { min_ms: self.min_ms, max_ms: self.last_ms, encoding, data: &self.stream.bytes }
    }

    pub(crate) fn finish(self) -> Chunk {
        let ChunkView { min_ms, max_ms, encoding, .. } = self.view();
        Chunk { min_ms, max_ms, encoding, data: self.stream.bytes.into() }
    }

    /// Bytes of memory, beside those of the struct.
    pub(crate) fn held_bytes(&self) -> usize {
        self.stream.bytes.capacity()
            + size_of_val(&*self.layout.bounds)
            + self.layout.buckets() * size_of::<i32>()
            + size_of_val(&*self.last)
            + size_of_val(&*self.changes)
            + size_of_val(&*self.floats)
    }
}

/// How a side of a histogram differs from that of the last one.
struct Comparison {
    /// Whether a count is lower.
    fell: bool,
    /// Number of buckets that the chunk lacks.
    new: usize,
}

impl Comparison {
    #[inline]
    fn of(side: &[(i32, f64)], indices: &[i32], last: &[f64]) -> Comparison {
        let mut is_grown = side.len() == indices.len();
        for ((own, index), last) in iter::zip(side, indices).zip(last) {
            is_grown &= (own.0 == *index) & (own.1 >= *last);
        }
        if is_grown {
            return Comparison { fell: false, new: 0 };
        }
        let mut comparison = Comparison { fell: false, new: side.len() };
        let mut own = side.iter().peekable();
        for (index, last) in iter::zip(indices, last) {
            while own.next_if(|own| own.0 < *index).is_some() {}
            let found = own.next_if(|own| own.0 == *index);
            comparison.new -= usize::from(found.is_some());
            comparison.fell |= found.map_or(0.0, |own| own.1) < *last;
        }
        comparison
    }
}

/// Stores each bucket as the difference to its neighbour, and of that the change of the change.
#[inline]
fn push_integers<'l>(
    stream: &mut BitStream,
    counts: impl Iterator<Item = (f64, &'l mut f64)>,
    changes: &mut [i64],
    is_first: bool,
) {
    let mut neighbour_growth = 0;
    stream.append(|bits| {
        for ((count, last), last_change) in counts.zip(changes) {
            // Both are whole and at most 2^53, so the difference is exact.
            let growth = (count - *last) as i64;
            let change = growth - neighbour_growth;
            bits.push_varbit_int(change - *last_change);
            *last_change = if is_first { 0 } else { change };
            *last = count;
            neighbour_growth = growth;
        }
    });
}

fn push_floats<'l>(
    stream: &mut BitStream,
    counts: impl Iterator<Item = (f64, &'l mut f64)>,
    states: &mut [XoredFloat],
    is_first: bool,
) {
    stream.append(|bits| {
        for ((count, last), state) in counts.zip(states) {
            push_float(bits, state, count, is_first);
            *last = count;
        }
    });
}

#[inline(always)]
fn push_float(bits: &mut BitWriter<'_>, state: &mut XoredFloat, value: f64, is_first: bool) {
    match is_first {
        true => *state = XoredFloat::push_first(bits, value),
        false => state.push_next(bits, value),
    }
}

/// The inverse of [`super::read_threshold`].
fn push_threshold(bits: &mut BitWriter<'_>, threshold: f64) {
    let raw = threshold.to_bits();
    let exponent = (raw >> 52).saturating_sub(1023 - 244);
    if raw == 0 || raw << 12 == 0 && (1..255).contains(&exponent) {
        return bits.push(exponent, 8);
    }
    bits.push(255, 8);
    bits.push(raw, 64);
}

/// The inverse of [`super::read_bound`].
fn push_bound(bits: &mut BitWriter<'_>, bound: f64) {
    let thousandths = (bound * 1000.0).round() as u64;
    if thousandths <= BOUND_THOUSANDTHS_MAX && same_value(thousandths as f64 / 1000.0, bound) {
        return bits.push_varbit_uint(thousandths + 1);
    }
    bits.push_varbit_uint(0);
    bits.push(bound.to_bits(), 64);
}

#[cfg(test)]
mod tests;
