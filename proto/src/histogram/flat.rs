//! A histogram on its way in: from a sender's message to a record, and from there to a chunk.

use super::resolution::target_index;
use super::{
    Buckets, CUSTOM_SCHEMA, CounterResetHint, EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN,
    FloatHistogram, HistogramError,
};
use crate::varint::{put_uvarint, put_varint, take_uvarint, take_varint};
use crate::wire::take_fixed64;

/// Most buckets or bounds of a stored histogram, whatever a tenant's limit says.
pub const BUCKETS_MAX: usize = 1 << 14;
/// Highest schema that Prometheus has reserved. Such histograms get the highest one in use.
const SENT_SCHEMA_MAX: i32 = 52;
/// Chunks store the distance between two indices in 32 bits. No float has an index this high.
const INDEX_MAX: u32 = 1 << 29;
/// Up to here a float holds each integer.
const WHOLE_MAX: f64 = (1u64 << 53) as f64;
/// From here on a float has no fraction. Added to a smaller one, it leaves the nearest integer in
/// the low bits.
const ROUNDED: f64 = WHOLE_MAX / 2.0;

const FLAG_RESET: u8 = 1;
const FLAG_GAUGE: u8 = 2;
const FLAG_WHOLE: u8 = 4;

/// A histogram in plain vectors, which serve one sample after the other without an allocation. The
/// fields are those of [`FloatHistogram`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FlatHistogram {
    pub counter_reset_hint: CounterResetHint,
    pub schema: i32,
    pub zero_threshold: f64,
    pub zero_count: f64,
    pub count: f64,
    pub sum: f64,
    /// Index and count of each bucket, by ascending index.
    pub positive: Vec<(i32, f64)>,
    pub negative: Vec<(i32, f64)>,
    pub custom_values: Vec<f64>,
}

/// Why a sent histogram can never be stored.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum InvalidHistogram {
    /// Its message is malformed.
    #[error("histogram is not validly encoded")]
    Encoding,
    /// No lower resolution brings it within the limit.
    #[error(
        "histogram has over {max} buckets or bounds, and cannot have fewer \
         (max_native_histogram_buckets)"
    )]
    TooManyBuckets { max: usize },
    /// Its integer counts do not add up.
    #[error("histogram has {found} observations in its buckets, but its count is {count}")]
    CountMismatch {
        /// Sum of the buckets.
        found: i128,
        count: u64,
    },
    /// The zero bucket has no valid width.
    #[error("histogram has the zero threshold {0}")]
    ZeroThreshold(f64),
    /// Its buckets do not ascend, or lie beyond all floats.
    #[error("histogram has a bucket with the index {0}, out of order or out of range")]
    Index(i32),
    #[error(transparent)]
    Rule(#[from] HistogramError),
}

impl FlatHistogram {
    /// Makes it an empty histogram, and keeps its memory.
    pub fn clear(&mut self) {
        self.counter_reset_hint = CounterResetHint::Unknown;
        self.schema = 0;
        self.zero_threshold = 0.0;
        self.zero_count = 0.0;
        self.count = 0.0;
        self.sum = 0.0;
        self.positive.clear();
        self.negative.clear();
        self.custom_values.clear();
    }

    /// Whether it may go down.
    pub fn is_gauge(&self) -> bool {
        self.counter_reset_hint == CounterResetHint::Gauge
    }

    /// Checks it, drops its empty buckets, and lowers its resolution until it has at most
    /// `buckets_max` of them. Only such a histogram may be encoded.
    pub fn normalise(&mut self, buckets_max: usize) -> Result<(), InvalidHistogram> {
        let max = buckets_max.min(BUCKETS_MAX);
        let is_custom = self.schema == CUSTOM_SCHEMA;
        if is_custom {
            self.check_custom()?;
        } else if !(EXPONENTIAL_SCHEMA_MIN..=SENT_SCHEMA_MAX).contains(&self.schema) {
            return Err(HistogramError::Schema(self.schema).into());
        } else if !self.custom_values.is_empty() {
            return Err(HistogramError::ExponentialWithBounds.into());
        } else if !(0.0..f64::INFINITY).contains(&self.zero_threshold) {
            return Err(InvalidHistogram::ZeroThreshold(self.zero_threshold));
        }
        if let Some(count) = [self.zero_count, self.count].into_iter().find(|count| *count < 0.0) {
            return Err(HistogramError::NegativeCount(count).into());
        }
        keep_filled(&mut self.positive)?;
        keep_filled(&mut self.negative)?;
        self.reduce_to(EXPONENTIAL_SCHEMA_MAX);
        while self.positive.len() + self.negative.len() > max {
            if is_custom || self.schema == EXPONENTIAL_SCHEMA_MIN {
                return Err(InvalidHistogram::TooManyBuckets { max });
            }
            self.reduce_to(self.schema - 1);
        }
        let sides = [&self.positive, &self.negative];
        let mut ends = sides.into_iter().flat_map(|side| [side.first(), side.last()]).flatten();
        match ends.find(|(index, _)| index.unsigned_abs() > INDEX_MAX) {
            Some((index, _)) => Err(InvalidHistogram::Index(*index)),
            None => Ok(()),
        }
    }

    fn check_custom(&self) -> Result<(), InvalidHistogram> {
        let bounds = &self.custom_values;
        if bounds.len() > BUCKETS_MAX {
            return Err(InvalidHistogram::TooManyBuckets { max: BUCKETS_MAX });
        }
        if !bounds.is_sorted_by(|a, b| a < b) || bounds.iter().any(|bound| !bound.is_finite()) {
            return Err(HistogramError::CustomBounds.into());
        }
        if self.zero_count != 0.0 || self.zero_threshold != 0.0 || !self.negative.is_empty() {
            return Err(HistogramError::CustomWithZeroOrNegative.into());
        }
        let mut indices = self.positive.iter().map(|(index, _)| *index);
        match indices.find(|index| !usize::try_from(*index).is_ok_and(|at| at <= bounds.len())) {
            Some(index) => {
                Err(HistogramError::CustomBoundsTooFew { bounds: bounds.len(), index }.into())
            }
            None => Ok(()),
        }
    }

    #[inline]
    fn reduce_to(&mut self, schema: i32) {
        if self.schema <= schema {
            return;
        }
        for side in [&mut self.positive, &mut self.negative] {
            side.iter_mut().for_each(|(at, _)| *at = target_index(*at, self.schema, schema));
            side.dedup_by(|next, kept| {
                let is_same = next.0 == kept.0;
                kept.1 += if is_same { next.1 } else { 0.0 };
                is_same
            });
        }
        self.schema = schema;
    }

    /// Whether Prometheus would take it as a histogram with integer counts.
    pub fn is_whole(&self) -> bool {
        let mut total = self.zero_count;
        let mut all_whole = is_whole(self.count) && is_whole(self.zero_count);
        for side in [&self.positive, &self.negative] {
            for (_, count) in side {
                total += count;
                all_whole &= is_whole(*count);
            }
        }
        // Observations of NaN are in no bucket.
        all_whole && (total == self.count || total < self.count && self.sum.is_nan())
    }

    /// Becomes a copy of `histogram`, without its empty buckets.
    pub fn set(&mut self, histogram: &FloatHistogram) {
        self.clear();
        self.counter_reset_hint = histogram.counter_reset_hint;
        self.schema = histogram.schema;
        self.zero_threshold = histogram.zero_threshold;
        self.zero_count = histogram.zero_count;
        self.count = histogram.count;
        self.sum = histogram.sum;
        self.positive.extend(histogram.positive.iter().filter(|(_, count)| *count != 0.0));
        self.negative.extend(histogram.negative.iter().filter(|(_, count)| *count != 0.0));
        self.custom_values.extend_from_slice(&histogram.custom_values);
    }

    /// The form that queries compute with.
    pub fn to_float(&self) -> FloatHistogram {
        FloatHistogram {
            counter_reset_hint: self.counter_reset_hint,
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            zero_count: self.zero_count,
            count: self.count,
            sum: self.sum,
            positive: Buckets::of(&self.positive),
            negative: Buckets::of(&self.negative),
            custom_values: self.custom_values.as_slice().into(),
        }
    }

    /// Appends its body: `docs/dev/formats/record.md`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let is_whole = self.is_whole();
        let hint = match self.counter_reset_hint {
            CounterResetHint::Reset => FLAG_RESET,
            CounterResetHint::Gauge => FLAG_GAUGE,
            // The sample before may be missing here, so "not reset" proves nothing.
            CounterResetHint::Unknown | CounterResetHint::NotReset => 0,
        };
        out.push(hint | if is_whole { FLAG_WHOLE } else { 0 });
        put_varint(out, self.schema.into());
        out.extend_from_slice(&self.zero_threshold.to_le_bytes());
        out.extend_from_slice(&self.sum.to_le_bytes());
        put_count(out, self.zero_count, is_whole);
        put_count(out, self.count, is_whole);
        for side in [&self.positive, &self.negative] {
            put_uvarint(out, side.len() as u64);
            put_buckets(out, side, is_whole);
        }
        put_uvarint(out, self.custom_values.len() as u64);
        self.custom_values.iter().for_each(|bound| out.extend_from_slice(&bound.to_le_bytes()));
    }

    /// Becomes the histogram of a body; `None` if that is malformed. Call
    /// [`FlatHistogram::normalise`] next, unless the body is known to be valid.
    pub fn decode(&mut self, mut body: &[u8]) -> Option<()> {
        // The sides keep their length, which is mostly the right one.
        self.custom_values.clear();
        let rest = &mut body;
        let flags = *rest.split_off_first()?;
        let is_whole = flags & FLAG_WHOLE != 0;
        self.counter_reset_hint = match flags & !FLAG_WHOLE {
            0 => CounterResetHint::Unknown,
            FLAG_RESET => CounterResetHint::Reset,
            FLAG_GAUGE => CounterResetHint::Gauge,
            _ => return None,
        };
        self.schema = i32::try_from(take_varint(rest)?).ok()?;
        self.zero_threshold = take_count(rest, false)?;
        self.sum = take_count(rest, false)?;
        self.zero_count = take_count(rest, is_whole)?;
        self.count = take_count(rest, is_whole)?;
        for side in [&mut self.positive, &mut self.negative] {
            let mut index = 0i32;
            // Each bucket has two bytes or more.
            side.resize(take_length(rest).filter(|length| *length <= rest.len())?, (0, 0.0));
            for bucket in side {
                index = index.checked_add(i32::try_from(take_varint(rest)?).ok()?)?;
                *bucket = (index, take_count(rest, is_whole)?);
            }
        }
        for _ in 0..take_length(rest)? {
            self.custom_values.push(take_count(rest, false)?);
        }
        rest.is_empty().then_some(())
    }
}

#[inline]
fn keep_filled(side: &mut Vec<(i32, f64)>) -> Result<(), InvalidHistogram> {
    let mut previous = i64::MIN;
    let is_filled = side.iter().all(|(index, count)| {
        std::mem::replace(&mut previous, i64::from(*index)) < i64::from(*index) && *count > 0.0
    });
    if is_filled { Ok(()) } else { drop_empty(side) }
}

fn drop_empty(side: &mut Vec<(i32, f64)>) -> Result<(), InvalidHistogram> {
    if let Some(two) = side.windows(2).find(|two| two[0].0 >= two[1].0) {
        return Err(InvalidHistogram::Index(two[1].0));
    }
    if let Some((_, count)) = side.iter().find(|(_, count)| *count < 0.0) {
        return Err(HistogramError::NegativeCount(*count).into());
    }
    side.retain(|(_, count)| *count != 0.0);
    Ok(())
}

/// By the bits, so that -0 stays what it is.
#[inline]
fn is_whole(count: f64) -> bool {
    let small = if count < ROUNDED { count } else { ROUNDED };
    (count.to_bits() <= WHOLE_MAX.to_bits()) & (small + ROUNDED - ROUNDED == small)
}

#[inline]
fn put_buckets(out: &mut Vec<u8>, side: &[(i32, f64)], is_whole: bool) {
    const AT_ONCE: usize = 32;
    let mut previous = 0;
    for some in side.chunks(AT_ONCE) {
        // On the stack, the length stays in a register.
        let mut bytes = [0; 4 * AT_ONCE];
        let mut length = 0;
        for (index, count) in some {
            let step = i64::from(*index) - std::mem::replace(&mut previous, i64::from(*index));
            if is_whole && (0..64).contains(&step) && *count < f64::from(1 << 21) {
                let (word, used) = small_bucket(step as u32, (count + ROUNDED).to_bits() as u32);
                bytes[length..length + 4].copy_from_slice(&word.to_le_bytes());
                length += used;
                continue;
            }
            if length > 0 {
                out.extend_from_slice(&bytes[..std::mem::take(&mut length)]);
            }
            put_varint(out, step);
            put_count(out, *count, is_whole);
        }
        out.extend_from_slice(&bytes[..length]);
    }
}

/// The varints of a step below 64 and of a count below 2^21, and their length.
#[inline(always)]
fn small_bucket(step: u32, count: u32) -> (u32, usize) {
    let more = [count >= 1 << 7, count >= 1 << 14].map(u32::from);
    let groups = count & 0x7f | (count << 1) & 0x7f00 | (count << 2) & 0x7f_0000;
    let word = (groups | more[0] << 7 | more[1] << 15) << 8 | step << 1;
    (word, 2 + (more[0] + more[1]) as usize)
}

#[inline]
fn put_count(out: &mut Vec<u8>, count: f64, is_whole: bool) {
    match is_whole {
        true => put_uvarint(out, count as i64 as u64),
        false => out.extend_from_slice(&count.to_le_bytes()),
    }
}

#[inline(always)]
fn take_count(rest: &mut &[u8], is_whole: bool) -> Option<f64> {
    match is_whole {
        true => take_uvarint(rest).map(|count| count as i64 as f64),
        false => take_fixed64(rest).map(f64::from_bits),
    }
}

#[inline(always)]
fn take_length(rest: &mut &[u8]) -> Option<usize> {
    usize::try_from(take_uvarint(rest)?).ok().filter(|length| *length <= BUCKETS_MAX)
}

#[cfg(test)]
pub(crate) mod tests;
