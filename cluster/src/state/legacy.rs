//! The rules of earlier [versions](ClusterState::version). Stored Raft logs must replay to the
//! state that they gave then. A new cluster begins at version 0 too.
//!
//! | From | Nodes |
//! |--:|---|
//! | 1 | go through the states of `steps` |
//! | 2 | heal damage, and change the number of copies |
//! | 3 | adopt the blocks of others |
//! | 4 | share lists of the bucket |
//! | 5 | share settings, record changes of routes, take routes from a file and delete tenants |
//! | 6 | store histograms and exemplars, and keep rules |
//! | 7 | keep a backup in the bucket |
//! | 8 | count zones as failure domains, place tenants on a few nodes, and delete series |
//! | 9 | write through the service `PeerWrites` |
//! | 10 | record runs and takeovers of the bucket |
//! | 11 | send short ids, elect the servers of HA pairs, and keep series by selector |
//! | 12 | record the copies and endpoints that their flags ask for, and elect no servers |

use proto::NodeId;

use super::apply::Outcome;
use super::{ClusterState, Member, MemberState, Times};

impl ClusterState {
    pub(super) fn has_steps(&self) -> bool {
        self.version >= 1
    }

    pub(super) fn heals_damage(&self) -> bool {
        self.version >= 2
    }

    pub(super) fn shares_settings(&self) -> bool {
        self.version >= 5
    }

    pub(super) fn knows_zones(&self) -> bool {
        self.version >= 8
    }

    pub(super) fn records_custody(&self) -> bool {
        self.version >= 10
    }

    /// Nodes did not record since when members are lost. They count as lost since now.
    pub(super) fn leave_version_0(&mut self, index: u64, unshipped: Times) {
        for member in self.members.values_mut().filter(|m| m.state == MemberState::Lost) {
            member.since = index;
            member.since_ms = unshipped.to_ms;
        }
        let rings: Vec<String> = self.hashrings.keys().cloned().collect();
        for ring in rings {
            self.record_loss(&ring, &Default::default(), unshipped);
            self.change_table(&ring);
        }
    }

    pub(super) fn mark_lost(&mut self, node: NodeId) -> Outcome {
        if !self.members.keys().any(|younger| self.replaces(*younger, node)) {
            return Err(format!("no younger node has the name of node {node}"));
        }
        if let Some(member) = self.members.get_mut(&node) {
            member.state = MemberState::Lost;
        }
        self.hand_over_shards(node);
        self.leave_unused_ring(node, "");
        self.rebuild_fresh_rings();
        Ok(())
    }

    /// A lost node is active again once it has a name that no other node has.
    pub(super) fn rename_lost(&self, member: &mut Member, id: NodeId) {
        let known = self.members.get(&id).filter(|known| known.state == MemberState::Lost);
        let has_new_name = known.is_some_and(|known| known.name != member.name);
        let mut others = self.members.iter().filter(|(other, _)| **other != id);
        if has_new_name && others.all(|(_, other)| other.name != member.name) {
            member.state = MemberState::Active;
        }
    }

    /// Gives the shards of a lost node to the youngest node with its name, also in used rings.
    fn hand_over_shards(&mut self, lost: NodeId) {
        let heir = self
            .members
            .iter()
            .filter(|(id, m)| m.state == MemberState::Active && self.replaces(**id, lost))
            .max_by_key(|(_, m)| m.joined);
        let Some(heir) = heir.map(|(id, _)| *id) else { return };
        for ring in self.hashrings.values_mut().filter(|ring| ring.nodes.contains(&heir)) {
            let mut has_changed = false;
            for owners in ring.shards.iter_mut().filter(|owners| !owners.contains(&heir)) {
                for owner in owners.iter_mut().filter(|owner| **owner == lost) {
                    *owner = heir;
                    has_changed = true;
                }
            }
            ring.epoch.0 += u64::from(has_changed);
        }
    }
}
