//! I24: count, sum, minimum and maximum of each window of a downsampled series are those of its raw
//! samples, and so is the increase of its counter.

use std::collections::BTreeMap;

use storage::chunk::{Aggregates, decode_chunk_into};
use storage::{Chunk, ChunkView};
use ulid::Ulid;

use crate::violation::Violation;

/// The samples of a whole chunk of floats.
pub fn decode(chunk: ChunkView<'_>) -> Vec<(i64, f64)> {
    let mut times = Vec::new();
    let mut values = Vec::new();
    decode_chunk_into(chunk, i64::MIN, i64::MAX, &mut times, &mut values).expect("a whole chunk");
    times.into_iter().zip(values).collect()
}

/// Checks the chunks of a series against its raw samples, whose values are whole numbers.
pub fn check_aggregates(
    block: Ulid,
    resolution_ms: i64,
    chunks: &[Chunk],
    raw: &BTreeMap<i64, f64>,
) -> Result<(), Violation> {
    let mut windows: BTreeMap<i64, Vec<f64>> = BTreeMap::new();
    for (time_ms, value) in raw {
        windows.entry(time_ms / resolution_ms).or_default().push(*value);
    }
    let expected: [Vec<(i64, f64)>; 4] = std::array::from_fn(|kind| {
        windows.iter().map(|(window, values)| (*window, aggregates_of(values)[kind])).collect()
    });
    let mut found: [Vec<(i64, f64)>; 4] = Default::default();
    let mut counters = Vec::new();
    for chunk in chunks {
        let all = Aggregates::of(chunk.view()).expect("a whole chunk");
        for (found, entry) in found.iter_mut().zip([all.count, all.sum, all.min, all.max]) {
            let samples = entry.into_iter().flat_map(decode);
            found.extend(samples.map(|(time_ms, value)| (time_ms / resolution_ms, value)));
        }
        counters.extend(all.counter.into_iter().flat_map(decode));
    }
    let increases = [increase(counters), increase(raw.clone())];
    if found == expected && increases[0].to_bits() == increases[1].to_bits() {
        return Ok(());
    }
    let text = format!("the windows of {block} differ from its sources; increases {increases:?}");
    Err(Violation::new("I24", text))
}

fn aggregates_of(values: &[f64]) -> [f64; 4] {
    let min = values.iter().copied().fold(f64::MAX, f64::min);
    let max = values.iter().copied().fold(f64::MIN, f64::max);
    [values.len() as f64, values.iter().sum(), min, max]
}

/// As Thanos reads a counter: a second sample of one time is the raw value to go on from.
fn increase(samples: impl IntoIterator<Item = (i64, f64)>) -> f64 {
    let mut total = 0.0;
    let mut last: Option<(i64, f64)> = None;
    for (time_ms, value) in samples {
        if let Some((_, before)) = last.filter(|(last_ms, _)| *last_ms < time_ms) {
            total += if value < before { value } else { value - before };
        }
        last = Some((time_ms, value));
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_goes_on_from_the_last_raw_value_of_a_chunk() {
        let raw = [(1, 5.0), (2, 1.0), (3, 2.0)];
        let with_last = [(1, 5.0), (2, 6.0), (2, 1.0), (3, 2.0)];
        let without = [(1, 5.0), (2, 6.0), (3, 2.0)];
        assert_eq!(
            [increase(raw), increase(with_last), increase(without)].map(|v| v as u8),
            [2, 2, 3]
        );
    }
}
