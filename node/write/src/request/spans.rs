//! The labels of a request's series. Only those of new series are ever read again, so they stay
//! where they are in the body.

use std::sync::Arc;

use bytes::Bytes;
use otlp::PackedLabels;
use proto::remote_write::v2::{RawSeries, Symbols, WrittenLabels};

/// Where the labels of each series are.
#[derive(Clone, Debug, Default)]
pub(crate) struct LabelSpans {
    sources: Vec<Source>,
    /// Label entries that are in no body.
    copies: PackedLabels,
    spans: Vec<Span>,
}

/// A decompressed body.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// Of 1.0. A span is the label entries of a series.
    Entries(Bytes),
    /// Of 2.0. A span is the message of a series.
    References(Arc<Symbols>),
}

#[derive(Clone, Copy, Debug)]
struct Span {
    /// Number of the source, from 1; 0 for the copies.
    source: u32,
    length: u32,
    start: usize,
}

impl LabelSpans {
    /// Makes `source` the one of [`LabelSpans::push_part`].
    pub fn begin(&mut self, source: Source) {
        self.sources.push(source);
    }

    /// Adds a series by a part of `body`, which is that of the last source.
    #[inline]
    pub fn push_part(&mut self, body: &[u8], part: &[u8]) {
        let start = part.as_ptr().addr() - body.as_ptr().addr();
        let source = self.sources.len() as u32;
        self.spans.push(Span { source, length: part.len() as u32, start });
    }

    /// Adds a series by its label entries.
    #[inline]
    pub fn push_copy(&mut self, entries: &[u8]) {
        let start = self.copies.push(entries);
        self.spans.push(Span { source: 0, length: entries.len() as u32, start });
    }

    /// The memory to reserve for the latest labels, whether they were copied or not.
    #[inline]
    pub fn charge_copy(&mut self, length: usize, body_bytes: usize) -> usize {
        self.copies.charge(length, body_bytes)
    }

    pub fn entries(&self, series: usize) -> Bytes {
        let Span { source, length, start } = self.spans[series];
        let range = start..start + length as usize;
        match source.checked_sub(1).map(|at| &self.sources[at as usize]) {
            None => {
                let mut entries = Vec::new();
                self.copies.read(start, &mut entries);
                entries.into()
            }
            Some(Source::Entries(body)) => body.slice(range),
            Some(Source::References(symbols)) => {
                let series = RawSeries::parse(&symbols.body()[range]).expect("it was read before");
                let mut labels = WrittenLabels::default();
                labels.write(symbols, &series).expect("they were written out before");
                Bytes::copy_from_slice(labels.entries())
            }
        }
    }
}
