//! The phases of deletions, and what else they constrain.

use super::DeletionPhase::{Done, Erasing, Pending, Undone};
use super::*;
use crate::state::BucketKind;
use crate::state::{
    Answer, Change, Command, ForeignTenant, HashringSpec, Part, Registration, Restore, Role, Times,
};

struct Log {
    state: ClusterState,
    index: u64,
}

impl Log {
    fn new() -> Log {
        let state = ClusterState { version: SERIES_DELETIONS_VERSION, ..ClusterState::default() };
        let mut log = Log { state, index: 0 };
        log.join(1);
        log.join(2);
        log.apply(Command::UseBucket { node: NodeId(1), kind: BucketKind::Shared }.into());
        log
    }

    fn join(&mut self, id: u64) {
        let name = "default".to_owned();
        let hashring = HashringSpec { name, replication_factor: 1, ack_copies: None, shards: 64 };
        let registration = Registration {
            id: NodeId(id),
            name: id.to_string(),
            address: "host:1".to_owned(),
            http_address: None,
            zone: String::new(),
            roles: Role::all(),
            hashring,
            incarnation: proto::Incarnation(1),
        };
        assert!(self.apply(Command::RegisterMember(registration).into()));
    }

    fn apply(&mut self, change: Change) -> bool {
        self.index += 1;
        let entry = serde_json::to_string(&change).unwrap();
        self.state.apply_change(self.index, &serde_json::from_str(&entry).unwrap()) == Answer::Done
    }

    fn change(&mut self, change: DeletionChange) -> bool {
        self.apply(Change::DeleteSeries(change))
    }

    fn request(&mut self, id: &str, tenant: &str, final_ms: i64) -> bool {
        self.change(DeletionChange::Request(Box::new(SeriesDeletion {
            id: id.to_owned(),
            tenant: tenant.to_owned(),
            matchers: vec![vec![("job".to_owned(), MatchOp::Equal, "secret".to_owned())]],
            final_ms,
            ..SeriesDeletion::default()
        })))
    }

    fn undo(&mut self, id: &str, time_ms: i64) -> bool {
        self.change(DeletionChange::Undo { id: id.to_owned(), time_ms })
    }

    fn clear(&self) -> Findings {
        Findings { through: self.index, ..Findings::default() }
    }

    fn report_all_clear(&mut self) {
        for node in Vec::from_iter(self.state.members.keys().copied()) {
            self.change(DeletionChange::OnDisk(node, self.clear()));
        }
        self.change(DeletionChange::InBucket(NodeId(1), self.clear()));
    }

    fn phases(&self) -> Vec<DeletionPhase> {
        self.state.series_deletions().map(|deletion| deletion.phase).collect()
    }
}

#[test]
fn a_deletion_is_either_undone_or_final_and_never_both() {
    let mut log = Log::new();
    assert!(log.request("x", "a", 10) && log.request("y", "a", 10));
    assert!(log.state.tombstones("a", Effect::Erased).is_none());
    assert!(!log.undo("x", 10), "its time is over");
    assert!(log.undo("x", 9) && log.undo("x", 11) && log.request("x", "a", 10));
    log.change(DeletionChange::Finalize { ids: vec!["x".into(), "y".into()], time_ms: 5 });
    assert!(!log.undo("y", 0) && !log.undo("z", 0));
    assert_eq!(log.phases(), [Undone, Erasing]);
    assert_eq!(log.state.tombstones("a", Effect::Hidden).unwrap().all()[0].deletion, "y");
    assert!(log.state.tombstones("b", Effect::Hidden).is_none());
    let stored = serde_json::to_string(&log.state).unwrap();
    assert_eq!(serde_json::from_str::<ClusterState>(&stored).unwrap(), log.state);
}

#[test]
fn a_deletion_is_done_only_while_no_disk_cache_or_bucket_may_have_its_samples() {
    let mut log = Log::new();
    log.request("x", "a", 0);
    log.report_all_clear();
    log.request("y", "a", 0);
    assert_eq!(log.phases(), [Done, Erasing]);
    let left = Findings { left: [("x".into(), vec!["the head".into()])].into(), ..log.clear() };
    let cached = Findings { cached: ["x".into()].into(), ..log.clear() };
    for change in [
        DeletionChange::OnDisk(NodeId(2), left.clone()),
        DeletionChange::OnDisk(NodeId(2), cached),
        DeletionChange::InBucket(NodeId(2), left),
    ] {
        log.report_all_clear();
        log.change(change);
        assert_eq!(log.phases(), [Erasing, Done]);
    }
    log.report_all_clear();
    log.join(3);
    assert_eq!(log.phases(), [Erasing, Erasing]);
}

#[test]
fn a_restore_keeps_whatever_has_got_further_and_everything_is_searched_again() {
    let mut log = Log::new();
    log.request("old", "a", 0);
    log.report_all_clear();
    log.request("undone", "a", 10);
    let snapshot = log.state.clone();
    log.undo("undone", 1);
    log.request("done", "a", 0);
    log.request("pending", "a", 10);
    log.report_all_clear();
    let backup = log.state.backup();
    log.state = snapshot;
    log.request("new", "a", 10);
    for part in Part::all(Some(&backup), Times { from_ms: 0, to_ms: 1 }) {
        log.apply(Change::Restore { restore: Restore::Rollback(9), part: Box::new(part) });
    }
    assert_eq!(log.phases(), [Erasing, Undone, Pending, Erasing, Pending]);
}

#[test]
fn only_a_tenants_own_ended_deletions_make_room() {
    let mut log = Log::new();
    assert!((0..OF_TENANT_MAX).all(|number| log.request(&number.to_string(), "a", 0)));
    assert!(!log.request("more", "a", 0) && log.request("other", "b", 0));
    log.report_all_clear();
    assert!(log.request("more", "a", 0));
    let has = |id| log.state.series_deletions().any(|deletion| deletion.id == id);
    assert_eq!([has("0"), has("1"), has("other")], [false, true, true]);
}

#[test]
fn a_label_that_a_deletion_names_is_neither_hidden_nor_shown_afterwards() {
    let mut log = Log::new();
    let adopt = |log: &mut Log, labels: &[&str]| {
        let without = labels.iter().map(|label| (*label).to_owned()).collect();
        let foreign = Some(ForeignBlocks { tenant: ForeignTenant::Named("a".into()), without });
        log.apply(Command::SetForeignBlocks { foreign }.into())
    };
    log.request("x", "a", 10);
    assert!(!adopt(&mut log, &["job"]) && adopt(&mut log, &["env"]));
    assert!(log.undo("x", 0) && adopt(&mut log, &["job"]));
    log.request("y", "a", 0);
    log.report_all_clear();
    assert!(!adopt(&mut log, &[]) && adopt(&mut log, &["job", "env"]));
    assert!(!log.apply(Command::SetForeignBlocks { foreign: None }.into()));
}

#[test]
fn the_next_tenant_of_a_name_inherits_no_deletions() {
    let mut log = Log::new();
    log.request("x", "a", 0);
    log.request("y", "b", 0);
    for (number, tenant) in [(1, "a"), (2, "b")] {
        log.apply(Command::DeleteTenant { tenant: tenant.into(), after: 0, time_ms: 0 }.into());
        assert!(log.state.tombstones(tenant, Effect::Hidden).is_some());
        log.apply(Command::EndDeletion { number, time_ms: 1 }.into());
        assert!(log.state.tombstones(tenant, Effect::Hidden).is_none());
    }
    let stored = serde_json::to_string(&log.state).unwrap();
    assert_eq!(serde_json::from_str::<ClusterState>(&stored).unwrap(), log.state);
}
