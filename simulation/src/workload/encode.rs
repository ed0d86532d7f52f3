//! Encodes bodies of remote write 2.0 and 1.0, of the latter also invalid ones.

use bytes::Bytes;
use proto::histogram::FlatHistogram;
use proto::remote_write::{put_histogram, v2};
use proto::varint::put_uvarint;
use proto::{Exemplar, Labels, MetadataEntry, MetricType, Times};

use super::client::Metric;
use super::{SeriesKey, histogram};

/// The `Content-Type` of remote write 2.0.
pub const VERSION_2_TYPE: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
/// The one label of exemplars.
pub const EXEMPLAR_LABEL: &str = "span";

/// Samples of one series in a request: all floats, or all histograms.
pub(crate) struct Entry {
    pub key: SeriesKey,
    /// Timestamps and bits of values; never empty.
    pub samples: Vec<(i64, u64)>,
    pub is_histograms: bool,
    /// The start of all samples; 0 for none.
    pub start_ms: i64,
    /// Whether each sample has an exemplar.
    pub has_exemplars: bool,
}

impl Entry {
    pub fn metric(&self) -> Metric {
        Metric::of(&self.key)
    }

    fn exemplars(&self) -> Vec<Exemplar> {
        let samples = self.samples.iter().filter(|_| self.has_exemplars);
        samples.map(|(t, bits)| exemplar_of(*t, *bits)).collect()
    }
}

/// The exemplar that comes with a sample.
pub fn exemplar_of(t: i64, bits: u64) -> Exemplar {
    let labels = Labels::from_pairs([(EXEMPLAR_LABEL, format!("{bits:x}"))]);
    Exemplar { timestamp_ms: t, value: f64::from_bits(bits), labels: labels.expect("it is valid") }
}

/// A value in a series of histograms. A stale marker is a histogram with that sum.
fn histogram_of(bits: u64) -> FlatHistogram {
    let stale = FlatHistogram { sum: f64::from_bits(bits), ..FlatHistogram::default() };
    histogram::of(bits).unwrap_or(stale)
}

/// A body of remote write 1.0.
pub(crate) fn version_1(entries: &[Entry], reverses_labels: bool) -> Bytes {
    let mut writer = Writer::default();
    for entry in entries {
        let mut pairs = pairs_of(&entry.key.labels);
        if reverses_labels {
            pairs.reverse();
        }
        if entry.is_histograms {
            let samples = entry.samples.iter().map(|(t, bits)| (*t, histogram_of(*bits)));
            writer.histograms(&pairs, samples);
        } else {
            writer.series(&pairs, &entry.samples);
        }
        entry.exemplars().iter().for_each(|exemplar| writer.exemplar(&pairs, exemplar));
    }
    compress(&writer.into_bytes())
}

/// A body of remote write 2.0.
pub(crate) fn version_2(entries: &[Entry]) -> Bytes {
    let mut writer = v2::RequestWriter::default();
    for entry in entries {
        let mut samples = Vec::new();
        let mut histograms = Vec::new();
        for (time_ms, bits) in entry.samples.iter().copied() {
            let times = Times { time_ms, start_ms: entry.start_ms };
            if entry.is_histograms {
                histograms.push((times, histogram_of(bits)));
            } else {
                samples.push((times, f64::from_bits(bits)));
            }
        }
        let metric_type = match entry.metric() {
            Metric::Gauge => MetricType::Gauge,
            Metric::Counter | Metric::Deltas => MetricType::Counter,
            Metric::Histogram => MetricType::Histogram,
        };
        let [family, help, unit] = Default::default();
        let metadata = MetadataEntry { family, metric_type, help, unit };
        let series = v2::Series {
            samples: &samples,
            histograms: &histograms,
            exemplars: &entry.exemplars(),
            metadata: Some(&metadata),
        };
        writer.series(&entry.key.labels, series);
    }
    compress(&writer.to_bytes())
}

/// Names and values of labels, in the order of the wire.
pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// The pairs of valid labels, in order.
pub fn pairs_of(labels: &Labels) -> Pairs {
    labels.iter().map(|(n, v)| (n.as_bytes().to_vec(), v.as_bytes().to_vec())).collect()
}

/// Writes a `prometheus.WriteRequest`.
#[derive(Default)]
pub struct Writer {
    out: Vec<u8>,
}

impl Writer {
    /// Appends a series with its samples (timestamp in ms, bits of the value).
    pub fn series(&mut self, pairs: &Pairs, samples: &[(i64, u64)]) {
        let mut series = label_entries(pairs);
        for (t, bits) in samples {
            put_entry(&mut series, 0x12, &sample(*t, *bits));
        }
        put_entry(&mut self.out, 0x0a, &series);
    }

    /// Appends a series with an exemplar and no samples.
    pub fn exemplar(&mut self, pairs: &Pairs, exemplar: &Exemplar) {
        let mut message = exemplar.labels.as_bytes().to_vec();
        message.push(0x11);
        message.extend_from_slice(&exemplar.value.to_le_bytes());
        message.push(0x18);
        put_uvarint(&mut message, exemplar.timestamp_ms.cast_unsigned());
        let mut series = label_entries(pairs);
        put_entry(&mut series, 0x1a, &message);
        put_entry(&mut self.out, 0x0a, &series);
    }

    /// Appends a series with native histograms.
    pub fn histograms(
        &mut self,
        pairs: &Pairs,
        samples: impl IntoIterator<Item = (i64, FlatHistogram)>,
    ) {
        let mut series = label_entries(pairs);
        for (t, histogram) in samples {
            let mut message = Vec::new();
            put_histogram(&mut message, Times::at(t), &histogram);
            put_entry(&mut series, 0x22, &message);
        }
        put_entry(&mut self.out, 0x0a, &series);
    }

    /// The body before compression.
    pub fn into_bytes(self) -> Vec<u8> {
        self.out
    }
}

/// Compresses in snappy's block format.
pub fn compress(body: &[u8]) -> Bytes {
    let compressed = snap::raw::Encoder::new().compress_vec(body);
    Bytes::from(compressed.expect("bodies are far below snappy's 4 GiB"))
}

/// Decompresses a body in snappy's block format; `None` if it is broken.
pub fn decompress(body: &[u8]) -> Option<Vec<u8>> {
    snap::raw::Decoder::new().decompress_vec(body).ok()
}

/// A broken snappy body that claims to have this many decompressed bytes.
pub fn claim_length(bytes: u64) -> Bytes {
    let mut out = Vec::new();
    put_uvarint(&mut out, bytes);
    out.extend_from_slice(&[0; 16]);
    Bytes::from(out)
}

fn label_entries(pairs: &Pairs) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in pairs {
        let mut pair = Vec::new();
        put_entry(&mut pair, 0x0a, name);
        put_entry(&mut pair, 0x12, value);
        put_entry(&mut out, 0x0a, &pair);
    }
    out
}

fn sample(t: i64, bits: u64) -> Vec<u8> {
    let mut sample = vec![0x09];
    sample.extend_from_slice(&bits.to_le_bytes());
    sample.push(0x10);
    put_uvarint(&mut sample, t.cast_unsigned());
    sample
}

fn put_entry(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    put_uvarint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::remote_write::{Part, RequestWriter, Value, walk};

    #[test]
    fn sorted_labels_give_the_bytes_of_a_conforming_sender() {
        let labels = Labels::from_pairs([("__name__", "up"), ("job", "x")]).unwrap();
        let mut ours = Writer::default();
        let mut theirs = RequestWriter::default();
        ours.series(&pairs_of(&labels), &[(5, 1.5f64.to_bits()), (-7, 2.0f64.to_bits())]);
        theirs.series(&labels, &[(5, 1.5), (-7, 2.0)]);
        assert_eq!(ours.into_bytes(), theirs.as_bytes());
    }

    #[test]
    fn exemplars_are_seen_as_such() {
        let mut writer = Writer::default();
        writer.exemplar(&vec![(b"a".to_vec(), b"1".to_vec())], &exemplar_of(9, 0));
        let body = writer.into_bytes();
        let Some(Ok(Part::Series(series))) = walk(&body).next() else { panic!("{body:?}") };
        assert_eq!(series.values().collect::<Vec<_>>(), [Ok(Value::Exemplar)]);
    }
}
