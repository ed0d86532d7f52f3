//! Checks Raft (I7) and the tables of hashrings (I8) on all running nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ClusterState, EntryId, Hashring, LogPosition};
use proto::ClusterId;
use xxhash_rust::xxh3::xxh3_64;

use crate::fleet::Fleet;
use crate::host::{Host, Running};
use crate::invariants::i07_raft::{RaftHistory, RaftSeen, Term, check_durable};
use crate::invariants::i08_epochs::{Epochs, TableSeen, check_ack};
use crate::nemesis::Nemesis;
use crate::run::{SharedState, raft_disk};
use crate::violation::Violation;

/// Time between two checks of durable logs, milliseconds.
const LOOK_MS: i64 = 4_000;

/// The last observation of a node.
struct Known {
    start: u64,
    standing: LogPosition,
    state: Arc<ClusterState>,
    state_hash: u64,
    /// Hashes of its entries.
    hashes: BTreeMap<EntryId, u64>,
    seen: RaftSeen,
}

#[derive(Default)]
pub struct RaftWatch {
    /// By host.
    known: BTreeMap<usize, Known>,
    history: RaftHistory,
    epochs: Epochs,
    looked_ms: i64,
    /// The cluster, if it was recovered as another one.
    cluster: Option<ClusterId>,
}

impl RaftWatch {
    /// Checks all nodes if anything changed on one.
    ///
    /// Leaves out hosts with a damaged or old disk until they get an empty one: their nodes may
    /// have forgotten votes and entries. After a recovery only the new cluster counts.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        nemesis: &Nemesis,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        let recovered = nemesis.recovered().map(|recovered| recovered.cluster);
        if self.cluster != recovered {
            *self = RaftWatch { cluster: recovered, ..RaftWatch::default() };
        }
        let mut changed = false;
        for (index, host) in fleet.hosts.iter().enumerate() {
            self.check_acks(index, host)?;
            if nemesis.is_outdated(index, host) {
                check_outdated(host, fleet.now_ms())?;
            }
            let running = host.running().filter(|_| !nemesis.host(index).is_forgetful);
            let is_left = |running: &Running| {
                recovered.is_some() && running.cluster.state().cluster_id != recovered
            };
            match running.filter(|running| !is_left(running)) {
                None => changed |= self.known.remove(&index).is_some(),
                Some(running) => changed |= self.look_at(index, host, &running, shared)?,
            }
        }
        if !changed {
            return Ok(());
        }
        let led = self.history.terms_led();
        let committed = self.history.last_committed();
        let nodes: Vec<&RaftSeen> = self.known.values().map(|known| &known.seen).collect();
        self.history.observe(fleet.now_ms(), &nodes)?;
        shared.checked("I7");
        if self.history.last_committed() > committed {
            self.check_disks(fleet)?;
        }
        if led > 0 && self.history.terms_led() > led {
            shared.sometimes("leader changed");
        }
        Ok(())
    }

    /// Checks the acks of the last tick against what the node knew before that tick.
    fn check_acks(&self, index: usize, host: &Host) -> Result<(), Violation> {
        for acked in host.acked_epochs.take() {
            let rings = self.known.get(&index).map(|known| known.state.hashrings.values());
            let known: Vec<u64> = rings.into_iter().flatten().map(|ring| ring.epoch.0).collect();
            check_ack(&host.name, acked, &known)?;
        }
        Ok(())
    }

    /// Checks that newly committed entries are durable on a majority of voters. Only while all of
    /// them run.
    fn check_disks(&mut self, fleet: &Fleet) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        let newest = self.known.values().map(|known| &known.seen).max_by_key(|seen| seen.committed);
        let Some(newest) = newest.filter(|_| now_ms >= self.looked_ms + LOOK_MS) else {
            return Ok(());
        };
        let mut durable = BTreeMap::new();
        for (index, Known { seen, .. }) in &self.known {
            if newest.voters.contains(&seen.node) && seen.voters == newest.voters {
                durable.insert(seen.node, raft_disk::durable_last(&fleet.hosts[*index]));
            }
        }
        if durable.len() != newest.voters.len() {
            return Ok(());
        }
        self.looked_ms = now_ms;
        check_durable(now_ms, newest.committed, &durable)
    }

    /// Updates the observation of a node. Returns whether anything changed.
    fn look_at(
        &mut self,
        index: usize,
        host: &Host,
        running: &Running,
        shared: &mut SharedState,
    ) -> Result<bool, Violation> {
        let standing = running.cluster.raft_standing();
        if let Some(known) = self.known.get(&index).filter(|known| known.start == running.start)
            && known.standing == standing
            && Arc::ptr_eq(&known.state, &running.cluster.state())
        {
            return Ok(false);
        }
        let before = self.known.remove(&index).filter(|known| known.start == running.start);
        let last = before.as_ref().map(|known| known.standing.last.map(|entry| entry.index));
        if last.is_some_and(|last| position(last) < position(standing.purged)) {
            shared.sometimes("snapshot installed");
        }
        if before.is_none() && index >= shared.founders && running.start == 0 {
            shared.sometimes("node joined");
        }
        let state_before = before.as_ref().map(|known| known.state.clone());
        let known = Known::of(host, running, standing, before);
        if state_before.is_none_or(|state| !Arc::ptr_eq(&state, &known.state)) {
            self.check_tables(&host.name, &known, shared)?;
        }
        self.known.insert(index, known);
        Ok(true)
    }

    fn check_tables(
        &mut self,
        name: &str,
        known: &Known,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        for ring in known.state.hashrings.values().filter(|ring| ring.has_table()) {
            self.epochs.observe(&TableSeen {
                node: name.to_owned(),
                boot: known.start,
                ring: ring.name.clone(),
                epoch: ring.epoch.0,
                table_hash: table_hash(ring),
            })?;
            shared.checked("I8");
        }
        Ok(())
    }
}

impl Known {
    /// Observes a node.
    fn of(host: &Host, running: &Running, standing: LogPosition, before: Option<Known>) -> Known {
        let state = running.cluster.state();
        let same_purged = before.as_ref().filter(|known| known.standing.purged == standing.purged);
        let snapshot = match same_purged {
            Some(known) => known.seen.snapshot,
            None => raft_disk::snapshot(host),
        };
        let same_state = before.as_ref().filter(|known| Arc::ptr_eq(&known.state, &state));
        let state_hash = same_state.map_or_else(|| hash_of(&*state), |known| known.state_hash);
        let outline = running.cluster.raft_outline();
        let old = before.map(|known| known.hashes).unwrap_or_default();
        let hashes = outline.entries.iter().filter_map(|entry| {
            let known = old.get(entry).copied();
            Some((*entry, known.or_else(|| running.cluster.raft_entry_hash(entry.index))?))
        });
        let hashes: BTreeMap<EntryId, u64> = hashes.collect();
        let entries = hashes
            .iter()
            .map(|(entry, hash)| (position(Some(entry.index)), (term_of(entry.term), *hash)))
            .collect();
        let applied = position(standing.applied);
        let last = match standing.last {
            Some(entry) => (term_of(entry.term), position(Some(entry.index))),
            None => ((0, 0), 0),
        };
        let seen = RaftSeen {
            node: running.cluster.node_id().0,
            boot: running.start,
            vote: term_of(standing.vote),
            is_leader: standing.leads,
            last,
            // Applied entries are committed, whatever the node recorded.
            committed: position(standing.committed).max(applied),
            applied,
            purged: position(standing.purged),
            entries,
            state_hash,
            cached: raft_disk::cached(host),
            snapshot,
            lost: state.members.keys().filter(|id| state.is_lost(**id)).map(|id| id.0).collect(),
            voters: match outline.is_joint {
                true => Default::default(),
                false => outline.voters.iter().map(|id| id.0).collect(),
            },
        };
        Known { start: running.start, standing, state, state_hash, hashes, seen }
    }
}

/// Checks that a node on an old copy of its disk has no lease.
fn check_outdated(host: &Host, now_ms: i64) -> Result<(), Violation> {
    let until_ms = host.running().map_or(i64::MIN, |running| running.lease_until_ms());
    if until_ms <= now_ms {
        return Ok(());
    }
    let text =
        format!("{} is on an old copy of its disk and has a lease until {until_ms}", host.name);
    Err(Violation::new("I7", format!("at {now_ms}: {text}")))
}

/// Indexes count from 1 in observations; 0 is before the first entry.
fn position(index: Option<u64>) -> u64 {
    index.map_or(0, |index| index + 1)
}

fn term_of(term: cluster::Term) -> Term {
    (term.0, term.1.0)
}

fn hash_of(value: &impl serde::Serialize) -> u64 {
    xxh3_64(&serde_json::to_vec(value).expect("the product encodes it the same way"))
}

/// Hash over everything that an epoch of a hashring fixes.
fn table_hash(ring: &Hashring) -> u64 {
    hash_of(&(&ring.shards, ring.shards_count, ring.replication_factor, ring.ack_copies))
}
