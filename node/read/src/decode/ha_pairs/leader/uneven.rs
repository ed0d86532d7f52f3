//! The rule for an exporter that sets the timestamps, as cAdvisor does. They do not show the
//! scrapes, so no server leads: any server's recent value counts.

use super::super::scrapes::Scrape;
use super::super::{DEFAULT_INTERVAL_MS, DISTANCES_MIN, Server, gap_ms};
use super::{Ranking, Seen, patience_ms};

/// So many distances show whether a group is uneven.
const DISTANCES_MAX: usize = 16;
/// A busy server can begin a scrape this late.
const LATE_SCRAPE_MS: i64 = 300;

impl Ranking<'_> {
    pub(super) fn is_uneven(&self) -> bool {
        let shard = self.servers[0].server.shard;
        let is_twin = |it: Server| it.is_labeled() && !it.is_receiver && it.shard == shard;
        self.servers.iter().all(|it| is_twin(it.server))
            && self.servers.iter().any(|it| are_uneven(it.scrapes, self.step.history_ms()))
    }

    pub(super) fn shows_uneven(&self, seen: &[Seen<'_>]) -> bool {
        let mut having = seen.iter().filter(|it| it.has_value());
        having.clone().count() == self.servers.len() || having.any(|it| self.is_recent(it, seen))
    }

    /// Another server's stale marker may be from a failed scrape. It counts only if this server had
    /// stopped, and has missed the last values.
    fn is_recent(&self, own: &Seen<'_>, seen: &[Seen<'_>]) -> bool {
        let interval_ms = own.interval_among(seen).unwrap_or(DEFAULT_INTERVAL_MS);
        let overdue_ms = own.last_ms().saturating_add(gap_ms(interval_ms));
        let has_ended = seen.iter().filter(|it| !it.has_value()).any(|marked| {
            marked.copy.within(overdue_ms, marked.last_ms()).len() > 1
                && !self.ranked(own).scraped_between(overdue_ms, marked.last_ms())
        });
        self.step.now_ms - own.last_ms() < patience_ms(interval_ms) && !has_ended
    }
}

/// Whether most of the latest distances are no multiple of their median.
fn are_uneven(scrapes: &[Scrape], from_ms: i64) -> bool {
    let known = scrapes.iter().rev().filter_map(|it| Some(it.time_ms - it.previous_ms(from_ms)?));
    let mut latest = [0; DISTANCES_MAX];
    let count = latest.iter_mut().zip(known).map(|(it, ms)| *it = ms).count();
    let latest = &mut latest[..count];
    latest.sort_unstable();
    let Some(median_ms) = latest.get(count / 2).map(|ms| (*ms).max(1)) else { return false };
    let jitter_ms = LATE_SCRAPE_MS.min(median_ms / 10);
    let odd = latest.iter().filter(|ms| (*ms + jitter_ms) % median_ms > 2 * jitter_ms).count();
    odd > DISTANCES_MIN && 2 * odd > count
}
