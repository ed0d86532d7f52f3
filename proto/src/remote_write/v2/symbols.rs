//! The table of symbols, and the labels that references to it stand for.

use bytes::Bytes;

use super::{RawSeries, messages};
use crate::labels::{METRIC_NAME, put_label};
use crate::remote_write::read_exemplar_with;
use crate::varint::take_uvarint;
use crate::wire::{Field, take_field};

/// Most symbols in a request.
pub const SYMBOLS_MAX: usize = 1 << 22;
/// Bytes of memory for each symbol of a [`Symbols`].
pub const SYMBOL_BYTES: usize = size_of::<Symbol>();
/// Labels are written out up to this size. A few references can repeat a long symbol.
pub const LABELS_BYTES_MAX: usize = 128 << 10;

/// Symbols up to this size are copied with the bytes behind them. A copy of a fixed size takes two
/// instructions, where any other is a call.
const SHORT_BYTES: usize = 32;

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
    /// The list is malformed.
    #[error("the references are not validly encoded")]
    Encoding,
}

/// The table of symbols.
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

/// The labels of one series after the other, all of one request. Neighbours share most labels,
/// which are copied in runs instead of being written out again.
#[derive(Debug, Default)]
pub struct WrittenLabels {
    entries: Vec<u8>,
    /// What `entries` stand for, or nothing.
    pairs: Vec<Pair>,
    before: Vec<u8>,
}

/// The references of a label, and the bytes of its entry.
#[derive(Clone, Copy, Debug)]
struct Pair {
    name: u64,
    value: u64,
    bytes: usize,
}

impl WrittenLabels {
    /// The label entries of the last series, as in 1.0. After an error, those before it.
    #[inline]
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
        match series.packed.and_then(|packed| self.write_packed(symbols, packed)) {
            Some(metric) => Ok(Some(metric)),
            None => self.write_any(symbols, series.message),
        }
    }

    /// Writes out a valid list that begins with the name of the metric; `None` for any other.
    #[inline(never)]
    fn write_packed(&mut self, symbols: &Symbols, mut packed: &[u8]) -> Option<u64> {
        std::mem::swap(&mut self.entries, &mut self.before);
        let WrittenLabels { entries, pairs, before } = self;
        entries.clear();
        // The bytes of `before` that are next in `entries`.
        let mut same = 0..0;
        let mut count = 0;
        while !packed.is_empty() {
            let name = take_uvarint(&mut packed)?;
            let value = take_uvarint(&mut packed)?;
            let old = pairs.get(count).copied();
            count += 1;
            let end = same.end + old.map_or(0, |old| old.bytes);
            if old.is_some_and(|old| old.name == name && old.value == value) {
                same.end = end;
                continue;
            }
            if !same.is_empty() {
                entries.extend_from_slice(&before[same]);
            }
            same = end..end;
            let start = entries.len();
            symbols.write_label(name, value, entries).ok()?;
            let pair = Pair { name, value, bytes: entries.len() - start };
            match pairs.get_mut(count - 1) {
                Some(old) => *old = pair,
                None => pairs.push(pair),
            }
        }
        entries.extend_from_slice(&before[same]);
        pairs.truncate(count);
        let first = pairs.first().filter(|_| entries.len() <= LABELS_BYTES_MAX)?;
        (symbols.get(first.name).ok()? == METRIC_NAME.as_bytes()).then_some(first.value)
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

impl Symbols {
    pub(super) fn new(body: &Bytes, count: usize) -> Symbols {
        let mut all = Vec::with_capacity(count);
        all.extend(messages(body, 4).take(count).map(|text| Symbol {
            start: (text.as_ptr().addr() - body.as_ptr().addr()) as u32,
            length: text.len() as u32,
        }));
        Symbols { body: body.clone(), all }
    }

    /// The body that the table is from.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The symbol with this number.
    #[inline]
    pub fn get(&self, number: u64) -> Result<&[u8], ReferenceError> {
        let found = usize::try_from(number).ok().and_then(|at| self.all.get(at));
        let Symbol { start, length } = *found.ok_or(ReferenceError::Unknown(number))?;
        Ok(&self.body[start as usize..][..length as usize])
    }

    /// A symbol with the bytes behind it; `None` if it is too long for that, or too near the end.
    #[inline(always)]
    fn short(&self, number: u64) -> Option<(&[u8; SHORT_BYTES], usize)> {
        let Symbol { start, length } = *self.all.get(usize::try_from(number).ok()?)?;
        let wide = self.body.get(start as usize..)?.first_chunk()?;
        (length as usize <= SHORT_BYTES).then_some((wide, length as usize))
    }

    #[inline(always)]
    fn write_label(&self, name: u64, value: u64, out: &mut Vec<u8>) -> Result<(), ReferenceError> {
        let start = out.len();
        let short = self.short(name).zip(self.short(value));
        let Some(((name, n), (value, v))) = short.filter(|_| start < LABELS_BYTES_MAX / 2) else {
            return self.write_long(name, value, out);
        };
        out.extend_from_slice(&[0x0a, (n + v + 4) as u8, 0x0a, n as u8]);
        out.extend_from_slice(name);
        out.truncate(start + 4 + n);
        out.extend_from_slice(&[0x12, v as u8]);
        out.extend_from_slice(value);
        out.truncate(start + 6 + n + v);
        Ok(())
    }

    fn write_long(&self, name: u64, value: u64, out: &mut Vec<u8>) -> Result<(), ReferenceError> {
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
        self.symbols.write_long(name, number, self.labels)?;
        if self.metric.is_none() && self.symbols.get(name)? == METRIC_NAME.as_bytes() {
            self.metric = Some(number);
        }
        Ok(())
    }

    fn finish(self) -> Result<Option<u64>, ReferenceError> {
        if self.name.is_some() { Err(ReferenceError::Odd) } else { Ok(self.metric) }
    }
}
