//! The bytes of a decimal chunk; see docs/dev/formats/block.md.
//!
//! A value is an integer divided by a power of ten, plus a correction of the quotient's bits. The
//! correction is mostly zero, and makes every float exact.

use proto::varint::{put_varint, take_varint};

use super::column;

const POWERS: [f64; 16] =
    [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
/// Values from which the encoder guesses the number of decimals.
const PROBES: usize = 16;
/// Limits for the corrections, which the encoder tries in turn.
/// A sum of decimals is off in its last bits.
const TOLERANCES: [u64; 3] = [0, 1 << 8, 1 << 22];
const ZEROS: [u8; 5] = [0, 2, 0, 0, 0];

/// Encodes 1 to [`column::NUMBERS_MAX`] samples.
pub(super) fn encode(times: &[i64], values: &[f64]) -> Vec<u8> {
    let mut out = (times.len() as u16).to_be_bytes().to_vec();
    let mut candidates = TOLERANCES.map(|tolerance| decimals_of(values, tolerance)).to_vec();
    if candidates[0] != Some(0) {
        candidates.insert(0, None);
    }
    candidates.dedup();
    let all = candidates.into_iter().map(|decimals| encode_values(values, decimals));
    out.extend(all.min_by_key(Vec::len).unwrap_or_default());
    // Against a regular grid, a late scrape is one exception. Among differences it would be two.
    let interval_ms = median(column::differences(times));
    put_varint(&mut out, times[0]);
    put_varint(&mut out, interval_ms);
    let delays =
        times.iter().zip(grid(times[0], interval_ms)).map(|(ms, due)| ms.wrapping_sub(due));
    column::put(&mut out, &Vec::from_iter(delays));
    out
}

fn median(mut numbers: Vec<i64>) -> i64 {
    numbers.sort_unstable();
    numbers.get(numbers.len() / 2).copied().unwrap_or(0)
}

fn grid(first_ms: i64, interval_ms: i64) -> impl Iterator<Item = i64> {
    std::iter::successors(Some(first_ms), move |ms| Some(ms.wrapping_add(interval_ms)))
}

/// The fewest decimals with which the probes need no greater correction.
fn decimals_of(values: &[f64], correction_max: u64) -> Option<usize> {
    let probes = values.iter().step_by(values.len().div_ceil(PROBES)).filter(|it| it.is_finite());
    POWERS.iter().position(|power| {
        probes.clone().all(|value| {
            let integer = integer_of(*value, *power);
            integer
                .is_some_and(|it| correction(*value, it, *power).unsigned_abs() <= correction_max)
        })
    })
}

fn integer_of(value: f64, power: f64) -> Option<i64> {
    let scaled = value * power;
    (scaled.abs() < (1_u64 << 50) as f64).then(|| (scaled + 0.5_f64.copysign(scaled)) as i64)
}

/// Exact below 2^51. Unlike a cast, this is vectorised on each processor.
#[inline(always)]
fn float_of(integer: i64) -> f64 {
    const SHIFT: f64 = (3_u64 << 51) as f64;
    f64::from_bits(SHIFT.to_bits().wrapping_add_signed(integer)) - SHIFT
}

fn correction(value: f64, integer: i64, power: f64) -> i64 {
    value.to_bits().wrapping_sub((float_of(integer) / power).to_bits()) as i64
}

/// Without `decimals`, all integers are zero, and the corrections are the whole floats.
fn encode_values(values: &[f64], decimals: Option<usize>) -> Vec<u8> {
    let mut out = vec![decimals.unwrap_or(0) as u8];
    let power = POWERS[usize::from(out[0])];
    let mut integer = 0;
    let pairs = values.iter().map(|value| {
        // A NaN repeats the integer before it, which costs least.
        integer = decimals.and_then(|_| integer_of(*value, power)).unwrap_or(integer);
        (integer, correction(*value, integer, power))
    });
    let (integers, corrections): (Vec<i64>, Vec<i64>) = pairs.unzip();
    column::put(&mut out, &integers);
    column::put(&mut out, &corrections);
    out
}

/// Fills the columns, which have the length that the chunk's header gives. `None` if the chunk is
/// malformed.
pub(super) fn decode(data: &[u8], times: &mut [i64], values: &mut [f64]) -> Option<()> {
    let (&[_, _, decimals], mut rest) = data.split_first_chunk()?;
    let power = *POWERS.get(usize::from(decimals))?;
    // The times come last, so their memory can hold the other columns until then.
    column::take(&mut rest, times)?;
    values.iter_mut().zip(&*times).for_each(|(value, integer)| *value = float_of(*integer));
    if decimals > 0 {
        values.iter_mut().for_each(|value| *value /= power);
    }
    if let Some(after) = rest.strip_prefix(&ZEROS) {
        rest = after;
    } else {
        column::take(&mut rest, times)?;
        for (value, correction) in values.iter_mut().zip(&*times) {
            *value = f64::from_bits(value.to_bits().wrapping_add_signed(*correction));
        }
    }
    let due = grid(take_varint(&mut rest)?, take_varint(&mut rest)?);
    column::take(&mut rest, times)?;
    times.iter_mut().zip(due).for_each(|(ms, due)| *ms = ms.wrapping_add(due));
    rest.is_empty().then_some(())
}
