//! Sorts the chunks of a series, and merges those that overlap: a block may have no such chunks.

use crate::StorageError;
use crate::chunk::merge_chunks;
use crate::series::Chunk;

/// Sorts chunks by time and merges those that overlap. Where two copies of a sample differ, the
/// greater value wins. Chunks without overlap are not changed.
pub(super) fn in_order(mut chunks: Vec<Chunk>) -> Result<Vec<Chunk>, StorageError> {
    chunks.sort_by_key(|chunk| (chunk.min_ms, chunk.max_ms));
    if !chunks.windows(2).any(|two| two[1].min_ms <= two[0].max_ms) {
        return Ok(chunks);
    }
    let mut ordered = Vec::with_capacity(chunks.len());
    let mut run: Vec<Chunk> = Vec::new();
    let mut run_max_ms = i64::MIN;
    for chunk in chunks {
        if !run.is_empty() && chunk.min_ms > run_max_ms {
            merge_into(&mut ordered, std::mem::take(&mut run))?;
        }
        run_max_ms = if run.is_empty() { chunk.max_ms } else { run_max_ms.max(chunk.max_ms) };
        run.push(chunk);
    }
    merge_into(&mut ordered, run)?;
    Ok(ordered)
}

/// Merges overlapping chunks, and appends the result.
fn merge_into(ordered: &mut Vec<Chunk>, mut run: Vec<Chunk>) -> Result<(), StorageError> {
    if run.len() == 1 {
        ordered.append(&mut run);
        return Ok(());
    }
    ordered.append(&mut merge_chunks(run)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::{self, ChunkIter};

    fn chunk(samples: &[(i64, f64)]) -> Chunk {
        chunk::encode(samples.iter().copied()).unwrap().unwrap()
    }

    fn samples(chunks: &[Chunk]) -> Vec<(i64, f64)> {
        chunks
            .iter()
            .flat_map(|c| -> Vec<_> { ChunkIter::new(1, &c.data).unwrap().collect() })
            .map(Result::unwrap)
            .collect()
    }

    #[test]
    fn chunks_apart_are_kept_and_sorted() {
        let a = chunk(&[(1, 1.0), (2, 2.0)]);
        let b = chunk(&[(3, 3.0)]);
        assert_eq!(in_order(vec![b.clone(), a.clone()]).unwrap(), vec![a, b]);
    }

    #[test]
    fn overlapping_chunks_are_merged_once() {
        let long: Vec<_> = (0..200).map(|i| (i * 10, i as f64)).collect();
        let late = chunk(&[(5, 0.5), (10, 9.0), (20, 0.25)]);
        let after = chunk(&[(5000, 1.0)]);
        let ordered = in_order(vec![after.clone(), chunk(&long), late]).unwrap();
        assert_eq!(ordered.last(), Some(&after));
        assert!(ordered.windows(2).all(|two| two[0].max_ms < two[1].min_ms));
        let got = samples(&ordered);
        assert_eq!(got.len(), 202);
        assert_eq!(&got[..4], &[(0, 0.0), (5, 0.5), (10, 9.0), (20, 2.0)]);
    }

    #[test]
    fn overlapping_chunks_that_cannot_be_decoded_are_an_error() {
        let mut odd = chunk(&[(1, 1.0), (9, 1.0)]);
        odd.encoding = 2;
        assert!(in_order(vec![odd, chunk(&[(5, 1.0)])]).is_err());
    }
}
