//! The leader decides when a standby takes over. Pure.

use std::collections::BTreeMap;

use journal::planted;

use super::{Servers, Sighting, Sightings};
use crate::state::{ClusterState, Pair, PairChange, PairKey, StoredUntil};

/// A standby takes over when it leads by this much, and by its longest step within that lead.
const TAKEOVER_LEAD_MS: i64 = 10_000;
/// Any lead beyond that step is enough when the elected server is this much overdue.
const OVERDUE_MS: i64 = 20_000;
/// A server's longest pause counts as usual for this long after it has last come close to it.
const PAUSE_AGE_MS_MAX: i64 = 30 * 60_000;
const JITTER_MS: i64 = 1_000;
/// A standby with other series is stored anyway, and a switch would replace the series of both. So
/// it takes over only when the elected server has been down for this long.
const GONE_MS: i64 = 15 * 60_000;
/// After all nodes have restarted, the elected server has this long to show up.
const UNSEEN_MS_MAX: i64 = 30_000;
/// A node that went down may have stored samples this much newer than those that it has reported.
const UNREPORTED_MS: i64 = 5_000;
/// A pair is forgotten after this time without a request.
const IDLE_MS_MAX: i64 = 24 * 60 * 60_000;

/// What the leader knows in one round.
pub(crate) struct Round<'a> {
    pub state: &'a ClusterState,
    pub sightings: &'a Sightings,
    /// The least revision that the nodes with a lease have fenced.
    pub fenced: u64,
    /// Whether every member has a lease, and so has reported all that it has stored.
    pub is_complete: bool,
    pub now_ms: i64,
}

/// What a leader remembers from round to round.
#[derive(Default)]
pub(crate) struct Election {
    /// The time of its first round.
    began_ms: Option<i64>,
    pairs: BTreeMap<PairKey, Race>,
}

#[derive(Default)]
struct Race {
    /// The successive newest samples of each standby: those that are ahead of the elected server,
    /// and the one before.
    leads: BTreeMap<String, Vec<i64>>,
    /// Since when only standbys are known.
    unseen_since_ms: Option<i64>,
    /// By server. Unlike the rest, they outlast a switch.
    pauses: BTreeMap<String, Pauses>,
}

/// A server with few targets pauses for much of each scrape interval.
#[derive(Clone, Copy, Default)]
struct Pauses {
    newest_ms: i64,
    /// The longest pause of the last interval.
    last: Pause,
    /// The longest that has come in two intervals in a row.
    usual: Pause,
}

#[derive(Clone, Copy, Default)]
struct Pause {
    length_ms: i64,
    /// When one of about this length has last ended.
    end_ms: i64,
}

impl Pauses {
    /// A pause that is longer than `interval_ms`, or does not recur within it, is an outage.
    fn note(&mut self, end_ms: i64, interval_ms: i64) {
        let length_ms = end_ms - std::mem::replace(&mut self.newest_ms, end_ms);
        for (pause, age_ms_max) in
            [(&mut self.last, interval_ms), (&mut self.usual, PAUSE_AGE_MS_MAX)]
        {
            if end_ms - pause.end_ms > age_ms_max {
                pause.length_ms = 0;
            }
        }
        if length_ms > interval_ms || length_ms < self.last.length_ms * 3 / 4 {
            return;
        }
        let longer_ms = length_ms.max(self.last.length_ms);
        if self.last.length_ms >= length_ms * 3 / 4 && longer_ms >= self.usual.length_ms * 3 / 4 {
            self.usual = Pause { length_ms: longer_ms.max(self.usual.length_ms), end_ms };
        }
        self.last = Pause { length_ms, end_ms };
    }
}

impl Election {
    pub(crate) fn changes(&mut self, round: &Round<'_>) -> Vec<(PairKey, PairChange)> {
        let began_ms = *self.began_ms.get_or_insert(round.now_ms);
        let mut races = std::mem::take(&mut self.pairs);
        let none = Servers::new();
        let mut changes = Vec::new();
        for (key, pair) in round.state.pairs() {
            let servers = round.sightings.get(key).unwrap_or(&none);
            let heard_ms = servers.values().map(|seen| seen.heard_ms).max().unwrap_or(began_ms);
            let mut race = races.remove(key).unwrap_or_default();
            race.note_pauses(servers);
            let change = if round.now_ms - heard_ms > IDLE_MS_MAX {
                Some(PairChange::Forget)
            } else if let Some(closed_at) = pair.closed_at() {
                race = Race { pauses: race.pauses, ..Race::default() };
                open(pair, servers, round, closed_at)
            } else {
                let successor = race.winner(&pair.current().server, servers, round.now_ms);
                successor
                    .map(|successor| PairChange::Close { switches: pair.switches(), successor })
            };
            self.pairs.insert(key.clone(), race);
            changes.extend(change.map(|change| (key.clone(), change)));
        }
        changes
    }
}

fn open(pair: &Pair, servers: &Servers, round: &Round<'_>, closed_at: u64) -> Option<PairChange> {
    if round.fenced < closed_at {
        return None;
    }
    let unreported_ms = if round.is_complete { 0 } else { UNREPORTED_MS };
    // Owners remember their responses by this time, so each term needs one of its own.
    let least_ms = pair.current().overlap_until_ms.map_or(i64::MIN, |ms| ms + 1);
    let stored = servers.get(&pair.current().server).map(|seen| StoredUntil {
        newest_ms: seen.newest_ms,
        overlap_until_ms: least_ms.max(seen.last_ms + unreported_ms),
    });
    Some(PairChange::Open { switches: pair.switches(), stored, time_ms: round.now_ms })
}

impl Race {
    fn note_pauses(&mut self, servers: &Servers) {
        // While the servers alternate, the stored samples can be half an interval apart.
        let found = servers.values().max_by_key(|seen| seen.interval_rank());
        let interval_ms = 2 * found.map_or(0, |seen| seen.interval_ms) + JITTER_MS;
        self.pauses.retain(|server, _| servers.contains_key(server));
        for (server, seen) in servers {
            self.pauses.entry(server.clone()).or_default().note(seen.newest_ms, interval_ms);
        }
    }

    /// The standby that takes over now. A twin goes before others, and one that has started since
    /// the elected server stopped gives way to one that has the scrapes in between.
    fn winner(&mut self, elected: &str, servers: &Servers, now_ms: i64) -> Option<String> {
        let of_elected = servers.get(elected);
        let elected_ms = of_elected.map(|seen| seen.newest_ms);
        let is_unseen = elected_ms.is_none() && !servers.is_empty();
        self.unseen_since_ms = is_unseen.then(|| self.unseen_since_ms.unwrap_or(now_ms));
        let is_overdue = self.unseen_since_ms.is_some_and(|ms| now_ms - ms >= UNSEEN_MS_MAX);
        let usual_ms = self.pauses.get(elected).map_or(0, |pauses| pauses.usual.length_ms);
        let mut before = std::mem::take(&mut self.leads);
        let mut able = Vec::new();
        let mut has_steady = false;
        for (server, seen) in servers.iter().filter(|(server, _)| *server != elected) {
            let mut lead = before.remove(server).unwrap_or_default();
            lead.push(seen.newest_ms);
            lead.dedup();
            let behind = lead.partition_point(|ms| elected_ms.is_none_or(|elected| *ms <= elected));
            lead.drain(..behind.saturating_sub(1));
            let is_needed = of_elected.is_some_and(|it| {
                is_decisive(it, usual_ms, &lead, now_ms)
                    && (!seen.differs(now_ms) || now_ms - it.heard_ms >= GONE_MS)
            });
            let is_steady = elected_ms.is_some_and(|ms| (lead[0]..seen.newest_ms).contains(&ms))
                && !seen.differs(now_ms)
                && now_ms - seen.heard_ms < OVERDUE_MS;
            has_steady |= is_steady;
            if is_overdue || is_needed {
                able.push((is_steady, !seen.differs(now_ms), seen.newest_ms, server));
            }
            self.leads.insert(server.clone(), lead);
        }
        if planted!("standby-never-takes-over") {
            return None;
        }
        let (is_steady, _, _, server) = able.into_iter().max()?;
        (is_steady || !has_steady).then(|| server.clone())
    }
}

/// A server with few targets advances in long steps, and so leads by one of them half of the time.
/// A new leader has not seen the steps so far, and goes by the next one.
fn is_decisive(elected: &Sighting, usual_ms: i64, lead: &[i64], now_ms: i64) -> bool {
    let steps =
        lead.array_windows().map(|[from_ms, to_ms]| to_ms - elected.newest_ms.max(*from_ms));
    let Some((newest_ms, longest_ms)) = lead.last().zip(steps.max()) else { return false };
    let longest_ms = longest_ms.max(usual_ms);
    let beyond_ms = newest_ms - elected.newest_ms - longest_ms;
    beyond_ms >= TAKEOVER_LEAD_MS
        || beyond_ms > 0 && now_ms - elected.heard_ms - longest_ms >= OVERDUE_MS
}
