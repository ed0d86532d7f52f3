//! Makes long chunks of floats. A chunk costs about 35 bytes beside its samples, and a query more
//! time than dozens of them.

use super::xor::whole;
use super::{decode_chunk_into, sample_count};
use crate::StorageError;
use crate::series::{Chunk, ENCODING_XOR};

/// A query for one moment reads a whole chunk, so they must not grow further.
pub(super) const JOINED_SAMPLES_MAX: usize = 480;
const JOINED_BYTES_MAX: usize = 2 << 10;

/// A series is listed for all the time of a chunk, so a longer gap ends one, unless the samples of
/// the series are about as far apart.
const GAP_MS_MAX: i64 = 5 * 60_000;

/// Joins neighbours among sorted chunks that do not overlap. Others stay as they are.
pub(crate) fn join_floats(chunks: Vec<Chunk>) -> Result<Vec<Chunk>, StorageError> {
    let mut joined = Vec::with_capacity(chunks.len());
    let mut times = Vec::new();
    let mut values = Vec::new();
    let mut rest = chunks.as_slice();
    while !rest.is_empty() {
        let (run, others) =
            rest.split_at(joinable(rest, JOINED_SAMPLES_MAX, JOINED_BYTES_MAX).max(1));
        rest = others;
        let [first, .., last] = run else {
            joined.extend_from_slice(run);
            continue;
        };
        if !decode_run(run, &mut times, &mut values)? {
            joined.extend_from_slice(run);
            continue;
        }
        let data = whole::encode(&times, &values);
        joined.push(Chunk { data, max_ms: last.max_ms, ..*first });
    }
    Ok(joined)
}

/// Replaces the columns by the samples of these chunks. Returns whether there are any, and their
/// times ascend.
pub(super) fn decode_run(
    run: &[Chunk],
    times: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Result<bool, StorageError> {
    times.clear();
    values.clear();
    for chunk in run {
        let before = times.len();
        decode_chunk_into(chunk.view(), chunk.min_ms, chunk.max_ms, times, values)?;
        if times.len() - before != usize::from(sample_count(&chunk.data)?) {
            return Err(StorageError::corrupt("a chunk", "its times are not those in the index"));
        }
    }
    Ok(!times.is_empty() && times.is_sorted_by(|a, b| a < b))
}

/// How many of the first chunks fit into one.
pub(super) fn joinable(chunks: &[Chunk], samples_max: usize, bytes_max: usize) -> usize {
    let mut samples = 0;
    let mut bytes = 0;
    let mut reach_ms = i64::MAX;
    let fitting = chunks.iter().take_while(|chunk| {
        let own = sample_count(&chunk.data).map_or(samples_max + 1, usize::from);
        samples += own;
        bytes += chunk.data.len();
        let follows = chunk.min_ms <= reach_ms;
        let interval_ms = chunk.max_ms.saturating_sub(chunk.min_ms) / own.max(1) as i64;
        reach_ms = chunk.max_ms.saturating_add(GAP_MS_MAX.max(interval_ms.saturating_mul(2)));
        let has_room = samples <= samples_max && bytes <= bytes_max;
        chunk.encoding == ENCODING_XOR && follows && has_room
    });
    fitting.count()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::chunk::{ChunkIter, ENCODING_HISTOGRAM, encode};

    fn chunk(times: Range<i64>, value: fn(i64) -> f64) -> Chunk {
        encode(times.map(|ms| (ms, value(ms)))).unwrap().unwrap()
    }

    fn spans(chunks: &[Chunk]) -> Vec<Range<i64>> {
        chunks.iter().map(|chunk| chunk.min_ms..chunk.max_ms + 1).collect()
    }

    fn samples(chunks: &[Chunk]) -> Vec<(i64, f64)> {
        let each = chunks.iter().flat_map(|chunk| ChunkIter::new(1, &chunk.data).unwrap());
        each.map(Result::unwrap).collect()
    }

    #[test]
    fn chunks_grow_to_the_limit_on_samples_or_on_bytes_and_keep_their_samples() {
        let counter: fn(i64) -> f64 = |ms| ms as f64;
        let noise: fn(i64) -> f64 = |ms| (ms as f64).sin();
        for (value, expected) in
            [(counter, vec![0..480, 480..600]), (noise, vec![0..240, 240..480, 480..600])]
        {
            let chunks: Vec<_> = (0..5).map(|n| chunk(n * 120..(n + 1) * 120, value)).collect();
            let joined = join_floats(chunks.clone()).unwrap();
            assert_eq!((spans(&joined), samples(&joined)), (expected, samples(&chunks)));
            assert_eq!(join_floats(joined.clone()).unwrap(), joined);
        }
    }

    #[test]
    fn a_gap_ends_a_chunk_but_a_long_interval_does_not() {
        let hours = |all: Range<i64>| encode(all.map(|n| (n * 3_600_000, 1.0))).unwrap().unwrap();
        let joined = join_floats(vec![hours(0..9), hours(9..20), hours(24..30)]).unwrap();
        assert_eq!(spans(&joined), spans(&[hours(0..20), hours(24..30)]));
    }

    #[test]
    fn a_histogram_stays_between_its_neighbours() {
        let mut chunks: Vec<_> = (0..4).map(|n| chunk(n..n + 1, |_| 1.0)).collect();
        chunks[1].encoding = ENCODING_HISTOGRAM;
        assert_eq!(spans(&join_floats(chunks).unwrap()), [0..1, 1..2, 2..4]);
    }

    #[test]
    fn a_sample_outside_of_its_chunks_times_is_an_error() {
        let chunks = vec![Chunk { max_ms: 5, ..chunk(0..9, |_| 1.0) }, chunk(7..9, |_| 1.0)];
        assert!(join_floats(chunks).unwrap_err().to_string().contains("not those in the index"));
    }
}
