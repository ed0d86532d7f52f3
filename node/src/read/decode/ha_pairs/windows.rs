//! Compares the downsampled counters of two servers.
//!
//! A window does not show where its server was down. If that was at its end, the value is outdated,
//! and if the counter was reset meanwhile, an increase is lost. Both make the value too low. So
//! near a gap, the server is right whose counter has risen more since both had a window in full.

use super::ServerCursor;

/// How many values back such a window is sought.
pub const SOUGHT_MAX: usize = 12;

/// Whether both are values of one window in which no server has missed scrapes.
fn are_full(both: [ServerCursor<'_>; 2]) -> bool {
    let count = |it: ServerCursor<'_>| it.samples.count(it.at);
    let near = both.into_iter().chain(both.into_iter().filter_map(ServerCursor::previous));
    // The scrape interval need not divide the window.
    let count_min = near.map(count).fold(0.0, f64::max) - 1.0;
    both[0].time_ms() == both[1].time_ms() && both.into_iter().all(|it| count(it) >= count_min)
}

/// How many values from these on are followed at once by another window, where both servers have
/// both windows in full. None of them needs a change of server.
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

/// The latest window up to these values that both servers have in full.
pub(super) fn common_base(mut both: [ServerCursor<'_>; 2]) -> Option<[ServerCursor<'_>; 2]> {
    for _ in 0..2 * SOUGHT_MAX {
        // Raw samples may fall. Without a count of several samples, nothing shows a gap.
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

/// The previous value, unless a whole window is missing or the counter falls. The servers' totals
/// may then differ by any amount.
fn previous_in_run(value: ServerCursor<'_>) -> Option<ServerCursor<'_>> {
    let previous = value.previous()?;
    let window_ms = value.samples.resolution_ms(value.at);
    let windows =
        value.time_ms()?.div_euclid(window_ms) - previous.time_ms()?.div_euclid(window_ms);
    (windows <= 1 && previous.number() <= value.number()).then_some(previous)
}

/// Whether `other` is a better value than the one that follows `own`.
pub(super) fn has_risen_more<'c>(other: ServerCursor<'c>, own: ServerCursor<'c>) -> bool {
    let next = own.next();
    next.time_ms() == other.time_ms()
        && common_base([own, other]).is_some_and(|[own_base, other_base]| {
            // Always taking the greater rise would add up the noise of different scrape times.
            let is_calm = own_base.at == own.at && are_full([next, other]);
            !is_calm && other.number() - other_base.number() > next.number() - own_base.number()
        })
}
