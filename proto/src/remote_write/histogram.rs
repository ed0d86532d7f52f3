//! The message `Histogram`, which both versions of remote write and remote read share.

use crate::Times;
use crate::histogram::{CounterResetHint, FlatHistogram, HistogramError, InvalidHistogram};
use crate::is_stale;
use crate::varint::{put_varint, take_uvarint};
use crate::wire::{
    Field, put_bytes_field, put_double_field, put_varint_field, signed, take_field, take_fixed64,
};

/// Most buckets of a side, and most bounds, that are read. A lower resolution may leave fewer.
const SENT_BUCKETS_MAX: usize = 1 << 16;
/// The fields of a side are its spans, deltas and counts, from this number on.
const NEGATIVE: u64 = 8;
const POSITIVE: u64 = 11;

/// Reads a histogram into `histogram`, and returns its times. It is not normalised yet.
pub fn read_histogram(
    message: &[u8],
    histogram: &mut FlatHistogram,
) -> Result<Times, InvalidHistogram> {
    histogram.clear();
    let mut reader = Reader::default();
    let mut rest = message;
    // For each side, the fields from its first span to its last.
    let mut spans = [0..0, 0..0];
    while !rest.is_empty() {
        let start = message.len() - rest.len();
        let (number, field) = take_field(&mut rest).ok_or(InvalidHistogram::Encoding)?;
        reader.take(number, field, histogram)?;
        if number == NEGATIVE || number == POSITIVE {
            let own = &mut spans[usize::from(number == POSITIVE)];
            *own = if own.end == 0 { start } else { own.start }..message.len() - rest.len();
        }
    }
    if is_stale(histogram.sum) {
        return Ok(reader.times);
    }
    // Spans may come before or after the counts that they place.
    let [negative, positive] = spans.map(|own| &message[own]);
    place(negative, NEGATIVE, &mut histogram.negative)?;
    place(positive, POSITIVE, &mut histogram.positive)?;
    let Reader { times, count, observed: found, has_floats, .. } = reader;
    // Observations of NaN are in no bucket.
    let adds_up = found == count.into() || found < count.into() && histogram.sum.is_nan();
    if has_floats || adds_up {
        Ok(times)
    } else {
        Err(InvalidHistogram::CountMismatch { found, count })
    }
}

#[derive(Default)]
struct Reader {
    times: Times,
    /// Floats need not add up.
    has_floats: bool,
    count: u64,
    /// Sum of the integer buckets.
    observed: i128,
    /// The last integer bucket of the negative and of the positive side.
    last: [i64; 2],
}

impl Reader {
    #[inline]
    fn take(
        &mut self,
        number: u64,
        field: Field<'_>,
        histogram: &mut FlatHistogram,
    ) -> Result<(), InvalidHistogram> {
        match (number, field) {
            (1, Field::Varint(count)) => {
                self.count = count;
                histogram.count = count as f64;
            }
            (2, Field::Fixed64(bits)) => {
                self.has_floats = true;
                histogram.count = f64::from_bits(bits);
            }
            (3, Field::Fixed64(bits)) => histogram.sum = f64::from_bits(bits),
            (4, Field::Varint(raw)) => histogram.schema = signed(raw) as i32,
            (5, Field::Fixed64(bits)) => histogram.zero_threshold = f64::from_bits(bits),
            (6, Field::Varint(count)) => {
                self.observed += i128::from(count);
                histogram.zero_count = count as f64;
            }
            (7, Field::Fixed64(bits)) => histogram.zero_count = f64::from_bits(bits),
            (NEGATIVE | POSITIVE, Field::Bytes(_)) => {}
            (9, _) => self.take_deltas(field, 0, &mut histogram.negative)?,
            (10, _) => each_double(field, |count| push(&mut histogram.negative, (0, count)))?,
            (12, _) => self.take_deltas(field, 1, &mut histogram.positive)?,
            (13, _) => each_double(field, |count| push(&mut histogram.positive, (0, count)))?,
            (14, Field::Varint(hint)) => {
                histogram.counter_reset_hint = match hint {
                    1 => CounterResetHint::Reset,
                    2 => CounterResetHint::NotReset,
                    3 => CounterResetHint::Gauge,
                    _ => CounterResetHint::Unknown,
                };
            }
            (15, Field::Varint(raw)) => self.times.time_ms = raw as i64,
            (16, _) => each_double(field, |bound| push(&mut histogram.custom_values, bound))?,
            (17, Field::Varint(raw)) => self.times.start_ms = raw as i64,
            (1..=17, _) => return Err(InvalidHistogram::Encoding),
            _ => {}
        }
        Ok(())
    }

    fn take_deltas(
        &mut self,
        field: Field<'_>,
        side: usize,
        buckets: &mut Vec<(i32, f64)>,
    ) -> Result<(), InvalidHistogram> {
        let mut last = self.last[side];
        let mut observed = 0;
        let mut take = |raw| {
            last = last.wrapping_add(signed(raw));
            if last < 0 {
                return Err(HistogramError::NegativeCount(last as f64).into());
            }
            observed += i128::from(last);
            push(buckets, (0, last as f64))
        };
        match field {
            Field::Varint(raw) => take(raw)?,
            Field::Bytes(mut packed) => {
                while !packed.is_empty() {
                    let Some(raw) = take_uvarint(&mut packed) else {
                        return Err(InvalidHistogram::Encoding);
                    };
                    take(raw)?;
                }
            }
            Field::Fixed64(_) | Field::Fixed32(_) => return Err(InvalidHistogram::Encoding),
        }
        self.last[side] = last;
        self.observed += observed;
        Ok(())
    }
}

#[inline]
fn push<T>(list: &mut Vec<T>, item: T) -> Result<(), InvalidHistogram> {
    if list.len() >= SENT_BUCKETS_MAX {
        return Err(InvalidHistogram::TooManyBuckets { max: SENT_BUCKETS_MAX });
    }
    list.push(item);
    Ok(())
}

fn each_double(
    field: Field<'_>,
    mut take: impl FnMut(f64) -> Result<(), InvalidHistogram>,
) -> Result<(), InvalidHistogram> {
    match field {
        Field::Fixed64(bits) => take(f64::from_bits(bits)),
        Field::Bytes(mut packed) => {
            while !packed.is_empty() {
                take(f64::from_bits(take_fixed64(&mut packed).ok_or(InvalidHistogram::Encoding)?))?;
            }
            Ok(())
        }
        Field::Varint(_) | Field::Fixed32(_) => Err(InvalidHistogram::Encoding),
    }
}

/// Gives the buckets of a side the indices that its spans say.
#[inline]
fn place(mut rest: &[u8], side: u64, buckets: &mut [(i32, f64)]) -> Result<(), InvalidHistogram> {
    let given = buckets.len();
    let mut unplaced = buckets.iter_mut();
    let mut needed = 0u64;
    let mut next: Option<i32> = None;
    while let Some((number, field)) = take_field(&mut rest) {
        let (true, Field::Bytes(span)) = (number == side, field) else { continue };
        let (offset, length) = read_span(span).ok_or(InvalidHistogram::Encoding)?;
        if next.is_some() && offset < 0 {
            return Err(HistogramError::NegativeOffset(offset).into());
        }
        let start = next.unwrap_or(0).checked_add(offset).ok_or(HistogramError::IndexOverflow)?;
        let end = start.checked_add_unsigned(length).ok_or(HistogramError::IndexOverflow)?;
        (start..end).zip(&mut unplaced).for_each(|(index, bucket)| bucket.0 = index);
        needed += u64::from(length);
        next = Some(end);
    }
    if needed == given as u64 {
        return Ok(());
    }
    Err(HistogramError::BucketsMismatch { needed, given }.into())
}

fn read_span(mut span: &[u8]) -> Option<(i32, u32)> {
    let mut offset = 0;
    let mut length = 0;
    while !span.is_empty() {
        match take_field(&mut span)? {
            (1, Field::Varint(raw)) => offset = i32::try_from(signed(raw)).ok()?,
            (2, Field::Varint(raw)) => length = u32::try_from(raw).ok()?,
            (1 | 2, _) => return None,
            _ => {}
        }
    }
    Some((offset, length))
}

/// Appends the message of a histogram: with integer counts if [`FlatHistogram::is_whole`].
pub fn put_histogram(out: &mut Vec<u8>, times: Times, histogram: &FlatHistogram) {
    let is_whole = histogram.is_whole();
    if is_whole {
        put_varint_field(out, 1, histogram.count as u64);
        put_varint_field(out, 6, histogram.zero_count as u64);
    } else {
        put_double_field(out, 2, histogram.count);
        put_double_field(out, 7, histogram.zero_count);
    }
    put_double_field(out, 3, histogram.sum);
    out.push(4 << 3);
    put_varint(out, histogram.schema.into());
    put_double_field(out, 5, histogram.zero_threshold);
    put_side(out, NEGATIVE, &histogram.negative, is_whole);
    put_side(out, POSITIVE, &histogram.positive, is_whole);
    let hint = match histogram.counter_reset_hint {
        CounterResetHint::Unknown => 0,
        CounterResetHint::Reset => 1,
        CounterResetHint::NotReset => 2,
        CounterResetHint::Gauge => 3,
    };
    put_varint_field(out, 14, hint);
    put_varint_field(out, 15, times.time_ms as u64);
    put_doubles(out, 16, histogram.custom_values.iter().copied());
    if times.start_ms != 0 {
        put_varint_field(out, 17, times.start_ms as u64);
    }
}

fn put_side(out: &mut Vec<u8>, side: u64, buckets: &[(i32, f64)], is_whole: bool) {
    let mut bytes = Vec::new();
    let mut next = 0;
    for run in buckets.chunk_by(|a, b| a.0.checked_add(1) == Some(b.0)) {
        let start = i64::from(run[0].0);
        bytes.clear();
        bytes.push(1 << 3);
        put_varint(&mut bytes, start - next);
        put_varint_field(&mut bytes, 2, run.len() as u64);
        put_bytes_field(out, side, &bytes);
        next = start + run.len() as i64;
    }
    if !is_whole || buckets.is_empty() {
        return put_doubles(out, side + 2, buckets.iter().map(|(_, count)| *count));
    }
    bytes.clear();
    let mut previous = 0;
    for (_, count) in buckets {
        put_varint(&mut bytes, *count as i64 - previous);
        previous = *count as i64;
    }
    put_bytes_field(out, side + 1, &bytes);
}

fn put_doubles(out: &mut Vec<u8>, number: u64, values: impl Iterator<Item = f64>) {
    let packed: Vec<u8> = values.flat_map(f64::to_le_bytes).collect();
    if !packed.is_empty() {
        put_bytes_field(out, number, &packed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::histogram::flat::tests::histogram;

    fn read(message: &[u8]) -> Result<FlatHistogram, String> {
        let mut histogram = FlatHistogram::default();
        read_histogram(message, &mut histogram).map_err(|error| error.to_string())?;
        Ok(histogram)
    }

    proptest! {
        #[test]
        fn a_message_round_trips(histogram in histogram(), time_ms: i64, start_ms: i64) {
            let mut message = Vec::new();
            put_histogram(&mut message, Times { time_ms, start_ms }, &histogram);
            let mut found = FlatHistogram::default();
            prop_assert_eq!(read_histogram(&message, &mut found), Ok(Times { time_ms, start_ms }));
            prop_assert_eq!(found, histogram);
        }

        #[test]
        fn a_damaged_message_is_an_error_or_valid(
            histogram in histogram(), at in any::<prop::sample::Index>(), flip in 1u8..
        ) {
            let mut message = Vec::new();
            put_histogram(&mut message, Times::at(1), &histogram);
            *at.get_mut(&mut message) ^= flip;
            if let Ok(mut found) = read(&message) && found.normalise(1024).is_ok() {
                prop_assert_eq!(found.to_float().validate(), Ok(()));
            }
        }
    }

    #[test]
    fn deltas_may_be_unpacked_and_come_before_their_spans() {
        // Count 5; deltas +2 and +1; a span of two from index 3.
        let found = read(&[0x08, 5, 0x60, 4, 0x60, 2, 0x5a, 4, 0x08, 6, 0x10, 2]).unwrap();
        assert_eq!(found.positive, [(3, 2.0), (4, 3.0)]);
    }

    #[test]
    fn each_defect_is_named() {
        let mut endless = Vec::new();
        put_bytes_field(&mut endless, 12, &vec![0; SENT_BUCKETS_MAX + 1]);
        for (message, text) in [
            (&[0x08, 9, 0x60, 4, 0x5a, 2, 0x10, 1][..], "2 observations in its buckets, but"),
            (&[0x60, 1], "negative observation count"),
            (&[0x08, 1, 0x60, 2], "spans need 0 buckets, have 1"),
            (&[0x5a, 6, 0x10, 0xff, 0xff, 0xff, 0xff, 0x07], "spans need 2147483647 buckets"),
            (&[0x5a, 0, 0x5a, 2, 0x08, 1], "offset is negative"),
            (&[0x18, 1], "not validly encoded"),
            (&endless, "max_native_histogram_buckets"),
        ] {
            let error = read(message).expect_err(text);
            assert!(error.contains(text), "{error}");
        }
    }
}
