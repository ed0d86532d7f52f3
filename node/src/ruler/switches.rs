//! Tells rules when an HA pair is changing its elected server. The samples that they lack are then
//! in the memory of some node, and arrive later than an alert usually waits. Pure.

use cluster::Servers;
use cluster::state::Pair;

use crate::read::sources::switches::{self, NEWS_MS};

/// A standby without a request for this long is down too.
const DOWN_AFTER_MS: i64 = 20_000;
/// When a server stops, the shards of its queue have got this far apart.
const SPREAD_MS: i64 = 5_000;
/// Two vmagents have the same scrape within this time, so the standby's may be the earlier one.
const OFFSET_MS: i64 = 2_000;

/// Reads that begin before the returned time may lack samples that a switch brings. `due_ms` is the
/// latest time at which a read has lacked one.
pub(super) fn settles_ms(pair: &Pair, servers: &Servers, due_ms: Option<i64>, now_ms: i64) -> i64 {
    if is_ahead(servers, &pair.current().server, due_ms, now_ms) {
        return now_ms + NEWS_MS;
    }
    switches::settles_ms(pair, servers, now_ms)
}

/// Whether the elected server has stopped short of an overdue sample, and a standby goes on.
fn is_ahead(servers: &Servers, elected: &str, due_ms: Option<i64>, now_ms: i64) -> bool {
    let elected_ms = servers.get(elected).map_or(0, |seen| seen.newest_ms);
    let Some(due_ms) = due_ms.filter(|due_ms| *due_ms >= elected_ms - SPREAD_MS) else {
        return false;
    };
    servers.iter().any(|(name, seen)| {
        name != elected
            && seen.newest_ms > elected_ms.min(due_ms - OFFSET_MS)
            && now_ms - seen.heard_ms < DOWN_AFTER_MS
            && !seen.differs(now_ms)
    })
}

#[cfg(test)]
mod tests {
    use cluster::Sighting;

    use super::*;

    fn seen(seconds: i64) -> Sighting {
        let mut seen = Sighting::default();
        seen.newest_ms = seconds * 1_000;
        seen.heard_ms = seen.newest_ms;
        seen
    }

    #[test]
    fn rules_wait_only_for_a_standby_that_has_what_they_lack() {
        // The newest samples of the elected server and the standby, the overdue one, and the time.
        for (elected, standby, due, now, expected) in [
            (100, 110, Some(103), 113, true),
            (100, 110, Some(96), 113, true),
            (100, 110, None, 113, false),
            (111, 112, Some(103), 113, false),
            (100, 99, Some(103), 113, false),
            (100, 99, Some(100), 113, true),
            (100, 90, Some(100), 105, false),
            (100, 101, Some(103), 121, false),
        ] {
            let servers = Servers::from([("a".into(), seen(elected)), ("b".into(), seen(standby))]);
            let found = is_ahead(&servers, "a", due.map(|s| s * 1_000), now * 1_000);
            assert_eq!(found, expected, "{elected} {standby} {due:?} {now}");
        }
    }
}
