//! Chunks of native histograms with integer counts (encoding 2) and float counts (3).
//!
//! Layout, from Prometheus' `tsdb/chunkenc/histogram.go` and `float_histogram.go`: big-endian u16
//! count of samples; a byte whose highest two bits are both set for gauges; the buckets that all
//! samples have; then for each sample time, count, count of the zero bucket, sum, and the buckets.
//! Integers are stored as the change of their change, in varbit; floats as in XOR chunks. A stale
//! marker ends after its sum.
//!
//! Encodings 5 and 6 (`histogram_st.go`) add start timestamps, which are skipped. The bits for
//! gauges lead the count, and the third byte says which samples are followed by a start timestamp.

pub(super) mod encoder;

use std::sync::Arc;

use proto::histogram::{
    Buckets, CUSTOM_SCHEMA, CounterResetHint, EXPONENTIAL_SCHEMA_MAX, FloatHistogram,
    HistogramError, Span,
};
use proto::is_stale;

use super::bits::{BitReader, Ended};
use super::xor::XoredFloat;
use super::xor2::Starts;
use super::{ChunkError, check_length, unreadable};

/// Prometheus' encoding number of histograms with integer counts.
pub const ENCODING_HISTOGRAM: u8 = 2;
/// Prometheus' encoding number of histograms with float counts.
pub const ENCODING_FLOAT_HISTOGRAM: u8 = 3;
/// The same two with start timestamps. They are only read.
const ENCODING_HISTOGRAM_ST: u8 = 5;
const ENCODING_FLOAT_HISTOGRAM_ST: u8 = 6;

pub fn has_histograms(encoding: u8) -> bool {
    [ENCODING_HISTOGRAM, ENCODING_FLOAT_HISTOGRAM].contains(&encoding) || has_starts(encoding)
}

pub(super) fn has_starts(encoding: u8) -> bool {
    [ENCODING_HISTOGRAM_ST, ENCODING_FLOAT_HISTOGRAM_ST].contains(&encoding)
}

/// The bits of the sample count in a chunk with start timestamps.
pub(super) const COUNT_MASK: u16 = 0x3fff;
/// Bytes in front of the bits: the sample count and the flags.
const HEADER_BYTES: usize = 3;
/// The highest two bits of the flags for gauges.
const GAUGE: u8 = 0b11;
/// Most buckets of one sign. The whole range of floats has fewer at the usual resolutions.
const BUCKETS_MAX: u64 = 1 << 16;
/// Highest schema that the format allows. Those above [`EXPONENTIAL_SCHEMA_MAX`] are reduced.
const STORED_SCHEMA_MAX: i32 = 52;

/// Iterator over the histograms of a chunk, with their times in milliseconds. `None` is a stale
/// marker. It stops after the first error.
pub struct HistogramIter<'a> {
    reader: BitReader<'a>,
    count: u16,
    done: u16,
    starts: Starts,
    /// The last sample that was read; at first that is sample 0.
    last: Option<Samples>,
}

enum Samples {
    Integers(Numbers<Integer>),
    Floats(Numbers<XoredFloat>),
}

/// The numbers of a sample, in the form in which the next one refers to them.
struct Numbers<N> {
    /// A histogram with the buckets that all samples have.
    layout: FloatHistogram,
    time: Integer,
    total: N,
    zero: N,
    sum: XoredFloat,
    positive: Vec<N>,
    negative: Vec<N>,
}

/// An integer and its last change.
#[derive(Clone, Copy)]
struct Integer {
    value: i64,
    change: i64,
}

impl<'a> HistogramIter<'a> {
    /// Reads the chunk's first sample.
    pub fn new(encoding: u8, data: &'a [u8]) -> Result<HistogramIter<'a>, ChunkError> {
        if !has_histograms(encoding) {
            return Err(unreadable(encoding));
        }
        check_length(data)?;
        let Some(([high, low, flags], bits)) = data.split_first_chunk::<HEADER_BYTES>() else {
            return Err(ChunkError::Truncated { sample: 0, samples: 0 });
        };
        let count = u16::from_be_bytes([*high, *low]);
        let (count, flags, starts) = match has_starts(encoding) {
            true => (count & COUNT_MASK, high, Starts::of(*flags)),
            false => (count, flags, Starts::of(0)),
        };
        let mut reader = BitReader::new(bits);
        let mut last = None;
        if count > 0 {
            let layout = Layout::read(&mut reader).map_err(|Ended| cut_short(0, count))?;
            let layout = layout.histogram(flags >> 6 == GAUGE)?;
            let first = match encoding {
                ENCODING_HISTOGRAM | ENCODING_HISTOGRAM_ST => {
                    Numbers::first(layout, &mut reader).map(Samples::Integers)
                }
                _ => Numbers::first(layout, &mut reader).map(Samples::Floats),
            };
            last = Some(first.map_err(|Ended| cut_short(0, count))?);
        }
        Ok(HistogramIter { reader, count, done: 0, starts, last })
    }
}

fn cut_short(sample: u16, samples: u16) -> ChunkError {
    ChunkError::Truncated { sample, samples }
}

impl Iterator for HistogramIter<'_> {
    type Item = Result<(i64, Option<Arc<FloatHistogram>>), ChunkError>;

    fn next(&mut self) -> Option<Self::Item> {
        let last = self.last.as_mut().filter(|_| self.done < self.count)?;
        let is_cut_short = self.done > 0 && last.advance(&mut self.reader).is_err()
            || self.starts.skip(&mut self.reader, self.done).is_err();
        if is_cut_short {
            self.last = None;
            return Some(Err(cut_short(self.done, self.count)));
        }
        self.done += 1;
        Some(Ok(match last {
            Samples::Integers(numbers) => numbers.sample(),
            Samples::Floats(numbers) => numbers.sample(),
        }))
    }
}

impl Samples {
    fn advance(&mut self, reader: &mut BitReader<'_>) -> Result<(), Ended> {
        match self {
            Samples::Integers(numbers) => numbers.advance(reader),
            Samples::Floats(numbers) => numbers.advance(reader),
        }
    }
}

trait Count: Sized {
    /// The total or the zero bucket of sample 0.
    fn first_total(reader: &mut BitReader<'_>) -> Result<Self, Ended>;
    /// A bucket of sample 0.
    fn first_bucket(reader: &mut BitReader<'_>) -> Result<Self, Ended>;
    fn advance(&mut self, reader: &mut BitReader<'_>) -> Result<(), Ended>;
    fn total(&self) -> f64;
    fn buckets(stored: &[Self]) -> Vec<f64>;
}

impl Integer {
    fn first(value: i64) -> Integer {
        Integer { value, change: 0 }
    }
}

impl Count for Integer {
    fn first_total(reader: &mut BitReader<'_>) -> Result<Integer, Ended> {
        reader.take_varbit_uint().map(|value| Integer::first(value as i64))
    }

    fn first_bucket(reader: &mut BitReader<'_>) -> Result<Integer, Ended> {
        reader.take_varbit_int().map(Integer::first)
    }

    fn advance(&mut self, reader: &mut BitReader<'_>) -> Result<(), Ended> {
        self.change = self.change.wrapping_add(reader.take_varbit_int()?);
        self.value = self.value.wrapping_add(self.change);
        Ok(())
    }

    fn total(&self) -> f64 {
        self.value as u64 as f64
    }

    /// Each bucket is stored as the difference to the one before.
    fn buckets(stored: &[Integer]) -> Vec<f64> {
        let mut count = 0i64;
        let counts = stored.iter().map(|bucket| {
            count = count.wrapping_add(bucket.value);
            count as f64
        });
        counts.collect()
    }
}

impl Count for XoredFloat {
    fn first_total(reader: &mut BitReader<'_>) -> Result<XoredFloat, Ended> {
        XoredFloat::first(reader)
    }

    fn first_bucket(reader: &mut BitReader<'_>) -> Result<XoredFloat, Ended> {
        XoredFloat::first(reader)
    }

    fn advance(&mut self, reader: &mut BitReader<'_>) -> Result<(), Ended> {
        XoredFloat::advance(self, reader)
    }

    fn total(&self) -> f64 {
        self.value()
    }

    fn buckets(stored: &[XoredFloat]) -> Vec<f64> {
        stored.iter().map(|bucket| bucket.value()).collect()
    }
}

impl<N: Count> Numbers<N> {
    fn first(layout: FloatHistogram, reader: &mut BitReader<'_>) -> Result<Numbers<N>, Ended> {
        let time = Integer::first(reader.take_varbit_int()?);
        let total = N::first_total(reader)?;
        let zero = N::first_total(reader)?;
        let sum = XoredFloat::first(reader)?;
        let positive = layout.positive.indices().iter().map(|_| N::first_bucket(reader));
        let positive = positive.collect::<Result<_, _>>()?;
        let negative = layout.negative.indices().iter().map(|_| N::first_bucket(reader));
        let negative = negative.collect::<Result<_, _>>()?;
        Ok(Numbers { layout, time, total, zero, sum, positive, negative })
    }

    fn advance(&mut self, reader: &mut BitReader<'_>) -> Result<(), Ended> {
        self.time.advance(reader)?;
        self.total.advance(reader)?;
        self.zero.advance(reader)?;
        self.sum.advance(reader)?;
        if is_stale(self.sum.value()) {
            return Ok(());
        }
        self.positive.iter_mut().chain(&mut self.negative).try_for_each(|n| n.advance(reader))
    }

    fn sample(&self) -> (i64, Option<Arc<FloatHistogram>>) {
        if is_stale(self.sum.value()) {
            return (self.time.value, None);
        }
        let mut histogram = FloatHistogram {
            counter_reset_hint: self.layout.counter_reset_hint,
            schema: self.layout.schema,
            zero_threshold: self.layout.zero_threshold,
            zero_count: self.zero.total(),
            count: self.total.total(),
            sum: self.sum.value(),
            positive: self.layout.positive.with_counts(N::buckets(&self.positive)),
            negative: self.layout.negative.with_counts(N::buckets(&self.negative)),
            custom_values: Arc::clone(&self.layout.custom_values),
        };
        if histogram.schema > EXPONENTIAL_SCHEMA_MAX {
            histogram.reduce_resolution(EXPONENTIAL_SCHEMA_MAX);
        }
        (self.time.value, Some(Arc::new(histogram)))
    }
}

/// The buckets that all samples of a chunk have.
struct Layout {
    zero_threshold: f64,
    schema: i32,
    positive: Vec<Span>,
    negative: Vec<Span>,
    bounds: Vec<f64>,
}

impl Layout {
    fn read(reader: &mut BitReader<'_>) -> Result<Layout, Ended> {
        let zero_threshold = read_threshold(reader)?;
        let schema = i32::try_from(reader.take_varbit_int()?).map_err(|_| Ended)?;
        let positive = read_spans(reader)?;
        let negative = read_spans(reader)?;
        let mut bounds = Vec::new();
        if schema == CUSTOM_SCHEMA {
            for _ in 0..reader.take_varbit_uint()? {
                bounds.push(read_bound(reader)?);
            }
        }
        Ok(Layout { zero_threshold, schema, positive, negative, bounds })
    }

    /// A histogram with these buckets, which are empty.
    ///
    /// The hint of a counter is always "unknown", so that the reader compares histograms itself.
    /// The chunk says whether there was a reset before it, but the sample before it may be missing.
    fn histogram(self, is_gauge: bool) -> Result<FloatHistogram, HistogramError> {
        let counter_reset_hint =
            if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
        let histogram = FloatHistogram {
            counter_reset_hint,
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            positive: empty_buckets(&self.positive)?,
            negative: empty_buckets(&self.negative)?,
            custom_values: self.bounds.into(),
            ..FloatHistogram::default()
        };
        if !(EXPONENTIAL_SCHEMA_MAX + 1..=STORED_SCHEMA_MAX).contains(&histogram.schema) {
            histogram.validate()?;
        }
        Ok(histogram)
    }
}

fn empty_buckets(spans: &[Span]) -> Result<Buckets, HistogramError> {
    let buckets = spans.iter().map(|span| span.length as usize).sum();
    Buckets::from_spans(spans, vec![0.0; buckets])
}

/// One byte: 0; the exponent of a power of two, plus 244; or 255, and a float follows.
fn read_threshold(reader: &mut BitReader<'_>) -> Result<f64, Ended> {
    match reader.take(8)? {
        0 => Ok(0.0),
        255 => reader.take_float(),
        // 1023 is the bias of the exponent in a float.
        exponent => Ok(f64::from_bits((exponent + 1023 - 244) << 52)),
    }
}

fn read_spans(reader: &mut BitReader<'_>) -> Result<Vec<Span>, Ended> {
    let mut spans = Vec::new();
    let mut buckets = 0u64;
    for _ in 0..reader.take_varbit_uint()? {
        let length = u32::try_from(reader.take_varbit_uint()?).map_err(|_| Ended)?;
        let offset = i32::try_from(reader.take_varbit_int()?).map_err(|_| Ended)?;
        buckets += u64::from(length);
        // A bucket has at least one bit. Without a limit a damaged length could allocate much.
        if buckets > BUCKETS_MAX.min(reader.bits_left() as u64) {
            return Err(Ended);
        }
        spans.push(Span { offset, length });
    }
    Ok(spans)
}

/// A bound of custom buckets: its thousandths plus 1, or 0, and a float follows.
fn read_bound(reader: &mut BitReader<'_>) -> Result<f64, Ended> {
    match reader.take_varbit_uint()? {
        0 => reader.take_float(),
        thousandths => Ok((thousandths - 1) as f64 / 1000.0),
    }
}

#[cfg(test)]
mod tests;
