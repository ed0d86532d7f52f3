//! Decides whether two shards have copies of a series, or each a part of a total.
//!
//! Shards evaluate a rule at the same times, so any difference there counts. They scrape a target
//! at different times, so a copy only stays near the other shard's neighboring samples.

use std::cmp::Ordering;

use query::Columns;
use storage::ChunkView;
use storage::chunk::{Aggregates, ENCODING_AGGREGATES};

use crate::context::TimeRange;
use crate::decode::samples::decode;

/// Even a gauge of pure noise is hardly ever above its copy for so many samples in a row.
const APART_SAMPLES_MIN: usize = 32;

/// A raw sample, or the mean of a downsampled window. A histogram stands for its count.
#[derive(Clone, Copy)]
pub(super) struct Point {
    ms: i64,
    value: f64,
    is_raw: bool,
}

/// In the order of time, without stale markers. The read of the samples reports damaged chunks.
pub(super) fn points<'c>(
    chunks: impl Iterator<Item = ChunkView<'c>>,
    times: TimeRange,
) -> Vec<Point> {
    let mut all = Vec::new();
    for chunk in chunks.filter(|chunk| chunk.overlaps(times.start_ms, times.end_ms)) {
        if chunk.encoding != ENCODING_AGGREGATES {
            all.extend(raw_points(Some(chunk), times));
        } else if let Ok(parts) = Aggregates::of(chunk) {
            let counts = raw_points(parts.count, times);
            all.extend(raw_points(parts.sum, times).into_iter().filter_map(|sum| {
                let count = counts[counts.binary_search_by_key(&sum.ms, |it| it.ms).ok()?];
                Some(Point { value: sum.value / count.value, is_raw: false, ..sum })
            }));
        }
    }
    all.retain(|point| !point.value.is_nan());
    all.sort_by(|a, b| a.ms.cmp(&b.ms).then(b.value.total_cmp(&a.value)));
    all.dedup_by_key(|point| point.ms);
    all
}

fn raw_points(chunk: Option<ChunkView<'_>>, times: TimeRange) -> Vec<Point> {
    let mut samples = Columns::default();
    if chunk.is_none_or(|chunk| decode(chunk, times, &mut samples).is_err()) {
        return Vec::new();
    }
    Vec::from_iter(samples.timestamps.iter().enumerate().map(|(at, &ms)| {
        let value = samples.histograms.get(at).map_or(samples.values[at], |it| it.count);
        Point { ms, value, is_raw: true }
    }))
}

pub(super) fn agree(one: &[Point], other: &[Point]) -> bool {
    if one.iter().any(|point| contradicts(point, other)) {
        return false;
    }
    let mut sides = Vec::from_iter(one.iter().filter_map(|point| side_of(point, other)));
    if sides.is_empty() {
        sides.extend(other.iter().filter_map(|point| side_of(point, one)));
    }
    if sides.is_empty() {
        // One shard ends before the other begins.
        let ends = [one.last().zip(other.first()), other.last().zip(one.first())];
        return ends.into_iter().flatten().all(|(a, b)| a.ms > b.ms || a.value == b.value);
    }
    let apart_min = APART_SAMPLES_MIN.min(sides.len());
    sides.chunk_by(Ordering::eq).all(|run| run[0].is_eq() || run.len() < apart_min)
}

fn contradicts(point: &Point, other: &[Point]) -> bool {
    let same = other.binary_search_by_key(&point.ms, |it| it.ms).map(|at| other[at]);
    same.is_ok_and(|same| point.is_raw && same.is_raw && point.value != same.value)
}

/// Whether a point is below, among or above its neighbors; `None` outside of their times.
fn side_of(point: &Point, other: &[Point]) -> Option<Ordering> {
    let near = match other.binary_search_by_key(&point.ms, |it| it.ms) {
        Ok(at) => &other[at.saturating_sub(1)..other.len().min(at + 2)],
        Err(at) => other.get(at.checked_sub(1)?..=at)?,
    };
    let mut sides = near.iter().map(|it| point.value.total_cmp(&it.value));
    let first = sides.next()?;
    Some(if sides.all(|side| side == first) { first } else { Ordering::Equal })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a time, with a digit or nothing.
    fn shard(values: &str, is_raw: bool) -> Vec<Point> {
        Vec::from_iter(
            (0..).zip(values.chars()).filter_map(|(ms, it)| {
                Some(Point { ms, value: f64::from(it.to_digit(10)?), is_raw })
            }),
        )
    }

    #[test]
    fn copies_of_a_target_agree_and_parts_of_a_total_do_not() {
        let drifts = "1 ".repeat(10) + &"2 ".repeat(APART_SAMPLES_MIN + 1);
        let steady = " 1".repeat(50);
        for (one, other, is_raw, expected) in [
            ("1111", "1111", true, true),
            ("1", " 1", true, true),
            ("1 3 5 7", " 2 4 6 8", true, true),
            ("7 9 1 3", " 8 0 2 4", true, true),
            ("5 1 9 2 6", " 3 8 4 7", true, true),
            ("1 2 3 5 6", "     4", true, true),
            ("111", "", true, true),
            ("1357", "2468", false, true),
            ("3333", "5555", true, false),
            ("3333", "5555", false, false),
            ("1234", "1244", true, false),
            ("3", " 5", true, false),
            ("3 3 3", " 5 5 5", true, false),
            ("1 2 3 4", " 6 7 8 9", true, false),
            (drifts.as_str(), steady.as_str(), true, false),
        ] {
            let [a, b] = [one, other].map(|values| shard(values, is_raw));
            assert_eq!([agree(&a, &b), agree(&b, &a)], [expected; 2], "{one:?} and {other:?}");
        }
    }
}
