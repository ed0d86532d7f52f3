//! Changes the number of voters, and splits the network meanwhile.

use std::collections::BTreeSet;

use cluster::VOTERS_MAX;
use proto::NodeId;

use super::{Active, Nemesis};
use crate::fault::Fault;
use crate::fleet::Fleet;
use crate::world::disk::CrashKind;

/// How long hosts are down, milliseconds: until others have their votes.
const AWAY_MS: i64 = 36_000;
/// How long the network is split, milliseconds: longer than a lease lasts.
const SPLIT_MS: i64 = 18_000;

impl Nemesis {
    /// Makes the number of voters change. Hosts join until there are as many as can vote. If there
    /// are, two go down for so long that they lose their votes.
    pub(super) fn change_voters(&mut self, fleet: &mut Fleet) {
        if fleet.hosts.len() < VOTERS_MAX {
            while fleet.hosts.len() < VOTERS_MAX {
                fleet.add((self.make_host)(fleet.hosts.len(), 0));
            }
            return;
        }
        let largest = self.plan.rings.iter().max_by_key(|ring| ring.hosts.len());
        let away: Vec<usize> = largest.into_iter().flat_map(|ring| ring.hosts.clone()).collect();
        for host in away.into_iter().take(2) {
            self.crash(host, CrashKind::ProcessKill, self.now_ms + AWAY_MS, fleet);
        }
    }

    /// Splits the network if the number of voters changes right now; returns whether it did.
    pub(super) fn split_voters(&mut self, fleet: &Fleet) -> bool {
        let Some(place) =
            self.active.iter().position(|active| matches!(active.fault, Fault::SplitVoters))
        else {
            return false;
        };
        let Some(side) = side_of_leader(fleet) else { return false };
        self.trace.event(format!("the network splits while voters change: {side:?}"));
        let until_ms = self.now_ms + SPLIT_MS;
        self.active[place] = Active { until_ms, fault: Fault::Partition { side }, copy: None };
        self.count("split while voters change");
        true
    }
}

/// If a leader's number of voters changes: the leader and other hosts that are a majority of all
/// that vote before or after the change, but not of the smaller set.
fn side_of_leader(fleet: &Fleet) -> Option<Vec<usize>> {
    let nodes: Vec<_> = fleet.hosts.iter().map(|host| host.running()).collect();
    let mut leaders = nodes.iter().flatten().filter(|node| node.cluster.raft_standing().leads);
    let (leader, sets) = leaders.find_map(|node| {
        let sets = node.cluster.voter_sets();
        (sets.len() == 2 && sets[0].len() != sets[1].len()).then_some((node, sets))
    })?;
    let smaller = sets.iter().min_by_key(|set| set.len())?;
    let all: BTreeSet<NodeId> = sets.iter().flatten().copied().collect();
    let me = leader.cluster.node_id();
    let others = all.difference(smaller).chain(smaller).filter(|id| **id != me);
    let side: BTreeSet<NodeId> = others.take(all.len() / 2).copied().chain([me]).collect();
    let hosts = nodes.iter().enumerate().filter_map(|(host, node)| {
        let node = node.as_ref()?;
        side.contains(&node.cluster.node_id()).then_some(host)
    });
    Some(hosts.collect())
}
