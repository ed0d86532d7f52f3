//! The faults of a whole zone.

use proto::NodeId;

use super::Nemesis;
use super::crashes::RESTART_MS;
use crate::fleet::Fleet;
use crate::plan::zone_of;
use crate::world::disk::CrashKind;

impl Nemesis {
    pub(super) fn crash_zone(
        &mut self,
        zone: usize,
        kind: CrashKind,
        back_ms: i64,
        fleet: &mut Fleet,
    ) {
        for host in hosts_of(zone, fleet) {
            self.crash(host, kind, back_ms, fleet);
        }
    }

    /// Replaces all disks of a zone, if the cluster claims to survive that.
    pub(super) fn lose_zone(&mut self, zone: usize, fleet: &mut Fleet) {
        if !self.may_destroy(None, fleet) || !is_dispensable(zone, fleet) {
            return;
        }
        self.crash_zone(zone, CrashKind::PowerCut, self.now_ms + RESTART_MS, fleet);
        for host in hosts_of(zone, fleet) {
            self.replace_disk(host, fleet);
        }
        self.count("lost zone");
    }
}

fn hosts_of(zone: usize, fleet: &Fleet) -> Vec<usize> {
    (0..fleet.hosts.len()).filter(|host| zone_of(*host) == zone).collect()
}

/// Whether all other hosts are ready, count the zone as one failure, and keep a majority.
fn is_dispensable(zone: usize, fleet: &Fleet) -> bool {
    let names: Vec<&str> = hosts_of(zone, fleet).iter().map(|i| &*fleet.hosts[*i].name).collect();
    let mut others = fleet.hosts.iter().filter(|host| !names.contains(&&*host.name));
    others.all(|host| {
        let Some(node) = host.running().filter(|node| node.ready().is_ok()) else { return false };
        let state = node.cluster.state();
        let members = state.members.iter().filter(|(_, member)| names.contains(&&*member.name));
        let ids: Vec<NodeId> = members.map(|(id, _)| *id).collect();
        let keeps_majority =
            node.cluster.voter_sets().iter().all(|voters| {
                2 * ids.iter().filter(|id| voters.contains(id)).count() < voters.len()
            });
        keeps_majority && state.read_domains().count(ids) <= 1
    })
}
