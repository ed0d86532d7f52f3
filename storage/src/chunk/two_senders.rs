//! Recognizes counters that two senders write with identical labels, as a pair of vmagents does.
//!
//! They scrape milliseconds apart, and the later timestamp sometimes has the older value. Neither
//! queries nor downsampling may count that as a reset.

/// Samples of one scrape are less than this apart, unless the target is slow.
pub const DISTANCE_MS_MAX: i64 = 1_000;
/// They are this many times closer than those of two scrapes.
const CLOSENESS: i64 = 4;

/// Whether sample `at` is much closer to the previous one than scrapes are to each other.
pub fn repeats_scrape(times_ms: &[i64], at: usize) -> bool {
    let distance_ms = |at: usize| times_ms[at].saturating_sub(times_ms[at - 1]);
    let before = at.saturating_sub(2).max(1)..at;
    let after = at + 1..times_ms.len().min(at + 3);
    // With three senders, one distance on a side may be short. At the edge of the samples it may
    // be the only one.
    let is_inside = before.len() == 2 && after.len() == 2;
    let [before_ms, after_ms] =
        [before, after].map(|side| side.map(distance_ms).max().unwrap_or(0));
    let interval_ms = if is_inside { before_ms.min(after_ms) } else { before_ms.max(after_ms) };
    at > 0 && distance_ms(at) <= interval_ms / CLOSENESS
}

/// Whether a counter falls at sample `at` by too little to have started again in so short a time.
#[inline]
pub fn is_false_reset(times_ms: &[i64], at: usize, before: f64, value: f64) -> bool {
    value < before && at > 0 && {
        let is_quick = times_ms[at].saturating_sub(times_ms[at - 1]) < DISTANCE_MS_MAX;
        let kept_share = if is_quick { 0.5 } else { 0.99 };
        value >= before * kept_share && repeats_scrape(times_ms, at)
    }
}
