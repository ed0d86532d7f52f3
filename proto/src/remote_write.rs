//! Remote write 1.0: one borrowing walk over an uncompressed `prometheus.WriteRequest`.
//!
//! The walk does not parse labels, but returns their bytes. A conforming sender sends the canonical
//! encoding of [`crate::Labels`], which can be hashed as it is; only the labels of new series are
//! parsed. Spec: Prometheus remote write 1.0, `prompb/remote.proto`.

mod histogram;
pub mod v2;

use std::borrow::Cow;

use crate::histogram::FlatHistogram;
use crate::labels::{Labels, LabelsBuilder, LabelsError};
use crate::record::{MetadataEntry, MetricType};
use crate::varint::{put_uvarint, take_bytes};
use crate::wire::{
    Field, put_bytes_field, put_double_field, put_varint_field, take_expected, take_field,
    take_fixed64,
};
use crate::{Exemplar, Times};

pub use histogram::{put_histogram, read_histogram};

/// The body is no `WriteRequest`.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("the body is no valid prometheus.WriteRequest: {what} near byte {offset}")]
pub struct WalkError {
    pub what: &'static str,
    /// Offset of the field with the defect, in bytes.
    pub offset: usize,
}

/// One part of a request, in the order of the wire.
#[derive(Debug, PartialEq)]
pub enum Part<'a> {
    Series(RawSeries<'a>),
    Metadata(MetadataEntry),
}

#[derive(Debug, PartialEq)]
pub struct RawSeries<'a> {
    /// All label entries with their tags. Borrowed, unless the sender put other fields between
    /// them.
    pub labels: Cow<'a, [u8]>,
    fields: &'a [u8],
    offset: usize,
}

#[derive(Debug, PartialEq)]
pub enum Value {
    /// A float sample: milliseconds since the Unix epoch, value.
    Sample(i64, f64),
    /// An exemplar, not decoded.
    Exemplar,
    /// A native histogram, not decoded.
    Histogram,
}

/// A value of a series, in either version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Entry<'a> {
    Sample(Times, f64),
    /// The message of a native histogram, for [`read_histogram`].
    Histogram(&'a [u8]),
    /// The message of an exemplar, for [`read_exemplar`] or [`v2::Symbols::read_exemplar`].
    Exemplar(&'a [u8]),
}

pub fn walk(body: &[u8]) -> Walk<'_> {
    Walk { rest: body, total: body.len() }
}

/// Iterator of [`walk`]. It ends after the first error.
pub struct Walk<'a> {
    rest: &'a [u8],
    total: usize,
}

impl<'a> Iterator for Walk<'a> {
    type Item = Result<Part<'a>, WalkError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            let offset = self.total - self.rest.len();
            match self.step(offset) {
                Ok(Some(part)) => return Some(Ok(part)),
                Ok(None) => {}
                Err(error) => {
                    self.rest = &[];
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

impl<'a> Walk<'a> {
    /// Takes one field; `None` for a field that is not used here.
    #[inline]
    fn step(&mut self, offset: usize) -> Result<Option<Part<'a>>, WalkError> {
        let fail = |what| WalkError { what, offset };
        match take_field(&mut self.rest).ok_or(fail("a broken field"))? {
            (1, Field::Bytes(series)) => raw_series(series, offset).map(|s| Some(Part::Series(s))),
            (3, Field::Bytes(metadata)) => metadata_entry(metadata)
                .map(|entry| Some(Part::Metadata(entry)))
                .ok_or(fail("broken metadata")),
            (1 | 3, _) => Err(fail("a field of the wrong type")),
            _ => Ok(None),
        }
    }
}

impl<'a> RawSeries<'a> {
    /// Offset of the series in the body, for messages.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// The samples, exemplars and histograms, in the order of the wire. Label entries between them
    /// are skipped.
    pub fn values(&self) -> Values<'a> {
        Values(self.entries())
    }

    /// The same, with the messages of exemplars and histograms.
    #[inline]
    pub fn entries(&self) -> Entries<'a> {
        Entries { rest: self.fields, offset: self.offset }
    }

    /// Parses, sorts and checks the labels, in any order and encoding.
    pub fn parse_labels(&self) -> Result<Labels, LabelsError> {
        parse_labels(&self.labels)
    }
}

/// Names and values of label entries (as in [`RawSeries::labels`]), in the order of the wire. It
/// ends after the first error.
pub fn raw_labels(mut entries: &[u8]) -> impl Iterator<Item = Result<(&[u8], &[u8]), LabelsError>> {
    std::iter::from_fn(move || {
        if entries.is_empty() {
            return None;
        }
        let label = match take_field(&mut entries) {
            Some((1, Field::Bytes(pair))) => raw_label(pair),
            _ => None,
        };
        if label.is_none() {
            entries = &[];
        }
        Some(label.ok_or(LabelsError::Encoding))
    })
}

fn raw_label(mut pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut name: &[u8] = &[];
    let mut value: &[u8] = &[];
    while !pair.is_empty() {
        match take_field(&mut pair)? {
            (1, Field::Bytes(bytes)) => name = bytes,
            (2, Field::Bytes(bytes)) => value = bytes,
            (1 | 2, _) => return None,
            _ => {}
        }
    }
    Some((name, value))
}

/// Parses label entries (as in [`RawSeries::labels`]) in any order and encoding.
pub fn parse_labels(entries: &[u8]) -> Result<Labels, LabelsError> {
    let mut builder = LabelsBuilder::default();
    for label in raw_labels(entries) {
        let (name, value) = label?;
        builder.push(utf8(name)?, utf8(value)?);
    }
    builder.build()
}

fn utf8(bytes: &[u8]) -> Result<&str, LabelsError> {
    std::str::from_utf8(bytes)
        .map_err(|_| LabelsError::Utf8(String::from_utf8_lossy(bytes).into_owned()))
}

/// Iterator of [`RawSeries::values`]. It ends after the first error.
pub struct Values<'a>(Entries<'a>);

impl Iterator for Values<'_> {
    type Item = Result<Value, WalkError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.next()?.map(|entry| match entry {
            Entry::Sample(times, value) => Value::Sample(times.time_ms, value),
            Entry::Histogram(_) => Value::Histogram,
            Entry::Exemplar(_) => Value::Exemplar,
        }))
    }
}

/// Iterator of [`RawSeries::entries`]. It ends after the first error.
pub struct Entries<'a> {
    rest: &'a [u8],
    offset: usize,
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, WalkError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            let entry = match take_sample_or_field(&mut self.rest) {
                Some((2, Field::Bytes(sample))) => read_sample(sample)
                    // Only 2.0 has start timestamps.
                    .map(|(times, value)| Entry::Sample(Times::at(times.time_ms), value)),
                Some((3, Field::Bytes(exemplar))) => Some(Entry::Exemplar(exemplar)),
                Some((4, Field::Bytes(histogram))) => Some(Entry::Histogram(histogram)),
                Some((1, Field::Bytes(_))) => continue,
                Some((1..=4, _)) | None => None,
                Some(_) => continue,
            };
            return Some(entry.ok_or_else(|| {
                self.rest = &[];
                WalkError { what: "a broken sample", offset: self.offset }
            }));
        }
        None
    }
}

/// Both versions have the same key for a sample, which most fields of a series are.
#[inline(always)]
fn take_sample_or_field<'a>(fields: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    match take_expected(fields, 0x12) {
        Some(sample) => Some((2, Field::Bytes(sample))),
        None => take_field(fields),
    }
}

#[inline(always)]
fn read_sample(mut sample: &[u8]) -> Option<(Times, f64)> {
    let mut times = Times::default();
    let mut value = 0.0;
    if let [0x09, rest @ ..] = sample {
        sample = rest;
        value = f64::from_bits(take_fixed64(&mut sample)?);
    }
    if let Some(time_ms) = take_usual_time(&mut sample) {
        times.time_ms = time_ms;
    }
    while !sample.is_empty() {
        match take_field(&mut sample)? {
            (1, Field::Fixed64(bits)) => value = f64::from_bits(bits),
            (2, Field::Varint(raw)) => times.time_ms = raw as i64,
            (3, Field::Varint(raw)) => times.start_ms = raw as i64,
            (1 | 2, _) => return None,
            _ => {}
        }
    }
    Some((times, value))
}

/// Takes the timestamp of a sample if its varint has six bytes, as from 1971 to 2109.
#[inline(always)]
fn take_usual_time(sample: &mut &[u8]) -> Option<i64> {
    let (&[0x10, a, b, c, d, e, f], rest) = sample.split_first_chunk()? else { return None };
    let word = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
    if word & 0x8080_8080_8080 != 0x0080_8080_8080 {
        return None;
    }
    *sample = rest;
    let pairs = word & 0x007f_007f_007f | (word & 0x7f00_7f00_7f00) >> 1;
    Some((pairs & 0x3fff | pairs >> 2 & 0x3fff << 14 | pairs >> 4 & 0x3fff << 28) as i64)
}

/// Reads an exemplar of 1.0: its timestamp and value. `labels` gets its label entries. `None` if
/// it is malformed.
pub fn read_exemplar(message: &[u8], labels: &mut Vec<u8>) -> Option<(i64, f64)> {
    labels.clear();
    read_exemplar_with(message, |field| match field {
        Field::Bytes(label) => {
            put_bytes_field(labels, 1, label);
            Some(())
        }
        _ => None,
    })
}

/// Only the field of the labels differs between the versions.
fn read_exemplar_with(
    mut message: &[u8],
    mut labels: impl FnMut(Field<'_>) -> Option<()>,
) -> Option<(i64, f64)> {
    let mut time_ms = 0;
    let mut value = 0.0;
    while !message.is_empty() {
        match take_field(&mut message)? {
            (1, field) => labels(field)?,
            (2, Field::Fixed64(bits)) => value = f64::from_bits(bits),
            (3, Field::Varint(raw)) => time_ms = raw as i64,
            (2 | 3, _) => return None,
            _ => {}
        }
    }
    Some((time_ms, value))
}

/// Splits a `TimeSeries` into its label entries and the rest.
#[inline]
fn raw_series(series: &[u8], offset: usize) -> Result<RawSeries<'_>, WalkError> {
    let fail = |what| WalkError { what, offset };
    let mut rest = series;
    while let [0x0a, after @ ..] = rest {
        rest = after;
        take_bytes(&mut rest).ok_or(fail("a broken label"))?;
    }
    let labels = &series[..series.len() - rest.len()];
    let mut scan = rest;
    while !scan.is_empty() {
        // A sample of a conforming sender: skipped.
        if let [0x12, length, after @ ..] = scan
            && usize::from(*length) <= after.len()
            && *length < 0x80
        {
            scan = &after[usize::from(*length)..];
            continue;
        }
        let (number, _) = take_field(&mut scan).ok_or(fail("a broken series"))?;
        if number == 1 {
            let labels = Cow::Owned(gather_labels(series).ok_or(fail("a broken series"))?);
            return Ok(RawSeries { labels, fields: rest, offset });
        }
    }
    Ok(RawSeries { labels: Cow::Borrowed(labels), fields: rest, offset })
}

/// Label entries of a series that mixes them with other fields.
fn gather_labels(mut series: &[u8]) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    while !series.is_empty() {
        if let (1, Field::Bytes(entry)) = take_field(&mut series)? {
            labels.push(0x0a);
            put_uvarint(&mut labels, entry.len() as u64);
            labels.extend_from_slice(entry);
        }
    }
    Some(labels)
}

fn metadata_entry(mut bytes: &[u8]) -> Option<MetadataEntry> {
    let mut entry = MetadataEntry {
        family: String::new(),
        metric_type: MetricType::Unknown,
        help: String::new(),
        unit: String::new(),
    };
    while !bytes.is_empty() {
        match take_field(&mut bytes)? {
            (1, Field::Varint(number)) => entry.metric_type = MetricType::from_number(number),
            (2, Field::Bytes(family)) => entry.family = owned_text(family),
            (4, Field::Bytes(help)) => entry.help = owned_text(help),
            (5, Field::Bytes(unit)) => entry.unit = owned_text(unit),
            (1 | 2 | 4 | 5, _) => return None,
            _ => {}
        }
    }
    Some(entry)
}

/// Empty if the bytes are not UTF-8: a text of metadata must not fail the samples beside it.
fn owned_text(bytes: &[u8]) -> String {
    std::str::from_utf8(bytes).unwrap_or_default().to_owned()
}

/// Writes `WriteRequest` bodies (uncompressed): for senders, tests and benches.
#[derive(Default, Debug, Clone)]
pub struct RequestWriter {
    out: Vec<u8>,
}

impl RequestWriter {
    /// Appends a series with its samples (timestamp in ms, value).
    pub fn series(&mut self, labels: &Labels, samples: &[(i64, f64)]) {
        let mut series = labels.as_bytes().to_vec();
        let mut sample = Vec::new();
        for (timestamp, value) in samples {
            sample.clear();
            sample.push(0x09);
            sample.extend_from_slice(&value.to_bits().to_le_bytes());
            sample.push(0x10);
            put_uvarint(&mut sample, *timestamp as u64);
            put_entry(&mut series, 0x12, &sample);
        }
        put_entry(&mut self.out, 0x0a, &series);
    }

    /// Appends a series with native histograms.
    pub fn histograms(&mut self, labels: &Labels, samples: &[(i64, FlatHistogram)]) {
        let mut series = labels.as_bytes().to_vec();
        for (time_ms, histogram) in samples {
            let mut message = Vec::new();
            put_histogram(&mut message, Times::at(*time_ms), histogram);
            put_bytes_field(&mut series, 4, &message);
        }
        put_bytes_field(&mut self.out, 1, &series);
    }

    pub fn exemplars(&mut self, labels: &Labels, exemplars: &[Exemplar]) {
        let mut series = labels.as_bytes().to_vec();
        for exemplar in exemplars {
            let mut message = exemplar.labels.as_bytes().to_vec();
            put_double_field(&mut message, 2, exemplar.value);
            put_varint_field(&mut message, 3, exemplar.timestamp_ms as u64);
            put_bytes_field(&mut series, 3, &message);
        }
        put_bytes_field(&mut self.out, 1, &series);
    }

    /// Appends metadata of a metric family.
    pub fn metadata(&mut self, entry: &MetadataEntry) {
        let mut bytes = vec![0x08, entry.metric_type as u8];
        for (tag, text) in [(0x12, &entry.family), (0x22, &entry.help), (0x2a, &entry.unit)] {
            put_entry(&mut bytes, tag, text.as_bytes());
        }
        put_entry(&mut self.out, 0x1a, &bytes);
    }

    /// The body so far.
    pub fn as_bytes(&self) -> &[u8] {
        &self.out
    }

    /// Clears the body and keeps its memory.
    pub fn clear(&mut self) {
        self.out.clear();
    }
}

fn put_entry(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    put_uvarint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests;
