//! Decides whether a result may lack samples because of data loss that an operator has accepted.
//!
//! Without a shared bucket nothing restores the lost copies. The damaged node only advances its
//! `kept_since_ms`, so it cannot stand in for another node before that time.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Domains;
use proto::NodeId;

use super::completeness::ReplicaRead;
use crate::context::{ReadView, RingReplicas, TimeRange};

/// The nodes with accepted damage, each with the time before which its samples have expired.
pub(crate) struct AcceptedDamage(pub BTreeMap<NodeId, i64>);

pub(crate) struct Shortfall {
    pub why: String,
    /// The nodes that may have the last copy, and did not respond in full.
    pub failed: BTreeSet<NodeId>,
}

impl AcceptedDamage {
    /// Complements `completeness.rs`, which counts the responses of these nodes as complete.
    pub(crate) fn judge(
        &self,
        view: &ReadView,
        domains: &Domains,
        times: TimeRange,
        reads: &BTreeMap<NodeId, ReplicaRead>,
    ) -> Option<Shortfall> {
        view.rings.iter().find_map(|ring| {
            let damaged = self.within(ring, times, reads);
            if damaged.is_empty() {
                return None;
            }
            let mut failed = &ring.nodes - &ring.lost;
            failed.retain(|node| !matches!(reads.get(node), Some(ReplicaRead::Full(_))));
            let lacking = damaged.iter().chain(&failed).chain(&ring.lost).copied();
            if failed.is_empty() || domains.count(lacking) < ring.ack_copies {
                return None;
            }
            let damaged = damaged.iter().map(|node| view.name_of(*node));
            let causes = failed.iter().map(|node| match reads.get(node) {
                Some(ReplicaRead::Lacking(why) | ReplicaRead::Damaged(why)) => {
                    format!("{} ({why})", view.name_of(*node))
                }
                Some(ReplicaRead::Full(_)) | None => view.name_of(*node),
            });
            let why = format!(
                "hashring {:?} has accepted damage on {}, so the last copy of some samples may be \
                 on a node that did not respond in full: {}; see `granary status`",
                ring.name,
                Vec::from_iter(damaged).join(", "),
                Vec::from_iter(causes).join(", ")
            );
            Some(Shortfall { why, failed })
        })
    }

    /// The nodes that have responded, but may lack unexpired samples of these times.
    fn within(
        &self,
        ring: &RingReplicas,
        times: TimeRange,
        reads: &BTreeMap<NodeId, ReplicaRead>,
    ) -> Vec<NodeId> {
        let lacking = self.0.iter().filter(|(node, expired_ms)| {
            let first_ms = times.start_ms.max(**expired_ms);
            matches!(reads.get(*node), Some(ReplicaRead::Full(since_ms)) if *since_ms > first_ms)
        });
        lacking.map(|(node, _)| *node).filter(|node| ring.nodes.contains(node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_accepted_damage_stands_in_only_for_later_or_expired_samples() {
        // Node 1 has accepted damage before 100. W, the nodes that are down, those that are lost,
        // the start of the query, the end of expired samples, and whether the response warns.
        type Row<'a> = (usize, &'a [u64], &'a [u64], i64, i64, bool);
        let table: [Row; 9] = [
            (2, &[], &[], 0, 0, false),
            (2, &[2], &[], 99, 99, true),
            (2, &[2], &[], 100, 0, false),
            (2, &[2], &[], 0, 100, false),
            (2, &[1], &[], 0, 0, false),
            (2, &[], &[2], 0, 0, false),
            (3, &[2], &[], 0, 0, false),
            (3, &[2], &[3], 0, 0, true),
            (1, &[], &[], 0, 0, false),
        ];
        for row in table {
            let (copies, down, lost, start_ms, expired_ms, warns) = row;
            let mut ring = RingReplicas::of("default", copies, (1..=4).map(NodeId).collect());
            ring.lost = lost.iter().copied().map(NodeId).collect();
            let view = ReadView {
                own: NodeId(4),
                is_lease_valid: true,
                rings: vec![ring],
                live: BTreeSet::new(),
                names: BTreeMap::new(),
            };
            let up = (1..=4).filter(|node| !down.contains(node) && !lost.contains(node));
            let reads = up.map(|node| (NodeId(node), ReplicaRead::Full(100))).collect();
            let accepted = AcceptedDamage([(NodeId(1), expired_ms)].into());
            let times = TimeRange { start_ms, end_ms: 200 };
            let found = accepted.judge(&view, &Domains::default(), times, &reads);
            assert_eq!(found.is_some(), warns, "{row:?}");
        }
    }
}
