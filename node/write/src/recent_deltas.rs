//! Remembers the OTLP deltas that this node has received lately.
//!
//! A sample is identified by series and millisecond, and of two values the greater one stays. So if
//! two requests bring different deltas for one millisecond, the node stores their sum, which
//! replaces the first. A delta that was forgotten or went to another node is an ordinary conflict.

use parking_lot::Mutex;
use proto::{KeyedMap, SeriesId};

/// Deltas in one generation. Two generations take about 9 MB.
const GENERATION_DELTAS_MAX: usize = 114_000;
/// Most deltas that are remembered for one series and millisecond.
const PARTS_MAX: usize = 64;

/// The identity of a point, which its retries share, and its value.
type Part = (u64, f64);
/// A hash of series, millisecond and the number of the part.
type Key = (u64, u64);

#[derive(Default)]
pub struct RecentDeltas(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    current: KeyedMap<Key, Part>,
    previous: KeyedMap<Key, Part>,
    /// Buffers for the parts of one millisecond.
    sent: Vec<Part>,
    all: Vec<Part>,
}

fn key_of(series: SeriesId, time_ms: i64, number: usize) -> Key {
    ((series.0 >> 64) as u64 ^ number as u64, series.0 as u64 ^ time_ms.cast_unsigned())
}

impl RecentDeltas {
    /// Records the deltas that a request has for one series and millisecond. If earlier requests
    /// had others, returns the sum of all.
    pub fn total(
        &self,
        series: SeriesId,
        time_ms: i64,
        parts: impl Iterator<Item = Part>,
    ) -> Option<f64> {
        let Generations { current, previous, sent, all } = &mut *self.0.lock();
        sent.clear();
        sent.extend(parts.take(PARTS_MAX + 1));
        // A sum with a negative delta may be too small to replace the stored value.
        if sent.iter().any(|(_, value)| value.is_sign_negative() || value.is_nan()) {
            return None;
        }
        let is_current = current.contains_key(&key_of(series, time_ms, 0));
        let known = if is_current { &*current } else { &*previous };
        all.clear();
        all.extend((0..).map_while(|number| known.get(&key_of(series, time_ms, number))));
        // Equal parts of a request are separate measurements, so each repeats only one known part.
        for part in sent.iter() {
            if let Some(at) = all.iter().position(|(identity, _)| *identity == part.0) {
                all.swap_remove(at);
            }
        }
        let has_others = !all.is_empty();
        all.extend_from_slice(sent);
        if all.len() > PARTS_MAX {
            return None;
        }
        if current.len() + all.len() > GENERATION_DELTAS_MAX {
            std::mem::swap(current, previous);
            current.clear();
        }
        // In a fixed order, so that a retry gives the same bits.
        all.sort_unstable_by_key(|(_, value)| value.to_bits());
        for (number, part) in all.iter().enumerate() {
            current.insert(key_of(series, time_ms, number), *part);
        }
        has_others.then(|| all.iter().map(|(_, value)| value).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERIES: SeriesId = SeriesId(1 << 100);

    #[test]
    fn new_deltas_of_a_millisecond_are_added_and_retries_are_not() {
        let recent = RecentDeltas::default();
        for (time_ms, parts, total) in [
            (5, &[(1, 60.0)][..], None),
            (5, &[(1, 60.0)], None),
            (6, &[(2, 25.0)], None),
            (5, &[(2, 25.0)], Some(85.0)),
            (5, &[(1, 60.0)], Some(85.0)),
            (5, &[(1, 60.0), (2, 25.0)], None),
            (5, &[(2, 25.0), (2, 25.0)], Some(110.0)),
            (5, &[(3, -1.0)], None),
            (5, &[(2, 25.0)], Some(110.0)),
        ] {
            assert_eq!(recent.total(SERIES, time_ms, parts.iter().copied()), total, "{parts:?}");
        }
    }

    #[test]
    fn a_delta_is_remembered_for_one_generation_and_forgotten_after_two() {
        for (others, total) in
            [(GENERATION_DELTAS_MAX, Some(3.0)), (2 * GENERATION_DELTAS_MAX, None)]
        {
            let recent = RecentDeltas::default();
            for time_ms in 0..=others as i64 {
                recent.total(SERIES, time_ms, [(1, 1.0)].into_iter());
            }
            assert_eq!(recent.total(SERIES, 0, [(2, 2.0)].into_iter()), total);
        }
    }
}
