//! Decides which replicas a read can do without. Pure functions.
//!
//! An acknowledged sample is in W failure domains, so a read skips W - 1 of them. It queries them
//! only if another replica fails or is slow. `completeness.rs` has the last word either way.

use std::collections::BTreeSet;

use cluster::Domains;
use journal::planted;
use proto::NodeId;

use crate::context::{ReadView, RingReplicas, TimeRange};

pub(crate) struct ReadCoverage<'v> {
    pub view: &'v ReadView,
    pub domains: &'v Domains,
    pub times: TimeRange,
    pub reads_bucket: bool,
}

#[derive(Default)]
pub(crate) struct CallRound {
    pub skipped: BTreeSet<NodeId>,
    pub awaited: BTreeSet<NodeId>,
    pub failed: BTreeSet<NodeId>,
    /// Replicas that may lack samples without knowing it; see `restarts.rs`.
    pub restarted: BTreeSet<NodeId>,
    /// Awaited replicas that have gone down since the read began.
    pub down: BTreeSet<NodeId>,
    /// Whether a replica has deleted samples in the read's time range.
    pub has_deleted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextMove {
    Wait,
    /// The skipped replicas could stand in for all that are awaited.
    Hedge,
    AskSkipped,
    /// The responses so far rely on a restarted replica, and the other copy is on a live node.
    AwaitCopy,
    /// The responses so far are complete.
    Finish,
}

impl ReadCoverage<'_> {
    /// Chooses the replicas to skip: first suspects (down or unreliable), then `owners`.
    pub(crate) fn skipped(
        &self,
        is_suspect: impl Fn(NodeId) -> bool,
        owners: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let own = self.view.own;
        let mut candidates = Vec::from_iter(self.view.remote_replicas());
        // Traffic within a zone is cheaper. Each node begins after its own ID, to spread the load.
        candidates.sort_by_cached_key(|node| {
            let is_near = self.domains.of(*node) == self.domains.of(own);
            (!is_suspect(*node), !owners.contains(node), is_near, *node < own)
        });
        let mut skipped = BTreeSet::new();
        let is_own_suspect = is_suspect(own);
        for node in candidates {
            if self.can_do_without(|other| {
                other == node || skipped.contains(&other) || other == own && is_own_suspect
            }) {
                skipped.insert(node);
            } else if is_suspect(node) {
                return BTreeSet::new();
            }
        }
        skipped
    }

    pub(crate) fn next(&self, round: &CallRound) -> NextMove {
        let CallRound { skipped, awaited, failed, restarted, down, has_deleted } = round;
        // Without a bucket, any replica may still have what another one has deleted.
        let is_enough = |absent: &[&BTreeSet<NodeId>]| {
            (self.reads_bucket || !has_deleted)
                && self.can_do_without(|node| absent.iter().any(|nodes| nodes.contains(&node)))
        };
        let has_own = !awaited.contains(&self.view.own);
        if has_own && is_enough(&[failed, awaited, skipped, restarted]) {
            NextMove::Finish
        } else if skipped.is_empty() {
            let mut replicas = self.view.rings.iter().flat_map(|ring| &ring.nodes & awaited);
            match replicas.any(|node| self.view.live.contains(&node) && !down.contains(&node)) {
                _ if !has_own || !is_enough(&[failed, awaited]) => NextMove::Wait,
                true => NextMove::AwaitCopy,
                false => NextMove::Finish,
            }
        } else if !is_enough(&[failed, skipped, restarted]) {
            NextMove::AskSkipped
        } else if has_own && is_enough(&[failed, awaited]) {
            NextMove::Hedge
        } else {
            NextMove::Wait
        }
    }

    /// Whether the response is complete without some nodes, and needs no more of the bucket.
    fn can_do_without(&self, is_absent: impl Fn(NodeId) -> bool) -> bool {
        self.view.is_lease_valid && self.view.rings.iter().all(|ring| self.covers(ring, &is_absent))
    }

    fn covers(&self, ring: &RingReplicas, is_absent: &impl Fn(NodeId) -> bool) -> bool {
        let TimeRange { start_ms, end_ms } = self.times;
        let is_silent = |node: &NodeId| ring.lost.contains(node) || is_absent(*node);
        let mut silent = self.domains.count(ring.nodes.iter().copied().filter(is_silent));
        if planted!("skip-too-many") {
            silent = silent.saturating_sub(1);
        }
        let others_max = ring.ack_copies.max(1) - 1;
        let Some(others) = others_max.checked_sub(silent) else { return false };
        // The other copies of a sample may have been on replicas that were removed.
        let removed_ms = ring.removed_ms.get(others);
        let needs_no_more = removed_ms.is_none_or(|last_ms| *last_ms < start_ms)
            || self.reads_bucket && removed_ms == ring.removed_ms.get(others_max);
        let loss = ring.loss.as_ref().map(|loss| &loss.times);
        needs_no_more
            && !ring.nodes.iter().all(is_silent)
            && loss.is_none_or(|lost| lost.to_ms < start_ms || lost.from_ms > end_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::fetch::replicas::completeness::{
        BucketRead, ReplicaRead, judge_in, needed_until_ms,
    };

    const TIMES: TimeRange = TimeRange { start_ms: 50, end_ms: 99 };
    /// The tens are the zone.
    const SIX: [u64; 6] = [11, 12, 21, 22, 31, 32];

    fn ids(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    fn view(own: u64, rings: Vec<RingReplicas>) -> (ReadView, Domains) {
        let (live, names) = (BTreeSet::new(), BTreeMap::new());
        let view = ReadView { own: NodeId(own), is_lease_valid: true, rings, live, names };
        (view, Domains::of_zones(SIX.map(|id| (NodeId(id), id / 10))))
    }

    #[test]
    fn a_read_skips_one_zone_and_prefers_nodes_that_are_down_or_hold_most() {
        // This node, the replicas, those that are down, the owners, removals, the skipped ones.
        type Row<'a> = (u64, &'a [u64], &'a [u64], &'a [u64], &'a [i64], &'a [u64]);
        let table: [Row; 10] = [
            (11, &SIX, &[11], &[], &[], &[12]),
            (11, &SIX, &[], &[], &[], &[21, 22]),
            (32, &SIX, &[], &[], &[], &[11, 12]),
            (11, &SIX, &[31], &[], &[], &[31, 32]),
            (11, &SIX, &[12], &[], &[], &[12]),
            (11, &SIX, &[21, 31], &[], &[], &[]),
            (12, &[11, 21, 31], &[], &[11, 31], &[], &[31]),
            (11, &SIX, &[], &[], &[49], &[21, 22]),
            (11, &SIX, &[], &[], &[50], &[]),
            (11, &SIX, &[], &[], &[70, 70], &[21, 22]),
        ];
        for (own, nodes, down, owners, removed_ms, expected) in table {
            let ring = RingReplicas::of("default", 2, ids(nodes));
            let (view, domains) =
                view(own, vec![RingReplicas { removed_ms: removed_ms.to_vec(), ..ring }]);
            let coverage =
                ReadCoverage { view: &view, domains: &domains, times: TIMES, reads_bucket: true };
            let skipped = coverage.skipped(|node| down.contains(&node.0), &ids(owners));
            assert_eq!(skipped, ids(expected), "{own}, {down:?} down, removals {removed_ms:?}");
        }
    }

    #[test]
    fn skipped_replicas_stand_in_for_those_that_fail_or_are_slow() {
        let (view, domains) = view(11, vec![RingReplicas::of("default", 2, ids(&SIX))]);
        let coverage =
            ReadCoverage { view: &view, domains: &domains, times: TIMES, reads_bucket: false };
        let table: [(&[u64], &[u64], bool, NextMove); 7] = [
            (&[11, 12, 31, 32], &[], false, NextMove::Wait),
            (&[12, 31], &[], false, NextMove::Wait),
            (&[11], &[], false, NextMove::Wait),
            (&[31, 32], &[], false, NextMove::Hedge),
            (&[11, 12], &[31], false, NextMove::AskSkipped),
            (&[], &[], false, NextMove::Finish),
            (&[], &[], true, NextMove::AskSkipped),
        ];
        for (awaited, failed, has_deleted, expected) in table {
            let skipped = ids(&[21, 22]);
            let round = CallRound {
                skipped,
                awaited: ids(awaited),
                failed: ids(failed),
                has_deleted,
                ..CallRound::default()
            };
            assert_eq!(coverage.next(&round), expected, "{awaited:?} awaited, {failed:?} failed");
        }
    }

    #[test]
    fn a_restarted_replica_counts_only_beside_the_other_copy() {
        let (mut view, domains) = view(11, vec![RingReplicas::of("default", 2, ids(&SIX))]);
        view.live = ids(&SIX);
        let coverage =
            ReadCoverage { view: &view, domains: &domains, times: TIMES, reads_bucket: true };
        let mut round =
            CallRound { skipped: ids(&[21, 22]), restarted: ids(&[31]), ..CallRound::default() };
        assert_eq!(coverage.next(&round), NextMove::AskSkipped);
        round.awaited = std::mem::take(&mut round.skipped);
        assert_eq!(coverage.next(&round), NextMove::AwaitCopy);
        round.down = ids(&[21]);
        assert_eq!(coverage.next(&round), NextMove::AwaitCopy);
        round.awaited.remove(&NodeId(22));
        assert_eq!(coverage.next(&round), NextMove::Finish);
    }

    fn ring() -> impl Strategy<Value = RingReplicas> {
        let some = |most| btree_set(prop::sample::select(&SIX[..]).prop_map(NodeId), 0..most);
        (1..4usize, some(7), some(2), vec(0..100i64, 0..4)).prop_map(
            |(copies, nodes, lost, mut removed_ms)| {
                removed_ms.sort_unstable_by(|a, b| b.cmp(a));
                let lost = &lost & &nodes;
                RingReplicas { lost, removed_ms, ..RingReplicas::of("default", copies, nodes) }
            },
        )
    }

    proptest! {
        #[test]
        fn skipping_adds_no_warning_and_no_need_for_the_bucket(
            rings in vec(ring(), 1..4), down in 10..40u64, reads_bucket: bool,
        ) {
            let (view, domains) = view(11, rings);
            let coverage =
                ReadCoverage { view: &view, domains: &domains, times: TIMES, reads_bucket };
            let outcome = |skipped: &BTreeSet<NodeId>| {
                let asked = view.remote_replicas().into_iter().chain([view.own]);
                let asked = asked.filter(|node| !skipped.contains(node));
                let answers = asked.map(|node| (node, ReplicaRead::Full(0))).collect();
                let warnings = judge_in(&view, &domains, TIMES, &answers, &BucketRead::Full);
                (warnings, needed_until_ms(&view, &domains, &answers).max(TIMES.start_ms))
            };
            let skipped = coverage.skipped(|node| node.0 == down, &BTreeSet::new());
            prop_assert_eq!(outcome(&skipped), outcome(&BTreeSet::new()));
        }
    }
}
