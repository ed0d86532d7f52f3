//! Which groups are in effect, and who evaluates them.

use super::*;
use crate::state::{Answer, Command, HashringSpec, Registration};

fn key(name: &str) -> GroupKey {
    GroupKey { tenant: "a".to_owned(), namespace: "n".to_owned(), name: name.to_owned() }
}

fn sent(name: &str, packed: &str, time_ms: i64) -> Command {
    Command::SetRuleGroup { key: key(name), packed: packed.into(), groups_max: 100, time_ms }
}

fn of_files(files: Option<u64>, name: &str, packed: Option<&str>) -> Command {
    Command::SetFileGroups { files, groups: vec![(key(name), packed.map(Arc::from))], time_ms: 0 }
}

fn with_files(files: &[Option<u64>]) -> ClusterState {
    let mut state = ClusterState { version: crate::state::VERSION, ..ClusterState::default() };
    for (id, files) in (1..).map(NodeId).zip(files) {
        let hashring = HashringSpec {
            name: "r".to_owned(),
            replication_factor: 1,
            ack_copies: None,
            shards: 64,
        };
        let registration = Registration {
            id,
            name: id.to_string(),
            address: "host:1".to_owned(),
            http_address: None,
            zone: String::new(),
            roles: BTreeSet::new(),
            hashring,
            incarnation: Incarnation(1),
        };
        state.apply(1, &Command::RegisterMember(registration));
        let report = RulerReport { offer: Some(Incarnation(id.0)), files: *files };
        state.apply(2, &Command::ReportRuler { node: id, report });
    }
    state
}

#[test]
fn the_hash_of_a_name_is_fixed() {
    assert_eq!(key("g").hash(), xxh3_128(b"a/1/n/g"));
}

#[test]
fn most_of_the_nodes_with_files_decide() {
    for (files, agreed) in [
        (&[None, None][..], AgreedFiles::Absent),
        (&[Some(1), None, None], AgreedFiles::Of(1)),
        (&[Some(1), Some(2), Some(2)], AgreedFiles::Of(2)),
        (&[Some(1), Some(2), None], AgreedFiles::Undecided),
    ] {
        let mut state = with_files(files);
        assert_eq!(state.rule_files(), agreed, "{files:?}");
        let answer = state.apply(3, &of_files(Some(1), "g", Some("x")));
        assert_eq!(answer == Answer::Done, agreed == AgreedFiles::Of(1), "{files:?}");
    }
}

#[test]
fn an_offer_ends_with_its_registration() {
    assert_eq!(with_files(&[None, None]).rulers().collect::<Vec<_>>(), [NodeId(1)]);
}

#[test]
fn files_and_the_api_leave_the_groups_of_each_other() {
    let mut state = with_files(&[Some(1)]);
    state.apply(3, &of_files(Some(1), "file", Some("x")));
    state.apply(4, &sent("api", "x", 0));
    assert_ne!(state.apply(5, &sent("file", "y", 0)), Answer::Done);
    state.apply(6, &of_files(Some(1), "api", None));
    assert_eq!(state.rules.all().count(), 2);
    state.apply(7, &Command::DeleteTenant { tenant: "a".to_owned(), after: 0, time_ms: 0 });
    assert_eq!(state.rules.all().map(|(key, _)| key.name).collect::<Vec<_>>(), ["file"]);
    state.apply(8, &of_files(Some(1), "file", None));
    assert!(state.rules.tenants.is_empty() && state.rules.bytes == 0);
}

#[test]
fn a_group_keeps_its_age_and_all_stay_within_their_bytes() {
    let mut state = with_files(&[]);
    state.apply(1, &sent("g", "x", 5));
    state.apply(2, &sent("g", "y", 9));
    assert_eq!(state.rules.get(&key("g")).map(|group| group.created_ms), Some(5));
    let large = "x".repeat(GROUP_BYTES_MAX);
    let taken =
        (0..99).filter(|n| state.apply(3, &sent(&n.to_string(), &large, 0)) == Answer::Done);
    assert_eq!(taken.count(), RULES_BYTES_MAX / GROUP_BYTES_MAX - 1);
}

#[test]
fn only_groups_that_move_pause() {
    let mut state = ClusterState::default();
    let owners = |state: &ClusterState| -> Vec<_> {
        (0..300).map(|n| state.rules.evaluators.of(&key(&n.to_string()))).collect()
    };
    state.apply(1, &Command::SetEvaluators { after: 0, nodes: [1, 2, 3].map(NodeId).into() });
    state.apply(2, &Command::OpenEvaluators { since: 1 });
    let before = owners(&state);
    assert!((70..130).contains(&before.iter().filter(|node| **node == Some(NodeId(3))).count()));
    state.apply(3, &Command::SetEvaluators { after: 1, nodes: [1, 2].map(NodeId).into() });
    let staying: Vec<_> = before.iter().map(|node| node.filter(|node| node.0 != 3)).collect();
    assert_eq!(owners(&state), staying);
    state.apply(4, &Command::OpenEvaluators { since: 1 });
    assert_eq!(owners(&state), staying);
    state.apply(5, &Command::OpenEvaluators { since: 3 });
    assert!(owners(&state).iter().all(Option::is_some));
}
