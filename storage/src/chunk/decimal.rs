//! Decimal chunks: granary's own encoding of floats, for the packed blocks of `--tsdb.pack`. No
//! other program reads them, so they stay within the cluster; see docs/dev/adr/0067.

mod codec;
mod column;

use super::join::{JOINED_SAMPLES_MAX, decode_run, joinable};
use super::xor::whole;
use super::{ChunkError, join_floats, keep, sample_count, within};
use crate::StorageError;
use crate::series::{Chunk, ENCODING_XOR};

/// The encoding of decimal chunks. It is far from the numbers that Prometheus will use next.
pub const ENCODING_DECIMAL: u8 = 0xfd;
/// Eight hours at 15 seconds. A query for one moment decodes a whole chunk.
const SAMPLES_MAX: usize = 1_920;

/// Which chunks of floats a merge on a node's disk writes as decimal chunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Packing {
    /// None: the result is a standard block.
    #[default]
    Off,
    /// Those that shrink.
    IfSmaller,
    /// All, for tests whose series are too short to shrink.
    Always,
}

/// Joins and packs the XOR chunks among sorted chunks that do not overlap.
pub(crate) fn pack_floats(
    mut chunks: &[Chunk],
    packing: Packing,
) -> Result<Vec<Chunk>, StorageError> {
    let mut all = Vec::new();
    let mut times = Vec::new();
    let mut values = Vec::new();
    while !chunks.is_empty() {
        let count = joinable(chunks, SAMPLES_MAX, usize::MAX);
        let (run, others) = chunks.split_at(count.max(1));
        chunks = others;
        let mut joined = join_floats(run.to_vec())?;
        if packing != Packing::Off && count > 0 && decode_run(run, &mut times, &mut values)? {
            let data = codec::encode(&times, &values);
            let standard_bytes: usize = joined.iter().map(|chunk| chunk.data.len()).sum();
            if packing == Packing::Always || data.len() < standard_bytes {
                joined = vec![chunk_of(&times, ENCODING_DECIMAL, data.into())];
            }
        }
        all.append(&mut joined);
    }
    Ok(all)
}

/// Replaces each decimal chunk by XOR chunks.
pub(crate) fn unpack_floats(chunks: Vec<Chunk>) -> Result<Vec<Chunk>, StorageError> {
    let mut all = Vec::with_capacity(chunks.len());
    let mut times = Vec::new();
    let mut values = Vec::new();
    for chunk in chunks {
        if chunk.encoding != ENCODING_DECIMAL {
            all.push(chunk);
            continue;
        }
        if !decode_run(&[chunk], &mut times, &mut values)? {
            return Err(StorageError::corrupt("a chunk", "its times do not ascend"));
        }
        let pieces = times.chunks(JOINED_SAMPLES_MAX).zip(values.chunks(JOINED_SAMPLES_MAX));
        for (times, values) in pieces {
            all.push(chunk_of(times, ENCODING_XOR, whole::encode(times, values)));
        }
    }
    Ok(all)
}

fn chunk_of(times: &[i64], encoding: u8, data: bytes::Bytes) -> Chunk {
    Chunk { min_ms: times[0], max_ms: times[times.len() - 1], encoding, data }
}

/// [`super::decode_into`] for a decimal chunk.
pub(super) fn decode_into(
    data: &[u8],
    start_ms: i64,
    end_ms: i64,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    let samples = sample_count(data)?;
    let count = usize::from(samples);
    let damaged = ChunkError::Truncated { sample: 0, samples };
    if !(1..=column::NUMBERS_MAX).contains(&count) {
        return Err(damaged);
    }
    let before = (timestamps.len(), values.len());
    timestamps.resize(before.0 + count, 0);
    values.resize(before.1 + count, 0.0);
    let times = &mut timestamps[before.0..];
    let decoded = codec::decode(data, times, &mut values[before.1..]);
    let wanted = decoded.map_or(0..0, |()| within(times, start_ms, end_ms));
    keep(timestamps, before.0, wanted.clone());
    keep(values, before.1, wanted);
    decoded.ok_or(damaged)
}

#[cfg(test)]
mod tests;
