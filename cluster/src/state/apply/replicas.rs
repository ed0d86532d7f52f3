//! The steps of replicas: states, flushes, losses and removal.

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;

use super::{Outcome, candidates};
use crate::placement;
use crate::state::{ClusterState, Loss, Member, MemberState, Times};

impl ClusterState {
    pub(super) fn is_in(&self, node: NodeId, state: MemberState) -> bool {
        self.members.get(&node).is_some_and(|member| member.state == state)
    }

    /// A replica may leave only if enough others stay to take the writes of the ring's tenants.
    pub(super) fn check_step(&self, node: NodeId, to: MemberState) -> Outcome {
        let ring = self.ring_with(node).filter(|ring| ring.used);
        // Before version 2 some nodes would refuse what others take.
        let ring = ring.filter(|ring| !self.heals_damage() || self.has_tenants(ring));
        let Some(ring) = ring.filter(|_| to == MemberState::Leaving) else { return Ok(()) };
        let stay = self.writable(ring).iter().filter(|other| **other != node).count();
        let copies = ring.replication_factor;
        if stay >= copies as usize {
            return Ok(());
        }
        let name = &ring.name;
        Err(format!(
            "hashring {name:?} keeps {copies} copies of each sample and would have {stay} nodes \
             left for them: add a node first"
        ))
    }

    pub(super) fn step(
        &mut self,
        index: u64,
        node: NodeId,
        to: MemberState,
        time_ms: i64,
        unshipped: Times,
    ) {
        let version = self.version;
        // Losing the last replica that had yet to upload for another one ends that one's flush, but
        // their shared samples are gone. Before version 8 some nodes would not record that.
        let ring = self.ring_with(node).filter(|_| version >= 8);
        let lacked = ring.into_iter().flat_map(|ring| self.lacking_replicas(ring));
        let lacked: BTreeSet<NodeId> = lacked.map(|(id, _)| id).collect();
        if let Some(member) = self.members.get_mut(&node) {
            member.state = to;
            member.since = index;
            member.since_ms = time_ms;
            member.flush = 0;
            if member.is_empty && to == MemberState::Active {
                member.is_empty = false;
                // Before version 2 some nodes would not keep it.
                member.writes_since = if version < 2 { 0 } else { index };
            }
        }
        let Some(ring) = self.ring_with(node).map(|ring| ring.name.clone()) else { return };
        if to == MemberState::Lost {
            self.record_loss(&ring, &lacked, unshipped);
        } else {
            self.note_return(&ring, node);
        }
        self.change_table(&ring);
    }

    /// Makes the table of a ring anew with least movement. The new epoch makes writers send again
    /// what they sent by the old table.
    pub(in crate::state) fn change_table(&mut self, ring: &str) {
        let Some(ring) = self.hashrings.get_mut(ring) else { return };
        if !ring.used {
            return self.rebuild_fresh_rings();
        }
        let candidates = candidates(&self.members, ring);
        // Until a lower number of copies is settled, writers need as many owners as before.
        let wanted = ring.replication_factor.max(ring.write_copies()) as usize;
        let copies = candidates.len().min(wanted);
        // Without active replicas the ring takes no writes, whatever its table says.
        if copies > 0 {
            let shards = ring.shards_count as usize;
            ring.shards = placement::table(&ring.shards, &candidates, copies, shards);
        }
        ring.epoch.0 += 1;
    }

    /// Records a loss if replicas in so many domains of a ring are lost or damaged that each copy
    /// of a sample may be gone. Those that `lacked` samples before the last step count too.
    pub(in crate::state) fn record_loss(
        &mut self,
        ring: &str,
        lacked: &BTreeSet<NodeId>,
        unshipped: Times,
    ) {
        let Some(known) = self.hashrings.get(ring) else { return };
        let mut lacking: BTreeMap<NodeId, &Member> = self.lacking_replicas(known).collect();
        lacking.extend(self.replicas(known).filter(|(id, _)| lacked.contains(id)));
        let lacking = Vec::from_iter(lacking);
        let together = lacking.iter().map(|(_, member)| {
            lacking.iter().filter(|(_, other)| member.may_share(other)).copied().collect::<Vec<_>>()
        });
        let domains = self.read_domains();
        let count =
            |members: &[(NodeId, &Member)]| domains.count(members.iter().map(|(id, _)| *id));
        let most = together.max_by_key(|members| count(members)).unwrap_or_default();
        let names: Vec<String> = most.iter().map(|(_, member)| member.name.clone()).collect();
        let is_loss = known.used && count(&most) >= known.read_copies() as usize;
        if let Some(ring) = self.hashrings.get_mut(ring).filter(|_| is_loss) {
            Loss::add(&mut ring.loss, unshipped, names);
        }
    }

    pub(super) fn begin_flush(&mut self, index: u64, node: NodeId) -> Outcome {
        match self.members.get_mut(&node) {
            Some(member) if member.needs_flush() => {
                if member.flush == 0 {
                    member.flush = index;
                }
                Ok(())
            }
            _ => Err(format!("node {node} neither leaves nor lacks samples")),
        }
    }

    /// Each report needs a new flush: after an earlier one replicas have taken samples that damage
    /// may have taken, too. The new epoch makes writers send again what they sent by the old table:
    /// the damaged copy may be one that they count.
    pub(super) fn note_damage(&mut self, index: u64, node: NodeId, unshipped: Times) -> Outcome {
        let Some(member) = self.members.get_mut(&node) else {
            return Err(format!("node {node} is no member"));
        };
        member.damage = index;
        member.flush = 0;
        if let Some(ring) = self.ring_with(node).map(|ring| ring.name.clone()) {
            self.record_loss(&ring, &BTreeSet::new(), unshipped);
            let ring = self.hashrings.get_mut(&ring);
            ring.into_iter().for_each(|ring| ring.epoch.0 += 1);
        }
        Ok(())
    }

    pub(super) fn heal(&mut self, node: NodeId, damage: u64) {
        let member = self.members.get_mut(&node).filter(|member| member.damage == damage);
        if let Some(member) = member {
            member.damage = 0;
            member.healed = damage;
            member.flush = 0;
        }
    }

    /// A report counts only for the newest flush: after an older one the replica has taken samples
    /// that it has not uploaded.
    pub(super) fn end_flush(&mut self, index: u64, node: NodeId, flush: u64) -> Outcome {
        let wanted = self.flush_wanted(node);
        match self.members.get_mut(&node) {
            Some(member) if wanted == Some(flush) => {
                member.flushed = index;
                Ok(())
            }
            _ => Err(format!("node {node} is not asked for flush {flush}")),
        }
    }

    pub(super) fn remove(&mut self, node: NodeId, last_ms: i64) {
        let ring = self.ring_with(node).map(|ring| ring.name.clone());
        if let Some(name) = ring
            && let Some(ring) = self.hashrings.get_mut(&name)
        {
            ring.nodes.remove(&node);
            ring.epoch.0 += 1;
            if ring.used {
                self.record_removal_of(&name, node, last_ms);
            }
        }
        self.members.remove(&node);
        self.placements.forget_node(node);
        self.flags.forget_node(node);
        self.settings.of_nodes.remove(&node);
        self.settings.bucket_users.remove(&node);
        self.fix_tenant_label();
        // All founders have registered, or nothing would be removed. Fewer members may stay.
        self.founders.clear();
    }
}
