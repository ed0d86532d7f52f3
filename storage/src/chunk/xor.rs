//! The XOR chunk (encoding 1): Gorilla's scheme with Prometheus' bit widths.
//!
//! Layout, from Prometheus' `tsdb/chunkenc/xor.go`: big-endian u16 count of samples; sample 0:
//! varint timestamp, 64 bits of value; sample 1: uvarint delta, value; then the delta of the delta
//! behind one of the prefixes `0`, `10` + 14 bits, `110` + 17, `1110` + 20, `1111` + 64. A value is
//! XORed with the one before: `0` same, `10` + the bits in the window of the last one, `11` + 5
//! bits leading zeros + 6 bits length (0 is 64) + the bits.

pub(super) mod whole;

use proto::varint::uvarint_len;

use super::ChunkError;
use super::bits::{BitReader, BitWriter, Ended, Scratch, Words};

/// Bytes of the sample count in front of the bits.
pub(crate) const XOR_HEADER_BYTES: usize = 2;
/// Most bytes by which one sample lengthens a chunk.
pub const XOR_SAMPLE_BYTES_MAX: usize = 20;
/// Most samples in one chunk; the count has 16 bits.
pub(crate) const XOR_SAMPLES_MAX: u16 = u16::MAX;

/// `leading` of a state that has no window yet.
const NO_WINDOW: u8 = 0xff;

/// The state that is needed to append to a chunk. The caller owns the chunk's bytes, and may store
/// the fields in a denser form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct XorState {
    /// Bits written, the two bytes of the header included.
    pub bits: u32,
    pub samples: u16,
    /// Timestamp of the last sample, milliseconds.
    pub last_ms: i64,
    /// Difference of the last two timestamps, modulo 2^64.
    pub last_delta: u64,
    pub last_value_bits: u64,
    /// Leading zeros of the window in use; 255 when there is none.
    pub leading: u8,
    /// Trailing zeros of the window in use.
    pub trailing: u8,
}

/// The buffer is too short for the sample, or the chunk has [`XOR_SAMPLES_MAX`]. Nothing was
/// changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the sample does not fit into the chunk")]
pub struct ChunkFull;

impl Default for XorState {
    fn default() -> XorState {
        XorState {
            bits: 8 * XOR_HEADER_BYTES as u32,
            samples: 0,
            last_ms: 0,
            last_delta: 0,
            last_value_bits: 0,
            leading: NO_WINDOW,
            trailing: 0,
        }
    }
}

impl XorState {
    /// The state of the chunk in `data` after its last sample.
    pub fn resume(data: &[u8]) -> Result<XorState, ChunkError> {
        let mut iter = XorIter::new(data)?;
        while iter.next_sample()?.is_some() {}
        let last = iter.state;
        let total_bits = data.len() * 8;
        let bits = u32::try_from(total_bits - iter.reader.bits_left())
            .map_err(|_| ChunkError::TooLong(data.len()))?;
        Ok(XorState { bits, samples: iter.count, ..last })
    }

    #[inline]
    pub fn len_bytes(&self) -> usize {
        self.bits.div_ceil(8) as usize
    }

    /// Appends a sample to the chunk in `out`, whose first [`XorState::len_bytes`] bytes are the
    /// chunk so far. [`XOR_SAMPLE_BYTES_MAX`] more bytes always suffice. The result is bit for bit
    /// that of Prometheus. Timestamps may have any order.
    #[inline]
    pub fn append(
        &mut self,
        out: &mut [u8],
        timestamp_ms: i64,
        value: f64,
    ) -> Result<(), ChunkFull> {
        if self.samples == XOR_SAMPLES_MAX || out.len() < XOR_HEADER_BYTES {
            return Err(ChunkFull);
        }
        let mut next = *self;
        let start = (self.bits / 8) as usize;
        let filled = self.bits % 8;
        let partial = if filled == 0 { 0 } else { *out.get(start).ok_or(ChunkFull)? };
        let mut scratch = Scratch::default();
        let mut writer = BitWriter::behind(partial, filled, &mut scratch);
        next.encode(&mut writer, timestamp_ms, value.to_bits());
        let bits = out.get_mut(start..).and_then(|end| writer.finish(end)).ok_or(ChunkFull)?;
        next.bits = start as u32 * 8 + bits;
        next.samples += 1;
        out[..XOR_HEADER_BYTES].copy_from_slice(&next.samples.to_be_bytes());
        *self = next;
        Ok(())
    }

    #[inline(always)]
    fn encode(&mut self, writer: &mut BitWriter<'_, Scratch>, timestamp_ms: i64, value_bits: u64) {
        let delta = timestamp_ms.wrapping_sub(self.last_ms) as u64;
        match self.samples {
            0 => {
                push_uvarint(writer, ((timestamp_ms << 1) ^ (timestamp_ms >> 63)) as u64);
                writer.push(value_bits, 64);
            }
            1 => {
                push_uvarint(writer, delta);
                self.push_value(writer, value_bits);
                self.last_delta = delta;
            }
            _ => {
                push_delta_of_delta(writer, delta.wrapping_sub(self.last_delta) as i64);
                self.push_value(writer, value_bits);
                self.last_delta = delta;
            }
        }
        self.last_ms = timestamp_ms;
        self.last_value_bits = value_bits;
    }

    #[inline(always)]
    fn push_value(&mut self, writer: &mut BitWriter<'_, Scratch>, value_bits: u64) {
        let change = value_bits ^ self.last_value_bits;
        push_xored(writer, change, &mut self.leading, &mut self.trailing);
    }
}

/// Writes a value that was XORed with the one before. `leading` and `trailing` are the window.
#[inline(always)]
fn push_xored(
    writer: &mut BitWriter<'_, impl Words>,
    change: u64,
    leading: &mut u8,
    trailing: &mut u8,
) {
    if change == 0 {
        return writer.push(0, 1);
    }
    let high_zeros = (change.leading_zeros() as u8).min(31);
    let low_zeros = change.trailing_zeros() as u8;
    if *leading != NO_WINDOW && high_zeros >= *leading && low_zeros >= *trailing {
        writer.push(0b10, 2);
        let length = 64 - u32::from(*leading) - u32::from(*trailing);
        return writer.push(change >> *trailing, length);
    }
    *leading = high_zeros;
    *trailing = low_zeros;
    let length = 64 - u64::from(high_zeros) - u64::from(low_zeros);
    writer.push(0b11 << 11 | u64::from(high_zeros) << 6 | (length & 63), 13);
    writer.push(change >> low_zeros, length as u32);
}

#[inline(always)]
fn push_uvarint(writer: &mut BitWriter<'_, Scratch>, mut value: u64) {
    for _ in 1..uvarint_len(value) {
        writer.push(value & 0x7f | 0x80, 8);
        value >>= 7;
    }
    writer.push(value, 8);
}

#[inline(always)]
fn push_delta_of_delta(writer: &mut BitWriter<'_, impl Words>, dod: i64) {
    let (prefix, prefix_bits, bits) = match dod {
        0 => return writer.push(0, 1),
        -0x1fff..=0x2000 => (0b10, 2, 14),
        -0xffff..=0x1_0000 => (0b110, 3, 17),
        -0x7_ffff..=0x8_0000 => (0b1110, 4, 20),
        _ => {
            writer.push(0b1111, 4);
            return writer.push(dod as u64, 64);
        }
    };
    writer.push(prefix << bits | dod as u64 & ((1 << bits) - 1), prefix_bits + bits);
}

/// Iterator over the samples of an XOR chunk; see [`super::ChunkIter`].
#[derive(Clone)]
pub(super) struct XorIter<'a> {
    reader: BitReader<'a>,
    state: XorState,
    count: u16,
}

impl<'a> XorIter<'a> {
    pub(super) fn new(data: &'a [u8]) -> Result<XorIter<'a>, ChunkError> {
        let Some((header, bits)) = data.split_first_chunk::<XOR_HEADER_BYTES>() else {
            return Err(ChunkError::Truncated { sample: 0, samples: 0 });
        };
        let reader = BitReader::new(bits);
        let count = u16::from_be_bytes(*header);
        Ok(XorIter { reader, state: XorState::default(), count })
    }

    /// Number of samples in the chunk's header.
    pub(super) fn count(&self) -> u16 {
        self.count
    }

    #[inline(always)]
    pub(super) fn next_sample(&mut self) -> Result<Option<(i64, f64)>, ChunkError> {
        let done = self.state.samples;
        if done == self.count {
            return Ok(None);
        }
        let step = if done < 2 { self.read_opening() } else { self.read_sample() };
        if step.is_err() {
            return Err(ChunkError::Truncated { sample: done, samples: self.count });
        }
        self.state.samples = done + 1;
        Ok(Some((self.state.last_ms, f64::from_bits(self.state.last_value_bits))))
    }

    /// Samples 0 and 1.
    #[cold]
    fn read_opening(&mut self) -> Result<(), Ended> {
        let raw = self.reader.take_uvarint()?;
        if self.state.samples == 0 {
            self.state.last_ms = (raw >> 1) as i64 ^ -((raw & 1) as i64);
            self.state.last_value_bits = self.reader.take_long(64)?;
            return Ok(());
        }
        self.state.last_delta = raw;
        self.state.last_ms = self.state.last_ms.wrapping_add(raw as i64);
        self.reader.refill();
        self.read_value()
    }

    #[inline(always)]
    fn read_sample(&mut self) -> Result<(), Ended> {
        self.reader.refill();
        let dod = self.read_delta_of_delta()?;
        self.state.last_delta = self.state.last_delta.wrapping_add(dod as u64);
        self.state.last_ms = self.state.last_ms.wrapping_add(self.state.last_delta as i64);
        self.read_value()
    }

    #[inline(always)]
    fn read_delta_of_delta(&mut self) -> Result<i64, Ended> {
        let ones = self.reader.peek().leading_ones();
        let bits = match ones {
            0 => return self.reader.skip(1).map(|()| 0),
            1 => 14,
            2 => 17,
            3 => 20,
            _ => {
                self.reader.skip(4)?;
                return self.reader.take_long(64).map(|raw| raw as i64);
            }
        };
        self.reader.skip(ones + 1)?;
        let raw = self.reader.take(bits)? as i64;
        Ok(if raw > 1 << (bits - 1) { raw - (1 << bits) } else { raw })
    }

    #[inline(always)]
    fn read_value(&mut self) -> Result<(), Ended> {
        let XorState { last_value_bits, leading, trailing, .. } = &mut self.state;
        read_xored(&mut self.reader, last_value_bits, leading, trailing)
    }
}

/// Reads a value that was XORed with the one before. `leading` and `trailing` are the window.
#[inline(always)]
fn read_xored(
    reader: &mut BitReader<'_>,
    value_bits: &mut u64,
    leading: &mut u8,
    trailing: &mut u8,
) -> Result<(), Ended> {
    if reader.take(1)? == 0 {
        return Ok(());
    }
    // When Prometheus reopens a chunk of equal values, the window is the whole word.
    if reader.take(1)? == 1 {
        read_window(reader, leading, trailing)?;
    } else if *leading == NO_WINDOW {
        *leading = 0;
    }
    read_change(reader, value_bits, *leading, *trailing)
}

#[inline(always)]
fn read_window(
    reader: &mut BitReader<'_>,
    leading: &mut u8,
    trailing: &mut u8,
) -> Result<(), Ended> {
    let window = reader.take(11)?;
    let length = if window & 63 == 0 { 64 } else { window & 63 };
    let zeros = window >> 6;
    if zeros + length > 64 {
        return Err(Ended);
    }
    *leading = zeros as u8;
    *trailing = (64 - zeros - length) as u8;
    Ok(())
}

/// Reads the bits in the window, and changes the value by them.
#[inline(always)]
fn read_change(
    reader: &mut BitReader<'_>,
    value_bits: &mut u64,
    leading: u8,
    trailing: u8,
) -> Result<(), Ended> {
    let length = 64 - u32::from(leading) - u32::from(trailing);
    let change = reader.take_long(length)?;
    *value_bits ^= change << trailing;
    Ok(())
}

/// A float that is XORed with the one before, in a window of its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct XoredFloat {
    bits: u64,
    leading: u8,
    trailing: u8,
}

impl XoredFloat {
    pub(super) fn first(reader: &mut BitReader<'_>) -> Result<XoredFloat, Ended> {
        Ok(XoredFloat { bits: reader.take_long(64)?, leading: NO_WINDOW, trailing: 0 })
    }

    pub(super) fn advance(&mut self, reader: &mut BitReader<'_>) -> Result<(), Ended> {
        read_xored(reader, &mut self.bits, &mut self.leading, &mut self.trailing)
    }

    #[inline(always)]
    pub(super) fn push_first(writer: &mut BitWriter<'_>, value: f64) -> XoredFloat {
        writer.push(value.to_bits(), 64);
        XoredFloat { bits: value.to_bits(), leading: NO_WINDOW, trailing: 0 }
    }

    #[inline(always)]
    pub(super) fn push_next(&mut self, writer: &mut BitWriter<'_>, value: f64) {
        push_xored(writer, self.bits ^ value.to_bits(), &mut self.leading, &mut self.trailing);
        self.bits = value.to_bits();
    }

    /// A first value; its window is the whole word.
    pub(super) fn of(value: f64) -> XoredFloat {
        XoredFloat { bits: value.to_bits(), leading: 0, trailing: 0 }
    }

    /// Reads a value that is not the same, after a new window if there is one.
    pub(super) fn change(
        &mut self,
        reader: &mut BitReader<'_>,
        has_window: bool,
    ) -> Result<f64, Ended> {
        if has_window {
            read_window(reader, &mut self.leading, &mut self.trailing)?;
        }
        read_change(reader, &mut self.bits, self.leading, self.trailing)?;
        Ok(self.value())
    }

    pub(super) fn value(self) -> f64 {
        f64::from_bits(self.bits)
    }
}
