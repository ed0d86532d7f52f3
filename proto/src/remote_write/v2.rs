//! Remote write 2.0: a borrowing walk over an uncompressed `io.prometheus.write.v2.Request`.
//!
//! Labels are numbers of symbols. Written out, they are the bytes that 1.0 sends, so a series has
//! one id in both versions. Spec: Prometheus remote write 2.0, from rc.1 to rc.4.

mod symbols;
mod writer;

use bytes::Bytes;

use super::{Entry, read_sample, take_sample_or_field};
use crate::Times;
use crate::record::MetricType;
use crate::varint::take_uvarint;
use crate::wire::{Field, take_expected, take_field};

pub use symbols::{
    LABELS_BYTES_MAX, ReferenceError, SYMBOL_BYTES, SYMBOLS_MAX, Symbols, WrittenLabels,
};
pub use writer::{RequestWriter, Series};

/// The body is no request of 2.0.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the body is no valid io.prometheus.write.v2.Request: {0}")]
pub struct BodyError(pub &'static str);

impl BodyError {
    pub const SERIES: BodyError = BodyError("a broken series");
}

/// A request whose outer fields are well-formed.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    body: &'a Bytes,
    /// The body from its first series on.
    series: &'a [u8],
    /// Number of symbols. Check it before [`Request::symbols`] takes memory for them.
    pub symbol_count: usize,
}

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
    pub fn parse(body: &'a Bytes) -> Result<Request<'a>, BodyError> {
        if u32::try_from(body.len()).is_err() {
            return Err(BodyError("it has 4 GiB or more"));
        }
        let mut request = Request { body, series: &[], symbol_count: 0 };
        let mut rest = &body[..];
        while !rest.is_empty() {
            let from_here = rest;
            match take_field(&mut rest).ok_or(BodyError("a broken field"))? {
                (4, Field::Bytes(_)) => request.symbol_count += 1,
                (5, Field::Bytes(_)) if request.series.is_empty() => request.series = from_here,
                (5, Field::Bytes(_)) => while take_expected(&mut rest, 0x2a).is_some() {},
                (4 | 5, _) => return Err(BodyError("a field of the wrong type")),
                // To skip these would acknowledge samples that are not stored.
                (1 | 3, _) => return Err(BodyError("it has the fields of remote write 1.0")),
                _ => {}
            }
        }
        Ok(request)
    }

    /// The table, which takes [`SYMBOL_BYTES`] for each symbol.
    pub fn symbols(&self) -> Symbols {
        Symbols::new(self.body, self.symbol_count)
    }

    /// The messages of the series, for [`RawSeries::parse`]. A loop over them is faster than one
    /// over [`Request::series`], which copies each.
    #[inline]
    pub fn messages(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        messages(self.series, 5)
    }

    /// The series, in the order of the wire.
    pub fn series(&self) -> impl Iterator<Item = Result<RawSeries<'a>, BodyError>> + use<'a> {
        self.messages().map(|message| RawSeries::parse(message).ok_or(BodyError::SERIES))
    }
}

/// The messages with this number, which is below 16, among well-formed fields.
#[inline]
fn messages(mut rest: &[u8], wanted: u8) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            if let Some(message) = take_expected(&mut rest, wanted << 3 | 2) {
                return Some(message);
            }
            match take_field(&mut rest)? {
                (number, Field::Bytes(message)) if number == wanted.into() => return Some(message),
                _ => {}
            }
        }
    })
}

impl<'a> RawSeries<'a> {
    /// Reads the message of a series; `None` if it is malformed.
    #[inline(always)]
    pub fn parse(message: &'a [u8]) -> Option<RawSeries<'a>> {
        RawSeries::parse_usual(message).or_else(|| RawSeries::parse_any(message))
    }

    /// The same for references, one sample or histogram, and metadata, in this order. `None` for
    /// any other message.
    #[inline(always)]
    pub fn parse_usual(message: &'a [u8]) -> Option<RawSeries<'a>> {
        let mut rest = message;
        let packed = Some(take_expected(&mut rest, 0x0a)?);
        let from_here = rest;
        take_expected(&mut rest, 0x12).or_else(|| take_expected(&mut rest, 0x1a))?;
        let values = &from_here[..from_here.len() - rest.len()];
        let metadata = RawMetadata::parse(take_expected(&mut rest, 0x2a).unwrap_or_default())?;
        rest.is_empty().then_some(RawSeries { message, packed, values, start_ms: 0, metadata })
    }

    fn parse_any(message: &'a [u8]) -> Option<RawSeries<'a>> {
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

    pub fn message(&self) -> &'a [u8] {
        self.message
    }

    /// Its float, if it has one and nothing else. Nearly all series are such.
    #[inline(always)]
    pub fn only_float(&self) -> Option<(Times, f64)> {
        let mut rest = self.values;
        let sample = take_expected(&mut rest, 0x12)?;
        if rest.is_empty() { read_sample(sample) } else { None }
    }

    /// The samples, histograms and exemplars, in the order of the wire.
    #[inline]
    pub fn entries(&self) -> impl Iterator<Item = Result<Entry<'a>, BodyError>> + use<'a> {
        Entries { rest: self.values }
    }
}

struct Entries<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, BodyError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            return Some(match take_sample_or_field(&mut self.rest)? {
                (2, Field::Bytes(sample)) => read_sample(sample)
                    .map(|(times, value)| Entry::Sample(times, value))
                    .ok_or(BodyError("a broken sample")),
                (3, Field::Bytes(histogram)) => Ok(Entry::Histogram(histogram)),
                (4, Field::Bytes(exemplar)) => Ok(Entry::Exemplar(exemplar)),
                _ => continue,
            });
        }
    }
}

impl RawMetadata {
    #[inline(always)]
    fn parse(mut message: &[u8]) -> Option<RawMetadata> {
        let mut metadata = RawMetadata::default();
        let RawMetadata { metric_type, help, unit } = &mut metadata;
        for (key, field) in [(0x08, metric_type), (0x18, help), (0x20, unit)] {
            if let Some(rest) = message.strip_prefix(&[key]) {
                message = rest;
                *field = take_uvarint(&mut message)?;
            }
        }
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

    pub fn metric_type(&self) -> MetricType {
        MetricType::from_number(self.metric_type)
    }
}

#[cfg(test)]
mod tests;
