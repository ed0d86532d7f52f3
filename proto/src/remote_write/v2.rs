//! Remote write 2.0: a borrowing walk over an uncompressed `io.prometheus.write.v2.Request`.
//!
//! Labels are numbers of symbols. Written out, they are the bytes that 1.0 sends, so a series has
//! one id in both versions. Spec: Prometheus remote write 2.0, from rc.1 to rc.4.

mod writer;

use super::{Entry, read_exemplar_with, read_sample};
use crate::labels::{METRIC_NAME, put_label};
use crate::record::MetricType;
use crate::varint::take_uvarint;
use crate::wire::{Field, take_field};

pub use writer::{RequestWriter, Series};

/// Most symbols in a request.
pub const SYMBOLS_MAX: usize = 1 << 22;
/// Bytes of memory for each symbol of a [`Symbols`].
pub const SYMBOL_BYTES: usize = size_of::<Symbol>();
/// Labels are written out up to this size. A few references can repeat a long symbol.
pub const LABELS_BYTES_MAX: usize = 128 << 10;

/// Symbols up to this size are copied with the bytes behind them. A copy of a fixed size takes two
/// instructions, where any other is a call.
const SHORT_BYTES: usize = 32;

/// The body is no request of 2.0.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the body is no valid io.prometheus.write.v2.Request: {0}")]
pub struct BodyError(pub &'static str);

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

/// A request whose outer fields are well-formed.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    body: &'a [u8],
    /// The body from its first series on.
    series: &'a [u8],
    /// Number of symbols. Check it before [`Request::symbols`] takes memory for them.
    pub symbol_count: usize,
}

/// The table of symbols.
#[derive(Debug)]
pub struct Symbols<'a> {
    body: &'a [u8],
    all: Vec<Symbol>,
}

/// Where a symbol lies in the body.
#[derive(Clone, Copy, Debug)]
struct Symbol {
    start: u32,
    length: u32,
}

/// A series in its wire format.
#[derive(Debug, Default)]
pub struct RawSeries<'a> {
    message: &'a [u8],
    /// The references, if they are one packed list, as nearly all senders have them.
    packed: Option<&'a [u8]>,
    /// The message from its first sample, histogram or exemplar on.
    values: &'a [u8],
    /// The start of all samples, which senders before rc.4 give; 0 for none.
    pub start_ms: i64,
    /// Its metadata; the default if it has none.
    pub metadata: RawMetadata,
}

/// Metadata of a series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RawMetadata {
    /// Number of its [`MetricType`].
    pub metric_type: u64,
    /// Symbol of its help text.
    pub help: u64,
    /// Symbol of its unit.
    pub unit: u64,
}

impl<'a> Request<'a> {
    /// Checks the outer fields of a body.
    pub fn parse(body: &'a [u8]) -> Result<Request<'a>, BodyError> {
        if u32::try_from(body.len()).is_err() {
            return Err(BodyError("it has 4 GiB or more"));
        }
        let mut request = Request { body, series: &[], symbol_count: 0 };
        let mut rest = body;
        while !rest.is_empty() {
            let from_here = rest;
            match take_field(&mut rest).ok_or(BodyError("a broken field"))? {
                (4, Field::Bytes(_)) => request.symbol_count += 1,
                (5, Field::Bytes(_)) if request.series.is_empty() => request.series = from_here,
                (5, Field::Bytes(_)) => {}
                (4 | 5, _) => return Err(BodyError("a field of the wrong type")),
                // To skip these would acknowledge samples that are not stored.
                (1 | 3, _) => return Err(BodyError("it has the fields of remote write 1.0")),
                _ => {}
            }
        }
        Ok(request)
    }

    /// The table, which takes [`SYMBOL_BYTES`] for each symbol.
    pub fn symbols(&self) -> Symbols<'a> {
        let body = self.body;
        let mut all = Vec::with_capacity(self.symbol_count);
        all.extend(messages(body, 4).take(self.symbol_count).map(|text| Symbol {
            start: (text.as_ptr().addr() - body.as_ptr().addr()) as u32,
            length: text.len() as u32,
        }));
        Symbols { body, all }
    }

    /// The series, in the order of the wire.
    pub fn series(&self) -> impl Iterator<Item = Result<RawSeries<'a>, BodyError>> + use<'a> {
        let all = messages(self.series, 5);
        all.map(|message| RawSeries::parse(message).ok_or(BodyError("a broken series")))
    }
}

/// The messages with this number among well-formed fields.
#[inline]
fn messages(mut rest: &[u8], wanted: u64) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            match take_field(&mut rest)? {
                (number, Field::Bytes(message)) if number == wanted => return Some(message),
                _ => {}
            }
        }
    })
}

impl<'a> RawSeries<'a> {
    #[inline(always)]
    fn parse(message: &'a [u8]) -> Option<RawSeries<'a>> {
        let mut series = RawSeries { message, ..RawSeries::default() };
        let mut lists = 0;
        let mut rest = message;
        while !rest.is_empty() {
            let from_here = rest;
            match take_field(&mut rest)? {
                (1, field) => {
                    lists += 1;
                    series.packed = match field {
                        Field::Bytes(packed) if lists == 1 => Some(packed),
                        _ => None,
                    };
                }
                (2..=4, Field::Bytes(_)) if series.values.is_empty() => series.values = from_here,
                (2..=4, Field::Bytes(_)) => {}
                (5, Field::Bytes(metadata)) => series.metadata = RawMetadata::parse(metadata)?,
                (6, Field::Varint(raw)) => series.start_ms = raw as i64,
                (2..=5, _) => return None,
                _ => {}
            }
        }
        Some(series)
    }

    /// The samples, histograms and exemplars, in the order of the wire.
    #[inline]
    pub fn entries(&self) -> impl Iterator<Item = Result<Entry<'a>, BodyError>> + use<'a> {
        let mut rest = self.values;
        std::iter::from_fn(move || {
            loop {
                return Some(match take_field(&mut rest)? {
                    (2, Field::Bytes(sample)) => read_sample(sample)
                        .map(|(times, value)| Entry::Sample(times, value))
                        .ok_or(BodyError("a broken sample")),
                    (3, Field::Bytes(histogram)) => Ok(Entry::Histogram(histogram)),
                    (4, Field::Bytes(exemplar)) => Ok(Entry::Exemplar(exemplar)),
                    _ => continue,
                });
            }
        })
    }
}

impl RawMetadata {
    #[inline]
    fn parse(mut message: &[u8]) -> Option<RawMetadata> {
        let mut metadata = RawMetadata::default();
        while !message.is_empty() {
            match take_field(&mut message)? {
                (1, Field::Varint(number)) => metadata.metric_type = number,
                (3, Field::Varint(symbol)) => metadata.help = symbol,
                (4, Field::Varint(symbol)) => metadata.unit = symbol,
                (1 | 3 | 4, _) => return None,
                _ => {}
            }
        }
        Some(metadata)
    }

    /// The type of the metric.
    pub fn metric_type(&self) -> MetricType {
        MetricType::from_number(self.metric_type)
    }
}

impl<'a> Symbols<'a> {
    /// The symbol with this number.
    #[inline]
    pub fn get(&self, number: u64) -> Result<&'a [u8], ReferenceError> {
        let found = usize::try_from(number).ok().and_then(|at| self.all.get(at));
        let Symbol { start, length } = *found.ok_or(ReferenceError::Unknown(number))?;
        Ok(&self.body[start as usize..][..length as usize])
    }

    /// A symbol with the bytes behind it; `None` if it is too long for that, or too near the end.
    #[inline(always)]
    fn short(&self, number: u64) -> Option<(&'a [u8; SHORT_BYTES], usize)> {
        let Symbol { start, length } = *self.all.get(usize::try_from(number).ok()?)?;
        let wide = self.body.get(start as usize..)?.first_chunk()?;
        (length as usize <= SHORT_BYTES).then_some((wide, length as usize))
    }

    /// Writes out a packed list of short symbols, the name of the metric first. Returns the symbol
    /// of that name; `None` for any other list. Nearly all series go through this loop.
    #[inline]
    fn write_short(&self, mut packed: &[u8], labels: &mut Vec<u8>) -> Option<u64> {
        const ROOM: usize = 2 * SHORT_BYTES + 6;
        let mut first = packed;
        let name = self.get(take_uvarint(&mut first)?).ok()?;
        let metric = take_uvarint(&mut first).filter(|_| name == METRIC_NAME.as_bytes())?;
        // The bytes of the series before are overwritten, so only few must be zeroed.
        labels.resize(labels.len() + ROOM, 0);
        let mut end = 0;
        while !packed.is_empty() {
            let name = take_uvarint(&mut packed)?;
            let value = take_uvarint(&mut packed)?;
            let Some(((name, n), (value, v))) = self.short(name).zip(self.short(value)) else {
                labels.truncate(end);
                self.write_long(name, value, labels).ok()?;
                end = labels.len();
                continue;
            };
            if labels.len() < end + ROOM {
                (end < LABELS_BYTES_MAX / 2).then(|| labels.resize(end + 4 * ROOM, 0))?;
            }
            let out: &mut [u8; ROOM] = labels[end..].first_chunk_mut()?;
            out[..4].copy_from_slice(&[0x0a, (n + v + 4) as u8, 0x0a, n as u8]);
            out[4..4 + SHORT_BYTES].copy_from_slice(name);
            out[4 + n..6 + n].copy_from_slice(&[0x12, v as u8]);
            out[6 + n..6 + n + SHORT_BYTES].copy_from_slice(value);
            end += n + v + 6;
        }
        labels.truncate(end);
        Some(metric)
    }

    fn write_long(
        &self,
        name: u64,
        value: u64,
        labels: &mut Vec<u8>,
    ) -> Result<(), ReferenceError> {
        let name = self.get(name)?;
        let value = self.get(value)?;
        if labels.len() + name.len() + value.len() > LABELS_BYTES_MAX {
            return Err(ReferenceError::TooLong);
        }
        put_label(labels, name, value);
        Ok(())
    }

    /// Makes `labels` the label entries of a series, as in 1.0. Returns the symbol of its name.
    #[inline]
    pub fn write_labels(
        &self,
        series: &RawSeries<'_>,
        labels: &mut Vec<u8>,
    ) -> Result<Option<u64>, ReferenceError> {
        if let Some(metric) = series.packed.and_then(|packed| self.write_short(packed, labels)) {
            return Ok(Some(metric));
        }
        let mut writer = LabelWriter::new(self, labels);
        let mut rest = series.message;
        while let Some((number, field)) = take_field(&mut rest) {
            if number == 1 {
                writer.take(field)?;
            }
        }
        writer.finish()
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
struct LabelWriter<'w, 'a> {
    symbols: &'w Symbols<'a>,
    labels: &'w mut Vec<u8>,
    /// The name whose value comes next.
    name: Option<u64>,
    metric: Option<u64>,
}

impl<'w, 'a> LabelWriter<'w, 'a> {
    #[inline]
    fn new(symbols: &'w Symbols<'a>, labels: &'w mut Vec<u8>) -> LabelWriter<'w, 'a> {
        labels.clear();
        LabelWriter { symbols, labels, name: None, metric: None }
    }

    #[inline]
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

    #[inline]
    fn finish(self) -> Result<Option<u64>, ReferenceError> {
        if self.name.is_some() { Err(ReferenceError::Odd) } else { Ok(self.metric) }
    }
}

#[cfg(test)]
mod tests;
