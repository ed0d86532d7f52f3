//! Tests of the copies and the endpoints that members ask for.

use proto::{ClusterId, Incarnation};

use super::*;
use crate::state::{Answer, Change, Command, HashringSpec, Registration, Role, Secret, Times};

const RING: &str = "default";

/// Applies entries to the state of a single node that has taken writes with one copy.
struct Log {
    state: ClusterState,
    index: u64,
}

impl Log {
    fn new(version: u32) -> Log {
        let mut log = Log { state: ClusterState { version, ..ClusterState::default() }, index: 0 };
        let founders = [NodeId(1)].into();
        log.apply(Command::Found {
            cluster_id: Some(ClusterId(1)),
            cluster_seed: Secret(1),
            founders,
        });
        log.register(1, 1);
        log.apply(Command::MarkRingUsed { hashring: RING.to_owned() });
        log
    }

    fn apply(&mut self, change: impl Into<Change>) {
        self.index += 1;
        assert_eq!(self.state.apply_change(self.index, &change.into()), Answer::Done);
    }

    fn register(&mut self, node: u64, replication_factor: u32) {
        let name = RING.to_owned();
        self.apply(Command::RegisterMember(Registration {
            id: NodeId(node),
            name: format!("n{node}"),
            address: format!("h{node}:1"),
            http_address: None,
            zone: String::new(),
            roles: Role::all(),
            hashring: HashringSpec { name, replication_factor, ack_copies: None, shards: 64 },
            incarnation: Incarnation(1),
        }));
    }

    fn step(&mut self, node: u64, to: MemberState) {
        let node = NodeId(node);
        let from = self.state.members[&node].state;
        let unshipped = Times { from_ms: 0, to_ms: 0 };
        self.apply(Command::Step { node, from, to, time_ms: 0, unshipped });
    }

    /// Node 1 restarts with the first flag, and further nodes join with the others.
    fn grow(&mut self, flags: &[u32]) {
        for (node, copies) in (1..).zip(flags) {
            self.register(node, *copies);
            self.step(node, MemberState::Active);
        }
    }

    fn set_copies(&mut self, replication_factor: u32) {
        self.apply(Command::SetCopies {
            hashring: RING.to_owned(),
            replication_factor,
            time_ms: 0,
        });
    }

    /// Returns the replication factor afterwards.
    fn raise(&mut self) -> u32 {
        self.apply(Change::RaiseCopies { hashring: RING.to_owned(), time_ms: 0 });
        self.state.hashrings[RING].replication_factor
    }

    fn awaits_copies(&self) -> bool {
        self.state.awaits_copies(&self.state.hashrings[RING], 2)
    }
}

#[test]
fn copies_rise_to_what_all_nodes_ask_for_as_far_as_there_are_nodes() {
    for (flags, expected) in [
        (&[2][..], 1),
        (&[2, 2], 2),
        (&[2, 2, 2], 2),
        (&[1, 2, 2], 1),
        (&[3, 2, 3], 2),
        (&[3, 3], 2),
        (&[3, 3, 3], 3),
    ] {
        let mut log = Log::new(FLAGS_VERSION);
        log.grow(flags);
        assert_eq!(log.awaits_copies(), expected > 1, "{flags:?}");
        assert_eq!(log.raise(), expected, "{flags:?}");
        assert!(!log.awaits_copies(), "{flags:?}");
        log.grow(&[1; 3]);
        assert_eq!(log.raise(), expected, "flags never lower them");
    }
}

#[test]
fn an_operators_choice_holds_until_the_nodes_ask_for_more_than_before() {
    let mut log = Log::new(FLAGS_VERSION);
    log.grow(&[2, 2, 2]);
    log.set_copies(1);
    log.grow(&[2, 2, 2, 2]);
    assert_eq!(log.raise(), 1);
    log.grow(&[3, 3, 3, 3]);
    assert_eq!(log.raise(), 3);
}

#[test]
fn writes_wait_while_a_node_joins_a_ring_that_lacks_copies() {
    for version in [FLAGS_VERSION - 1, FLAGS_VERSION] {
        let mut log = Log::new(version);
        log.register(1, 2);
        assert!(!log.awaits_copies());
        log.register(2, 2);
        assert!(log.awaits_copies());
        log.step(2, MemberState::Lost);
        assert!(!log.awaits_copies());
    }
}

#[test]
fn entries_of_an_earlier_version_record_nothing_and_hold_no_write() {
    let mut log = Log::new(FLAGS_VERSION - 1);
    log.grow(&[2, 2, 2]);
    log.set_copies(1);
    assert!(!serde_json::to_string(&log.state).unwrap().contains("flags"));
    let unshipped = Times { from_ms: 0, to_ms: 0 };
    log.apply(Command::RaiseVersion { version: FLAGS_VERSION, unshipped });
    log.grow(&[2, 2]);
    assert!(log.state.lacks_flags_of(NodeId(3)) && !log.awaits_copies());
    assert_eq!(log.raise(), 1);
    log.register(3, 2);
    assert_eq!(log.raise(), 2);
}

/// Each letter is the address of an endpoint.
fn endpoints(letters: &str) -> BTreeSet<Endpoint> {
    letters.chars().map(|it| Endpoint { address: it.into(), tenants: BTreeSet::new() }).collect()
}

fn with_endpoints(reports: [&str; 3]) -> Log {
    let mut log = Log::new(FLAGS_VERSION);
    log.grow(&[1; 3]);
    for (node, letters) in (1..).map(NodeId).zip(reports) {
        assert_eq!(
            log.state.has_stale_endpoints_of(node, &endpoints(letters)),
            !letters.is_empty()
        );
        log.apply(Change::ReportEndpoints { node, endpoints: endpoints(letters).into() });
        assert!(!log.state.has_stale_endpoints_of(node, &endpoints(letters)));
    }
    log
}

#[test]
fn a_node_lacks_the_endpoints_of_half_of_the_members_that_have_any() {
    for (reports, expected) in [
        (["ab", "ab", "ab"], ["", "", ""]),
        (["ab", "ab", ""], ["", "", "ab"]),
        (["a", "", ""], ["", "a", "a"]),
        (["a", "b", ""], ["b", "a", "ab"]),
        (["ab", "ab", "ax"], ["", "", "b"]),
    ] {
        let Log { state, .. } = with_endpoints(reports);
        for ((node, own), lacking) in (1..).map(NodeId).zip(reports).zip(expected) {
            let found = state.lacking_endpoints(node, &endpoints(own));
            assert_eq!(found, endpoints(lacking), "{reports:?}");
        }
    }
}

#[test]
fn the_endpoints_of_a_lost_node_and_a_nodes_own_old_ones_do_not_count() {
    let mut log = with_endpoints(["a", "", "b"]);
    log.step(3, MemberState::Lost);
    assert_eq!(log.state.lacking_endpoints(NodeId(1), &endpoints("")), endpoints(""));
}

#[test]
fn the_flags_keep_their_stored_form() {
    let mut log = with_endpoints(["a", "", ""]);
    log.set_copies(2);
    let stored = r#"{"copies":{"1":1,"2":1,"3":1},"overruled":{"default":1},"endpoints":{"1":[{"address":"a","tenants":[]}]}}"#;
    assert_eq!(serde_json::to_string(&log.state.flags).unwrap(), stored);
    assert_eq!(serde_json::from_str::<Flags>(stored).unwrap(), log.state.flags);
}
