//! The chunks of Thanos' downsampled blocks (encoding 0xff).
//!
//! Layout, from Thanos' `pkg/compact/downsample/aggr.go`: count, sum, min, max and counter, each as
//! uvarint length, encoding, and that many bytes of an ordinary chunk. Length 0 means that there is
//! no such chunk, and no encoding either.

use proto::varint::{put_uvarint, take_uvarint};

use super::{ChunkError, ChunkIter, HistogramIter, has_histograms};
use crate::series::ChunkView;

/// Thanos' encoding number of downsampled chunks.
pub const ENCODING_AGGREGATES: u8 = 0xff;

/// Aggregates of the raw samples of each window: a sample of each of these chunks stands for a
/// window, and has the time of its last millisecond.
///
/// Native histograms have no `min` and `max`, and their `sum` and `counter` are histograms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aggregates<'a> {
    /// Number of raw samples.
    pub count: Option<ChunkView<'a>>,
    pub sum: Option<ChunkView<'a>>,
    pub min: Option<ChunkView<'a>>,
    pub max: Option<ChunkView<'a>>,
    /// The last of them, plus what earlier resets in this chunk took away. For floats there are two
    /// more samples: the first raw one is in front, and the last raw value follows with the time of
    /// the last window. For histograms granary writes the first raw one, too, and Thanos neither.
    pub counter: Option<ChunkView<'a>>,
}

impl<'a> Aggregates<'a> {
    pub fn of(chunk: ChunkView<'a>) -> Result<Aggregates<'a>, ChunkError> {
        let mut rest = chunk.data;
        Ok(Aggregates {
            count: take_entry(&mut rest, chunk).ok_or(ChunkError::Aggregate("count"))?,
            sum: take_entry(&mut rest, chunk).ok_or(ChunkError::Aggregate("sum"))?,
            min: take_entry(&mut rest, chunk).ok_or(ChunkError::Aggregate("min"))?,
            max: take_entry(&mut rest, chunk).ok_or(ChunkError::Aggregate("max"))?,
            counter: take_entry(&mut rest, chunk).ok_or(ChunkError::Aggregate("counter"))?,
        })
    }

    /// The time of the first sample of [`Aggregates::counter`], if that can be read.
    pub fn first_ms(&self) -> Option<i64> {
        let ChunkView { encoding, data, .. } = self.counter?;
        if has_histograms(encoding) {
            return Some(HistogramIter::new(encoding, data).ok()?.next()?.ok()?.0);
        }
        Some(ChunkIter::new(encoding, data).ok()?.next()?.ok()?.0)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut data = Vec::new();
        for entry in [self.count, self.sum, self.min, self.max, self.counter] {
            put_uvarint(&mut data, entry.map_or(0, |entry| entry.data.len() as u64));
            if let Some(entry) = entry {
                data.push(entry.encoding);
                data.extend_from_slice(entry.data);
            }
        }
        data
    }
}

/// Takes the next entry: `None` if it is cut short, `Some(None)` if there is no such aggregate.
fn take_entry<'a>(rest: &mut &'a [u8], of: ChunkView<'a>) -> Option<Option<ChunkView<'a>>> {
    let length = usize::try_from(take_uvarint(rest)?).ok()?;
    if length == 0 {
        return Some(None);
    }
    let (encoding, bytes) = rest.split_first()?;
    let (data, after) = bytes.split_at_checked(length)?;
    *rest = after;
    Some(Some(ChunkView { encoding: *encoding, data, ..of }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn chunk(data: &[u8]) -> ChunkView<'_> {
        ChunkView { min_ms: 1, max_ms: 9, encoding: ENCODING_AGGREGATES, data }
    }

    #[test]
    fn golden_bytes() {
        // Three bytes of XOR, two of a float histogram, and nothing for the others.
        let data = [3, 1, 7, 8, 9, 2, 3, 5, 6, 0, 0, 0];
        let found = Aggregates::of(chunk(&data)).unwrap();
        let count = ChunkView { encoding: 1, data: &[7, 8, 9], ..chunk(&data) };
        let sum = ChunkView { encoding: 3, data: &[5, 6], ..chunk(&data) };
        let expected =
            Aggregates { count: Some(count), sum: Some(sum), min: None, max: None, counter: None };
        assert_eq!(found, expected);
        assert_eq!(found.encode(), data);
    }

    #[test]
    fn an_aggregate_that_is_cut_short_is_named() {
        for (data, name) in [
            (&[][..], "count"),
            (&[0, 4, 1, 0], "sum"),
            (&[0, 0, 1], "min"),
            (&[0, 0, 0, 0], "counter"),
            (&[0xff; 12], "count"),
        ] {
            assert_eq!(Aggregates::of(chunk(data)), Err(ChunkError::Aggregate(name)), "{data:?}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_split_without_a_panic(data: Vec<u8>) {
            let _ = Aggregates::of(chunk(&data));
        }
    }
}
