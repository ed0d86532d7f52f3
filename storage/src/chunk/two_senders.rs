//! Recognizes counters that two senders write with identical labels, as a pair of vmagents does.
//!
//! They scrape milliseconds apart, and the later timestamp sometimes has the older value. Neither
//! queries nor downsampling may count that as a reset.

/// Samples of one scrape are less than this apart, unless the target is slow.
pub const DISTANCE_MS_MAX: i64 = 1_000;
/// The same for a slow target. It is below the usual scrape intervals, even with jitter.
const SLOW_DISTANCE_MS_MAX: i64 = 4_000;
/// Samples of one scrape are this many times closer than those of two.
const CLOSENESS: i64 = 4;

/// Whether sample `at` is much closer to the previous one than scrapes are to each other.
pub fn repeats_scrape(times_ms: &[i64], at: usize) -> bool {
    // With three senders, one distance on a side may be short. At the edge of the samples it may
    // be the only one.
    let is_inside = at >= 3 && at + 2 < times_ms.len();
    let intervals_ms = intervals_around(times_ms, at);
    is_close(times_ms, at, if is_inside { intervals_ms.min() } else { intervals_ms.max() })
}

/// Whether a counter falls at sample `at` by too little to have started again in so short a time.
#[inline]
pub fn is_false_reset(times_ms: &[i64], at: usize, before: f64, value: f64) -> bool {
    value < before
        && at > 0
        && match distance_ms(times_ms, at) < DISTANCE_MS_MAX {
            true => value >= before * 0.5 && repeats_scrape(times_ms, at),
            false => value >= before * 0.99 && is_among_repeats(times_ms, at),
        }
}

/// Whether sample `at` repeats its scrape, and an adjacent scrape is repeated quickly or after the
/// same time. One sender can be irregular, or resume after a gap.
fn is_among_repeats(times_ms: &[i64], at: usize) -> bool {
    let own_ms = distance_ms(times_ms, at);
    let repeats = |at| is_close(times_ms, at, intervals_around(times_ms, at).min());
    let adjacent = [-2, 2].into_iter().filter_map(|by| at.checked_add_signed(by));
    let mut others_ms = adjacent
        .filter(|at| *at < times_ms.len() && repeats(*at))
        .map(|at| distance_ms(times_ms, at));
    own_ms < SLOW_DISTANCE_MS_MAX
        && repeats(at)
        && others_ms.any(|ms| ms < DISTANCE_MS_MAX || (ms - own_ms).abs() <= own_ms / 50)
}

/// The longer of the two distances before that of sample `at`, and of the two after it.
fn intervals_around(times_ms: &[i64], at: usize) -> impl Iterator<Item = i64> {
    let sides = [at.saturating_sub(2).max(1)..at, at + 1..times_ms.len().min(at + 3)];
    sides.into_iter().filter_map(|side| side.map(|at| distance_ms(times_ms, at)).max())
}

fn is_close(times_ms: &[i64], at: usize, interval_ms: Option<i64>) -> bool {
    at > 0 && interval_ms.is_some_and(|ms| distance_ms(times_ms, at) <= ms / CLOSENESS)
}

fn distance_ms(times_ms: &[i64], at: usize) -> i64 {
    times_ms[at].saturating_sub(times_ms[at - 1])
}
