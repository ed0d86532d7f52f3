//! Which server of each HA pair is elected for which sample times. See ADR 0062.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Answer, ClusterState};

pub(super) const PAIRS_VERSION: u32 = 11;
/// Most HA pairs of a cluster. Each heartbeat describes all of them.
pub const PAIRS_MAX: usize = 1_000;
/// Most terms that a pair remembers.
const TERMS_MAX: usize = 8;
/// Nodes keep a standby's samples until the elected server is this far past them.
pub const STANDBY_KEPT_MS: i64 = 60_000;

/// A tenant, and the value of its `ha_cluster_label`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PairKey(String);

impl PairKey {
    /// The name of a tenant has no slash.
    pub fn new(tenant: &str, name: &str) -> PairKey {
        PairKey(format!("{tenant}/{name}"))
    }

    /// The tenant.
    pub fn tenant(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().0
    }

    /// The value of the label.
    pub fn name(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().1
    }
}

/// The sample times for which one server is elected. They end where the next term begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
}

/// The first half of a switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Closing {
    successor: String,
    revision: u64,
}

impl Pair {
    /// The last term.
    pub fn current(&self) -> &PairTerm {
        &self.current
    }

    /// The terms that it remembers, the oldest first.
    pub fn terms(&self) -> impl DoubleEndedIterator<Item = &PairTerm> {
        self.earlier.iter().chain([&self.current])
    }

    /// How often another server has taken over.
    pub fn switches(&self) -> u64 {
        self.switches
    }

    /// The cluster times of the last switches, the latest first.
    pub fn switch_times_ms(&self) -> impl Iterator<Item = i64> {
        self.terms().rev().take(self.switches as usize).map(|term| term.began_ms)
    }

    /// The server that is taking over. Meanwhile, the last term is closed.
    pub fn successor(&self) -> Option<&str> {
        self.closing.as_ref().map(|closing| closing.successor.as_str())
    }

    /// The [revision](ClusterState::pairs_revision) that has closed the last term.
    pub(crate) fn closed_at(&self) -> Option<u64> {
        self.closing.as_ref().map(|closing| closing.revision)
    }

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
    /// Whether all nodes can elect the server of an HA pair.
    pub fn elects_servers(&self) -> bool {
        self.version >= PAIRS_VERSION
    }

    /// All HA pairs that have an elected server, by tenant and name.
    pub fn pairs(&self) -> &BTreeMap<PairKey, Pair> {
        &self.pairs.all
    }

    /// Those of one tenant.
    pub fn pairs_of(&self, tenant: &str) -> impl Iterator<Item = (&PairKey, &Pair)> {
        let later = self.pairs.all.range(PairKey::new(tenant, "")..);
        later.take_while(move |(key, _)| key.tenant() == tenant)
    }

    /// Whether a tenant that may have `pairs_max` pairs can get another one.
    pub fn has_room_for_pair(&self, tenant: &str, pairs_max: usize) -> bool {
        self.pairs.all.len() < PAIRS_MAX && self.pairs_of(tenant).count() < pairs_max
    }

    /// Counts the terms that were closed.
    pub(crate) fn pairs_revision(&self) -> u64 {
        self.pairs.revision
    }

    pub(super) fn change_pair(&mut self, key: &PairKey, change: &PairChange) -> Answer {
        let has_room = matches!(change, PairChange::Begin { pairs_max, .. }
            if self.has_room_for_pair(key.tenant(), *pairs_max));
        let Pairs { revision, all } = &mut self.pairs;
        match (change, all.get_mut(key)) {
            (PairChange::Begin { term, .. }, None) if has_room => {
                let current = term.clone();
                let pair = Pair { current, earlier: Vec::new(), switches: 0, closing: None };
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
mod tests {
    use super::*;

    fn key(tenant: &str, name: &str) -> PairKey {
        PairKey::new(tenant, name)
    }

    fn begin(state: &mut ClusterState, key: &PairKey, server: &str) -> Answer {
        let term = PairTerm { server: server.to_owned(), ..PairTerm::default() };
        state.change_pair(key, &PairChange::Begin { term, pairs_max: 2 })
    }

    /// Applies both entries twice.
    fn switch(state: &mut ClusterState, successor: &str, newest_ms: Option<i64>) {
        let key = key("a", "eu");
        let switches = state.pairs()[&key].switches;
        let stored = newest_ms.map(|ms| StoredUntil { newest_ms: ms, overlap_until_ms: ms + 1 });
        let close = PairChange::Close { switches, successor: successor.to_owned() };
        let open = PairChange::Open { switches, stored, time_ms: 900_000 + switches as i64 };
        for change in [&close, &close, &open, &close, &open] {
            state.change_pair(&key, change);
        }
    }

    fn terms(state: &ClusterState) -> Vec<(&str, i64, Option<i64>)> {
        let terms = state.pairs()[&key("a", "eu")].terms();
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
        assert_eq!(Vec::from_iter(state.pairs_of("a").map(|it| it.0.name())), ["eu", "ns/us"]);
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
