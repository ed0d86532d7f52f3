//! What an operator is told about one HA pair. Pure.

use cluster::Servers;
use cluster::state::Pair;
use serde::{Deserialize, Serialize};

const HOUR_MS: i64 = 60 * 60_000;
/// So many switches in an hour are a problem, here and in the alert. A rollout causes one or two.
const SWITCHES_FREQUENT: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PairState {
    StoredOnce,
    Switching,
    StoredTwice,
    /// Only a standby has some series of a target, so they are stored late or not at all.
    TargetMissing,
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}

/// Times are cluster time.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PairRow {
    pub name: String,
    pub state: PairState,
    pub elected: String,
    /// That of the elected server.
    pub last_request_ms: Option<i64>,
    pub successor: Option<String>,
    pub standbys: Vec<StandbyRow>,
    pub switches: u64,
    pub switches_last_hour: usize,
    pub last_switch_ms: Option<i64>,
    /// Each says what to do.
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StandbyRow {
    pub name: String,
    pub last_request_ms: Option<i64>,
    /// Whether it is no twin of the elected server, so that it is stored too.
    pub differs: bool,
    pub lacking_target: Option<String>,
}

impl PairRow {
    pub(super) fn of(name: &str, pair: &Pair, servers: &Servers, now_ms: i64) -> PairRow {
        let elected = &pair.current().server;
        let standbys = servers.iter().filter(|(server, _)| *server != elected);
        let standbys = Vec::from_iter(standbys.map(|(server, seen)| StandbyRow {
            name: server.clone(),
            last_request_ms: Some(seen.heard_ms).filter(|ms| *ms > 0),
            differs: seen.differs(now_ms),
            lacking_target: seen.lacking_target(now_ms).map(str::to_owned),
        }));
        let state = if pair.successor().is_some() {
            PairState::Switching
        } else if standbys.iter().any(|standby| standby.differs) {
            PairState::StoredTwice
        } else if standbys.iter().any(|standby| standby.lacking_target.is_some()) {
            PairState::TargetMissing
        } else {
            PairState::StoredOnce
        };
        let switches_last_hour = pair.switch_times_ms().filter(|ms| now_ms - ms < HOUR_MS).count();
        let mut problems = Vec::from_iter(standbys.iter().filter_map(|it| it.problem(elected)));
        if switches_last_hour >= SWITCHES_FREQUENT {
            problems.push(format!(
                "it has switched servers at least {switches_last_hour} times in the last hour: \
                 check whether its servers restart, or their remote write falls behind"
            ));
        }
        PairRow {
            name: name.to_owned(),
            state,
            elected: elected.clone(),
            last_request_ms: servers.get(elected).map(|seen| seen.heard_ms).filter(|ms| *ms > 0),
            successor: pair.successor().map(str::to_owned),
            standbys,
            switches: pair.switches(),
            switches_last_hour,
            last_switch_ms: pair.switch_times_ms().next(),
            problems,
        }
    }

    /// Nodes count that by tenant, so it stands for each of its pairs with a standby.
    pub(super) fn note_full_memory(&mut self) {
        if self.standbys.is_empty() {
            return;
        }
        if self.state != PairState::Switching {
            self.state = PairState::StoredTwice;
        }
        let text = "standbys of this tenant are stored too, because their requests do not fit into \
                    memory: raise --receive.standby-bytes-max";
        self.problems.push(text.to_owned());
    }
}

impl StandbyRow {
    fn problem(&self, elected: &str) -> Option<String> {
        let name = &self.name;
        if self.differs {
            return Some(format!(
                "the standby {name:?} is no twin of {elected:?}, so both are stored: check that \
                 both reach the same targets and have the same external labels or, if they are \
                 shards, give them different values of the tenant's ha_cluster_label"
            ));
        }
        let target = self.lacking_target.as_ref()?;
        Some(format!(
            "only the standby {name:?} has some series of the target {target}, so they are \
             stored late or not at all: check why {elected:?} does not scrape them"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW_MS: i64 = 100 * HOUR_MS;

    /// `a` is elected. `minutes` are the ages of the switches, the oldest first.
    fn row_of(minutes: &[i64], successor: Option<&str>, servers: Value) -> PairRow {
        let began = [0].into_iter().chain(minutes.iter().map(|age| NOW_MS - age * 60_000));
        let mut terms =
            Vec::from_iter(began.map(|ms| json!({"server": "a", "from_ms": ms, "began_ms": ms})));
        let pair = json!({
            "current": terms.pop(), "earlier": terms, "switches": minutes.len(),
            "closing": successor.map(|name| json!({"successor": name, "revision": 1})),
        });
        let pair = serde_json::from_value(pair).unwrap();
        PairRow::of("eu", &pair, &serde_json::from_value(servers).unwrap(), NOW_MS)
    }

    #[test]
    fn the_state_and_the_problem_follow_from_the_standbys() {
        let lately = NOW_MS - 1_000;
        for (successor, servers, state, problem) in [
            (None, json!({}), PairState::StoredOnce, ""),
            (Some("b"), json!({"b": {}}), PairState::Switching, ""),
            (None, json!({"b": {"differs_ms": lately}}), PairState::StoredTwice, "no twin"),
            (None, json!({"b": {"differs_ms": NOW_MS - HOUR_MS}}), PairState::StoredOnce, ""),
            (None, json!({"a": {"differs_ms": lately}}), PairState::StoredOnce, ""),
            (None, json!({"b": {"lacking": [lately, "{x}"]}}), PairState::TargetMissing, "{x}"),
        ] {
            let row = row_of(&[], successor, servers);
            assert_eq!((row.state, row.last_switch_ms), (state, None), "{row:?}");
            assert_eq!(row.problems.is_empty(), problem.is_empty(), "{row:?}");
            assert!(row.problems.concat().contains(problem), "{row:?}");
        }
    }

    #[test]
    fn five_switches_in_an_hour_are_a_problem() {
        for (oldest, recent) in [(61, 4), (59, 5)] {
            let row = row_of(&[oldest, 40, 30, 20, 10], None, json!({}));
            assert_eq!((row.switches, row.switches_last_hour), (5, recent));
            assert_eq!(row.last_switch_ms, Some(NOW_MS - 600_000));
            assert_eq!(row.problems.len(), usize::from(recent == 5));
        }
    }

    #[test]
    fn full_memory_doubles_only_pairs_with_a_standby() {
        for (servers, state) in [
            (json!({"a": {}}), PairState::StoredOnce),
            (json!({"a": {}, "b": {}}), PairState::StoredTwice),
        ] {
            let mut row = row_of(&[], None, servers);
            row.note_full_memory();
            assert_eq!(row.state, state);
        }
    }
}
