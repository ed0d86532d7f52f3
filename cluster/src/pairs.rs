//! What the nodes have seen of the servers of HA pairs. Heartbeats carry it to the leader and back.
//!
//! Each field only grows, so reports merge in any order, and a restart of one node loses nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::state::{ClusterState, PairKey};

pub(crate) mod election;

/// A standby is forgotten after this time without a request.
const STANDBY_AGE_MS_MAX: i64 = 15 * 60_000;
/// A standby is stored too for this long after a check has found that it has other series.
const DIFFERS_FOR_MS: i64 = 10 * 60_000;
/// A target is named for this long after a check has last missed its series.
const TARGET_NAMED_FOR_MS: i64 = 30 * 60_000;

/// What is known about one server. Times are cluster time unless they are those of samples, and 0
/// means never.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Sighting {
    /// Its newest sample, where none counts as later than its arrival.
    pub newest_ms: i64,
    /// Its newest sample, even if that is in the future.
    pub last_ms: i64,
    /// When its last request arrived.
    pub heard_ms: i64,
    /// When a node last had kept requests of it left to store.
    pub replaying_ms: i64,
    /// The shortest scrape interval that its last switch has found in the stored series. A gap in
    /// a series looks like a longer one.
    pub interval_ms: i64,
    /// Where the term before that switch ended.
    pub interval_at_ms: i64,
    /// When checks last found that the elected server lacks many of its series.
    pub differs_ms: i64,
    /// When checks last found that the elected server lacks series of one target, and that target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacking: Option<(i64, String)>,
}

impl Sighting {
    /// Whether it is no twin of the elected server, so that both are stored.
    pub fn differs(&self, now_ms: i64) -> bool {
        self.differs_ms > 0 && now_ms - self.differs_ms < DIFFERS_FOR_MS
    }

    /// A target of which only this server has some series, although it counts as a twin.
    pub fn lacking_target(&self, now_ms: i64) -> Option<&str> {
        let (at_ms, target) = self.lacking.as_ref()?;
        (now_ms - at_ms < TARGET_NAMED_FOR_MS && !self.differs(now_ms)).then_some(target)
    }

    /// Of two intervals, that with the higher rank counts.
    fn interval_rank(&self) -> Option<(i64, i64)> {
        (self.interval_ms > 0).then_some((self.interval_at_ms, -self.interval_ms))
    }

    fn add(&mut self, other: &Sighting) {
        self.newest_ms = self.newest_ms.max(other.newest_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
        self.heard_ms = self.heard_ms.max(other.heard_ms);
        self.replaying_ms = self.replaying_ms.max(other.replaying_ms);
        if other.interval_rank() > self.interval_rank() {
            self.interval_ms = other.interval_ms;
            self.interval_at_ms = other.interval_at_ms;
        }
        self.differs_ms = self.differs_ms.max(other.differs_ms);
        if other.lacking > self.lacking {
            self.lacking.clone_from(&other.lacking);
        }
    }
}

/// The servers of one pair, by the value of their replica label.
pub type Servers = BTreeMap<String, Sighting>;

pub(crate) type Sightings = BTreeMap<PairKey, Servers>;

/// A node's part of its response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PairReport {
    /// None of its writes goes by a state before this revision, and `news` covers all that did.
    pub fenced: u64,
    /// The pairs of which it knows more than the heartbeat.
    pub news: Sightings,
}

impl PairReport {
    pub fn is_empty(&self) -> bool {
        *self == PairReport::default()
    }
}

/// What one node knows.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    pub sightings: Sightings,
    /// The number of writes in flight, by the revision of their state.
    writes: BTreeMap<u64, usize>,
}

impl Watch {
    pub(crate) fn add(&mut self, key: &PairKey, server: &str, seen: &Sighting) {
        let known = self.sightings.get_mut(key).and_then(|servers| servers.get_mut(server));
        match known {
            Some(known) => known.add(seen),
            None => {
                let servers = self.sightings.entry(key.clone()).or_default();
                servers.insert(server.to_owned(), seen.clone());
            }
        }
    }

    pub(crate) fn add_all(&mut self, others: &Sightings) {
        for (key, servers) in others {
            servers.iter().for_each(|(server, seen)| self.add(key, server, seen));
        }
    }

    /// Takes what the leader knows, and says what it does not.
    pub(crate) fn exchange(
        &mut self,
        of_leader: &Sightings,
        state: &ClusterState,
        now_ms: i64,
    ) -> PairReport {
        self.add_all(of_leader);
        self.sightings.retain(|key, servers| {
            let Some(pair) = state.pairs().get(key) else { return false };
            servers.retain(|server, seen| {
                *server == pair.current().server || now_ms - seen.heard_ms < STANDBY_AGE_MS_MAX
            });
            !servers.is_empty()
        });
        let news = self.sightings.iter().filter(|(key, own)| of_leader.get(*key) != Some(own));
        PairReport {
            fenced: self.writes.keys().next().copied().unwrap_or(state.pairs_revision()),
            news: news.map(|(key, servers)| (key.clone(), servers.clone())).collect(),
        }
    }
}

/// A write that goes by the terms of one state. A term that is closed later gets no successor until
/// this is dropped.
#[derive(Debug)]
pub struct PairWrite {
    watch: Arc<Mutex<Watch>>,
    state: Arc<ClusterState>,
}

impl PairWrite {
    /// `state` is read under the lock, so that no report can come in between.
    pub(crate) fn begin(
        watch: &Arc<Mutex<Watch>>,
        state: impl FnOnce() -> Arc<ClusterState>,
    ) -> PairWrite {
        let mut locked = watch.lock();
        let state = state();
        *locked.writes.entry(state.pairs_revision()).or_default() += 1;
        PairWrite { watch: watch.clone(), state }
    }

    /// The state with its terms.
    pub fn state(&self) -> &Arc<ClusterState> {
        &self.state
    }
}

impl Drop for PairWrite {
    fn drop(&mut self) {
        let writes = &mut self.watch.lock().writes;
        writes.entry(self.state.pairs_revision()).and_modify(|count| *count -= 1);
        writes.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests;
