//! Whether the failure domain of a hashring is the node or the zone, and the changes between them.
//!
//! Readers may count a zone as one failure only while writers spread all copies over zones. So
//! writers start first and stop last; see ADR 0033.

use std::collections::BTreeMap;

use journal::planted;
use proto::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, CopiesChange, Hashring, Member, MemberState};
use crate::Domains;

/// The first version of the cluster state in which zones are failure domains.
pub(super) const ZONES_VERSION: u32 = 8;

/// The zones of one hashring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Zoning {
    phase: Phase,
    /// The zone in which each replica's copies count, even if it has restarted with another one.
    /// In the phase `Nodes`, only replicas that were lost under zones remain.
    zones: BTreeMap<NodeId, String>,
    /// The entry of `Hashring::removed_ms` that stands for the removed replicas of each zone.
    removed_ms: BTreeMap<String, i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// Writers and readers count nodes.
    #[default]
    Nodes,
    /// Writers count zones. Readers wait for the ring's `copies_change` to settle, because older
    /// samples may have all copies in one zone.
    Entering,
    /// Writers and readers count zones.
    Zones,
    /// Readers count nodes from this log entry on. Writers follow once all nodes have applied it.
    Leaving { since: u64 },
}

impl ClusterState {
    /// The domains over which an acknowledgement must spread its copies.
    pub fn write_domains(&self, ring: &Hashring) -> Domains {
        let zoning = self.zonings.get(&ring.name).filter(|zoning| zoning.phase != Phase::Nodes);
        let zones = zoning.into_iter().flat_map(|zoning| &zoning.zones);
        Domains::of_zones(zones.map(|(id, zone)| (*id, zone)))
    }

    /// The domains that readers count as one failure, in all hashrings. Each acknowledged sample is
    /// in as many of them as it has copies, or in the bucket.
    pub fn read_domains(&self) -> Domains {
        let zones = self.zonings.iter().flat_map(|(ring, zoning)| {
            let mut phase = zoning.phase;
            if planted!("zones-before-flush") {
                phase = if phase == Phase::Entering { Phase::Zones } else { phase };
            }
            let counted = zoning.zones.iter().filter(move |(id, _)| match phase {
                Phase::Zones => true,
                Phase::Entering => false,
                Phase::Nodes | Phase::Leaving { .. } => self.is_lost(**id),
            });
            counted.map(move |(id, zone)| (*id, (ring, zone)))
        });
        Domains::of_zones(zones)
    }

    /// Why queries of a hashring cannot do without a whole zone; `None` if they can.
    pub fn why_not_zones(&self, ring: &Hashring) -> Option<String> {
        let unfit = self.why_unfit(ring);
        let reason = match self.phase_of(ring) {
            Phase::Zones => return None,
            _ if unfit.is_some() => return unfit,
            // Its first write makes it count zones.
            _ if !ring.used => return None,
            Phase::Entering => {
                "older samples may have all copies in one zone, until they are in the bucket or, \
                 without one, have expired"
            }
            _ if self.has_lost_replica(ring) => "a lost node is not removed yet",
            _ => "it switches to zones once all of its nodes are up and other changes are done",
        };
        Some(reason.to_owned())
    }

    fn phase_of(&self, ring: &Hashring) -> Phase {
        self.zonings.get(&ring.name).map_or(Phase::Nodes, |zoning| zoning.phase)
    }

    /// Whether writers still count zones, although readers have stopped. That ends as soon as all
    /// nodes know it.
    pub fn is_leaving_zones(&self, ring: &Hashring) -> bool {
        matches!(self.phase_of(ring), Phase::Leaving { .. })
    }

    pub(crate) fn is_entering_zones(&self, ring: &Hashring) -> bool {
        self.phase_of(ring) == Phase::Entering
    }

    fn has_lost_replica(&self, ring: &Hashring) -> bool {
        ring.nodes.iter().any(|id| self.is_lost(*id))
    }

    /// The replicas that accept writes or are about to. Counting the latter avoids two switches
    /// when a zone's nodes are replaced.
    fn staying<'a>(&'a self, ring: &'a Hashring) -> impl Iterator<Item = (NodeId, &'a Member)> {
        let states = [MemberState::Joining, MemberState::Active];
        self.replicas(ring).filter(move |(_, member)| states.contains(&member.state))
    }

    /// Why the other zones could not take over the writes of one.
    fn why_unfit(&self, ring: &Hashring) -> Option<String> {
        let copies = ring.write_copies() as usize;
        if copies < 2 {
            return Some("it acknowledges writes with one copy".to_owned());
        }
        let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
        for (_, member) in self.staying(ring) {
            if member.zone.is_empty() {
                return Some(format!("node {} has no --node.zone", member.name));
            }
            *sizes.entry(&member.zone).or_default() += 1;
        }
        if sizes.len() <= copies {
            let (needed, zones) = (copies + 1, sizes.len());
            return Some(format!("{copies} copies need {needed} zones, and it has {zones}"));
        }
        let nodes: usize = sizes.values().sum();
        let (zone, size) = sizes.into_iter().find(|(_, size)| size * copies > nodes)?;
        Some(format!("zone {zone} has {size} of its {nodes} nodes, more than 1/{copies}"))
    }

    /// Whether [`ClusterState::switch_domain`] would change anything. All nodes with a lease have
    /// applied the log up to `applied`.
    pub(crate) fn is_switch_due(&self, ring: &Hashring, applied: u64) -> bool {
        if !self.knows_zones() || !ring.used {
            return false;
        }
        match self.phase_of(ring) {
            Phase::Nodes => {
                ring.copies_change.is_none()
                    && !self.has_lost_replica(ring)
                    && self.why_unfit(ring).is_none()
            }
            Phase::Entering | Phase::Zones => {
                let zone_of = |id: NodeId| self.zonings.get(&ring.name)?.zones.get(&id);
                self.why_unfit(ring).is_some()
                    || self.staying(ring).any(|(id, member)| zone_of(id) != Some(&member.zone))
            }
            Phase::Leaving { since } => applied >= since,
        }
    }

    /// Whether a switch that is due must not wait for nodes that are down: readers count nodes
    /// already, or too few zones are left for any write.
    pub(crate) fn is_switch_urgent(&self, ring: &Hashring) -> bool {
        self.is_leaving_zones(ring)
            || self.write_domains(ring).count(self.writable(ring)) < ring.write_copies() as usize
    }

    /// Moves a hashring to its next phase, if that is due.
    pub(super) fn switch_domain(&mut self, index: u64, name: &str, applied: u64, time_ms: i64) {
        let ring = self.hashrings.get(name).filter(|ring| self.is_switch_due(ring, applied));
        let Some(ring) = ring else { return };
        let mut zoning = self.zonings.get(name).cloned().unwrap_or_default();
        let mut copies_change = ring.copies_change;
        match zoning.phase {
            Phase::Nodes => {
                zoning = self.zoning_of(ring);
                // With one node in each zone, older samples are spread over zones already.
                let domains = Domains::of_zones(zoning.zones.iter().map(|(id, zone)| (*id, zone)));
                if domains.count(ring.nodes.iter().copied()) < ring.nodes.len() {
                    zoning.phase = Phase::Entering;
                    let to = ring.ack_copies;
                    copies_change =
                        Some(CopiesChange { to, since: index, since_ms: time_ms, flush: 0 });
                }
            }
            Phase::Entering => {
                zoning = Zoning::default();
                copies_change = None;
            }
            Phase::Zones => zoning.phase = Phase::Leaving { since: index },
            Phase::Leaving { .. } => {
                zoning.phase = Phase::Nodes;
                zoning.zones.retain(|id, _| self.is_lost(*id));
            }
        }
        self.zonings.insert(name.to_owned(), zoning);
        if let Some(ring) = self.hashrings.get_mut(name) {
            ring.copies_change = copies_change;
            ring.epoch.0 += 1;
        }
    }

    fn zoning_of(&self, ring: &Hashring) -> Zoning {
        let zoned = self.replicas(ring).filter(|(_, member)| !member.zone.is_empty());
        let zones = zoned.map(|(id, member)| (id, member.zone.clone())).collect();
        Zoning { phase: Phase::Zones, zones, removed_ms: BTreeMap::new() }
    }

    /// A hashring without samples counts zones from its first write on.
    pub(super) fn start_with_zones(&mut self, name: &str) {
        let Some(ring) = self.hashrings.get(name) else { return };
        if self.knows_zones() && self.why_unfit(ring).is_none() {
            self.zonings.insert(name.to_owned(), self.zoning_of(ring));
        }
    }

    /// Called when the older samples of a hashring are in the bucket. They count like copies of
    /// removed replicas, so that readers turn to the bucket as soon as any zone is missing.
    pub(super) fn finish_entering_zones(&mut self, name: &str, last_ms: i64) {
        let zoning = self.zonings.get_mut(name).filter(|zoning| zoning.phase == Phase::Entering);
        let (Some(zoning), Some(ring)) = (zoning, self.hashrings.get_mut(name)) else { return };
        zoning.phase = Phase::Zones;
        for _ in 1..ring.ack_copies {
            ring.record_removal(last_ms);
        }
    }

    /// Frees the ring's `copies_change` for another purpose. The leader starts again afterwards.
    pub(super) fn cancel_entering_zones(&mut self, name: &str) {
        self.zonings.retain(|ring, zoning| ring != name || zoning.phase != Phase::Entering);
    }

    /// Records the zone of a replica that is new to its hashring.
    pub(super) fn note_joining(&mut self, node: NodeId) {
        let Some(member) = self.members.get(&node) else { return };
        let Some(zoning) = self.zonings.get_mut(&member.hashring) else { return };
        if zoning.phase != Phase::Nodes && !member.zone.is_empty() {
            zoning.zones.insert(node, member.zone.clone());
        }
    }

    /// A lost replica that returns while writers count nodes will share samples with its zone.
    pub(super) fn note_return(&mut self, name: &str, node: NodeId) {
        if let Some(zoning) = self.zonings.get_mut(name).filter(|z| z.phase == Phase::Nodes) {
            zoning.zones.remove(&node);
        }
    }

    /// Records the removal of a replica. Those of one zone share an entry of `removed_ms`.
    pub(super) fn record_removal_of(&mut self, name: &str, node: NodeId, mut last_ms: i64) {
        let Some(ring) = self.hashrings.get_mut(name) else { return };
        if let Some(zoning) = self.zonings.get_mut(name)
            && let Some(zone) = zoning.zones.remove(&node)
            && zoning.phase != Phase::Entering
        {
            let of_zone = zoning.removed_ms.get(&zone);
            if let Some(place) = ring.removed_ms.iter().position(|ms| Some(ms) == of_zone) {
                last_ms = last_ms.max(ring.removed_ms.remove(place));
            }
            zoning.removed_ms.insert(zone, last_ms);
        }
        ring.record_removal(last_ms);
    }
}
