//! Writes chunks of float histograms (encoding 3).

use std::iter;
use std::sync::Arc;

use proto::histogram::{Buckets, CounterResetHint, FloatHistogram};
use proto::{STALE_NAN_BITS, same_value};

use super::{ENCODING_FLOAT_HISTOGRAM, GAUGE};
use crate::chunk::bits::{BitStream, BitWriter};
use crate::chunk::xor::XoredFloat;
use crate::series::Chunk;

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

/// Encodes histograms and the stale markers after them, or returns `None` without histograms. Each
/// one must satisfy [`may_follow`]. A histogram gets the buckets of the others as empty ones.
pub(crate) fn encode_histograms(
    samples: &[(i64, Arc<FloatHistogram>)],
    stale_times_ms: &[i64],
) -> Option<Chunk> {
    let (min_ms, first) = samples.first()?;
    let count = u16::try_from(samples.len() + stale_times_ms.len());
    let count = count.expect("callers end a chunk after some hundred samples");
    let positive = all_indices(samples.iter().map(|(_, histogram)| &histogram.positive));
    let negative = all_indices(samples.iter().map(|(_, histogram)| &histogram.negative));
    let mut encoder = Encoder::default();
    encoder.stream.bytes.extend(count.to_be_bytes());
    // 0 says that a reset before the chunk is unknown. That stays true when late samples come.
    encoder.stream.bytes.push(if is_gauge(first) { GAUGE << 6 } else { 0 });
    encoder.push_layout(first, [&positive, &negative]);
    for (time_ms, histogram) in samples {
        let totals = [histogram.count, histogram.zero_count, histogram.sum].into_iter();
        let numbers = totals.chain(counts_at(&histogram.positive, &positive));
        encoder.push_sample(*time_ms, numbers.chain(counts_at(&histogram.negative, &negative)));
    }
    for time_ms in stale_times_ms {
        encoder.push_sample(*time_ms, [0.0, 0.0, f64::from_bits(STALE_NAN_BITS)].into_iter());
    }
    let data = encoder.stream.bytes.into();
    let max_ms = encoder.last_ms;
    Some(Chunk { min_ms: *min_ms, max_ms, encoding: ENCODING_FLOAT_HISTOGRAM, data })
}

fn all_indices<'b>(sides: impl Iterator<Item = &'b Buckets>) -> Vec<i32> {
    let mut all = Vec::new();
    for side in sides {
        if all != side.indices() {
            all.extend_from_slice(side.indices());
            all.sort();
            all.dedup();
        }
    }
    all
}

/// The count of each of `indices`, which include all of `buckets`.
fn counts_at(buckets: &Buckets, indices: &[i32]) -> impl Iterator<Item = f64> {
    let mut own = buckets.iter().peekable();
    indices.iter().map(move |index| own.next_if(|own| own.0 == *index).map_or(0.0, |own| own.1))
}

#[derive(Default)]
struct Encoder {
    stream: BitStream,
    last_ms: i64,
    last_delta: i64,
    /// Count, zero bucket, sum and buckets of the last sample; empty before the first one.
    numbers: Vec<XoredFloat>,
}

impl Encoder {
    fn push_layout(&mut self, histogram: &FloatHistogram, sides: [&[i32]; 2]) {
        self.stream.append(|bits| push_threshold(bits, histogram.zero_threshold));
        self.stream.append(|bits| bits.push_varbit_int(histogram.schema.into()));
        for indices in sides {
            self.push_spans(indices);
        }
        if histogram.is_custom() {
            self.stream.append(|bits| bits.push_varbit_uint(histogram.custom_values.len() as u64));
            for bound in histogram.custom_values.iter() {
                self.stream.append(|bits| push_bound(bits, *bound));
            }
        }
    }

    fn push_spans(&mut self, indices: &[i32]) {
        let spans: Vec<&[i32]> = indices.chunk_by(|a, b| a + 1 == *b).collect();
        self.stream.append(|bits| bits.push_varbit_uint(spans.len() as u64));
        let mut next = 0;
        for span in spans {
            let start = i64::from(span[0]);
            self.stream.append(|bits| bits.push_varbit_uint(span.len() as u64));
            self.stream.append(|bits| bits.push_varbit_int(start - next));
            next = start + span.len() as i64;
        }
    }

    fn push_sample(&mut self, time_ms: i64, values: impl Iterator<Item = f64>) {
        let Encoder { stream, last_ms, last_delta, numbers } = self;
        if numbers.is_empty() {
            stream.append(|bits| bits.push_varbit_int(time_ms));
            numbers.extend(values.map(|v| stream.append(|bits| XoredFloat::push_first(bits, v))));
        } else {
            let delta = time_ms.wrapping_sub(*last_ms);
            stream.append(|bits| bits.push_varbit_int(delta.wrapping_sub(*last_delta)));
            *last_delta = delta;
            for (number, value) in iter::zip(numbers, values) {
                stream.append(|bits| number.push_next(bits, value));
            }
        }
        *last_ms = time_ms;
    }
}

/// The inverse of [`super::read_threshold`].
fn push_threshold(bits: &mut BitWriter, threshold: f64) {
    let raw = threshold.to_bits();
    let exponent = (raw >> 52).saturating_sub(1023 - 244);
    if raw == 0 || raw << 12 == 0 && (1..255).contains(&exponent) {
        return bits.push(exponent, 8);
    }
    bits.push(255, 8);
    bits.push(raw, 64);
}

/// The inverse of [`super::read_bound`].
fn push_bound(bits: &mut BitWriter, bound: f64) {
    let thousandths = (bound * 1000.0).round() as u64;
    if thousandths <= BOUND_THOUSANDTHS_MAX && same_value(thousandths as f64 / 1000.0, bound) {
        return bits.push_varbit_uint(thousandths + 1);
    }
    bits.push_varbit_uint(0);
    bits.push(bound.to_bits(), 64);
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use proto::histogram::{CUSTOM_SCHEMA, Span};

    use super::*;
    use crate::chunk::HistogramIter;

    fn buckets() -> impl Strategy<Value = Buckets> {
        let index = prop_oneof![0..6i32, -70_000..70_000i32];
        btree_map(index, prop_oneof![Just(1.0), 0.1..1e18f64], 0..6).prop_map(|counts| {
            let mut next = 0;
            let spans = counts.keys().map(|index: &i32| Span {
                offset: index - std::mem::replace(&mut next, index + 1),
                length: 1,
            });
            let spans: Vec<Span> = spans.collect();
            Buckets::from_spans(&spans, counts.into_values().collect()).expect("they ascend")
        })
    }

    fn time() -> impl Strategy<Value = i64> {
        (any::<i64>(), 0..64u32).prop_map(|(time, shift)| time >> shift)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_decoder_returns_what_was_encoded(
            schema in -4..=8i32,
            zero_threshold in prop_oneof![
                Just(0.0), 0.0..9f64, (-250..20i32).prop_map(|exponent| 2f64.powi(exponent))
            ],
            numbers in vec((time(), any::<[f64; 3]>(), buckets(), buckets()), 1..20),
            stale_times_ms in vec(time(), 0..3),
        ) {
            let mut samples = Vec::new();
            for (time_ms, [count, zero_count, sum], positive, negative) in numbers {
                let histogram = FloatHistogram {
                    counter_reset_hint: CounterResetHint::Gauge,
                    schema, zero_threshold, zero_count, count, sum, positive, negative,
                    custom_values: Arc::default(),
                };
                samples.push((time_ms, Arc::new(histogram)));
            }
            let chunk = encode_histograms(&samples, &stale_times_ms).unwrap();
            let mut found = HistogramIter::new(chunk.encoding, &chunk.data).unwrap();
            for (time_ms, expected) in &samples {
                let (found_ms, histogram) = found.next().unwrap().unwrap();
                let mut histogram = Arc::unwrap_or_clone(histogram.unwrap());
                histogram.compact();
                prop_assert!(found_ms == *time_ms && histogram.same(expected), "{histogram:?}");
                prop_assert!(is_gauge(&histogram));
            }
            let rest: Vec<_> = found.map(Result::unwrap).collect();
            prop_assert!(rest.iter().all(|(_, histogram)| histogram.is_none()));
            prop_assert!(rest.iter().map(|(time_ms, _)| time_ms).eq(&stale_times_ms));
        }
    }

    #[test]
    fn custom_bounds_stay_exact() {
        let histogram = Arc::new(FloatHistogram {
            schema: CUSTOM_SCHEMA,
            custom_values: [-1.0, -0.0, 0.0005, 0.005, 1.0 / 3.0, 33_554.43, 33_554.431, 1e300]
                .into(),
            positive: Buckets::contiguous(7, vec![1.0, 2.0]).unwrap(),
            ..FloatHistogram::default()
        });
        let chunk = encode_histograms(&[(4, Arc::clone(&histogram))], &[]).unwrap();
        assert_eq!(chunk.data[..3], [0, 1, 0]);
        let mut samples = HistogramIter::new(chunk.encoding, &chunk.data).unwrap();
        assert!(samples.next().unwrap().unwrap().1.unwrap().cmp_copies(&histogram).is_eq());
    }
}
