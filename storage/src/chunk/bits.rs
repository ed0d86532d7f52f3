//! Bit streams, most significant bit first, as Prometheus' `bstream` lays them out.

/// Enough bytes for the bits of any sample, behind a partly filled first byte.
pub(super) const SCRATCH_BYTES: usize = 32;

/// Bits of a varbit number, by the count of ones in front of it.
const VARBIT_WIDTHS: [u32; 9] = [0, 3, 6, 9, 12, 18, 25, 56, 64];

/// Collects the bits of a sample. The previous sample may have filled a part of the first byte.
pub(super) struct BitWriter {
    bytes: [u8; SCRATCH_BYTES],
    flushed: usize,
    word: u64,
    filled: u32,
}

impl BitWriter {
    /// Begins behind the first `filled` (0 to 7) bits of `partial`.
    #[inline]
    pub(super) fn behind(partial: u8, filled: u32) -> BitWriter {
        debug_assert!(filled < 8);
        let word = u64::from(partial) << 56;
        BitWriter { bytes: [0; SCRATCH_BYTES], flushed: 0, word, filled }
    }

    /// Appends the low `count` bits (1 to 64) of `value`; higher bits must be 0.
    #[inline]
    pub(super) fn push(&mut self, value: u64, count: u32) {
        debug_assert!((1..=64).contains(&count));
        debug_assert!(count == 64 || value >> count == 0);
        let free = 64 - self.filled;
        if count < free {
            self.word |= value << (free - count);
            self.filled += count;
            return;
        }
        let over = count - free;
        self.flush(self.word | value >> over);
        self.word = if over == 0 { 0 } else { value << (64 - over) };
        self.filled = over;
    }

    /// Appends an unsigned varbit number.
    pub(super) fn push_varbit_uint(&mut self, value: u64) {
        self.push_varbit(value, |width| value >> width == 0);
    }

    /// Appends a signed varbit number; see [`BitReader::take_varbit_int`].
    pub(super) fn push_varbit_int(&mut self, value: i64) {
        self.push_varbit(value as u64, |width| {
            let half = 1i64 << (width - 1);
            -half < value && value <= half
        });
    }

    fn push_varbit(&mut self, value: u64, fits: impl Fn(u32) -> bool) {
        if value == 0 {
            return self.push(0, 1);
        }
        let Some(ones) = (1..8).find(|ones| fits(VARBIT_WIDTHS[*ones])) else {
            self.push(0xff, 8);
            return self.push(value, 64);
        };
        let width = VARBIT_WIDTHS[ones];
        self.push((2 << ones) - 2, ones as u32 + 1);
        self.push(value & ((1 << width) - 1), width);
    }

    #[inline]
    fn flush(&mut self, word: u64) {
        self.bytes[self.flushed..self.flushed + 8].copy_from_slice(&word.to_be_bytes());
        self.flushed += 8;
    }

    /// The bytes and the number of bits in them, both with the bits that were given to `behind`.
    #[inline]
    pub(super) fn finish(mut self) -> ([u8; SCRATCH_BYTES], u32) {
        let bits = self.flushed as u32 * 8 + self.filled;
        self.flush(self.word);
        (self.bytes, bits)
    }
}

/// A stream of any length.
#[derive(Debug, Default)]
pub(super) struct BitStream {
    pub(super) bytes: Vec<u8>,
    /// Bits in the last byte; 0 if it is full.
    filled: u32,
}

impl BitStream {
    /// Appends the bits that `write` pushes: at most 184, to fit into [`SCRATCH_BYTES`].
    pub(super) fn append<T>(&mut self, write: impl FnOnce(&mut BitWriter) -> T) -> T {
        let partial = if self.filled == 0 { None } else { self.bytes.pop() };
        let mut writer = BitWriter::behind(partial.unwrap_or(0), self.filled);
        let result = write(&mut writer);
        let (bytes, bits) = writer.finish();
        self.bytes.extend_from_slice(&bytes[..bits.div_ceil(8) as usize]);
        self.filled = bits % 8;
        result
    }

    /// Appends a signed varbit number. In chunks of histograms most of them are 0.
    #[inline]
    pub(super) fn append_varbit_int(&mut self, value: i64) {
        if value != 0 {
            return self.append(|bits| bits.push_varbit_int(value));
        }
        if self.filled == 0 {
            self.bytes.push(0);
        }
        self.filled = (self.filled + 1) % 8;
    }
}

/// Reads bits through a word of up to 64, which is refilled eight bytes at a time.
#[derive(Clone)]
pub(super) struct BitReader<'a> {
    rest: &'a [u8],
    /// The next `held` bits, from the top. The bits below may be 0, or those at the start of
    /// `rest`.
    word: u64,
    held: u32,
}

/// The bits ended inside of a sample, or are malformed.
pub(super) struct Ended;

impl<'a> BitReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> BitReader<'a> {
        BitReader { rest: bytes, word: 0, held: 0 }
    }

    /// Bits that were not read yet.
    pub(super) fn bits_left(&self) -> usize {
        self.rest.len() * 8 + self.held as usize
    }

    /// Fills the word to at least 56 bits, or with all that are left.
    #[inline(always)]
    pub(super) fn refill(&mut self) {
        match self.rest.first_chunk::<8>() {
            Some(next) => {
                if self.held < 56 {
                    self.word |= u64::from_be_bytes(*next) >> self.held;
                    self.rest = &self.rest[(63 - self.held as usize) / 8..];
                    self.held |= 56;
                }
            }
            None => self.refill_tail(),
        }
    }

    #[cold]
    fn refill_tail(&mut self) {
        while self.held <= 56 {
            let Some((first, rest)) = self.rest.split_first() else { return };
            self.word |= u64::from(*first) << (56 - self.held);
            self.held += 8;
            self.rest = rest;
        }
    }

    /// The next bits, without taking them. Only the first `held` are valid.
    #[inline(always)]
    pub(super) fn peek(&self) -> u64 {
        self.word
    }

    /// Drops `count` (0 to 63) bits that were peeked.
    #[inline(always)]
    pub(super) fn skip(&mut self, count: u32) -> Result<(), Ended> {
        if count > self.held {
            return Err(Ended);
        }
        self.word <<= count;
        self.held -= count;
        Ok(())
    }

    /// Takes `count` (1 to 56) bits.
    #[inline(always)]
    pub(super) fn take(&mut self, count: u32) -> Result<u64, Ended> {
        if self.held < count {
            self.refill();
        }
        let value = self.word >> (64 - count);
        self.skip(count)?;
        Ok(value)
    }

    /// Takes `count` (1 to 64) bits.
    #[inline(always)]
    pub(super) fn take_long(&mut self, count: u32) -> Result<u64, Ended> {
        if count <= 56 {
            return self.take(count);
        }
        let high = self.take(32)?;
        Ok(high << (count - 32) | self.take(count - 32)?)
    }

    /// Takes a varbit number, as histogram chunks have them. It has its lowest bits, and their
    /// number says how many.
    fn take_varbit(&mut self) -> Result<(u64, u32), Ended> {
        self.refill();
        let ones = self.peek().leading_ones().min(8);
        self.skip((ones + 1).min(8))?;
        match VARBIT_WIDTHS[ones as usize] {
            0 => Ok((0, 0)),
            width => Ok((self.take_long(width)?, width)),
        }
    }

    /// Takes an unsigned varbit number.
    pub(super) fn take_varbit_uint(&mut self) -> Result<u64, Ended> {
        self.take_varbit().map(|(raw, _)| raw)
    }

    /// Takes a signed varbit number. Its range is asymmetric, as that of a delta of the delta.
    pub(super) fn take_varbit_int(&mut self) -> Result<i64, Ended> {
        let (raw, width) = self.take_varbit()?;
        let is_negative = (1..64).contains(&width) && raw > 1 << (width - 1);
        Ok(if is_negative { raw as i64 - (1 << width) } else { raw as i64 })
    }

    /// Takes a float.
    pub(super) fn take_float(&mut self) -> Result<f64, Ended> {
        self.take_long(64).map(f64::from_bits)
    }

    /// Takes a zig-zag varint of whole bytes.
    pub(super) fn take_varint(&mut self) -> Result<i64, Ended> {
        let raw = self.take_uvarint()?;
        Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
    }

    /// Takes an unsigned LEB128 varint of whole bytes.
    pub(super) fn take_uvarint(&mut self) -> Result<u64, Ended> {
        let mut value = 0u64;
        for i in 0..10 {
            let byte = self.take(8)?;
            if i == 9 && byte > 1 {
                return Err(Ended);
            }
            value |= (byte & 0x7f) << (7 * i);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Ended)
    }
}
