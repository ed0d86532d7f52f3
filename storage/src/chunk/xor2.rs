//! The XOR2 chunk (encoding 4), which newer versions of Prometheus can write.
//!
//! Layout, from Prometheus' `tsdb/chunkenc/xor2.go`: big-endian u16 count of samples; a byte about
//! start timestamps; sample 0: varint timestamp, 64 bits of value; sample 1: uvarint delta, value;
//! from sample 2 on, time and value share a prefix: `0` same delta and value, `10` same delta,
//! `110` + 13 bits of the delta of the delta, `1110` + 20, `11110` + 64, `11111` same delta and a
//! stale marker. Values are XORed with the last one that is no stale marker.
//!
//! Start timestamps are skipped.

use proto::STALE_NAN_BITS;

use super::bits::{BitReader, Ended};
use super::xor::XoredFloat;
use super::{ChunkError, check_length};

/// Prometheus' encoding number.
pub(crate) const ENCODING_XOR2: u8 = 4;

/// Bytes in front of the bits: the sample count and the byte about start timestamps.
const HEADER_BYTES: usize = 3;

/// Which samples of a chunk are followed by a start timestamp.
#[derive(Clone, Copy)]
pub(super) struct Starts {
    has_first: bool,
    /// The first later sample with one; all after it have one, too. 0: none has.
    from: u16,
}

impl Starts {
    pub(super) fn of(byte: u8) -> Starts {
        Starts { has_first: byte & 0x80 != 0, from: u16::from(byte & 0x7f) }
    }

    /// Skips what follows the sample with this number.
    #[inline]
    pub(super) fn skip(self, reader: &mut BitReader<'_>, sample: u16) -> Result<(), Ended> {
        if sample == 0 && self.has_first {
            reader.take_varint()?;
        } else if self.from > 0 && sample >= self.from {
            reader.take_varbit_int()?;
        }
        Ok(())
    }
}

/// Iterator over the `(timestamp_ms, value)` of an XOR2 chunk. It stops after the first error.
pub(crate) struct Xor2Iter<'a> {
    reader: BitReader<'a>,
    count: u16,
    done: u16,
    starts: Starts,
    last_ms: i64,
    last_delta: i64,
    /// The last value that is no stale marker.
    last_value: XoredFloat,
}

impl<'a> Xor2Iter<'a> {
    /// Starts at the chunk's first sample.
    pub fn new(data: &'a [u8]) -> Result<Xor2Iter<'a>, ChunkError> {
        check_length(data)?;
        let Some(([high, low, starts], bits)) = data.split_first_chunk::<HEADER_BYTES>() else {
            return Err(ChunkError::Truncated { sample: 0, samples: 0 });
        };
        Ok(Xor2Iter {
            reader: BitReader::new(bits),
            count: u16::from_be_bytes([*high, *low]),
            done: 0,
            starts: Starts::of(*starts),
            last_ms: 0,
            last_delta: 0,
            last_value: XoredFloat::of(0.0),
        })
    }

    fn read(&mut self) -> Result<f64, Ended> {
        let value = match self.done {
            0 => self.read_first()?,
            1 => {
                let delta = self.reader.take_uvarint()?;
                self.advance(delta as i64);
                self.read_value()?
            }
            _ => self.read_later()?,
        };
        self.starts.skip(&mut self.reader, self.done)?;
        Ok(value)
    }

    fn read_first(&mut self) -> Result<f64, Ended> {
        self.last_ms = self.reader.take_varint()?;
        let value = self.reader.take_float()?;
        if value.to_bits() != STALE_NAN_BITS {
            self.last_value = XoredFloat::of(value);
        }
        Ok(value)
    }

    fn read_later(&mut self) -> Result<f64, Ended> {
        self.reader.refill();
        let ones = self.reader.peek().leading_ones().min(5);
        self.reader.skip((ones + 1).min(5))?;
        let width = match ones {
            2 => 13,
            3 => 20,
            4 => 64,
            _ => {
                self.advance(0);
                return match ones {
                    0 => Ok(self.last_value.value()),
                    1 => self.read_changed(),
                    _ => Ok(f64::from_bits(STALE_NAN_BITS)),
                };
            }
        };
        let raw = self.reader.take_long(width)?;
        // Two's complement of `width` bits.
        self.advance((raw << (64 - width)) as i64 >> (64 - width));
        self.read_value()
    }

    /// Moves to the next timestamp.
    fn advance(&mut self, delta_of_delta: i64) {
        self.last_delta = self.last_delta.wrapping_add(delta_of_delta);
        self.last_ms = self.last_ms.wrapping_add(self.last_delta);
    }

    /// `0` same value, `10` and `110` another one, `111` stale marker.
    fn read_value(&mut self) -> Result<f64, Ended> {
        if self.reader.take(1)? == 0 {
            return Ok(self.last_value.value());
        }
        if self.reader.take(1)? == 0 {
            return self.last_value.change(&mut self.reader, false);
        }
        match self.reader.take(1)? {
            0 => self.last_value.change(&mut self.reader, true),
            _ => Ok(f64::from_bits(STALE_NAN_BITS)),
        }
    }

    /// `0` in the window of the last change, `1` in a new one.
    fn read_changed(&mut self) -> Result<f64, Ended> {
        let is_new = self.reader.take(1)? == 1;
        self.last_value.change(&mut self.reader, is_new)
    }
}

impl Iterator for Xor2Iter<'_> {
    type Item = Result<(i64, f64), ChunkError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done == self.count {
            return None;
        }
        match self.read() {
            Ok(value) => {
                self.done += 1;
                Some(Ok((self.last_ms, value)))
            }
            Err(Ended) => {
                let error = ChunkError::Truncated { sample: self.done, samples: self.count };
                self.count = self.done;
                Some(Err(error))
            }
        }
    }
}

#[cfg(test)]
mod tests;
