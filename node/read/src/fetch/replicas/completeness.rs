//! Decides whether the result of a read is complete. Pure functions.
//!
//! An acknowledged sample is in W failure domains of its ring. So if the replicas that fail to
//! respond in full are in fewer than W domains, another replica still returns it. Samples that
//! nodes have deleted come from the bucket, and so do the copies of replicas that were removed.
//!
//! The decision uses the rings as they were when the read began. Samples that replicas have
//! accepted since then may be missing.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Domains;
use proto::NodeId;

use crate::context::{Notice, ReadView, RingReplicas, TimeRange};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaRead {
    /// The replica returned all that it acknowledged since this time, in milliseconds. Older
    /// samples may be only in the bucket.
    Full(i64),
    /// The replica did not respond, or its response may lack something; the text says why.
    Lacking(String),
    /// It has returned all that damage has left of its data.
    Damaged(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BucketRead {
    /// The bucket responded, or there is no bucket.
    Full,
    /// It could not be read in full; the text says why. Samples that left the disks may be missing.
    Lacking(String),
}

/// The time before which samples may be only in the bucket: any node may have deleted them.
///
/// For acknowledged samples, which are on W nodes, an earlier time would do. But a refused write
/// may have left a sample on a single node, and every node must return the same result.
pub(crate) fn needed_until_ms(
    view: &ReadView,
    domains: &Domains,
    answers: &BTreeMap<NodeId, ReplicaRead>,
) -> i64 {
    let rings = view.rings.iter().map(|ring| ring_needed_until_ms(ring, domains, answers));
    rings.max().unwrap_or(i64::MAX)
}

pub(crate) fn ring_needed_until_ms(
    ring: &RingReplicas,
    domains: &Domains,
    answers: &BTreeMap<NodeId, ReplicaRead>,
) -> i64 {
    let mut silent = Vec::new();
    let mut needed_ms = None;
    for node in &ring.nodes {
        match answers.get(node) {
            Some(ReplicaRead::Full(since_ms)) => needed_ms = needed_ms.max(Some(*since_ms)),
            Some(ReplicaRead::Lacking(_) | ReplicaRead::Damaged(_)) | None => silent.push(*node),
        }
    }
    // W failed domains may be the only ones that had a sample. So may fewer, if the other copies
    // were on replicas that have been removed since.
    let others = ring.ack_copies.max(1).saturating_sub(domains.count(silent));
    if others == 0 {
        return i64::MAX;
    }
    let removed_ms = ring.removed_ms.get(others - 1).map(|last_ms| last_ms.saturating_add(1));
    needed_ms.max(removed_ms).unwrap_or(i64::MAX)
}

/// The reasons why a result may lack acknowledged samples of these times; none if it is complete.
pub fn judge(
    view: &ReadView,
    times: TimeRange,
    answers: &BTreeMap<NodeId, ReplicaRead>,
    bucket: &BucketRead,
) -> Vec<String> {
    let reasons = judge_in(view, &Domains::default(), times, answers, bucket);
    reasons.into_iter().map(|why| Notice::Incomplete(why).to_string()).collect()
}

/// Like [`judge`], with failure domains. Each reason is the text of a [`Notice::Incomplete`].
pub(crate) fn judge_in(
    view: &ReadView,
    domains: &Domains,
    times: TimeRange,
    answers: &BTreeMap<NodeId, ReplicaRead>,
    bucket: &BucketRead,
) -> Vec<String> {
    let mut reasons = Vec::new();
    if !view.is_lease_valid {
        reasons.push(
            "this node has no contact with a majority of the cluster and cannot know what it \
             misses; check the network and the other nodes"
                .to_owned(),
        );
    }
    reasons.extend(view.rings.iter().filter_map(|ring| judge_ring(view, ring, domains, answers)));
    reasons.extend(view.rings.iter().filter_map(|ring| judge_loss(ring, times)));
    // A ring appears once for each set of nodes that tenants live on.
    reasons.dedup();
    if let BucketRead::Lacking(why) = bucket {
        reasons.push(format!(
            "the bucket could not be read ({why}); samples that are only there are missing"
        ));
    }
    reasons
}

/// Whether a result lacks only samples that are lost for good, so that a retry would not help. The
/// `damaged` nodes have sent all that they still have.
pub(crate) fn lacks_only_lost(
    view: &ReadView,
    domains: &Domains,
    answers: &BTreeMap<NodeId, ReplicaRead>,
    damaged: &BTreeSet<NodeId>,
    bucket: &BucketRead,
) -> bool {
    let has_sent_all = |node: &NodeId| {
        damaged.contains(node) || matches!(answers.get(node), Some(ReplicaRead::Full(_)))
    };
    let mut rings = view.rings.iter();
    view.is_lease_valid
        && *bucket == BucketRead::Full
        && rings.all(|ring| {
            judge_ring(view, ring, domains, answers).is_none()
                || ring.nodes.difference(&ring.lost).all(has_sent_all)
        })
}

fn judge_loss(ring: &RingReplicas, times: TimeRange) -> Option<String> {
    let loss = ring.loss.as_ref()?;
    if loss.times.to_ms < times.start_ms || loss.times.from_ms > times.end_ms {
        return None;
    }
    let nodes: Vec<&str> = loss.nodes.iter().map(String::as_str).collect();
    let name = &ring.name;
    Some(format!(
        "hashring {name:?} lost data on the disks of {} before the bucket had all of it; \
         `granary ring accept-loss {name}` accepts the loss",
        nodes.join(", ")
    ))
}

fn judge_ring(
    view: &ReadView,
    ring: &RingReplicas,
    domains: &Domains,
    answers: &BTreeMap<NodeId, ReplicaRead>,
) -> Option<String> {
    let is_full = |node: &NodeId| matches!(answers.get(node), Some(ReplicaRead::Full(_)));
    let failed = ring.nodes.iter().copied().filter(|node| !is_full(node));
    if domains.count(failed) < ring.ack_copies.max(1) {
        return None;
    }
    let mut lacking = Vec::new();
    for node in &ring.nodes {
        match answers.get(node) {
            Some(ReplicaRead::Full(_)) => {}
            Some(ReplicaRead::Lacking(why) | ReplicaRead::Damaged(why)) => {
                lacking.push(format!("{} ({why})", view.name_of(*node)));
            }
            None if ring.lost.contains(node) => {
                lacking.push(format!("{} (its disk is lost)", view.name_of(*node)));
            }
            None => lacking.push(format!("{} (it was not asked)", view.name_of(*node))),
        }
    }
    let damaged =
        ring.nodes.iter().filter(|node| matches!(answers.get(node), Some(ReplicaRead::Damaged(_))));
    let gone = BTreeSet::from_iter(damaged.chain(&ring.lost).copied());
    let remedy = if domains.count(gone) >= ring.ack_copies.max(1) {
        format!("`granary ring accept-loss {}` accepts the loss", ring.name)
    } else if ring.nodes.iter().any(|node| !is_full(node) && view.live.contains(node)) {
        "some of them seem to be up, so look for a broken link or disk in `granary status`"
            .to_owned()
    } else {
        "bring them back, or run `granary ring remove` if their disks are gone".to_owned()
    };
    Some(format!(
        "hashring {:?} acknowledges with {} of the {} nodes that may hold this data, and {} did \
         not answer in full: {}; {remedy}",
        ring.name,
        ring.ack_copies,
        ring.nodes.len(),
        lacking.len(),
        lacking.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(own: u64, is_lease_valid: bool, ack_copies: usize, nodes: &[u64]) -> ReadView {
        let nodes: BTreeSet<NodeId> = nodes.iter().map(|n| NodeId(*n)).collect();
        let ring = RingReplicas::of("default", ack_copies, nodes);
        ReadView {
            own: NodeId(own),
            is_lease_valid,
            rings: vec![ring],
            live: BTreeSet::new(),
            names: BTreeMap::from([(NodeId(2), "b".to_owned())]),
        }
    }

    /// Nodes in neither list were not asked.
    fn answers(full: &[u64], lacking: &[u64]) -> BTreeMap<NodeId, ReplicaRead> {
        let full = full.iter().map(|n| (NodeId(*n), ReplicaRead::Full(i64::MIN)));
        let lacking = lacking.iter().map(|n| (NodeId(*n), ReplicaRead::Lacking("down".into())));
        full.chain(lacking).collect()
    }

    #[test]
    fn a_node_or_a_bucket_that_is_down_is_no_loss() {
        let view = view(1, true, 2, &[1, 2, 3]);
        let is_loss = |full: &[u64], lacking: &[u64], damaged: &[u64], bucket| {
            let damaged = damaged.iter().copied().map(NodeId).collect();
            lacks_only_lost(&view, &Domains::default(), &answers(full, lacking), &damaged, &bucket)
        };
        assert!(is_loss(&[3], &[1, 2], &[1, 2], BucketRead::Full));
        assert!(is_loss(&[1, 2], &[3], &[], BucketRead::Full), "the others have its samples");
        assert!(!is_loss(&[], &[1, 2, 3], &[1, 2], BucketRead::Full));
        assert!(!is_loss(&[3], &[1, 2], &[1], BucketRead::Full));
        assert!(!is_loss(&[3], &[1, 2], &[1, 2], BucketRead::Lacking("down".into())));
    }

    #[test]
    fn fewer_than_w_replicas_may_be_missing() {
        // (W, replicas, full, lacking, complete)
        type Row<'a> = (usize, &'a [u64], &'a [u64], &'a [u64], bool);
        let table: [Row; 11] = [
            (1, &[1], &[1], &[], true),
            (1, &[1], &[], &[1], false),
            (1, &[1, 2], &[1], &[2], false),
            (2, &[1, 2], &[1], &[2], true),
            (2, &[1, 2, 3], &[1, 3], &[2], true),
            (2, &[1, 2, 3], &[1], &[2, 3], false),
            (2, &[1, 2, 3], &[1], &[3], false),
            (2, &[1, 2, 3, 4, 5], &[1, 2, 3], &[4, 5], false),
            (3, &[1, 2, 3, 4, 5], &[1, 2, 3], &[4, 5], true),
            (0, &[1, 2], &[1], &[2], false),
            (2, &[], &[], &[], true),
        ];
        for (w, nodes, full, lacking, complete) in table {
            let found = judge(
                &view(1, true, w, nodes),
                TimeRange::ALWAYS,
                &answers(full, lacking),
                &BucketRead::Full,
            );
            assert_eq!(found.is_empty(), complete, "W {w} nodes {nodes:?} full {full:?}");
        }
    }

    #[test]
    fn the_bucket_is_needed_for_times_that_nodes_deleted() {
        // W, since when each node has all samples (0: no answer), needed until.
        let table: [(usize, &[i64], i64); 7] = [
            (1, &[10], 10),
            (1, &[10, 0], i64::MAX),
            (2, &[10, 20, 15], 20),
            (2, &[10, 0, 20], 20),
            (2, &[10, 0, 0], i64::MAX),
            (3, &[10, 0, 30, 0, 5], 30),
            (2, &[], i64::MAX),
        ];
        for (w, since, needed) in table {
            let nodes: Vec<u64> = (1..=since.len() as u64).collect();
            let answers = nodes
                .iter()
                .map(|n| NodeId(*n))
                .zip(since.iter().map(|since| match since {
                    0 => ReplicaRead::Lacking("down".into()),
                    since => ReplicaRead::Full(*since),
                }))
                .collect();
            let found = needed_until_ms(&view(1, true, w, &nodes), &Domains::default(), &answers);
            assert_eq!(found, needed, "W {w} since {since:?}");
        }
    }

    #[test]
    fn the_bucket_is_needed_for_copies_of_removed_replicas() {
        // W, silent nodes of three, last times of removed replicas, needed until.
        let table: [(usize, usize, &[i64], i64); 7] = [
            (2, 0, &[50], 10),
            (2, 1, &[50], 51),
            (2, 1, &[50, 40], 51),
            (2, 0, &[50, 40], 41),
            (2, 2, &[], i64::MAX),
            (1, 0, &[50], 51),
            (3, 1, &[50, 40, 30], 41),
        ];
        for (w, silent, removed_ms, needed_ms) in table {
            let mut view = view(1, true, w, &[1, 2, 3]);
            view.rings[0].removed_ms = removed_ms.to_vec();
            let full = (silent as u64 + 1..=3).map(|n| (NodeId(n), ReplicaRead::Full(10)));
            let found = needed_until_ms(&view, &Domains::default(), &full.collect());
            assert_eq!(found, needed_ms, "W {w}, {silent} silent, removed {removed_ms:?}");
        }
    }

    #[test]
    fn a_zone_counts_as_one_failure() {
        // The tens are the zone.
        let nodes = [11, 12, 21, 22, 31, 32];
        let domains = Domains::of_zones(nodes.map(|id| (NodeId(id), id / 10)));
        let mut view = view(11, true, 2, &nodes);
        view.rings[0].removed_ms = vec![50];
        // Nodes that are down, whether the answer is complete, until when it needs the bucket.
        let table: [(&[u64], bool, i64); 4] = [
            (&[], true, i64::MIN),
            (&[21], true, 51),
            (&[21, 22], true, 51),
            (&[21, 31], false, i64::MAX),
        ];
        for (down, is_complete, needed_ms) in table {
            let answers = answers(&nodes, down);
            let found = judge_in(&view, &domains, TimeRange::ALWAYS, &answers, &BucketRead::Full);
            assert_eq!(found.is_empty(), is_complete, "{down:?}");
            assert_eq!(needed_until_ms(&view, &domains, &answers), needed_ms, "{down:?}");
        }
    }

    #[test]
    fn a_loss_is_named_in_answers_over_its_time() {
        let mut view = view(1, true, 2, &[1, 2]);
        let times = cluster::Times { from_ms: 100, to_ms: 200 };
        let nodes = ["a".to_owned(), "b".to_owned()].into();
        view.rings[0].loss = Some(cluster::Loss { times, nodes });
        for (start_ms, end_ms, warns) in
            [(0, 99, false), (0, 100, true), (150, 160, true), (200, 300, true), (201, 300, false)]
        {
            let asked = TimeRange { start_ms, end_ms };
            let found = judge(&view, asked, &answers(&[1, 2], &[]), &BucketRead::Full);
            assert_eq!(!found.is_empty(), warns, "{start_ms}..{end_ms}: {found:?}");
            assert!(found.iter().all(|text| text.contains("accept-loss default")), "{found:?}");
        }
    }

    #[test]
    fn without_a_lease_nothing_is_complete() {
        let found = judge(
            &view(1, false, 1, &[1]),
            TimeRange::ALWAYS,
            &answers(&[1], &[]),
            &BucketRead::Full,
        );
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("majority"), "{found:?}");
    }

    #[test]
    fn a_bucket_that_fails_is_named() {
        let bucket = BucketRead::Lacking("timed out".into());
        let found = judge(&view(1, true, 1, &[1]), TimeRange::ALWAYS, &answers(&[1], &[]), &bucket);
        assert!(found[0].contains("bucket") && found[0].contains("timed out"), "{found:?}");
    }

    #[test]
    fn texts_name_ring_and_nodes_and_each_ring_counts_alone() {
        let mut view = view(1, true, 1, &[1, 2]);
        let hard = RingReplicas::of("hard", 1, [NodeId(1)].into());
        view.rings.push(hard);
        let found = judge(&view, TimeRange::ALWAYS, &answers(&[1], &[2]), &BucketRead::Full);
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("\"default\"") && found[0].contains("b (down)"), "{found:?}");
    }
}
