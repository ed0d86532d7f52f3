//! Finds the HA pairs among whose servers a node of 0.7 still elects, during a rolling update.
//!
//! Such a node stores one server without its replica label, and a newer one would store it with the
//! label. That server's scrapes would alternate between two series. Heartbeats and their
//! responses carry what each node knows, so that it outlasts a change of the leader.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::state::{ClusterState, PairKey};

/// A pair counts as elected for this long after such a node has last taken one of its requests.
const ELECTED_FOR_MS: i64 = 30_000;

/// By pair, and by the value of the replica label.
pub(crate) type Sightings = BTreeMap<PairKey, BTreeMap<String, Sighting>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// When the server's last request arrived, in cluster time.
    heard_ms: i64,
}

/// A node's part of its response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PairReport {
    /// A leader of 0.7 finishes a failover only when this has reached its revision on all nodes.
    fenced: u64,
    pub(crate) news: Sightings,
}

impl PairReport {
    /// This node writes by no term, so no failover has to wait for it.
    pub(crate) fn of(known: &Sightings) -> PairReport {
        PairReport { fenced: if known.is_empty() { 0 } else { u64::MAX }, news: known.clone() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == PairReport::default()
    }
}

/// Adds to what a node knows, and forgets the pairs that are no longer elected.
pub(crate) fn update(known: &mut Sightings, news: &Sightings, state: &ClusterState, now_ms: i64) {
    for (key, servers) in news {
        for (server, seen) in servers {
            let own = known.entry(key.clone()).or_default().entry(server.clone()).or_default();
            own.heard_ms = own.heard_ms.max(seen.heard_ms);
        }
    }
    known.retain(|_, servers| {
        state.may_elect() && servers.values().any(|seen| now_ms - seen.heard_ms < ELECTED_FOR_MS)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::VERSION;

    #[test]
    fn a_pair_is_elected_until_its_requests_or_the_older_nodes_are_gone() {
        let reports = [
            r#"{"news": {"a/eu": {"0": {"heard_ms": 10000, "newest_ms": 1}}}}"#,
            r#"{"news": {"a/eu": {"0": {"heard_ms": 0}}, "b/eu": {"1": {"heard_ms": 20000}}}}"#,
        ];
        let reports = reports.map(|text| serde_json::from_str::<PairReport>(text).unwrap());
        for (version, now_ms, expected) in [
            (11, 39_999, &["a", "b"][..]),
            (11, 40_000, &["b"]),
            (11, 50_000, &[]),
            (VERSION, 0, &[]),
        ] {
            let mut state = ClusterState::default();
            state.version = version;
            let mut known = Sightings::new();
            reports.iter().for_each(|report| update(&mut known, &report.news, &state, now_ms));
            assert_eq!(Vec::from_iter(known.keys().map(PairKey::tenant)), expected);
        }
    }
}
