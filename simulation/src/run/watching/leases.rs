//! Checks that a leader gives leases only while it reaches a majority of each set of voters (I7).

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;

use crate::fleet::Fleet;
use crate::host::Host;
use crate::invariants::i07_raft::check_lease;
use crate::nemesis::Nemesis;
use crate::run::SharedState;
use crate::violation::Violation;

#[derive(Default)]
pub struct LeaseWatch {
    /// When each leading host last reached such majorities.
    quorum_ms: BTreeMap<usize, i64>,
}

impl LeaseWatch {
    /// Checks all leaders, also those that are cut off and do not know it.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        nemesis: &Nemesis,
        shared: &SharedState,
    ) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        for (index, host) in fleet.hosts.iter().enumerate() {
            let running = host.running().filter(|node| node.cluster.raft_standing().leads);
            let Some(running) = running else {
                self.quorum_ms.remove(&index);
                continue;
            };
            let reached = reached(host, fleet, nemesis, shared);
            let sets = running.cluster.voter_sets();
            let is_quorum =
                sets.iter().all(|set| set.intersection(&reached).count() > set.len() / 2);
            let quorum_ms = self.quorum_ms.entry(index).or_insert(now_ms);
            if is_quorum {
                *quorum_ms = now_ms;
            }
            check_lease(now_ms, &host.name, running.lease_until_ms(), *quorum_ms)?;
        }
        Ok(())
    }
}

/// Every node that ever ran on a host with a process that this one reaches.
fn reached(
    from: &Host,
    fleet: &Fleet,
    nemesis: &Nemesis,
    shared: &SharedState,
) -> BTreeSet<NodeId> {
    let mut reached = BTreeSet::new();
    for (to, health) in fleet.hosts.iter().zip(&shared.health.hosts) {
        if to.has_process() && nemesis.reaches(&from.name, &to.name) {
            reached.extend(&health.nodes);
        }
    }
    reached
}
