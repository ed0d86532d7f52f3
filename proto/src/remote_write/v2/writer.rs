//! Writes requests of remote write 2.0 (uncompressed): for senders, tests and benches.

use std::collections::BTreeMap;

use crate::histogram::FlatHistogram;
use crate::remote_write::put_histogram;
use crate::varint::put_uvarint;
use crate::wire::{put_bytes_field, put_double_field, put_varint_field};
use crate::{Exemplar, Labels, MetadataEntry, Times};

#[derive(Clone, Copy, Debug, Default)]
pub struct Series<'a> {
    pub samples: &'a [(Times, f64)],
    pub histograms: &'a [(Times, FlatHistogram)],
    pub exemplars: &'a [Exemplar],
    /// Its type, help and unit. The name of the family is not sent.
    pub metadata: Option<&'a MetadataEntry>,
}

#[derive(Clone, Debug)]
pub struct RequestWriter {
    numbers: BTreeMap<String, u64>,
    symbols: Vec<u8>,
    series: Vec<u8>,
}

impl Default for RequestWriter {
    fn default() -> RequestWriter {
        let mut writer =
            RequestWriter { numbers: BTreeMap::new(), symbols: Vec::new(), series: Vec::new() };
        // The specification wants this as the first symbol.
        writer.symbol("");
        writer
    }
}

impl RequestWriter {
    pub fn series(&mut self, labels: &Labels, series: Series<'_>) {
        let mut out = self.references(labels);
        for (times, value) in series.samples {
            let mut message = Vec::new();
            put_double_field(&mut message, 1, *value);
            put_varint_field(&mut message, 2, times.time_ms as u64);
            if times.start_ms != 0 {
                put_varint_field(&mut message, 3, times.start_ms as u64);
            }
            put_bytes_field(&mut out, 2, &message);
        }
        for (times, histogram) in series.histograms {
            let mut message = Vec::new();
            put_histogram(&mut message, *times, histogram);
            put_bytes_field(&mut out, 3, &message);
        }
        for exemplar in series.exemplars {
            let mut message = self.references(&exemplar.labels);
            put_double_field(&mut message, 2, exemplar.value);
            put_varint_field(&mut message, 3, exemplar.timestamp_ms as u64);
            put_bytes_field(&mut out, 4, &message);
        }
        if let Some(entry) = series.metadata {
            let mut message = Vec::new();
            put_varint_field(&mut message, 1, entry.metric_type as u64);
            put_varint_field(&mut message, 3, self.symbol(&entry.help));
            put_varint_field(&mut message, 4, self.symbol(&entry.unit));
            put_bytes_field(&mut out, 5, &message);
        }
        put_bytes_field(&mut self.series, 5, &out);
    }

    /// The body so far.
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.symbols[..], &self.series].concat()
    }

    /// The field with the references of labels.
    fn references(&mut self, labels: &Labels) -> Vec<u8> {
        let mut packed = Vec::new();
        for (name, value) in labels {
            put_uvarint(&mut packed, self.symbol(name));
            put_uvarint(&mut packed, self.symbol(value));
        }
        let mut field = Vec::new();
        put_bytes_field(&mut field, 1, &packed);
        field
    }

    fn symbol(&mut self, text: &str) -> u64 {
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        let number = self.numbers.len() as u64;
        self.numbers.insert(text.to_owned(), number);
        put_bytes_field(&mut self.symbols, 4, text.as_bytes());
        number
    }
}
