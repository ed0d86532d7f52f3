//! Most voters are lost with their disks. The operator recovers the cluster on a survivor, and says
//! whose disks are gone.

use std::collections::BTreeSet;
use std::path::Path;

use cluster::{MemberState, Survivor};
use futures::FutureExt;
use journal::Blocking;
use proto::{ClusterId, NodeId};

use super::Nemesis;
use super::crashes::RESTART_MS;
use crate::fleet::Fleet;
use crate::host::Host;
use crate::world::disk::CrashKind;

/// How long the other survivors are down, milliseconds.
const FOLLOW_MS: i64 = 3_000;
/// How long the lost nodes are down, milliseconds: an operator recovers the cluster first.
const LOST_MS: i64 = 15_000;
/// Pause between two requests of the operator, milliseconds.
const ASK_EVERY_MS: i64 = 3_000;

/// A cluster that was recovered.
#[derive(Debug)]
pub struct Recovered {
    /// Its new id.
    pub cluster: ClusterId,
    /// Nodes whose disks are gone, until the cluster knows that.
    pub lost: BTreeSet<NodeId>,
    /// The members at the recovery. That a disk is gone shows only once its host runs again.
    members: BTreeSet<NodeId>,
    asked_ms: i64,
}

/// What a stopped node knows of the cluster; `None` if its disk is damaged.
fn survivor(host: &Host) -> Option<Survivor> {
    let dir = Path::new("/data/cluster");
    let opened = Survivor::open(host.disk.files(), dir, &host.key_value, Blocking::inline());
    opened.ok().filter(|survivor| !survivor.is_damaged())
}

/// Members whose hosts run another node by now: their disks were lost before.
fn replaced(fleet: &Fleet) -> Vec<NodeId> {
    let Some(state) = fleet.newest_state() else { return Vec::new() };
    let gone = state.members.iter().filter(|(id, member)| {
        let host = fleet.hosts.iter().find(|host| host.name == member.name);
        host.and_then(|host| host.running()).is_some_and(|node| node.cluster.node_id() != **id)
    });
    gone.map(|(id, _)| *id).collect()
}

impl Nemesis {
    /// Loses most of the voters, if a survivor can go on.
    pub(super) fn lose_majority(&mut self, fleet: &mut Fleet) {
        let running = fleet.hosts.iter().enumerate().filter_map(|(index, host)| {
            let running = host.running()?;
            Some((index, running.cluster.node_id(), running.cluster.clone()))
        });
        let running: Vec<_> = running.collect();
        let newest = running.iter().max_by_key(|(_, _, cluster)| cluster.applied());
        let Some((_, _, newest)) = newest else { return };
        let voters = newest.voters();
        let members = newest.state().members.keys().copied().collect();
        let mut lost: Vec<(usize, NodeId)> =
            running.iter().map(|(index, id, _)| (*index, *id)).collect();
        lost.retain(|(_, id)| voters.contains(id));
        lost.truncate(voters.len() / 2 + 1);
        if lost.len() <= voters.len() / 2 {
            return;
        }
        let replaced = replaced(fleet);
        let is_lost = |index: usize| lost.iter().any(|(lost, _)| *lost == index);
        let survivors: Vec<usize> = (0..fleet.hosts.len()).filter(|host| !is_lost(*host)).collect();
        for host in &survivors {
            self.crash(*host, CrashKind::ProcessKill, self.now_ms + FOLLOW_MS, fleet);
        }
        let known =
            survivors.iter().filter_map(|host| Some((*host, survivor(&fleet.hosts[*host])?)));
        let Some((first, survivor)) = known.max_by_key(|(_, survivor)| survivor.last_entry())
        else {
            return;
        };
        let cluster = ClusterId(u128::from(self.random.bits()));
        let done = survivor.recover(cluster).now_or_never();
        if !matches!(done, Some(Ok(_))) {
            return;
        }
        // The manual asks for it: the others find the new cluster by their seeds.
        fleet.hosts.iter().for_each(|host| host.add_seed(&fleet.hosts[first].name));
        self.hosts.entry(first).or_default().back_ms = Some(self.now_ms + RESTART_MS);
        for (host, _) in &lost {
            self.crash(*host, CrashKind::PowerCut, self.now_ms + LOST_MS, fleet);
            self.replace_disk(*host, fleet);
        }
        let lost = lost.into_iter().map(|(_, id)| id).chain(replaced).collect();
        self.recovered = Some(Recovered { cluster, lost, members, asked_ms: self.now_ms });
        self.count("majority lost");
    }

    /// The last recovery.
    pub fn recovered(&self) -> Option<&Recovered> {
        self.recovered.as_ref()
    }

    /// Tells the recovered cluster whose disks are gone, until it knows.
    pub(super) fn remove_lost(&mut self, fleet: &mut Fleet) {
        let now_ms = self.now_ms;
        let Some(recovered) = &mut self.recovered else { return };
        if now_ms < recovered.asked_ms + ASK_EVERY_MS {
            return;
        }
        recovered.asked_ms = now_ms;
        let running =
            fleet.hosts.iter().filter_map(|host| Some((host, host.running()?.cluster.clone())));
        let followers =
            running.filter(|(_, cluster)| cluster.state().cluster_id == Some(recovered.cluster));
        let newest = followers.max_by_key(|(_, cluster)| cluster.applied());
        let Some((asked, cluster)) = newest else { return };
        let state = cluster.state();
        let state_of = |id: &NodeId| state.members.get(id).map(|member| member.state);
        recovered
            .lost
            .extend(replaced(fleet).into_iter().filter(|id| recovered.members.contains(id)));
        recovered.lost.retain(|id| !matches!(state_of(id), None | Some(MemberState::Lost)));
        let paths = recovered.lost.iter().map(|id| format!("/api/v1/granary/nodes/{id}/remove"));
        let paths: Vec<String> = paths.collect();
        let asked = asked.name.clone();
        for path in paths {
            self.ask(&asked, path, fleet);
        }
    }
}
