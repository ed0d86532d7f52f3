//! Columns of integers in few bits. All arithmetic wraps, so every integer survives.
//!
//! All numbers of a list get the same number of bits, and the few that need more are exceptions.
//! Codes of varying length are hardly shorter, and take twice as long to decode.

use proto::varint::{put_uvarint, put_varint, take_uvarint, take_varint};

pub(super) const NUMBERS_MAX: usize = 2_048;
const EXCEPTIONS_MAX: usize = NUMBERS_MAX / 4;
/// The lists of exceptions may have exceptions too, but these may not.
const DEPTH_MAX: u8 = 2;
/// About what the heads of the two lists of exceptions take.
const EXCEPTIONS_HEAD_BITS: usize = 56;

/// Appends at least one number. It writes their differences if that is shorter.
pub(super) fn put(out: &mut Vec<u8>, numbers: &[i64]) {
    let mut head = vec![1];
    put_varint(&mut head, numbers[0]);
    let changes = divided(head, differences(numbers));
    out.extend(std::cmp::min_by_key(divided(vec![0], numbers.to_vec()), changes, Vec::len));
}

pub(super) fn differences(numbers: &[i64]) -> Vec<i64> {
    numbers.array_windows().map(|[a, b]| b.wrapping_sub(*a)).collect()
}

fn divided(mut out: Vec<u8>, mut numbers: Vec<i64>) -> Vec<u8> {
    let divisor = numbers.iter().map(|number| number.unsigned_abs()).fold(0, common_divisor);
    let divisor = (divisor as i64).max(1);
    if divisor > 1 {
        numbers.iter_mut().for_each(|number| *number /= divisor);
    }
    put_varint(&mut out, divisor);
    put_list(&mut out, &numbers, 0);
    out
}

fn common_divisor(mut a: u64, mut b: u64) -> u64 {
    while a > 1 {
        (a, b) = (b % a, a);
    }
    if a == 1 { 1 } else { b }
}

fn put_list(out: &mut Vec<u8>, numbers: &[i64], depth: u8) {
    let (base, width) = best_frame(numbers, if depth < DEPTH_MAX { EXCEPTIONS_MAX } else { 0 });
    put_varint(out, base);
    out.push(width as u8);
    let mut positions = vec![0];
    let mut excesses = Vec::new();
    let mut word = 0_u128;
    let mut filled = 0;
    for (at, number) in (0..).zip(numbers) {
        let distance = number.wrapping_sub(base);
        word |= u128::from(distance as u64 & mask(width)) << filled;
        filled += width;
        if filled >= 64 {
            out.extend((word as u64).to_le_bytes());
            word >>= 64;
            filled -= 64;
        }
        if distance as u64 > mask(width) {
            positions.push(at);
            excesses.push(distance >> width);
        }
    }
    out.extend(&word.to_le_bytes()[..filled.div_ceil(8)]);
    put_uvarint(out, excesses.len() as u64);
    if !excesses.is_empty() {
        put_list(out, &differences(&positions), depth + 1);
        put_list(out, &excesses, depth + 1);
    }
}

#[inline(always)]
fn mask(width: usize) -> u64 {
    !u64::MAX.unbounded_shl(width as u32)
}

fn bits_of(number: u64) -> usize {
    (u64::BITS - number.leading_zeros()) as usize
}

/// The base and the width with which a list is probably shortest.
fn best_frame(numbers: &[i64], exceptions_max: usize) -> (i64, usize) {
    let mut sorted = numbers.to_vec();
    sorted.sort_unstable();
    let count = sorted.len();
    let Some((least, greatest)) = sorted.first().zip(sorted.last()) else { return (0, 0) };
    let full_width = bits_of(greatest.abs_diff(*least));
    let mut best = (count * full_width, *least, full_width);
    for below in [0, count / 256, count / 64, count / 32, count / 16, count / 8, count / 4] {
        let base = sorted[below];
        let start = sorted.partition_point(|number| *number < base);
        for width in (0..full_width).rev() {
            let within = sorted[start..].partition_point(|it| it.abs_diff(base) <= mask(width));
            let outside = count - within;
            if outside > exceptions_max {
                break;
            }
            // The most extreme ones will be exceptions among the exceptions.
            let spread = sorted[count - 1 - (outside - start) / 8].abs_diff(sorted[start / 8]);
            let each = bits_of((count / outside) as u64) + 1 + bits_of(spread >> width);
            best = best.min((count * width + outside * each + EXCEPTIONS_HEAD_BITS, base, width));
        }
    }
    (best.1, best.2)
}

/// Fills `numbers`. `None` if the column is malformed.
pub(super) fn take(rest: &mut &[u8], mut numbers: &mut [i64]) -> Option<()> {
    let first = match rest.split_off_first()? {
        0 => None,
        1 => Some(take_varint(rest)?),
        _ => return None,
    };
    if let Some(first) = first {
        *numbers.split_off_first_mut()? = first;
    }
    let divisor = take_varint(rest)?;
    take_list(rest, numbers, 0)?;
    if divisor != 1 {
        numbers.iter_mut().for_each(|number| *number = number.wrapping_mul(divisor));
    }
    if let Some(mut sum) = first {
        for number in numbers {
            sum = sum.wrapping_add(*number);
            *number = sum;
        }
    }
    Some(())
}

fn take_list(rest: &mut &[u8], numbers: &mut [i64], depth: u8) -> Option<()> {
    let base = take_varint(rest)?;
    let width = usize::from(*rest.split_off_first()?);
    let bits = *rest;
    *rest = rest.get((numbers.len() * width).div_ceil(8)..)?;
    match width {
        0 => numbers.fill(base),
        1 => unpack_narrow::<1>(bits, base, numbers),
        2 => unpack_narrow::<2>(bits, base, numbers),
        3 => unpack_narrow::<3>(bits, base, numbers),
        4 => unpack_narrow::<4>(bits, base, numbers),
        5 => unpack_narrow::<5>(bits, base, numbers),
        6 => unpack_narrow::<6>(bits, base, numbers),
        7 => unpack_narrow::<7>(bits, base, numbers),
        8 => unpack_narrow::<8>(bits, base, numbers),
        9..=64 => unpack(bits, base, width, numbers),
        _ => return None,
    }
    let count = usize::try_from(take_uvarint(rest)?).ok()?;
    if count == 0 || depth == DEPTH_MAX {
        return (count == 0).then_some(());
    }
    // To clear the larger buffer takes as long as to apply a hundred exceptions.
    let buffer: &mut [i64] =
        if count <= 128 { &mut [0; 256] } else { &mut [0; 2 * EXCEPTIONS_MAX] };
    let (steps, excesses) = buffer.get_mut(..count.checked_mul(2)?)?.split_at_mut(count);
    take_list(rest, steps, depth + 1)?;
    take_list(rest, excesses, depth + 1)?;
    let mut at = 0_usize;
    for (step, excess) in steps.iter().zip(excesses) {
        at = at.wrapping_add(*step as usize);
        let number = numbers.get_mut(at)?;
        *number = number.wrapping_add(excess.checked_shl(width as u32)?);
    }
    Some(())
}

/// Eight numbers come from one word, by shifts that the compiler knows.
fn unpack_narrow<const WIDTH: usize>(bits: &[u8], base: i64, numbers: &mut [i64]) {
    let (groups, last) = numbers.as_chunks_mut::<8>();
    for (at, group) in groups.iter_mut().enumerate() {
        let word = word_of(&bits[at * WIDTH..]) as u64;
        for (at, number) in group.iter_mut().enumerate() {
            *number = base.wrapping_add_unsigned(word >> (at * WIDTH) & mask(WIDTH));
        }
    }
    unpack(&bits[groups.len() * WIDTH..], base, WIDTH, last);
}

fn unpack(bits: &[u8], base: i64, width: usize, numbers: &mut [i64]) {
    for (at, number) in numbers.iter_mut().enumerate() {
        let word = word_of(&bits[at * width / 8..]) >> (at * width % 8);
        *number = base.wrapping_add_unsigned(word as u64 & mask(width));
    }
}

/// The first bytes, with zeros behind the end.
#[inline(always)]
fn word_of(bytes: &[u8]) -> u128 {
    match bytes.first_chunk() {
        Some(word) => u128::from_le_bytes(*word),
        None => bytes.iter().rfold(0, |word, byte| word << 8 | u128::from(*byte)),
    }
}
