//! Encodes the samples of one series, floats and histograms, as chunks.

use proto::histogram::FlatHistogram;
use proto::is_stale;

use super::{HistogramEncoder, Value, XorEncoder};
use crate::series::{Chunk, ENCODING_XOR};

pub(super) const CHUNK_SAMPLES_MAX: usize = 120;

/// Makes chunks of the encodings 1 to 3. A chunk ends when it is full, when the kind of its samples
/// changes, and where Prometheus ends one of histograms.
#[derive(Default)]
pub struct ChunkWriter {
    chunks: Vec<Chunk>,
    open: Open,
    histogram: FlatHistogram,
}

#[derive(Default)]
enum Open {
    #[default]
    Nothing,
    Floats {
        encoder: XorEncoder,
        min_ms: i64,
        max_ms: i64,
    },
    Histograms(HistogramEncoder),
}

impl ChunkWriter {
    /// Adds a sample, which must be later than all before.
    pub fn push(&mut self, time_ms: i64, value: &Value) {
        match value {
            Value::Float(value) => self.push_float(time_ms, *value),
            Value::Histogram(histogram) => {
                let mut flat = std::mem::take(&mut self.histogram);
                flat.set(histogram);
                self.push_histogram(time_ms, &flat);
                self.histogram = flat;
            }
        }
    }

    fn push_float(&mut self, time_ms: i64, value: f64) {
        if let Open::Histograms(encoder) = &mut self.open
            && is_stale(value)
            && usize::from(encoder.samples()) < CHUNK_SAMPLES_MAX
        {
            return encoder.push_stale(time_ms);
        }
        let has_room = matches!(
            &self.open,
            Open::Floats { encoder, .. } if usize::from(encoder.samples()) < CHUNK_SAMPLES_MAX
        );
        if !has_room {
            self.end_chunk();
            let encoder = XorEncoder::default();
            self.open = Open::Floats { encoder, min_ms: time_ms, max_ms: time_ms };
        }
        if let Open::Floats { encoder, max_ms, .. } = &mut self.open {
            encoder.append(time_ms, value).expect("a chunk holds 120 samples");
            *max_ms = time_ms;
        }
    }

    pub(crate) fn push_histogram(&mut self, time_ms: i64, histogram: &FlatHistogram) {
        if let Open::Histograms(encoder) = &mut self.open
            && encoder.try_push(time_ms, histogram)
        {
            return;
        }
        self.end_chunk();
        self.open = Open::Histograms(HistogramEncoder::of(time_ms, histogram));
    }

    /// Adds a whole chunk, which must be later than all samples before.
    pub(super) fn push_chunk(&mut self, chunk: Chunk) {
        self.end_chunk();
        self.chunks.push(chunk);
    }

    /// Whether the last chunk may get more samples.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self.open, Open::Nothing)
    }

    /// The chunks, in order of time.
    pub fn finish(mut self) -> Vec<Chunk> {
        self.end_chunk();
        self.chunks
    }

    fn end_chunk(&mut self) {
        match std::mem::take(&mut self.open) {
            Open::Nothing => {}
            Open::Floats { encoder, min_ms, max_ms } => {
                let data = encoder.finish();
                self.chunks.push(Chunk { min_ms, max_ms, encoding: ENCODING_XOR, data });
            }
            Open::Histograms(encoder) => self.chunks.push(encoder.finish()),
        }
    }
}
