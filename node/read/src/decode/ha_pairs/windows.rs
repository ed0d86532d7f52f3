//! Compares the downsampled counters of two servers.
//!
//! A window does not show when its server was down. An outage at its end leaves an outdated value,
//! and a reset during an outage loses an increase. Both make the value too low. So near a gap, we
//! use the server whose counter has risen more since the last window that both have in full.

use super::ServerCursor;

/// How many values of each server [`common_base`] searches backwards.
pub(crate) const SOUGHT_MAX: usize = 12;

/// Whether both values belong to the same window, and neither server missed a scrape in it.
fn are_full(both: [ServerCursor<'_>; 2]) -> bool {
    let count = |it: ServerCursor<'_>| it.samples.count(it.at);
    let near = both.into_iter().chain(both.into_iter().filter_map(ServerCursor::previous));
    // Allow one sample less, because the scrape interval need not divide the window.
    let count_min = near.map(count).fold(0.0, f64::max) - 1.0;
    both[0].time_ms() == both[1].time_ms() && both.into_iter().all(|it| count(it) >= count_min)
}

/// Counts the values from `own` on that need no switch of server: both servers have the value's
/// window and the next one in full.
pub(super) fn calm_run(own: ServerCursor<'_>, other: ServerCursor<'_>, most: usize) -> usize {
    if !are_full([own, other]) {
        return 0;
    }
    let [own_counts, counts] = [own, other].map(|it| it.samples.counts.get(it.at..).unwrap_or(&[]));
    let [own_times, times] = [own, other].map(|it| &it.samples.timestamps[it.at..]);
    let resolutions_ms = &own.samples.resolutions_ms[own.at..];
    let times = own_times.array_windows().zip(&times[1..]).zip(resolutions_ms);
    let counts = own_counts.array_windows().zip(counts.array_windows());
    let calm = times.zip(counts).take(most).take_while(|it| {
        let ((([time_ms, next_ms], other_ms), resolution_ms), ([a, next_a], [b, next_b])) = *it;
        let least = if next_a < next_b { next_a } else { next_b };
        next_ms == other_ms
            && next_ms.wrapping_sub(*time_ms) == *resolution_ms
            && [a, b, next_a, next_b].iter().all(|count| *least >= *count - 1.0)
    });
    let length = calm.count();
    own.samples.values[own.at..][..length].iter().take_while(|value| !value.is_nan()).count()
}

/// Searches backwards from `both` for the latest window that both servers have in full.
pub(super) fn common_base(mut both: [ServerCursor<'_>; 2]) -> Option<[ServerCursor<'_>; 2]> {
    for _ in 0..2 * SOUGHT_MAX {
        // Raw samples may contain resets, and only a window with several samples can reveal a gap.
        if both.iter().any(|it| it.samples.resolution_ms(it.at) == 0) {
            return None;
        }
        if are_full(both) {
            return both.iter().all(|it| it.samples.count(it.at) > 1.0).then_some(both);
        }
        let later = usize::from(both[0].time_ms() < both[1].time_ms());
        both[later] = previous_in_run(both[later])?;
    }
    None
}

/// The previous value, or `None` if a whole window is missing or the counter falls. Across such a
/// break, the servers' totals may differ by any amount.
fn previous_in_run(value: ServerCursor<'_>) -> Option<ServerCursor<'_>> {
    let previous = value.previous()?;
    let window_ms = value.samples.resolution_ms(value.at);
    let windows =
        value.time_ms()?.div_euclid(window_ms) - previous.time_ms()?.div_euclid(window_ms);
    (windows <= 1 && previous.number() <= value.number()).then_some(previous)
}

/// Whether the counter has risen more at `other` than at the value after `own`, near a gap.
pub(super) fn has_risen_more<'c>(other: ServerCursor<'c>, own: ServerCursor<'c>) -> bool {
    let next = own.next();
    next.time_ms() == other.time_ms()
        && common_base([own, other]).is_some_and(|[own_base, other_base]| {
            // Always choosing the greater rise would add up the noise of different scrape times.
            let is_calm = own_base.at == own.at && are_full([next, other]);
            !is_calm && other.number() - other_base.number() > next.number() - own_base.number()
        })
}
