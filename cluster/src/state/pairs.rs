//! The terms for which 0.6 and 0.7 have elected the servers of HA pairs. Their Raft logs, snapshots
//! and backups have them, and queries need to know when they ended. See ADR 0062.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::flags::FLAGS_VERSION;
use super::{Answer, ClusterState};

pub(super) const PAIRS_VERSION: u32 = 11;
const PAIRS_MAX: usize = 1_000;
/// Most terms that a pair remembers.
const TERMS_MAX: usize = 8;
/// A term begins this long before the newest sample of the last one.
const STANDBY_KEPT_MS: i64 = 60_000;

/// A tenant, and the value of its `ha_cluster_label`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PairKey(String);

impl PairKey {
    /// The name of a tenant has no slash.
    pub fn tenant(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().0
    }
}

/// The sample times for which one server is elected. They end where the next term begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairTerm {
    /// The value of the server's replica label.
    pub server: String,
    /// The first sample time.
    pub from_ms: i64,
    /// Earlier servers may have stored samples up to this time.
    pub overlap_until_ms: Option<i64>,
    /// Cluster time of the election.
    pub began_ms: i64,
}

/// The servers of a tenant that have the same `ha_cluster_label`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    current: PairTerm,
    /// The oldest first.
    earlier: Vec<PairTerm>,
    switches: u64,
    closing: Option<Closing>,
    /// When the last node that could elect was updated, in cluster time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ended_ms: Option<i64>,
}

/// The first half of a switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Closing {
    successor: String,
    revision: u64,
}

impl Pair {
    fn open(&mut self, stored: Option<StoredUntil>, time_ms: i64) {
        let Some(Closing { successor, .. }) = self.closing.take() else { return };
        let mut next = PairTerm { server: successor, began_ms: time_ms, ..PairTerm::default() };
        match stored {
            Some(StoredUntil { newest_ms, overlap_until_ms }) => {
                next.from_ms = self.current.from_ms.max(newest_ms - STANDBY_KEPT_MS);
                next.overlap_until_ms = self.current.overlap_until_ms.max(Some(overlap_until_ms));
                self.earlier.push(std::mem::replace(&mut self.current, next));
                self.earlier.drain(..self.earlier.len().saturating_sub(TERMS_MAX - 1));
            }
            // Samples before the first term keep their replica label, so they mix with nothing.
            None => {
                self.current = PairTerm { from_ms: time_ms, ..next };
                self.earlier.clear();
            }
        }
        self.switches += 1;
    }
}

/// How far the server of a closed term has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredUntil {
    pub newest_ms: i64,
    /// No sample of it is later. Unlike `newest_ms`, this may be in the future.
    pub overlap_until_ms: i64,
}

/// A change of one pair. Each may be applied twice without harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PairChange {
    /// Elects the first server, unless the tenant has `pairs_max` pairs.
    Begin {
        term: PairTerm,
        pairs_max: usize,
    },
    /// Closes the term that began with this number of switches.
    Close {
        switches: u64,
        successor: String,
    },
    /// Opens the successor's term. `stored` is `None` if no node remembers the last server.
    Open {
        switches: u64,
        stored: Option<StoredUntil>,
        time_ms: i64,
    },
    Forget,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Pairs {
    revision: u64,
    all: BTreeMap<PairKey, Pair>,
}

impl Pairs {
    pub(super) fn is_empty(&self) -> bool {
        *self == Pairs::default()
    }

    /// A switch that is under way belongs to the nodes of this cluster.
    pub(super) fn backup(&self) -> BTreeMap<PairKey, Pair> {
        let all = self.all.iter();
        all.map(|(key, pair)| (key.clone(), Pair { closing: None, ..pair.clone() })).collect()
    }

    /// Forgets the pairs that a tenant had at a time.
    pub(super) fn forget_tenant(&mut self, tenant: &str, time_ms: i64) {
        self.all.retain(|key, pair| key.tenant() != tenant || pair.current.began_ms > time_ms);
    }

    /// Of two states of a pair, the one with the later election counts.
    pub(super) fn restore(&mut self, key: &PairKey, saved: &Pair) {
        let is_later = match self.all.get(key) {
            Some(own) => own.current.began_ms < saved.current.began_ms,
            None => self.all.len() < PAIRS_MAX,
        };
        if is_later {
            self.all.insert(key.clone(), saved.clone());
        }
    }
}

impl ClusterState {
    /// For each tenant whose samples without a replica label may come from several servers, the
    /// time up to which they may.
    pub fn elected_until_ms(&self) -> BTreeMap<&str, i64> {
        let mut all = BTreeMap::new();
        for (key, pair) in &self.pairs.all {
            let until_ms = all.entry(key.tenant()).or_insert(i64::MIN);
            *until_ms = pair.ended_ms.unwrap_or(i64::MAX).max(*until_ms);
        }
        all
    }

    /// Whether some nodes may still run a release that elects.
    pub(crate) fn may_elect(&self) -> bool {
        self.version < FLAGS_VERSION
    }

    /// Whether some terms are open although no node can elect any more.
    pub(crate) fn has_terms_to_end(&self) -> bool {
        !self.may_elect() && self.pairs.all.values().any(|it| it.ended_ms.is_none())
    }

    pub(super) fn end_terms(&mut self, time_ms: i64) {
        self.pairs.all.values_mut().for_each(|pair| _ = pair.ended_ms.get_or_insert(time_ms));
    }

    fn has_room_for_pair(&self, tenant: &str, pairs_max: usize) -> bool {
        let own = self.pairs.all.keys().filter(|key| key.tenant() == tenant);
        self.pairs.all.len() < PAIRS_MAX && own.count() < pairs_max
    }

    pub(super) fn change_pair(&mut self, key: &PairKey, change: &PairChange) -> Answer {
        let has_room = matches!(change, PairChange::Begin { pairs_max, .. }
            if self.has_room_for_pair(key.tenant(), *pairs_max));
        let Pairs { revision, all } = &mut self.pairs;
        match (change, all.get_mut(key)) {
            (PairChange::Begin { term, .. }, None) if has_room => {
                let current = term.clone();
                let earlier = Vec::new();
                let pair = Pair { current, earlier, switches: 0, closing: None, ended_ms: None };
                all.insert(key.clone(), pair);
            }
            (PairChange::Begin { .. }, None) => {
                return Answer::Refused("there is no room for another HA pair".to_owned());
            }
            (PairChange::Close { switches, successor }, Some(pair))
                if pair.switches == *switches && pair.closing.is_none() =>
            {
                *revision += 1;
                pair.closing = Some(Closing { successor: successor.clone(), revision: *revision });
            }
            (PairChange::Open { switches, stored, time_ms }, Some(pair))
                if pair.switches == *switches =>
            {
                pair.open(*stored, *time_ms);
            }
            (PairChange::Forget, _) => _ = all.remove(key),
            (PairChange::Begin { .. } | PairChange::Close { .. } | PairChange::Open { .. }, _) => {}
        }
        Answer::Done
    }

    pub(super) fn forget_pairs_of_deleted_tenants(&mut self) {
        let mut all = std::mem::take(&mut self.pairs.all);
        all.retain(|key, _| !self.is_deleting(key.tenant()));
        self.pairs.all = all;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn key(tenant: &str, name: &str) -> PairKey {
        PairKey(format!("{tenant}/{name}"))
    }

    pub(crate) fn begin(state: &mut ClusterState, key: &PairKey, server: &str) -> Answer {
        let term = PairTerm { server: server.to_owned(), ..PairTerm::default() };
        state.change_pair(key, &PairChange::Begin { term, pairs_max: 2 })
    }

    /// Applies both entries twice.
    fn switch(state: &mut ClusterState, successor: &str, newest_ms: Option<i64>) {
        let key = key("a", "eu");
        let switches = state.pairs.all[&key].switches;
        let stored = newest_ms.map(|ms| StoredUntil { newest_ms: ms, overlap_until_ms: ms + 1 });
        let close = PairChange::Close { switches, successor: successor.to_owned() };
        let open = PairChange::Open { switches, stored, time_ms: 900_000 + switches as i64 };
        for change in [&close, &close, &open, &close, &open] {
            state.change_pair(&key, change);
        }
    }

    fn terms(state: &ClusterState) -> Vec<(&str, i64, Option<i64>)> {
        let pair = &state.pairs.all[&key("a", "eu")];
        let terms = pair.earlier.iter().chain([&pair.current]);
        terms.map(|term| (term.server.as_str(), term.from_ms, term.overlap_until_ms)).collect()
    }

    #[test]
    fn the_first_server_wins_and_each_tenant_has_its_own_limit() {
        let mut state = ClusterState::default();
        for (tenant, name, server, is_done) in [
            ("a", "eu", "0", true),
            ("a", "eu", "1", true),
            ("a", "ns/us", "0", true),
            ("a", "ap", "0", false),
            ("a-b", "ap", "0", true),
            ("ab", "ap", "0", true),
        ] {
            assert_eq!(begin(&mut state, &key(tenant, name), server) == Answer::Done, is_done);
        }
        assert_eq!(terms(&state), [("0", 0, None)]);
    }

    #[test]
    fn terms_end_once_when_all_nodes_are_updated_and_a_backup_keeps_that_time() {
        let mut state = ClusterState { version: PAIRS_VERSION, ..ClusterState::default() };
        begin(&mut state, &key("a", "eu"), "0");
        assert!(!state.has_terms_to_end());
        state.version = FLAGS_VERSION;
        assert!(state.has_terms_to_end() && state.elected_until_ms()["a"] == i64::MAX);
        [5, 9].into_iter().for_each(|time_ms| state.end_terms(time_ms));
        let mut restored = ClusterState { version: FLAGS_VERSION, ..ClusterState::default() };
        state.backup().pairs.iter().for_each(|(key, pair)| restored.pairs.restore(key, pair));
        assert!(!restored.has_terms_to_end() && restored.elected_until_ms()["a"] == 5);
    }

    #[test]
    fn terms_never_go_back_and_old_ones_are_forgotten() {
        let mut state = ClusterState::default();
        begin(&mut state, &key("a", "eu"), "0");
        switch(&mut state, "1", Some(100_000));
        switch(&mut state, "0", Some(90_000));
        let expected = [("0", 0, None), ("1", 40_000, Some(100_001)), ("0", 40_000, Some(100_001))];
        assert_eq!(terms(&state), expected);
        (0..20).for_each(|_| switch(&mut state, "1", Some(200_000)));
        assert_eq!(terms(&state).len(), TERMS_MAX);
        switch(&mut state, "0", None);
        assert_eq!(terms(&state), [("0", 900_022, None)]);
    }

    #[test]
    fn a_restore_keeps_the_later_election() {
        let mut old = ClusterState::default();
        begin(&mut old, &key("a", "eu"), "0");
        let mut new = old.clone();
        switch(&mut new, "1", Some(100_000));
        for (mut state, saved) in
            [(ClusterState::default(), &new), (old.clone(), &new), (new.clone(), &old)]
        {
            saved.backup().pairs.iter().for_each(|(key, pair)| state.pairs.restore(key, pair));
            assert_eq!(terms(&state), terms(&new));
        }
    }
}
