//! Compares chunks with golden bits and with those of a simple encoder, and decodes damaged bytes.

use proptest::prelude::*;
use proto::STALE_NAN_BITS;

use super::*;

type Decoded = Vec<(i64, Option<Arc<FloatHistogram>>)>;

fn decoded(encoding: u8, data: &[u8]) -> Result<Decoded, ChunkError> {
    HistogramIter::new(encoding, data)?.collect()
}

/// The bits of a chunk as text.
#[derive(Default)]
struct Bits(String);

impl Bits {
    fn push(&mut self, value: u64, width: usize) {
        (0..width).rev().for_each(|bit| self.0.push(if value >> bit & 1 == 1 { '1' } else { '0' }));
    }

    fn varbit(&mut self, value: u64, fits: impl Fn(u32) -> bool) {
        let widths = [0, 3, 6, 9, 12, 18, 25, 56, 64];
        let ones = widths.iter().position(|width| *width == 64 || fits(*width)).unwrap();
        self.0.push_str(&"1".repeat(ones));
        if ones < 8 {
            self.0.push('0');
        }
        self.push(value, widths[ones] as usize);
    }

    fn uint(&mut self, value: u64) {
        self.varbit(value, |width| value < 1 << width);
    }

    fn int(&mut self, value: i64) {
        self.varbit(value as u64, |width| match width {
            0 => value == 0,
            _ => (-(1 << (width - 1)) + 1..=1 << (width - 1)).contains(&value),
        });
    }

    /// The value XORed with the one before, always with a window of its own.
    fn xored(&mut self, before: u64, value: u64) {
        let change = before ^ value;
        if change == 0 {
            return self.push(0, 1);
        }
        self.push(0b11 << 11, 13);
        self.push(change, 64);
    }

    fn bytes(&self, samples: u16, flags: u8) -> Vec<u8> {
        let mut bytes = samples.to_be_bytes().to_vec();
        bytes.push(flags);
        bytes.extend(self.0.as_bytes().chunks(8).map(|byte| {
            let text = std::str::from_utf8(byte).unwrap();
            u8::from_str_radix(&format!("{text:0<8}"), 2).unwrap()
        }));
        bytes
    }
}

fn golden(samples: u16, flags: u8, text: &[&str]) -> Vec<u8> {
    let mut bits = Bits::default();
    text.iter().for_each(|part| bits.0.push_str(&part.replace(' ', "")));
    bits.bytes(samples, flags)
}

#[test]
fn golden_bits_of_integers() {
    let data = golden(
        3,
        0,
        &[
            // Zero threshold 2^-128, schema 0, one positive span: two buckets from index 1 on.
            "01110100 0 10001 10010 10001 0",
            // Time 1000, count 5, zero bucket 1, sum 2.5, buckets 1 and 1 + 2.
            "11110 001111101000 10101 10001",
            &format!("{:064b}", 2.5f64.to_bits()),
            "10001 10010",
            // Time + 15000, count + 2, the same zero bucket and sum, buckets 2 and 2 + 2.
            "111110 000011101010011000 10010 0 0 10001 0",
            // 15000 later, a stale marker: 2 leading zeros, 61 bits.
            "0 0 0 11 00010 111101",
            &format!("{:061b}", (2.5f64.to_bits() ^ STALE_NAN_BITS) >> 1),
        ],
    );
    let found = decoded(ENCODING_HISTOGRAM, &data).unwrap();
    let first = FloatHistogram {
        zero_threshold: 2f64.powi(-128),
        zero_count: 1.0,
        count: 5.0,
        sum: 2.5,
        positive: Buckets::contiguous(1, vec![1.0, 3.0]).unwrap(),
        ..FloatHistogram::default()
    };
    let positive = first.positive.with_counts(vec![2.0, 4.0]);
    let second = FloatHistogram { count: 7.0, positive, ..first.clone() };
    assert_eq!(found.iter().map(|(time, _)| *time).collect::<Vec<_>>(), [1_000, 16_000, 31_000]);
    assert!(found[0].1.as_ref().unwrap().same(&first), "{found:?}");
    assert!(found[1].1.as_ref().unwrap().same(&second), "{found:?}");
    assert!(found[2].1.is_none());
}

#[test]
fn start_timestamps_are_skipped() {
    let first =
        format!("01110100 0 10001 10010 10001 0 11110 001111101000 10101 10001 {}", float(2.5));
    let later = "111110 000011101010011000 10010 0 0 10001 0";
    let plain = golden(3, 0b1100_0000, &[&first, "10001 10010", later, "0 0 0 0 0 0"]);
    let expected = decoded(ENCODING_HISTOGRAM, &plain).unwrap();
    // The first start is a varint, and later ones are varbits.
    for (header, starts) in [
        (0x00, ["", "", ""]),
        (0x80, ["11010000 00001111", "", ""]),
        (0x81, ["00000010", "10011", "0"]),
        (0x02, ["", "", "11110 001111101000"]),
    ] {
        let bits = [&first, "10001 10010", starts[0], later, starts[1], "0 0 0 0 0 0", starts[2]];
        let found = decoded(ENCODING_HISTOGRAM_ST, &golden(0xc003, header, &bits)).unwrap();
        assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{header:x}");
    }
}

/// The bits of a float.
fn float(value: f64) -> String {
    format!("{:064b}", value.to_bits())
}

/// A float histogram with the custom bounds 0.5 and `bound`, and one bucket.
fn with_custom_bounds(bound: f64) -> Vec<u8> {
    golden(
        2,
        0b1100_0000,
        &[
            // Zero threshold 0, schema -53, one bucket at index 0, two bounds.
            "00000000 1110 111001011 10001 10001 0 0 10010 1110 111110101 0",
            &float(bound),
            // Time 4, count 1.5, no zero bucket, sum 3, bucket 1.5.
            "10100",
            &float(1.5),
            &float(0.0),
            &float(3.0),
            &float(1.5),
            // 4 later, the same numbers.
            "10100 0 0 0 0",
        ],
    )
}

#[test]
fn golden_bits_of_floats() {
    let found = decoded(ENCODING_FLOAT_HISTOGRAM, &with_custom_bounds(1e9)).unwrap();
    let expected = FloatHistogram {
        schema: CUSTOM_SCHEMA,
        count: 1.5,
        sum: 3.0,
        positive: Buckets::contiguous(0, vec![1.5]).unwrap(),
        custom_values: [0.5, 1e9].into(),
        ..FloatHistogram::default()
    };
    assert_eq!(found.iter().map(|(time, _)| *time).collect::<Vec<_>>(), [4, 8]);
    for (_, histogram) in &found {
        let histogram = histogram.as_ref().unwrap();
        assert!(histogram.same(&expected), "{histogram:?}");
        assert_eq!(histogram.counter_reset_hint, CounterResetHint::Gauge);
    }
}

#[test]
fn bounds_that_do_not_ascend_are_refused() {
    let error = decoded(ENCODING_FLOAT_HISTOGRAM, &with_custom_bounds(-1.0)).unwrap_err();
    assert_eq!(error, ChunkError::Histogram(HistogramError::CustomBounds));
}

/// The numbers of a sample: count, zero bucket, sum, and the buckets.
type Numbers = (u32, u32, f64, [u32; 3]);

/// Encodes histograms with two positive buckets and a negative one. Returns them, too.
fn encoded(samples: &[(i64, Numbers)], is_float: bool) -> (Vec<u8>, Decoded) {
    let mut bits = Bits::default();
    bits.push(255, 8);
    bits.push(0.3f64.to_bits(), 64);
    bits.int(3);
    for spans in [&[(1u64, -7), (1, 2)][..], &[(1, 0)]] {
        bits.uint(spans.len() as u64);
        for (length, offset) in spans {
            bits.uint(*length);
            bits.int(*offset);
        }
    }
    let mut decoded = Vec::new();
    let mut last = [0i64; 6];
    let mut changes = [0i64; 6];
    let mut last_floats = [0u64; 6];
    for (number, (time, (count, zero, sum, buckets))) in samples.iter().enumerate() {
        let [a, b, c] = *buckets;
        let integers = [count, zero, &a, &b, &c].map(|n| i64::from(*n));
        let stored =
            [*time, integers[0], integers[1], integers[2], integers[3] - integers[2], integers[4]];
        let floats = [*count, *zero, a, b, c].map(|n| f64::from(n).to_bits());
        for at in 0..6 {
            if at == 3 {
                match number {
                    0 => bits.push(sum.to_bits(), 64),
                    _ => bits.xored(last_floats[5], sum.to_bits()),
                }
                last_floats[5] = sum.to_bits();
            }
            let change = stored[at].wrapping_sub(last[at]);
            if at > 0 && is_float {
                match number {
                    0 => bits.push(floats[at - 1], 64),
                    _ => bits.xored(last_floats[at - 1], floats[at - 1]),
                }
                last_floats[at - 1] = floats[at - 1];
            } else if number > 0 {
                bits.int(change.wrapping_sub(changes[at]));
                changes[at] = change;
            } else if at == 1 || at == 2 {
                bits.uint(stored[at] as u64);
            } else {
                bits.int(stored[at]);
            }
            last[at] = stored[at];
        }
        let histogram = FloatHistogram {
            schema: 3,
            zero_threshold: 0.3,
            zero_count: f64::from(*zero),
            count: f64::from(*count),
            sum: *sum,
            positive: Buckets::from_spans(
                &[Span { offset: -7, length: 1 }, Span { offset: 2, length: 1 }],
                vec![f64::from(a), f64::from(b)],
            )
            .unwrap(),
            negative: Buckets::contiguous(0, vec![f64::from(c)]).unwrap(),
            ..FloatHistogram::default()
        };
        decoded.push((*time, Some(Arc::new(histogram))));
    }
    (bits.bytes(samples.len() as u16, 0), decoded)
}

fn samples() -> impl Strategy<Value = Vec<(i64, Numbers)>> {
    let number = prop_oneof![0..9u32, any::<u32>()];
    let buckets = prop::array::uniform3(number.clone());
    let numbers = (number.clone(), number, 0.0..1e9f64, buckets);
    prop::collection::vec((prop_oneof![0..99_999i64, any::<i64>()], numbers), 0..40)
}

fn encoding_of(is_float: bool) -> u8 {
    if is_float { ENCODING_FLOAT_HISTOGRAM } else { ENCODING_HISTOGRAM }
}

proptest! {
    #[test]
    fn encoded_histograms_are_decoded(samples in samples(), is_float: bool) {
        let (data, expected) = encoded(&samples, is_float);
        let found = decoded(encoding_of(is_float), &data).unwrap();
        prop_assert_eq!(found.len(), expected.len());
        for ((time, histogram), (expected_time, expected)) in found.iter().zip(&expected) {
            prop_assert_eq!(time, expected_time);
            prop_assert!(histogram.as_ref().unwrap().same(expected.as_ref().unwrap()));
        }
    }

    #[test]
    fn damaged_histograms_are_decoded_without_a_panic(
        samples in samples(), is_float: bool, at: usize, flip in 1u8..,
    ) {
        let (mut data, _) = encoded(&samples, is_float);
        let at = at % data.len();
        data[at] ^= flip;
        let _ = decoded(encoding_of(is_float), &data);
        let _ = decoded(encoding_of(is_float), &data[..at]);
    }

    #[test]
    fn any_bytes_are_decoded_without_a_panic(data: Vec<u8>, is_float: bool) {
        let _ = decoded(encoding_of(is_float), &data);
    }
}

#[test]
fn a_damaged_number_of_buckets_allocates_nothing() {
    let mut bits = Bits::default();
    bits.push(0, 8);
    bits.int(0);
    bits.uint(1);
    bits.uint(u64::from(u32::MAX));
    bits.int(0);
    let mut data = bits.bytes(1, 0);
    data.resize(1 << 20, 0);
    let cut_short = ChunkError::Truncated { sample: 0, samples: 1 };
    assert_eq!(decoded(ENCODING_HISTOGRAM, &data).unwrap_err(), cut_short);
}
