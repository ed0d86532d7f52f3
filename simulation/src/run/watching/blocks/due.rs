//! Checks that expired local blocks are deleted in time (I14).

use std::collections::BTreeMap;
use std::sync::Arc;

use actors::retention::removal_delay_max;

use super::SeenBlocks;
use crate::fleet::Fleet;
use crate::host::{Host, Running};
use crate::invariants::i14_retention::{KeptBlock, check_kept};
use crate::run::SharedState;
use crate::violation::Violation;
use crate::world::clock::as_ms;

/// How long a node may take for the requests and deletions themselves, milliseconds.
const ACT_MS_MAX: i64 = 10_000;

/// Since when a node could have deleted its expired blocks, by their ULID.
struct Due {
    start: u64,
    since_ms: BTreeMap<String, i64>,
}

#[derive(Default)]
pub struct DueWatch {
    /// By host; only nodes that can delete blocks now.
    nodes: BTreeMap<usize, Due>,
}

impl DueWatch {
    /// Checks the blocks of all nodes.
    pub fn look(
        &mut self,
        fleet: &Fleet,
        shared: &mut SharedState,
        seen: &mut SeenBlocks,
    ) -> Result<(), Violation> {
        let now_ms = fleet.now_ms();
        for (index, host) in fleet.hosts.iter().enumerate() {
            let before = self.nodes.remove(&index);
            let Some(running) = able(index, host, now_ms, shared) else { continue };
            let before = before.filter(|due| due.start == running.start);
            let before = before.map(|due| due.since_ms).unwrap_or_default();
            let retention_ms = as_ms(host.config.tsdb.retention);
            let oldest_kept_ms = now_ms + running.cluster_ahead_ms() - retention_ms;
            let late_ms_max = as_ms(removal_delay_max(&host.config)).saturating_add(ACT_MS_MAX);
            let mut since_ms = BTreeMap::new();
            for ulid in seen.names_of(index, host) {
                let block = seen.block(index, host, &ulid);
                let Some(block) = block.filter(|block| block.max_time_ms <= oldest_kept_ms) else {
                    continue;
                };
                let due_since_ms = before.get(&ulid).copied().unwrap_or(now_ms);
                // A node keeps a block while its list has only marked blocks with those samples.
                let unlisted =
                    block.origins.iter().filter_map(|o| shared.health.unlisted_ms.get(o));
                let due_since_ms = unlisted.copied().fold(due_since_ms, i64::max);
                let kept = KeptBlock { node: host.name.clone(), ulid, due_since_ms };
                check_kept(&kept, now_ms, late_ms_max)?;
                since_ms.insert(kept.ulid, due_since_ms);
            }
            self.nodes.insert(index, Due { start: running.start, since_ms });
        }
        shared.checked("I14");
        Ok(())
    }
}

/// The node of a host, if it is healthy and has a lease and a working bucket.
fn able(index: usize, host: &Host, now_ms: i64, shared: &SharedState) -> Option<Arc<Running>> {
    let is_healthy = shared.health.hosts[index].is_healthy_since(now_ms)
        && shared.health.bucket_calm_since_ms.is_some()
        && !host.config.tsdb.retention.is_zero();
    let running = host.running().filter(|_| is_healthy)?;
    (running.lease_until_ms() > now_ms && running.cluster_ahead_ms() > i64::MIN).then_some(running)
}
