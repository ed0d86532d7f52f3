//! Bit streams, most significant bit first, as Prometheus' `bstream` lays them out.

/// Enough bytes for the bits of any float sample, behind a partly filled first byte.
const SCRATCH_BYTES: usize = 32;

/// Bits of a varbit number, by the count of ones in front of it.
const VARBIT_WIDTHS: [u32; 9] = [0, 3, 6, 9, 12, 18, 25, 56, 64];
/// That count, by the bits that a number needs.
const VARBIT_ONES: [u8; 65] = {
    let mut ones = [0; 65];
    let mut bits = 1;
    while bits <= 64 {
        let before = ones[bits - 1];
        ones[bits] = if bits as u32 > VARBIT_WIDTHS[before as usize] { before + 1 } else { before };
        bits += 1;
    }
    ones
};

/// Code and length of the signed numbers from here on. Most buckets of histograms are among them.
const SMALL_MIN: i64 = -255;
static SMALL_VARBITS: [(u16, u8); 512] = {
    let mut all = [(0, 0); 512];
    let mut at = 0;
    while at < all.len() {
        let value = SMALL_MIN + at as i64;
        let (code, length) = varbit(value as u64, signed_bits(value));
        all[at] = (code as u16, length as u8);
        at += 1;
    }
    all
};

/// Bits that a signed varbit number needs.
#[inline]
const fn signed_bits(value: i64) -> u32 {
    let below = value.wrapping_sub(1);
    if value == 0 { 0 } else { 64 - ((below ^ below >> 63) << 1 | 1).leading_zeros() }
}

/// Code and length of a number that needs up to 56 bits.
#[inline]
const fn varbit(value: u64, bits: u32) -> (u64, u32) {
    let ones = VARBIT_ONES[bits as usize] as u32;
    let width = VARBIT_WIDTHS[ones as usize];
    (((2 << ones) - 2) << width | value & ((1 << width) - 1), ones + 1 + width)
}

/// Takes the full words of a [`BitWriter`].
pub(super) trait Words {
    fn put(&mut self, word: u64);
}

/// The bytes of one float sample.
#[derive(Default)]
pub(super) struct Scratch {
    bytes: [u8; SCRATCH_BYTES],
    length: usize,
}

impl Words for Scratch {
    #[inline(always)]
    fn put(&mut self, word: u64) {
        self.bytes[self.length..self.length + 8].copy_from_slice(&word.to_be_bytes());
        self.length += 8;
    }
}

impl Words for Vec<u8> {
    #[inline(always)]
    fn put(&mut self, word: u64) {
        self.extend_from_slice(&word.to_be_bytes());
    }
}

/// Collects the bits of a sample. The previous sample may have filled a part of the first byte.
pub(super) struct BitWriter<'a, W = Vec<u8>> {
    words: &'a mut W,
    word: u64,
    filled: u32,
}

impl<'a, W: Words> BitWriter<'a, W> {
    /// Begins behind the first `filled` (0 to 7) bits of `partial`.
    #[inline]
    pub(super) fn behind(partial: u8, filled: u32, words: &'a mut W) -> BitWriter<'a, W> {
        debug_assert!(filled < 8);
        BitWriter { words, word: u64::from(partial) << 56, filled }
    }

    /// Appends the low `count` bits (1 to 64) of `value`; higher bits must be 0.
    #[inline(always)]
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
        self.words.put(self.word | value >> over);
        self.word = if over == 0 { 0 } else { value << (64 - over) };
        self.filled = over;
    }

    /// Appends an unsigned varbit number.
    pub(super) fn push_varbit_uint(&mut self, value: u64) {
        self.push_varbit(value, 64 - value.leading_zeros());
    }

    /// Appends a signed varbit number; see [`BitReader::take_varbit_int`].
    #[inline(always)]
    pub(super) fn push_varbit_int(&mut self, value: i64) {
        let small = usize::try_from(value.wrapping_sub(SMALL_MIN)).ok();
        match small.and_then(|at| SMALL_VARBITS.get(at)) {
            Some((code, length)) => self.push(u64::from(*code), u32::from(*length)),
            None => self.push_varbit(value as u64, signed_bits(value)),
        }
    }

    #[inline(always)]
    fn push_varbit(&mut self, value: u64, bits: u32) {
        if bits > 56 {
            self.push(0xff, 8);
            return self.push(value, 64);
        }
        let (code, length) = varbit(value, bits);
        self.push(code, length);
    }
}

impl BitWriter<'_, Scratch> {
    /// Copies the bytes to the front of `out`, and may clear up to seven behind them. Returns the
    /// number of bits, with those that were given to `behind`; `None` if `out` is too short.
    #[inline(always)]
    pub(super) fn finish(self, out: &mut [u8]) -> Option<u32> {
        let BitWriter { words, word, filled } = self;
        // Most samples fit into a word. A copy of any length would be a call.
        if let (0, Some(front)) = (words.length, out.first_chunk_mut()) {
            *front = word.to_be_bytes();
            return Some(filled);
        }
        let bits = words.length as u32 * 8 + filled;
        words.put(word);
        let length = bits.div_ceil(8) as usize;
        out.get_mut(..length)?.copy_from_slice(&words.bytes[..length]);
        Some(bits)
    }
}

#[derive(Debug, Default)]
pub(super) struct BitStream {
    pub(super) bytes: Vec<u8>,
    /// Bits in the last byte; 0 if it is full.
    filled: u32,
}

impl BitStream {
    #[inline(always)]
    pub(super) fn append(&mut self, write: impl FnOnce(&mut BitWriter<'_>)) {
        let partial = if self.filled == 0 { None } else { self.bytes.pop() };
        let mut writer = BitWriter::behind(partial.unwrap_or(0), self.filled, &mut self.bytes);
        write(&mut writer);
        let BitWriter { word, filled, .. } = writer;
        let end = self.bytes.len() + filled.div_ceil(8) as usize;
        self.bytes.put(word);
        self.bytes.truncate(end);
        self.filled = filled % 8;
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

    pub(super) fn take_varbit_uint(&mut self) -> Result<u64, Ended> {
        self.take_varbit().map(|(raw, _)| raw)
    }

    /// Takes a signed varbit number. Its range is asymmetric, as that of a delta of the delta.
    pub(super) fn take_varbit_int(&mut self) -> Result<i64, Ended> {
        let (raw, width) = self.take_varbit()?;
        let is_negative = (1..64).contains(&width) && raw > 1 << (width - 1);
        Ok(if is_negative { raw as i64 - (1 << width) } else { raw as i64 })
    }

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
