//! Checks that nodes survive full disks: none ends or fails to start, and once there is space
//! again, a node makes new samples durable by itself (I17).

use std::collections::BTreeMap;

use journal::Position;

use crate::fleet::Fleet;
use crate::host::{Host, Running};
use crate::invariants::i17_bounds::{FullDisk, check_full_disk};
use crate::nemesis::Nemesis;
use crate::plan::Plan;
use crate::run::SharedState;
use crate::violation::Violation;

/// How long a node may take to write again once there is space, milliseconds. Clients write to
/// every ring more often, and so to each node that owns shards.
const RECOVER_MS_MAX: i64 = 30_000;
/// Where clients push less often, a node has the time of so many pauses between pushes.
const RECOVER_PAUSES_MAX: i64 = 4;

/// A disk that has space again.
struct Freed {
    full: FullDisk,
    /// The start of the node.
    start: u64,
    /// What was durable when there was space again.
    durable: Position,
}

#[derive(Default)]
pub struct FullDiskWatch {
    /// Since when disks are full, by host.
    full: BTreeMap<usize, i64>,
    freed: BTreeMap<usize, Freed>,
}

impl FullDiskWatch {
    /// Checks disks that are full, and those that were.
    pub fn look(
        &mut self,
        plan: &Plan,
        fleet: &Fleet,
        nemesis: &Nemesis,
        shared: &mut SharedState,
    ) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        if let Some(ended) = nemesis.ended_by_full_disk() {
            return Err(Violation::new("I17", format!("a full disk ended {ended}")));
        }
        for (index, host) in fleet.hosts.iter().enumerate() {
            if nemesis.is_full(index) {
                self.full.entry(index).or_insert(now_ms);
                self.freed.remove(&index);
            } else if let Some(from_ms) = self.full.remove(&index)
                && let Some(running) = host.running().filter(|running| owns_shards(host, running))
            {
                let node = host.name.clone();
                let freed_ms = Some(now_ms);
                let full = FullDisk { node, from_ms, freed_ms, recovered_ms: None };
                let start = running.start;
                let durable = running.head.journal().durable();
                self.freed.insert(index, Freed { full, start, durable });
            }
        }
        let recover_ms_max = RECOVER_MS_MAX.max(RECOVER_PAUSES_MAX * plan.push_every_ms);
        let freed = std::mem::take(&mut self.freed);
        for (index, freed) in freed {
            if !freed.is_done(index, fleet, shared) {
                check_full_disk(&freed.full, now_ms, recover_ms_max)?;
                self.freed.insert(index, freed);
            }
        }
        Ok(())
    }
}

/// Whether clients' samples reach a node at all. A node that replaced another one may own no
/// shards.
fn owns_shards(host: &Host, running: &Running) -> bool {
    let state = running.cluster.state();
    let node = running.cluster.node_id();
    let ring = state.hashrings.get(&host.config.hashring);
    ring.is_some_and(|ring| ring.shards.iter().any(|owners| owners.contains(&node)))
}

impl Freed {
    /// Whether the node has recovered, or can no longer be checked.
    fn is_done(&self, index: usize, fleet: &Fleet, shared: &mut SharedState) -> bool {
        let Some(running) = fleet.hosts[index].running() else { return true };
        let freed_ms = self.full.freed_ms.unwrap_or(i64::MAX);
        let calm_since_ms = shared.health.hosts[index].calm_since_ms;
        if running.start != self.start
            || calm_since_ms.is_none_or(|since_ms| since_ms > freed_ms)
            || !shared.clients_run()
        {
            return true;
        }
        let has_recovered = running.head.journal().durable() > self.durable;
        if has_recovered {
            shared.checked("I17");
            shared.sometimes("went on after a full disk");
        }
        has_recovered
    }
}
