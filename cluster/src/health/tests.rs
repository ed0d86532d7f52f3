//! Which nodes step aside, and what operators are told.

use super::*;
use crate::steps::tests::state_with_copies;

fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn health(faults: &[(u64, Faults)], live: &[u64]) -> Health {
    Health {
        own: NodeId(1),
        leader: Some(NodeId(2)),
        state: Arc::new(state_with_copies(2)),
        live: Some(Arc::new(ids(live))),
        faults: faults.iter().map(|(id, faults)| (NodeId(*id), faults.clone())).collect(),
        broken: BTreeMap::new(),
        unsteady: BTreeSet::new(),
    }
}

#[test]
fn a_node_lacks_replicas_if_its_links_make_the_difference() {
    let table: [(u32, &[u64], &[u64], bool); 7] = [
        (2, &[], &[1, 2, 3], false),
        (2, &[2], &[1, 2, 3], false),
        (2, &[2, 3], &[1, 2, 3], true),
        (2, &[2], &[1, 2], true),
        (2, &[2, 3], &[1], false),
        (1, &[2], &[1, 2, 3], true),
        (3, &[2], &[1, 2, 3], true),
    ];
    for (copies, unreachable, live, expected) in table {
        let found = lacks_replicas(
            &state_with_copies(copies),
            NodeId(1),
            &ids(unreachable),
            &ids(live),
            &ids(&[]),
        );
        assert_eq!(found, expected, "{copies} copies, {unreachable:?} of {live:?}");
    }
    let [unreachable, live, full_disks] = [&[2][..], &[1, 2, 3], &[3]].map(ids);
    assert!(lacks_replicas(&state_with_copies(2), NodeId(1), &unreachable, &live, &full_disks));
}

#[test]
fn a_node_steps_aside_only_for_a_link_to_a_live_node() {
    let mut health = health(&[(1, Faults { lacks_replicas: true, ..Faults::default() })], &[1, 2]);
    assert_eq!(health.why_cut_off(), None);
    health.broken.insert(NodeId(2), "timeout".to_owned());
    assert!(health.why_cut_off().is_some());
}

#[test]
fn at_most_half_of_the_nodes_step_aside() {
    let lacking = Faults { lacks_replicas: true, ..Faults::default() };
    let table: [(&[u64], &[u64], &[u64]); 3] =
        [(&[1], &[1, 2, 3], &[1]), (&[2], &[1, 2], &[2]), (&[1, 2], &[1, 2, 3], &[])];
    for (nodes, live, expected) in table {
        let faults = Vec::from_iter(nodes.iter().map(|id| (*id, lacking.clone())));
        assert_eq!(health(&faults, live).cut_off(), ids(expected));
        assert_eq!(health(&faults, live).unfit_for_rules(), ids(nodes), "rules move anyway");
    }
    let shortages = Shortages { files: true, ..Shortages::default() };
    let health = health(&[(2, Faults { shortages, ..Faults::default() })], &[1, 2, 3]);
    assert_eq!([health.cut_off(), health.unfit_for_rules()], [ids(&[]), ids(&[2])]);
}

#[test]
fn the_time_is_wrong_only_if_most_clocks_contradict_it() {
    // The offsets of the clocks, of which the first three are those of voters.
    let table: [(&[i64], bool); 4] = [
        (&[60, 0], false),
        (&[60, 60, 0], true),
        (&[60, -60, 0], false),
        (&[0, 0, 60, 60, 60], false),
    ];
    for (offsets, expected) in table {
        let live = Vec::from_iter(1..=offsets.len() as u64);
        let faults =
            offsets.iter().map(|s| Faults { clock_offset_ms: s * 1000, ..Faults::default() });
        let faults = Vec::from_iter((1..).zip(faults));
        assert_eq!(health(&faults, &live).is_time_wrong(&ids(&[1, 2, 3])), expected, "{offsets:?}");
    }
}

#[test]
fn query_nodes_need_no_write_quorum_and_never_all_step_aside() {
    let mut state = state_with_copies(3);
    let mut reader = state.members[&NodeId(1)].clone();
    reader.roles = [Role::Query].into();
    state.members.insert(NodeId(4), reader);
    let live = [1, 2, 3, 4];
    assert!(!lacks_replicas(&state, NodeId(4), &ids(&[2, 3]), &ids(&live), &ids(&[])));
    assert!(lacks_replicas(&state, NodeId(4), &ids(&[1, 2, 3]), &ids(&live), &ids(&[])));
    let lacking = Faults { lacks_replicas: true, ..Faults::default() };
    let health = health(&[(1, lacking.clone()), (4, lacking)], &live);
    assert_eq!(Health { state: Arc::new(state), ..health }.cut_off(), ids(&[1]));
}

#[test]
fn warnings_name_the_link_the_clock_and_the_disk() {
    let faults = Faults {
        is_unready: true,
        unreachable: ids(&[1]),
        lacks_replicas: false,
        clock_offset_ms: -839_900,
        shortages: Shortages { disk: true, ..Shortages::default() },
    };
    assert_eq!(health(&[(2, faults.clone())], &[1, 2, 3]).why_time_is_uncertain(), None);
    assert_eq!(
        health(&[(2, faults)], &[1, 2]).warnings(),
        [
            "node-2 cannot reach node-1",
            "the clock of node-2 is 840 s behind cluster time",
            "the disk of node-2 is full, so it stores no samples",
            "node-3 is down, or the leader node-2 cannot reach node-3",
            "cluster time may be wrong, because 1 of 2 clocks are more than 30 s off it: check \
             the clocks of all nodes. If they stay off although they are right, stop all nodes \
             and start them again",
        ]
    );
    assert!(health(&[], &[1, 2, 3]).warnings().is_empty());
}

#[test]
fn a_hashring_serves_without_a_node_only_if_enough_others_are_ready() {
    let unready = Faults { is_unready: true, ..Faults::default() };
    let table: [(&[u64], &[u64], Cover); 5] = [
        (&[1], &[1, 2, 3], Cover::Full),
        (&[1, 2], &[1, 2, 3], Cover::Partial),
        (&[1, 2, 3], &[1, 2, 3], Cover::None),
        (&[1], &[1, 2], Cover::Partial),
        (&[1], &[1], Cover::None),
    ];
    for (nodes, live, expected) in table {
        let faults = Vec::from_iter(nodes.iter().map(|id| (*id, unready.clone())));
        let found = health(&faults, live).cover();
        assert_eq!(found, expected, "{nodes:?} of {live:?} are unready");
    }
    assert!(health(&[(2, unready)], &[1, 2, 3]).warnings().is_empty());
}
