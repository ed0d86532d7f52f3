//! Checks that nodes report damage of their journal, and forget it only once it has healed (I19).

use std::collections::BTreeMap;

use crate::fleet::Fleet;
use crate::invariants::i19_removed_replicas::{DamageSeen, check_damage};
use crate::violation::Violation;

#[derive(Default)]
pub struct DamageWatch {
    /// What was seen first of each host's process.
    first: BTreeMap<usize, DamageSeen>,
}

impl DamageWatch {
    /// Compares what each node knows with what it knew first.
    pub fn look(&mut self, fleet: &Fleet) -> Result<(), Violation> {
        for (index, host) in fleet.hosts.iter().enumerate() {
            // Without a lease it may not have applied what it did before it was started again.
            let running = host.running().filter(|node| node.lease_until_ms() > fleet.now_ms());
            let Some(running) = running else { continue };
            let state = running.cluster.state();
            let Some(member) = state.members.get(&running.cluster.node_id()) else { continue };
            let now = DamageSeen {
                start: running.start,
                frames: running.damage.frames(),
                is_reported: member.damage > 0,
                healed: member.healed,
                flushed: member.flushed,
            };
            let first = self.first.entry(index).or_insert(now);
            if first.start != now.start {
                *first = now;
            }
            check_damage(&host.name, *first, now)?;
        }
        Ok(())
    }
}
