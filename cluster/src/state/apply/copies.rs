//! Changes of the copies that a ring keeps.

use super::{Outcome, check_replication_factor};
use crate::state::{ClusterState, CopiesChange, Hashring};

impl ClusterState {
    pub(super) fn set_copies(
        &mut self,
        index: u64,
        name: &str,
        replication_factor: u32,
        time_ms: i64,
    ) -> Outcome {
        self.check_ring(name)?;
        check_replication_factor(replication_factor)?;
        let Some(ring) = self.hashrings.get(name) else { return Ok(()) };
        let nodes = self.writable(ring).len();
        if nodes < replication_factor as usize {
            return Err(format!(
                "hashring {name:?} has {nodes} nodes that take writes, too few for \
                 {replication_factor} copies of each sample: add nodes first"
            ));
        }
        self.cancel_entering_zones(name);
        if let Some(ring) = self.hashrings.get_mut(name) {
            ring.replication_factor = replication_factor;
            let to = Hashring::ack_copies_default(replication_factor);
            ring.copies_change = None;
            if !ring.used {
                ring.ack_copies = to;
            } else if to != ring.ack_copies {
                let change = CopiesChange { to, since: index, since_ms: time_ms, flush: 0 };
                ring.copies_change = Some(change);
            }
        }
        self.change_table(name);
        Ok(())
    }

    pub(in crate::state) fn raise_copies(
        &mut self,
        index: u64,
        name: &str,
        time_ms: i64,
    ) -> Outcome {
        let due = self.hashrings.get(name).and_then(|ring| self.due_copies(ring));
        due.map_or(Ok(()), |copies| self.set_copies(index, name, copies, time_ms))
    }

    /// Whether a ring has neither nodes nor tenants, and lost no samples.
    pub(crate) fn is_abandoned(&self, ring: &Hashring) -> bool {
        ring.nodes.is_empty() && ring.loss.is_none() && !self.has_tenants(ring)
    }

    /// If acks need more copies now, older samples lack some. They count like copies of removed
    /// replicas, since the bucket has them.
    pub(super) fn settle_copies(&mut self, name: &str, since: u64, last_ms: i64) {
        let Some(ring) = self.hashrings.get_mut(name) else { return };
        let change = ring.copies_change.filter(|change| change.since == since);
        let Some(change) = change else { return };
        for _ in ring.ack_copies..change.to {
            ring.record_removal(last_ms);
        }
        ring.ack_copies = change.to;
        ring.copies_change = None;
        self.finish_entering_zones(name, last_ms);
        self.change_table(name);
    }

    /// Removes a ring without nodes and tenants. The bucket has its samples; the other rings say
    /// from now on until when queries need it.
    pub(super) fn remove_ring(&mut self, name: &str) {
        let Some(ring) = self.hashrings.get(name).filter(|ring| self.is_abandoned(ring)) else {
            return;
        };
        self.removed_epoch = self.removed_epoch.max(ring.epoch.0);
        let last_ms = ring.removed_ms.first().copied();
        self.hashrings.remove(name);
        self.accepted.remove(name);
        self.zonings.remove(name);
        self.moves.forget_ring(name);
        self.flags.forget_ring(name);
        self.placements.forget_ring(name);
        for other in self.hashrings.values_mut() {
            for last_ms in last_ms.iter().cycle().take(other.read_copies() as usize) {
                other.record_removal(*last_ms);
            }
        }
    }
}
