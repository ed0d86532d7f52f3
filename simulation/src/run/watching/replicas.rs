//! Checks that nodes with a lease know all replicas that take writes (I5).

use crate::fleet::Fleet;
use crate::invariants::i05_completeness::{check_known, check_route};
use crate::invariants::i34_routes::check_order;
use crate::run::SharedState;
use crate::run::routes::in_effect;
use crate::violation::Violation;

/// Time between two checks, milliseconds.
const LOOK_MS: i64 = 250;

#[derive(Default)]
pub struct ReplicaWatch {
    looked_ms: i64,
    /// The last entry that any node was seen to apply, and the hashrings file in effect then.
    newest_file: (u64, u64),
}

impl ReplicaWatch {
    /// Compares what all nodes know with what the node knows that has applied most.
    pub fn look(&mut self, fleet: &Fleet, shared: &mut SharedState) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        if now_ms < self.looked_ms + LOOK_MS {
            return Ok(());
        }
        self.looked_ms = now_ms;
        let running = fleet.hosts.iter().filter_map(|host| Some((host, host.running()?)));
        let running: Vec<_> = running.collect();
        let newest = running.iter().max_by_key(|(_, node)| node.cluster.applied());
        let Some((_, leading)) = newest else { return Ok(()) };
        let newest = leading.cluster.state();
        let (applied, file) = self.newest_file;
        if leading.cluster.applied() > applied && in_effect(&newest) > 0 {
            check_order(now_ms, file, in_effect(&newest))?;
            shared.checked("I34");
            self.newest_file = (leading.cluster.applied(), in_effect(&newest));
        }
        for (host, node) in running.iter().filter(|(_, node)| node.lease_until_ms() > now_ms) {
            let known = node.cluster.state();
            if known.cluster_id != newest.cluster_id {
                continue;
            }
            for ring in newest.hashrings.values().filter(|ring| ring.is_open()) {
                let asked = known.hashrings.get(&ring.name).map(|ring| &ring.nodes);
                let writable = newest.writable(ring);
                let unknown = writable.iter().find(|id| !asked.is_some_and(|ids| ids.contains(id)));
                check_known(now_ms, &host.name, &ring.name, unknown.map(|id| id.to_string()))?;
            }
            for tenant in shared.moved.iter().filter(|name| !newest.is_moving(name.as_str())) {
                let ring = newest.ring_of(tenant).filter(|ring| ring.is_open());
                let is_known =
                    ring.is_none_or(|ring| known.may_have(&ring.name, tenant.as_str(), i64::MAX));
                check_route(now_ms, &host.name, tenant.as_str(), is_known)?;
            }
            shared.checked("I5");
        }
        Ok(())
    }
}
