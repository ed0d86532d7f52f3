//! The table of symbols, and the labels that references to it stand for.

use bytes::Bytes;

use super::{RawSeries, messages};
use crate::labels::{METRIC_NAME, put_label};
use crate::remote_write::read_exemplar_with;
use crate::varint::take_uvarint;
use crate::wire::{Field, take_field};

pub const SYMBOLS_MAX: usize = 1 << 22;
/// Bytes of memory for each symbol of a [`Symbols`].
pub const SYMBOL_BYTES: usize = size_of::<Symbol>();
/// Labels are written out up to this size. A few references can repeat a long symbol.
pub const LABELS_BYTES_MAX: usize = 128 << 10;

/// Most bytes and labels of a series that is changed in place: each change may move all after it.
const CHANGED_BYTES_MAX: usize = 8 << 10;
const CHANGED_LABELS_MAX: usize = 64;

/// Why the labels of a series or an exemplar cannot be written out.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub enum ReferenceError {
    /// A name has no value.
    #[error("the labels have an odd number of references")]
    Odd,
    /// A number is not in the table.
    #[error("the reference {0} is beyond the table of symbols")]
    Unknown(u64),
    /// Over [`LABELS_BYTES_MAX`].
    #[error("the labels have over {LABELS_BYTES_MAX} bytes (max_labels_size_bytes)")]
    TooLong,
    #[error("the references are not validly encoded")]
    Encoding,
}

#[derive(Debug)]
pub struct Symbols {
    body: Bytes,
    all: Vec<Symbol>,
}

/// Where a symbol lies in the body.
#[derive(Clone, Copy, Debug)]
struct Symbol {
    start: u32,
    length: u32,
}

/// The labels of one series after the other, all of one request. Neighbours share most labels, so
/// only the others are written, in the place of those before.
#[derive(Debug, Default)]
pub struct WrittenLabels {
    entries: Vec<u8>,
    /// What `entries` stand for, or nothing.
    pairs: Vec<Pair>,
    /// The value of the first pair.
    metric: u64,
}

/// A label. Its references are compared as they were sent, which needs no decoding.
#[derive(Clone, Copy, Debug)]
struct Pair {
    /// Eight bytes of the message from the references on, and the bits that are theirs.
    word: u64,
    mask: u64,
    sent_bytes: usize,
    entry_bytes: usize,
}

impl WrittenLabels {
    /// The label entries of the last series, as in 1.0. After an error, those before it.
    #[inline(always)]
    pub fn entries(&self) -> &[u8] {
        &self.entries
    }

    /// Writes out the labels of a series. Returns the symbol of its name.
    #[inline]
    pub fn write(
        &mut self,
        symbols: &Symbols,
        series: &RawSeries<'_>,
    ) -> Result<Option<u64>, ReferenceError> {
        match self.write_usual(symbols, series) {
            Some(metric) => Ok(Some(metric)),
            None => self.write_any(symbols, series.message),
        }
    }

    /// The same for a valid, packed list of usual size that begins with the name of the metric.
    /// After `None`, call [`WrittenLabels::write`] for this series.
    #[inline(always)]
    pub fn write_usual(&mut self, symbols: &Symbols, series: &RawSeries<'_>) -> Option<u64> {
        let packed = series.packed?;
        let message = series.message;
        let mut rest = &message[packed.as_ptr().addr() - message.as_ptr().addr()..];
        let behind = rest.len() - packed.len();
        let mut written = 0;
        let mut count = 0;
        loop {
            for old in &self.pairs[count..] {
                if rest.len() <= behind || word_of(rest).is_none_or(|w| w & old.mask != old.word) {
                    break;
                }
                rest = &rest[old.sent_bytes..];
                written += old.entry_bytes;
                count += 1;
            }
            if rest.len() <= behind {
                break;
            }
            self.replace(symbols, &rest[..rest.len() - behind], word_of(rest), count, written)?;
            rest = &rest[self.pairs[count].sent_bytes..];
            written += self.pairs[count].entry_bytes;
            count += 1;
        }
        self.pairs.truncate(count);
        self.entries.truncate(written);
        (count > 0 && rest.len() == behind).then_some(self.metric)
    }

    /// Makes the first references of `packed` the label with this `number`, whose entry is at
    /// `start`.
    #[inline(never)]
    fn replace(
        &mut self,
        symbols: &Symbols,
        packed: &[u8],
        word: Option<u64>,
        number: usize,
        start: usize,
    ) -> Option<()> {
        let mut rest = packed;
        let name = symbols.get(take_uvarint(&mut rest)?).ok()?;
        let reference = take_uvarint(&mut rest)?;
        let value = symbols.get(reference).ok()?;
        if number == 0 {
            self.metric = (name == METRIC_NAME.as_bytes()).then_some(reference)?;
        }
        let inner = field_bytes(name.len()) + field_bytes(value.len());
        let entry_bytes = field_bytes(inner);
        let before = self.entries.len();
        let old_end = self.pairs.get(number).map_or(before, |old| start + old.entry_bytes);
        let end = start + entry_bytes;
        let after = end + (before - old_end);
        if after > CHANGED_BYTES_MAX || number >= CHANGED_LABELS_MAX {
            return None;
        }
        if end != old_end {
            self.entries.resize(before.max(after), 0);
            self.entries.copy_within(old_end..before, end);
            self.entries.truncate(after);
        }
        let out = put_key(&mut self.entries[start..end], 0x0a, inner);
        let (own, out) = put_key(out, 0x0a, name.len()).split_at_mut(name.len());
        own.copy_from_slice(name);
        put_key(out, 0x12, value.len()).copy_from_slice(value);
        let sent_bytes = packed.len() - rest.len();
        let pair = match word.filter(|_| sent_bytes <= 8) {
            Some(word) => {
                let mask = u64::MAX >> (64 - 8 * sent_bytes);
                Pair { word: word & mask, mask, sent_bytes, entry_bytes }
            }
            // Nothing is equal to this.
            None => Pair { word: 1, mask: 0, sent_bytes, entry_bytes },
        };
        match self.pairs.get_mut(number) {
            Some(old) => *old = pair,
            None => self.pairs.push(pair),
        }
        Some(())
    }

    fn write_any(
        &mut self,
        symbols: &Symbols,
        mut message: &[u8],
    ) -> Result<Option<u64>, ReferenceError> {
        self.pairs.clear();
        let mut writer = LabelWriter::new(symbols, &mut self.entries);
        while let Some((number, field)) = take_field(&mut message) {
            if number == 1 {
                writer.take(field)?;
            }
        }
        writer.finish()
    }
}

#[inline]
fn word_of(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|word| u64::from_le_bytes(*word))
}

/// Bytes of a field with so many bytes of content, which are fewer than 2^14.
#[inline]
fn field_bytes(content: usize) -> usize {
    2 + usize::from(content >= 0x80) + content
}

/// Writes key and length of such a field, and returns the bytes behind them.
#[inline]
fn put_key(out: &mut [u8], key: u8, length: usize) -> &mut [u8] {
    if length < 0x80 {
        out[..2].copy_from_slice(&[key, length as u8]);
        return &mut out[2..];
    }
    out[..3].copy_from_slice(&[key, length as u8 | 0x80, (length >> 7) as u8]);
    &mut out[3..]
}

impl Symbols {
    pub(super) fn new(body: &Bytes, count: usize) -> Symbols {
        let mut all = Vec::with_capacity(count);
        all.extend(messages(body, 4).take(count).map(|text| Symbol {
            start: (text.as_ptr().addr() - body.as_ptr().addr()) as u32,
            length: text.len() as u32,
        }));
        Symbols { body: body.clone(), all }
    }

    #[inline]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    #[inline(always)]
    pub fn get(&self, number: u64) -> Result<&[u8], ReferenceError> {
        let found = usize::try_from(number).ok().and_then(|at| self.all.get(at));
        let Symbol { start, length } = *found.ok_or(ReferenceError::Unknown(number))?;
        Ok(&self.body[start as usize..][..length as usize])
    }

    fn write_label(&self, name: u64, value: u64, out: &mut Vec<u8>) -> Result<(), ReferenceError> {
        let name = self.get(name)?;
        let value = self.get(value)?;
        if out.len() + name.len() + value.len() > LABELS_BYTES_MAX {
            return Err(ReferenceError::TooLong);
        }
        put_label(out, name, value);
        Ok(())
    }

    /// Reads an exemplar: its timestamp and value. `labels` gets its label entries. `None` if it is
    /// malformed.
    pub fn read_exemplar(&self, message: &[u8], labels: &mut Vec<u8>) -> Option<(i64, f64)> {
        let mut writer = LabelWriter::new(self, labels);
        let found = read_exemplar_with(message, |field| writer.take(field).ok())?;
        writer.finish().ok().map(|_| found)
    }
}

/// Turns references into label entries.
struct LabelWriter<'a> {
    symbols: &'a Symbols,
    labels: &'a mut Vec<u8>,
    /// The name whose value comes next.
    name: Option<u64>,
    metric: Option<u64>,
}

impl<'a> LabelWriter<'a> {
    fn new(symbols: &'a Symbols, labels: &'a mut Vec<u8>) -> LabelWriter<'a> {
        labels.clear();
        LabelWriter { symbols, labels, name: None, metric: None }
    }

    fn take(&mut self, field: Field<'_>) -> Result<(), ReferenceError> {
        match field {
            Field::Varint(number) => self.push(number),
            Field::Bytes(mut packed) => {
                while !packed.is_empty() {
                    self.push(take_uvarint(&mut packed).ok_or(ReferenceError::Encoding)?)?;
                }
                Ok(())
            }
            Field::Fixed64(_) | Field::Fixed32(_) => Err(ReferenceError::Encoding),
        }
    }

    fn push(&mut self, number: u64) -> Result<(), ReferenceError> {
        let Some(name) = self.name.take() else {
            self.name = Some(number);
            return Ok(());
        };
        self.symbols.write_label(name, number, self.labels)?;
        if self.metric.is_none() && self.symbols.get(name)? == METRIC_NAME.as_bytes() {
            self.metric = Some(number);
        }
        Ok(())
    }

    fn finish(self) -> Result<Option<u64>, ReferenceError> {
        if self.name.is_some() { Err(ReferenceError::Odd) } else { Ok(self.metric) }
    }
}
