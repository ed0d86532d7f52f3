//! Every bit survives, and no bytes make the decoder panic.

use proto::STALE_NAN_BITS;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::chunk::{ENCODING_HISTOGRAM, encode};

const STALE: f64 = f64::from_bits(STALE_NAN_BITS);
const ODD: [f64; 8] = [STALE, f64::NAN, -f64::NAN, -0.0, f64::INFINITY, f64::MIN, 5e-324, 9e15];

fn draw(random: &mut StdRng) -> (Vec<i64>, Vec<f64>) {
    let count_max = column::NUMBERS_MAX >> random.random_range(0..11);
    let count = random.random_range(1..=count_max);
    let odd_share = [0.0, 0.01, 0.2, 0.9][random.random_range(0..4)];
    let power = 10_f64.powi(random.random_range(-3..18));
    let shift = random.random_range(0..64);
    let kind = random.random_range(0..3);
    let mut sum = 0.0;
    let samples = (0..count as i64).map(|at| {
        let noise = random.random::<i64>() >> shift;
        sum += noise as f64 / power;
        let value = [sum, noise as f64 / power, f64::from_bits(noise as u64)][kind];
        let odd = ODD[random.random_range(0..ODD.len())];
        let delay = [noise, noise, i64::MIN][kind] * i64::from(random.random_bool(odd_share));
        (delay.wrapping_add(at * 15_000), if random.random_bool(odd_share) { odd } else { value })
    });
    samples.unzip()
}

fn assert_has(data: &[u8], times: &[i64], values: &[f64], seed: u64) {
    let mut found = (Vec::new(), Vec::new());
    decode_into(data, i64::MIN, i64::MAX, &mut found.0, &mut found.1).unwrap();
    assert_eq!(found.0, times, "seed {seed}");
    let bits = values.iter().map(|value| value.to_bits());
    assert!(found.1.into_iter().map(f64::to_bits).eq(bits), "seed {seed}");
}

#[test]
fn all_times_and_bit_patterns_survive() {
    for seed in 0..3_000 {
        let (times, values) = draw(&mut StdRng::seed_from_u64(seed));
        assert_has(&codec::encode(&times, &values), &times, &values, seed);
    }
}

#[test]
fn damaged_bytes_give_samples_or_leave_the_columns_alone() {
    for seed in 0..1_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let (times, values) = draw(&mut random);
        let whole = codec::encode(&times, &values);
        let short = &whole[..random.random_range(0..whole.len())];
        assert!(decode_into(short, 0, 1, &mut vec![], &mut vec![]).is_err(), "seed {seed}");
        for _ in 0..50 {
            let mut data = whole.clone();
            for reach in [24, data.len()] {
                data[random.random_range(0..reach.min(whole.len()))] = random.random();
            }
            let mut found = (vec![7], vec![7.0]);
            let decoded = decode_into(&data, 0, 1 << 20, &mut found.0, &mut found.1);
            assert_eq!(found.0.len(), found.1.len(), "seed {seed}");
            assert!(decoded.is_ok() || found.0 == [7], "seed {seed}");
        }
    }
}

#[test]
fn the_bytes_are_pinned() {
    const GOLDEN: &str = "0028020100320e02cff33ccff33ccff33c1f014c000003000000848080808080c09a7f\
        000100000000800080a0abfef962b0ea0100020000021204c00008020300";
    let mut times = Vec::from_iter((0..40).map(|at| 1_700_000_000_000 + at * 15_000));
    times[9] += 7;
    times[30] += 4;
    let mut values = Vec::from_iter((0..40).map(|at| f64::from(at * 9 + at % 3) / 4.0));
    values[39] = STALE;
    let data = codec::encode(&times, &values);
    assert_eq!(String::from_iter(data.iter().map(|byte| format!("{byte:02x}"))), GOLDEN);
    assert_has(&data, &times, &values, 0);
    let mut found = (vec![], vec![]);
    decode_into(&data, times[3], times[5], &mut found.0, &mut found.1).unwrap();
    assert_eq!(found, (times[3..6].to_vec(), values[3..6].to_vec()));
}

#[test]
fn only_floats_that_shrink_are_packed() {
    let spans = [0..1_000, 1_000..1_920, 1_920..2_100, 2_100..2_200, 2_200..2_201];
    let mut chunks = spans.map(|all| encode(all.map(|ms| (ms, ms as f64))).unwrap().unwrap());
    chunks[3].encoding = ENCODING_HISTOGRAM;
    for (packing, encodings) in [
        (Packing::IfSmaller, [ENCODING_DECIMAL, ENCODING_DECIMAL, 2, 1]),
        (Packing::Always, [ENCODING_DECIMAL, ENCODING_DECIMAL, 2, ENCODING_DECIMAL]),
    ] {
        let packed = pack_floats(&chunks, packing).unwrap();
        assert_eq!(Vec::from_iter(packed.iter().map(|chunk| chunk.encoding)), encodings);
        let starts = unpack_floats(packed).unwrap().into_iter().map(|chunk| chunk.min_ms);
        assert_eq!(Vec::from_iter(starts), [0, 480, 960, 1_440, 1_920, 2_100, 2_200]);
    }
}
