//! What the members' flags ask of the whole cluster: copies and endpoints. See ADR 0080.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Hashring, MemberState, REPLICATION_FACTOR_MAX};

pub(super) const FLAGS_VERSION: u32 = 12;
/// Most endpoints that a node reports.
pub const ENDPOINTS_MAX: usize = 1_000;

/// Another store that a node's queries read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    /// As configured, so it may have a prefix such as `dns+`.
    pub address: String,
    /// The tenants whose series it has; empty for all.
    pub tenants: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Flags {
    /// The `--receive.replication-factor` of each member.
    copies: BTreeMap<NodeId, u32>,
    /// For each hashring, the copies that its members asked for when an operator last set them.
    overruled: BTreeMap<String, u32>,
    /// The endpoints of each member that has any.
    endpoints: BTreeMap<NodeId, Arc<BTreeSet<Endpoint>>>,
}

impl Flags {
    pub(super) fn is_empty(&self) -> bool {
        *self == Flags::default()
    }

    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.copies.remove(&node);
        self.endpoints.remove(&node);
    }

    pub(super) fn forget_ring(&mut self, name: &str) {
        self.overruled.remove(name);
    }
}

impl ClusterState {
    /// Whether all nodes record the copies and the endpoints that members ask for.
    pub(crate) fn records_flags(&self) -> bool {
        self.version >= FLAGS_VERSION
    }

    /// Whether a member must register again, because it last did before the flags were recorded.
    pub(crate) fn lacks_flags_of(&self, node: NodeId) -> bool {
        self.records_flags() && !self.flags.copies.contains_key(&node)
    }

    pub(super) fn record_asked_copies(&mut self, node: NodeId, copies: u32) {
        if self.records_flags() {
            self.flags.copies.insert(node, copies.min(REPLICATION_FACTOR_MAX));
        }
    }

    /// An operator's choice holds until the members ask for more than they do now.
    pub(super) fn overrule_asked_copies(&mut self, name: &str) {
        let Some(ring) = self.hashrings.get(name).filter(|_| self.records_flags()) else { return };
        let asked = self.asked_copies(ring).flatten().min().unwrap_or(REPLICATION_FACTOR_MAX);
        self.flags.overruled.insert(name.to_owned(), asked);
    }

    /// What each node that stays in a ring asks for, as far as it has said so.
    fn asked_copies<'a>(&'a self, ring: &'a Hashring) -> impl Iterator<Item = Option<u32>> {
        let staying = self.replicas(ring).filter(|(_, member)| {
            matches!(member.state, MemberState::Joining | MemberState::Active)
        });
        staying.map(|(id, _)| self.flags.copies.get(&id).copied())
    }

    fn is_more_than_settled(&self, ring: &Hashring, asked: u32) -> bool {
        asked > ring.replication_factor && Some(&asked) > self.flags.overruled.get(&ring.name)
    }

    /// The replication factor that a ring is about to get, because all its nodes ask for more
    /// copies than it keeps. It grows with the nodes until it is the one that they ask for.
    pub(crate) fn due_copies(&self, ring: &Hashring) -> Option<u32> {
        // `None` is the minimum if a node has not said what it asks for.
        let asked = self.asked_copies(ring).min()??;
        if !self.is_more_than_settled(ring, asked) {
            return None;
        }
        let nodes = u32::try_from(self.writable(ring).len()).unwrap_or(u32::MAX);
        Some(asked.min(nodes)).filter(|copies| *copies > ring.replication_factor)
    }

    /// Whether a write must wait, or it would be acknowledged with fewer copies than the nodes of
    /// the ring ask for and can keep. `own` stands in for the flags that are not recorded yet.
    pub(crate) fn awaits_copies(&self, ring: &Hashring, own: u32) -> bool {
        let asked = self.asked_copies(ring).map(|asked| asked.unwrap_or(own)).min();
        let Some(asked) = asked.filter(|asked| self.is_more_than_settled(ring, *asked)) else {
            return false;
        };
        let nodes = u32::try_from(self.asked_copies(ring).count()).unwrap_or(u32::MAX);
        let awaits_nodes = self.writable(ring).len() <= ring.replication_factor as usize;
        Hashring::ack_copies_default(asked.min(nodes)) > ring.write_copies()
            && (awaits_nodes || self.due_copies(ring).is_some())
    }

    pub(super) fn record_endpoints(&mut self, node: NodeId, endpoints: &Arc<BTreeSet<Endpoint>>) {
        if endpoints.is_empty() || !self.members.contains_key(&node) {
            self.flags.endpoints.remove(&node);
        } else {
            self.flags.endpoints.insert(node, endpoints.clone());
        }
    }

    /// Whether a member has other endpoints than it has reported, and can report them.
    pub fn has_stale_endpoints_of(&self, node: NodeId, own: &BTreeSet<Endpoint>) -> bool {
        let reported = self.flags.endpoints.get(&node);
        self.records_flags()
            && self.members.contains_key(&node)
            && reported.map_or(!own.is_empty(), |reported| **reported != *own)
    }

    /// The agreed endpoints that a node with the endpoints `own` lacks. One is agreed if at least
    /// half of the members that have any endpoints have it.
    pub fn lacking_endpoints(&self, node: NodeId, own: &BTreeSet<Endpoint>) -> BTreeSet<Endpoint> {
        let reports = self.flags.endpoints.iter();
        let others = reports.filter(|(id, _)| **id != node && !self.is_lost(**id));
        let voices = others.clone().count() + usize::from(!own.is_empty());
        let mut counts: BTreeMap<&Endpoint, usize> = BTreeMap::new();
        for endpoint in others.flat_map(|(_, theirs)| theirs.difference(own)) {
            *counts.entry(endpoint).or_default() += 1;
        }
        counts.retain(|_, count| 2 * *count >= voices);
        counts.into_keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests;
