//! Merges the raw chunks of one series.

use super::writer::CHUNK_SAMPLES_MAX;
use super::{
    ChunkWriter, ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM, Value, for_each_sample, sample_count,
};
use crate::StorageError;
use crate::series::{Chunk, ENCODING_XOR};

/// Prometheus ends a chunk of histograms at about twice this size, however few samples it has.
const SMALL_HISTOGRAM_BYTES_MAX: usize = 512;

/// Returns the samples of `chunks`, each once, in sorted chunks of the encodings 1 to 3 that do not
/// touch. [`Value::cmp_copies`] decides between copies that differ.
pub(crate) fn merge_chunks(mut chunks: Vec<Chunk>) -> Result<Vec<Chunk>, StorageError> {
    chunks.sort_unstable_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    chunks.dedup();
    let mut output = ChunkWriter::default();
    // Only samples that a later chunk may overlap wait here, so a long series is never held whole.
    let mut pending = Vec::new();
    let mut reached_ms = None;
    let mut chunks = chunks.into_iter().peekable();
    while let Some(chunk) = chunks.next() {
        let next = chunks.peek();
        let overlaps = reached_ms >= Some(chunk.min_ms)
            || next.is_some_and(|next| next.min_ms <= chunk.max_ms);
        reached_ms = reached_ms.max(Some(chunk.max_ms));
        let is_joined = is_small(&chunk) && (output.is_open() || next.is_some_and(is_small));
        if !overlaps && !is_joined && may_be_copied(&chunk) {
            output.push_chunk(chunk);
            continue;
        }
        add_samples(&chunk, &mut pending)?;
        let settled = pending.partition_point(|s| next.is_none_or(|next| s.0 < next.min_ms));
        for (time_ms, value) in pending.drain(..settled) {
            output.push(time_ms, &value);
        }
    }
    Ok(output.finish())
}

fn sort_key(chunk: &Chunk) -> (i64, i64, u8, &[u8]) {
    (chunk.min_ms, chunk.max_ms, chunk.encoding, &chunk.data)
}

fn is_small(chunk: &Chunk) -> bool {
    let has_histograms = [ENCODING_HISTOGRAM, ENCODING_FLOAT_HISTOGRAM].contains(&chunk.encoding);
    sample_count(&chunk.data).is_ok_and(|count| usize::from(count) < CHUNK_SAMPLES_MAX / 2)
        && (!has_histograms || chunk.data.len() <= SMALL_HISTOGRAM_BYTES_MAX)
}

/// Thanos cannot read XOR2. Decoding drops an empty chunk, and reports a malformed one.
fn may_be_copied(chunk: &Chunk) -> bool {
    (ENCODING_XOR..=ENCODING_FLOAT_HISTOGRAM).contains(&chunk.encoding)
        && chunk.min_ms <= chunk.max_ms
        && sample_count(&chunk.data).is_ok_and(|count| count > 0)
}

/// Adds the samples of a chunk to `samples`, which stay strictly ascending.
fn add_samples(chunk: &Chunk, samples: &mut Vec<(i64, Value)>) -> Result<(), StorageError> {
    let before = samples.len();
    for_each_sample(chunk, |time_ms, value| samples.push((time_ms, value)))?;
    let Chunk { min_ms, max_ms, .. } = *chunk;
    if let Some((time_ms, _)) = samples[before..].iter().find(|s| s.0 < min_ms || s.0 > max_ms) {
        let reason = format!("it has a sample at {time_ms}, the index says {min_ms} to {max_ms}");
        return Err(StorageError::corrupt("a chunk", reason));
    }
    // This stable sort is fast on runs that are sorted already.
    samples.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| b.1.cmp_copies(&a.1)));
    samples.dedup_by_key(|sample| sample.0);
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests;
