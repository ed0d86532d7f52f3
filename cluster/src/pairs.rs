//! Finds the HA pairs among whose servers a node of 0.7 still elects, during a rolling update.
//!
//! Such a node stores one server without its replica label, and a newer one would store it with the
//! label. That server's scrapes would alternate between two series.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::state::PairKey;

/// A pair counts as elected for this long after such a node has last taken one of its requests.
const ELECTED_FOR_MS: i64 = 30_000;

/// By pair, and by the value of the replica label.
pub(crate) type Sightings = BTreeMap<PairKey, BTreeMap<String, Sighting>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// What the node knows beyond the heartbeat.
    pub(crate) news: Sightings,
}

impl PairReport {
    /// This node writes by no term, so no failover has to wait for it.
    pub(crate) fn answering(sightings: &Sightings) -> PairReport {
        let fenced = if sightings.is_empty() { 0 } else { u64::MAX };
        PairReport { fenced, news: Sightings::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == PairReport::default()
    }
}

/// Those of the pairs that are still elected.
pub(crate) fn elected<'s>(all: impl Iterator<Item = &'s Sightings>, now_ms: i64) -> Sightings {
    let recent = all.flatten().filter(|(_, servers)| {
        servers.values().any(|seen| now_ms.saturating_sub(seen.heard_ms) < ELECTED_FOR_MS)
    });
    recent.map(|(key, servers)| (key.clone(), servers.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_elected_until_no_node_has_heard_of_it_for_a_while() {
        let reports = [
            r#"{"news": {"a/eu": {"0": {"heard_ms": 10000, "newest_ms": 1}}}}"#,
            r#"{"news": {"a/eu": {"0": {"heard_ms": 0}}, "b/eu": {"1": {"heard_ms": 20000}}}}"#,
        ];
        let reports = reports.map(|text| serde_json::from_str::<PairReport>(text).unwrap());
        for (now_ms, expected) in [(39_999, &["a", "b"][..]), (40_000, &["b"]), (50_000, &[])] {
            let found = elected(reports.iter().map(|it| &it.news), now_ms);
            assert_eq!(Vec::from_iter(found.keys().map(PairKey::tenant)), expected);
        }
    }
}
