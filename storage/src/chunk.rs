//! Chunks: encoded samples of a series, in Prometheus' format.
//!
//! Floats are written and read as XOR chunks (encoding 1), native histograms with integer (2) or
//! float counts (3). Merges also write the chunks of Thanos' downsampled blocks (0xff). XOR2 chunks
//! (4) and histograms with start timestamps (5 and 6) are only read. Any other encoding is an
//! error, and is never skipped. Packed blocks have decimal chunks (0xfd), which are granary's own.
//!
//! ```
//! let samples = [(1_000, 0.5), (16_000, 0.75)];
//! let data = storage::chunk::encode(samples)?.expect("it has samples").data;
//!
//! let (mut timestamps, mut values) = (vec![], vec![]);
//! storage::chunk::decode_into(&data, 0, 10_000, &mut timestamps, &mut values)?;
//! assert_eq!((timestamps, values), (vec![1_000], vec![0.5]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod aggregates;
mod bits;
mod decimal;
mod histogram;
mod join;
pub(crate) mod merge;
mod samples;
pub mod two_senders;
mod writer;
mod xor;
mod xor2;

use std::ops::Range;

use bytes::Bytes;
use proto::histogram::HistogramError;

use crate::series::{Chunk, ChunkView, ENCODING_XOR};

pub use aggregates::{Aggregates, ENCODING_AGGREGATES};
pub use decimal::{ENCODING_DECIMAL, Packing};
pub(crate) use decimal::{pack_floats, unpack_floats};
pub(crate) use histogram::encoder::{
    CHUNK_BUCKETS_MAX, HistogramEncoder, bucket_count, encode_histograms, may_follow,
};
pub use histogram::{ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM, HistogramIter, has_histograms};
pub(crate) use join::join_floats;
pub(crate) use merge::merge_chunks;
pub use samples::{Value, for_each_sample};
pub use writer::ChunkWriter;
pub(crate) use xor::XOR_HEADER_BYTES;
pub use xor::{ChunkFull, XOR_SAMPLE_BYTES_MAX, XorState};
pub(crate) use xor2::{ENCODING_XOR2, Xor2Iter};

/// Longest chunk that is accepted, in bytes. 65,535 samples of 145 bits take less.
pub const CHUNK_BYTES_MAX: usize = 2 << 20;

/// Why a chunk cannot be decoded. Do not retry, but read another copy.
#[derive(Debug, thiserror::Error, PartialEq)]
pub enum ChunkError {
    /// A sample is malformed, or the bits end inside of it.
    #[error("the chunk is damaged at sample {sample} of {samples}")]
    Truncated {
        /// Number of the sample, from 0.
        sample: u16,
        samples: u16,
    },
    /// Over [`CHUNK_BYTES_MAX`].
    #[error("the chunk has {0} bytes; at most {CHUNK_BYTES_MAX} are accepted")]
    TooLong(usize),
    /// An encoding that cannot be in this place, such as in a downsampled chunk.
    #[error("{} chunks (encoding {encoding}) are not supported here", encoding_name(*.encoding))]
    Unsupported { encoding: u8 },
    /// An encoding that does not exist.
    #[error("the chunk encoding {0} is unknown")]
    Unknown(u8),
    /// Floats were wanted, and the chunk has none.
    #[error("{} chunks (encoding {encoding}) have no floats", encoding_name(*.encoding))]
    NoFloats { encoding: u8 },
    /// The buckets of a histogram chunk make no sense.
    #[error("the chunk is damaged: {0}")]
    Histogram(#[from] HistogramError),
    /// An aggregate of a downsampled chunk is missing or cut short.
    #[error("the downsampled chunk has no valid {0}")]
    Aggregate(&'static str),
}

fn encoding_name(encoding: u8) -> &'static str {
    match encoding {
        1 => "XOR",
        2 => "histogram",
        3 => "float histogram",
        4 => "XOR2",
        5 => "histogram with start timestamps",
        6 => "float histogram with start timestamps",
        ENCODING_AGGREGATES => "downsampled",
        _ => "unknown",
    }
}

fn check_floats(encoding: u8) -> Result<(), ChunkError> {
    match encoding {
        ENCODING_XOR => Ok(()),
        _ if has_histograms(encoding) || encoding == ENCODING_AGGREGATES => {
            Err(ChunkError::NoFloats { encoding })
        }
        other => Err(unreadable(other)),
    }
}

/// The error for an encoding that cannot be decoded.
fn unreadable(encoding: u8) -> ChunkError {
    match encoding {
        ENCODING_XOR2 => ChunkError::Unsupported { encoding },
        _ => ChunkError::Unknown(encoding),
    }
}

/// Builds an XOR chunk in its own buffer. The head uses [`XorState`] with memory of its slab.
#[derive(Default, Debug)]
pub(crate) struct XorEncoder {
    state: XorState,
    bytes: Vec<u8>,
}

impl XorEncoder {
    /// Appends a sample. Fails only when the chunk has [`xor::XOR_SAMPLES_MAX`].
    pub fn append(&mut self, timestamp_ms: i64, value: f64) -> Result<(), ChunkFull> {
        self.bytes.resize(self.state.len_bytes() + XOR_SAMPLE_BYTES_MAX, 0);
        self.state.append(&mut self.bytes, timestamp_ms, value)
    }

    pub fn samples(&self) -> u16 {
        self.state.samples
    }

    pub fn finish(mut self) -> Bytes {
        self.bytes.resize(self.state.len_bytes(), 0);
        Bytes::from(self.bytes)
    }
}

/// Encodes samples into one chunk, or `None` when there are none.
pub fn encode(samples: impl IntoIterator<Item = (i64, f64)>) -> Result<Option<Chunk>, ChunkFull> {
    let mut encoder = XorEncoder::default();
    let mut min_ms = i64::MAX;
    let mut max_ms = i64::MIN;
    for (timestamp_ms, value) in samples {
        encoder.append(timestamp_ms, value)?;
        min_ms = min_ms.min(timestamp_ms);
        max_ms = max_ms.max(timestamp_ms);
    }
    if encoder.samples() == 0 {
        return Ok(None);
    }
    Ok(Some(Chunk { min_ms, max_ms, encoding: ENCODING_XOR, data: encoder.finish() }))
}

/// Iterator over the `(timestamp_ms, value)` of an XOR chunk. It stops after the first error.
#[derive(Clone)]
pub struct ChunkIter<'a> {
    samples: Option<xor::XorIter<'a>>,
}

impl<'a> ChunkIter<'a> {
    /// Starts at the chunk's first sample.
    pub fn new(encoding: u8, data: &'a [u8]) -> Result<ChunkIter<'a>, ChunkError> {
        check_floats(encoding)?;
        check_length(data)?;
        Ok(ChunkIter { samples: Some(xor::XorIter::new(data)?) })
    }
}

impl Iterator for ChunkIter<'_> {
    type Item = Result<(i64, f64), ChunkError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let step = self.samples.as_mut()?.next_sample().transpose();
        if matches!(step, Some(Err(_))) {
            self.samples = None;
        }
        step
    }
}

/// Number of samples in the header of a chunk, whose encoding may be 1 to 4, or decimal.
pub fn sample_count(data: &[u8]) -> Result<u16, ChunkError> {
    Ok(xor::XorIter::new(data)?.count())
}

/// [`sample_count`] for a raw chunk of any encoding.
pub fn raw_sample_count(chunk: ChunkView<'_>) -> Result<u16, ChunkError> {
    let mask = if histogram::has_starts(chunk.encoding) { histogram::COUNT_MASK } else { u16::MAX };
    Ok(sample_count(chunk.data)? & mask)
}

/// Appends the samples of an XOR chunk within `start_ms..=end_ms` to the two columns. After an
/// error the columns are unchanged.
pub fn decode_into(
    data: &[u8],
    start_ms: i64,
    end_ms: i64,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    check_length(data)?;
    let mut iter = xor::XorIter::new(data)?;
    let before = (timestamps.len(), values.len());
    // A sample has at least two bits. Without this limit a damaged count could allocate much.
    let count = usize::from(iter.count());
    if count <= data.len() * 4 {
        timestamps.resize(before.0 + count, 0);
        values.resize(before.1 + count, 0.0);
        let times = &mut timestamps[before.0..];
        if xor::whole::decode(data, times, &mut values[before.1..]).is_some() {
            let wanted = within(times, start_ms, end_ms);
            keep(timestamps, before.0, wanted.clone());
            keep(values, before.1, wanted);
            return Ok(());
        }
        timestamps.truncate(before.0);
        values.truncate(before.1);
    }
    // This way takes times in any order, and names the sample that is malformed.
    loop {
        match iter.next_sample() {
            Ok(Some((timestamp_ms, value))) => {
                if timestamp_ms >= start_ms && timestamp_ms <= end_ms {
                    timestamps.push(timestamp_ms);
                    values.push(value);
                }
            }
            Ok(None) => return Ok(()),
            Err(error) => {
                timestamps.truncate(before.0);
                values.truncate(before.1);
                return Err(error);
            }
        }
    }
}

/// The positions of ascending times within `start_ms..=end_ms`.
fn within(times: &[i64], start_ms: i64, end_ms: i64) -> Range<usize> {
    if times.first() >= Some(&start_ms) && times.last() <= Some(&end_ms) {
        return 0..times.len();
    }
    let end = times.partition_point(|ms| *ms <= end_ms);
    times[..end].partition_point(|ms| *ms < start_ms)..end
}

/// Keeps only the `wanted` ones of the items from `base` on.
fn keep<T>(column: &mut Vec<T>, base: usize, wanted: Range<usize>) {
    column.truncate(base + wanted.end);
    if wanted.start > 0 {
        column.drain(base..base + wanted.start);
    }
}

/// [`decode_into`] for all chunks of floats.
pub fn decode_chunk_into(
    chunk: ChunkView<'_>,
    start_ms: i64,
    end_ms: i64,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    if chunk.encoding == ENCODING_DECIMAL {
        return decimal::decode_into(chunk.data, start_ms, end_ms, timestamps, values);
    }
    if chunk.encoding == ENCODING_XOR2 {
        let samples: Vec<(i64, f64)> = Xor2Iter::new(chunk.data)?.collect::<Result<_, _>>()?;
        let wanted = samples.into_iter().filter(|(time, _)| (start_ms..=end_ms).contains(time));
        for (timestamp_ms, value) in wanted {
            timestamps.push(timestamp_ms);
            values.push(value);
        }
        return Ok(());
    }
    check_floats(chunk.encoding)?;
    decode_into(chunk.data, start_ms, end_ms, timestamps, values)
}

fn check_length(data: &[u8]) -> Result<(), ChunkError> {
    if data.len() > CHUNK_BYTES_MAX {
        return Err(ChunkError::TooLong(data.len()));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
