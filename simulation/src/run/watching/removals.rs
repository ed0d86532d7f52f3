//! Checks that nothing is missing when a member is removed (I19).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::ClusterState;
use proto::NodeId;

use super::acks::disks;
use super::blocks::SeenBlocks;
use crate::fleet::Fleet;
use crate::history::History;
use crate::invariants::Contents;
use crate::invariants::i01_acked_durable::Durable;
use crate::invariants::i19_removed_replicas::check;
use crate::nemesis::Nemesis;
use crate::plan::REPLACE_AFTER;
use crate::run::SharedState;
use crate::run::durable::ALWAYS;
use crate::violation::Violation;
use crate::world::clock::as_ms;
use crate::world::store::Store;

#[derive(Default)]
pub struct RemovalWatch {
    /// The members, as the node knew them that had applied most of the log, and its last entry.
    known: (u64, BTreeSet<NodeId>),
    /// By host: the last removal that came while it had no lease, or no list that counted.
    missed: BTreeMap<usize, Arc<Removal>>,
}

struct Removal {
    node: NodeId,
    /// An entry from which on the node is no member.
    entry: u64,
    at_ms: i64,
    disks: BTreeMap<String, Contents>,
    damaged_ms: BTreeMap<String, i64>,
}

impl Removal {
    /// Checks the disks as they were at the removal, together with these samples of the bucket.
    fn check(
        &self,
        fleet: &Fleet,
        history: &History,
        bucket: &Contents,
        source: &str,
    ) -> Result<(), Violation> {
        let factor = fleet.hosts[0].config.receive.replication_factor;
        let copies_needed = cluster::Hashring::ack_copies_default(factor) as usize;
        let Removal { node, at_ms, disks, damaged_ms, .. } = self;
        let durable = Durable { disks, bucket, copies_needed, damaged_ms };
        check(history, durable, &format!("node {node} was removed, by {source}"), *at_ms)
    }
}

/// The agreed state of the node that has applied most of the log.
pub(super) fn newest_state(fleet: &Fleet) -> Arc<ClusterState> {
    let running = fleet.hosts.iter().filter_map(|host| host.running());
    let newest = running.max_by_key(|running| running.cluster.applied());
    newest.map(|node| node.cluster.state()).unwrap_or_default()
}

impl RemovalWatch {
    /// Checks all disks and the bucket, if a member was removed since the last tick.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        nemesis: &Nemesis,
        store: &Store,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
    ) -> Result<(), Violation> {
        self.check_returned(fleet, store, shared, seen)?;
        let Some(node) = self.newly_removed(fleet) else { return Ok(()) };
        let mut damaged_ms = BTreeMap::new();
        let state = newest_state(fleet);
        // The cluster says then that samples may be gone.
        if state.hashrings.values().any(|ring| ring.loss.is_some()) {
            return Ok(());
        }
        for (index, host) in fleet.hosts.iter().enumerate() {
            let Some(health) = shared.health.hosts.get(index) else { continue };
            // What was on a lost disk must be elsewhere once its node is removed, and not before.
            let runs = host.running().map(|running| running.cluster.node_id());
            let is_pending =
                health.nodes.iter().any(|id| runs != Some(*id) && state.members.contains_key(id));
            let is_damaged = nemesis.host(index).damages_since_empty > 0;
            let at_ms = health.damaged_ms.filter(|_| is_pending || is_damaged);
            damaged_ms.extend(at_ms.map(|ms| (host.name.clone(), ms)));
        }
        let at_ms = fleet.now_ms();
        let bucket = seen.bucket(store)?;
        let disks = disks(fleet, seen, &ALWAYS);
        let removal = Arc::new(Removal { node, entry: self.known.0, at_ms, disks, damaged_ms });
        removal.check(fleet, &shared.history, &bucket.contents, "the bucket")?;
        for (index, host) in fleet.hosts.iter().enumerate() {
            let Some(listed) = host.running().and_then(|running| running.listed(at_ms)) else {
                self.missed.insert(index, removal.clone());
                continue;
            };
            if !bucket.blocks.keys().all(|ulid| listed.contains(ulid)) {
                let listed = seen.bucket_with(store, &listed)?.contents;
                removal.check(fleet, &shared.history, &listed, &format!("{}'s list", host.name))?;
            }
        }
        shared.checked("I19");
        shared.sometimes("replica removed");
        let host = shared.health.hosts.iter().find(|host| host.nodes.contains(&node));
        let down_ms = host.and_then(|host| host.down_since_ms).map_or(0, |since| at_ms - since);
        if down_ms >= as_ms(REPLACE_AFTER) {
            shared.sometimes("silent node removed");
        }
        Ok(())
    }

    /// Checks the list of each node that missed a removal, as soon as the node relies on the list.
    fn check_returned(
        &mut self,
        fleet: &Fleet,
        store: &Store,
        shared: &mut SharedState,
        seen: &SeenBlocks,
    ) -> Result<(), Violation> {
        for (index, removal) in self.missed.clone() {
            let host = &fleet.hosts[index];
            let running = host.running().filter(|running| running.was_seen_after(removal.entry));
            let Some(listed) = running.and_then(|node| node.listed(fleet.now_ms())) else {
                continue;
            };
            self.missed.remove(&index);
            let listed = seen.bucket_with(store, &listed)?.contents;
            let source = format!("the list with which {} came back", host.name);
            removal.check(fleet, &shared.history, &listed, &source)?;
            shared.sometimes("node back after a removal");
        }
        Ok(())
    }

    fn newly_removed(&mut self, fleet: &Fleet) -> Option<NodeId> {
        let running = fleet.hosts.iter().filter_map(|host| host.running());
        let newest = running.max_by_key(|running| running.cluster.applied())?;
        let applied = newest.cluster.applied();
        if applied <= self.known.0 {
            return None;
        }
        // The state may be newer than this entry, and never older.
        let members: BTreeSet<NodeId> = newest.cluster.state().members.keys().copied().collect();
        let (_, before) = std::mem::replace(&mut self.known, (applied, members.clone()));
        before.difference(&members).next().copied()
    }
}
