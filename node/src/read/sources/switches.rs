//! When the standby of an HA pair takes over (a *switch*), nodes store its buffered requests one by
//! one. A read meanwhile may see a series beside its successor, so queries wait briefly, then warn.

use cluster::Servers;
use cluster::state::Pair;

/// Heartbeats take this long to tell all nodes that one of them is still storing those requests.
pub(crate) const NEWS_MS: i64 = 3_000;
/// Then the owners of series have this long to end those that the successor does not continue.
const SWEEP_MS: i64 = 1_000;
/// Upper bound on both the duration of a switch and the age of the samples that it stores.
const REACH_MS: i64 = 10 * 60_000;

/// Reads that begin before the returned time may see only a part of what a switch stores.
pub(crate) fn settles_ms(pair: &Pair, servers: &Servers, now_ms: i64) -> i64 {
    if pair.successor().is_some() {
        return now_ms + NEWS_MS;
    }
    replayed_ms(pair, servers).map_or(0, |ms| ms + SWEEP_MS)
}

/// By when all nodes have stored the buffered requests of the last switch, as far as is known now.
pub(crate) fn replayed_ms(pair: &Pair, servers: &Servers) -> Option<i64> {
    let replaying_ms = servers.get(&pair.current().server).map_or(0, |seen| seen.replaying_ms);
    pair.switch_times_ms().next().map(|began_ms| began_ms.max(replaying_ms) + NEWS_MS)
}

/// Whether a switch of this pair can matter to a read that ends at this time.
pub(crate) fn may_affect(pair: &Pair, end_ms: i64, now_ms: i64) -> bool {
    let began_ms = pair.successor().map(|_| now_ms).or(pair.switch_times_ms().next());
    began_ms.is_some_and(|began_ms| began_ms.min(end_ms) > now_ms - REACH_MS)
}

#[cfg(test)]
mod tests {
    use cluster::Sighting;
    use serde_json::json;

    use super::*;

    const NOW_MS: i64 = 3_600_000;

    fn pair(switches: u64, began_ms: i64, is_closed: bool) -> Pair {
        let current = json!({"server": "a", "from_ms": 0, "began_ms": began_ms});
        let closing = is_closed.then(|| json!({"successor": "b", "revision": 1}));
        let pair =
            json!({"current": current, "earlier": [], "switches": switches, "closing": closing});
        serde_json::from_value(pair).unwrap()
    }

    #[test]
    fn a_switch_lasts_until_no_node_reports_a_replay() {
        for (pair, replaying_ms, expected) in [
            (pair(0, NOW_MS, false), NOW_MS, 0),
            (pair(0, 0, true), 0, NOW_MS + NEWS_MS),
            (pair(1, 50_000, false), 0, 50_000 + NEWS_MS + SWEEP_MS),
            (pair(1, 50_000, false), 70_000, 70_000 + NEWS_MS + SWEEP_MS),
        ] {
            let mut seen = Sighting::default();
            seen.replaying_ms = replaying_ms;
            let servers = Servers::from([("a".to_owned(), seen)]);
            assert_eq!(settles_ms(&pair, &servers, NOW_MS), expected, "{pair:?}");
        }
    }

    #[test]
    fn only_a_recent_switch_affects_only_recent_times() {
        for (pair, end_ms, expected) in [
            (pair(0, NOW_MS, false), NOW_MS, false),
            (pair(0, 0, true), NOW_MS, true),
            (pair(0, 0, true), NOW_MS - REACH_MS, false),
            (pair(1, NOW_MS - 5_000, false), i64::MAX, true),
            (pair(1, NOW_MS - REACH_MS, false), NOW_MS, false),
        ] {
            assert_eq!(may_affect(&pair, end_ms, NOW_MS), expected, "{pair:?} {end_ms}");
        }
    }
}
