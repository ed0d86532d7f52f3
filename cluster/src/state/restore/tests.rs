//! Restores of backups, entry by entry.

use proto::{Incarnation, NodeId};

use super::*;
use crate::state::{
    Change, Command, DeletionChange, ForeignTenant, Gap, HashringSpec, REPLICATION_FACTOR_MAX,
    Registration, Role, VERSION,
};

const LOST: Times = Times { from_ms: 100, to_ms: 900 };
const DELAY_MS: i64 = 5_000;
const NODE: NodeId = NodeId(1);

fn cluster(rings: &[&str]) -> ClusterState {
    let mut state = ClusterState { version: VERSION, ..ClusterState::default() };
    rings.iter().for_each(|ring| join(&mut state, ring));
    state
}

fn join(state: &mut ClusterState, ring: &str) {
    let id = state.members.len() as u64 + 1;
    let name = ring.to_owned();
    let registration = Registration {
        id: NodeId(id),
        name: format!("node-{id}"),
        address: "host:1".to_owned(),
        http_address: None,
        zone: String::new(),
        roles: Role::all(),
        hashring: HashringSpec { name, replication_factor: 1, ack_copies: None, shards: 64 },
        incarnation: Incarnation(1),
    };
    apply(state, Command::RegisterMember(registration));
}

fn apply(state: &mut ClusterState, command: Command) {
    assert_eq!(state.apply(5, &command), Answer::Done);
}

fn key(tenant: &str, name: &str) -> GroupKey {
    GroupKey { tenant: tenant.to_owned(), namespace: "n".to_owned(), name: name.to_owned() }
}

fn set_group(state: &mut ClusterState, key: GroupKey, packed: &str) {
    let packed = packed.into();
    apply(state, Command::SetRuleGroup { key, packed, groups_max: 1_000, time_ms: 1 });
}

fn packed(state: &ClusterState, key: &GroupKey) -> Option<String> {
    state.rules.get(key).map(|group| group.packed.to_string())
}

fn begin_deletion(state: &mut ClusterState, tenant: &str, time_ms: i64) -> u64 {
    let after = state.deletions().get(tenant).map_or(0, |deletion| deletion.number);
    apply(state, Command::DeleteTenant { tenant: tenant.to_owned(), after, time_ms });
    state.deletions()[tenant].number
}

fn end_deletion(state: &mut ClusterState, number: u64, time_ms: i64) {
    apply(state, Command::Cleared { node: NODE, number });
    apply(state, Command::LeftBucket { number });
    apply(state, Command::EndDeletion { number, time_ms });
}

/// Sends the backup and each entry through JSON, as the bucket and the log do.
fn restore(state: &mut ClusterState, restore: &Restore, backup: &Backup) {
    let backup = serde_json::from_value(serde_json::to_value(backup).unwrap()).unwrap();
    for part in Part::all_of("lost", Some(&backup), LOST, DELAY_MS) {
        let change = Change::Restore { restore: restore.clone(), part: Box::new(part) };
        let entry = serde_json::to_string(&change).unwrap();
        assert!(entry.len() < 2 * GROUP_BYTES_MAX, "an entry has {} bytes", entry.len());
        state.apply_change(50, &serde_json::from_str(&entry).unwrap());
    }
    let stored = serde_json::to_string(state).unwrap();
    assert_eq!(serde_json::from_str::<ClusterState>(&stored).unwrap(), *state);
}

#[test]
fn no_generation_begins_while_the_bucket_is_ahead() {
    let mut state = cluster(&["default"]);
    assert_eq!(state.next_generation(0, 10), Answer::Done);
    assert_eq!(state.next_generation(0, 20), Answer::Done, "a write to the bucket may fail");
    assert!(matches!(state.next_generation(3, 30), Answer::Refused(_)));
    assert_eq!((state.generation(), state.generation_ms()), (2, Some(20)));
    restore(&mut state, &Restore::Rollback(3), &Backup::default());
    assert_eq!(state.next_generation(3, 40), Answer::Done);
    assert_eq!(state.generation(), 4);
}

#[test]
fn a_rollback_records_a_loss_reads_the_bucket_and_takes_the_newer_settings() {
    let mut old = cluster(&["default", "big"]);
    set_group(&mut old, key("a", "changed"), "old");
    set_group(&mut old, key("gone", "g"), "old");
    apply(&mut old, Command::OwnBucket);
    let mut newer = old.clone();
    set_group(&mut newer, key("a", "changed"), "new");
    let foreign = ForeignBlocks { tenant: ForeignTenant::Named("t".into()), without: [].into() };
    apply(&mut newer, Command::SetForeignBlocks { foreign: Some(foreign) });
    apply(&mut newer, Command::RouteTenant { tenant: "a".into(), hashring: "big".into() });
    let number = begin_deletion(&mut newer, "gone", 200);
    end_deletion(&mut newer, number, 300);

    restore(&mut old, &Restore::Rollback(7), &newer.backup());
    assert_eq!(old.backup(), newer.backup());
    assert!(old.must_clear(NODE, "gone") && !old.is_deleting("gone"));
    for ring in old.hashrings.values() {
        assert_eq!(ring.loss.as_ref().map(|loss| loss.times), Some(LOST));
        assert_eq!(ring.removed_ms, [LOST.to_ms; REPLICATION_FACTOR_MAX as usize]);
    }
    assert_eq!(old.lists_from, 50);

    // A slow node proposes the same restore after the operator has moved on.
    apply(&mut old, Command::AcceptLoss { hashring: "default".into() });
    set_group(&mut old, key("a", "changed"), "newest");
    let before = old.clone();
    restore(&mut old, &Restore::Rollback(7), &newer.backup());
    assert_eq!(old, before);
}

#[test]
fn a_rollback_ends_a_deletion_that_has_ended_since_and_repeats_a_later_one() {
    let mut old = cluster(&["default"]);
    let first = begin_deletion(&mut old, "reused", 10);
    let second = begin_deletion(&mut old, "twice", 20);
    apply(&mut old, Command::Cleared { node: NODE, number: second });
    let mut newer = old.clone();
    end_deletion(&mut newer, first, 30);
    end_deletion(&mut newer, second, 40);
    begin_deletion(&mut newer, "twice", 50);

    restore(&mut old, &Restore::Rollback(1), &newer.backup());
    assert_eq!(old.deletions()["reused"].ended_ms, Some(30));
    assert!(!old.must_clear(NODE, "reused"));
    assert!(old.is_deleting("twice") && old.must_clear(NODE, "twice"));
}

#[test]
fn a_rollback_forgets_the_pairs_of_a_tenant_that_was_deleted_since() {
    use crate::state::pairs::tests::{begin, key};
    let mut old = cluster(&["default"]);
    for tenant in ["gone", "kept"] {
        assert_eq!(begin(&mut old, &key(tenant, "eu"), "0"), Answer::Done);
    }
    let mut newer = old.clone();
    let number = begin_deletion(&mut newer, "gone", 10);
    newer.forget_pairs_of_deleted_tenants();
    end_deletion(&mut newer, number, 30);

    restore(&mut old, &Restore::Rollback(1), &newer.backup());
    assert_eq!(Vec::from_iter(old.elected_until_ms().into_keys()), ["kept"]);
}

#[test]
fn a_rebuild_adds_what_the_new_cluster_lacks_and_names_the_rest() {
    let mut lost = cluster(&["default", "big"]);
    for number in 0..40 {
        set_group(&mut lost, key("a", &number.to_string()), &"x".repeat(100_000));
    }
    for number in 0..2_000 {
        let tenant = format!("t{number}");
        apply(&mut lost, Command::RouteTenant { tenant, hashring: "big".into() });
    }
    let number = begin_deletion(&mut lost, "ended", 10);
    end_deletion(&mut lost, number, 20);
    begin_deletion(&mut lost, "open", 30);
    let mut backup = lost.backup();
    backup.file_groups.insert(key("a", "of a file"));

    let mut new = cluster(&["default"]);
    set_group(&mut new, key("a", "0"), "set after the loss");
    let rebuild = Restore::Rebuild("lost".to_owned());
    restore(&mut new, &rebuild, &backup);
    assert_eq!(new.rules.all().count(), 40);
    assert_eq!(packed(&new, &key("a", "0")).as_deref(), Some("set after the loss"));
    assert_eq!(new.deletions()["ended"].ended_ms, Some(20));
    assert!(!new.must_clear(NODE, "ended") && new.is_deleting("open"));
    let of_file = Gap::RuleGroup { key: key("a", "of a file"), from_file: true };
    let ring = Gap::Hashring { name: "big".to_owned(), routes: 2_000 };
    assert_eq!(new.gaps(&backup), [ring, of_file.clone()]);

    let number = new.deletions()["open"].number;
    end_deletion(&mut new, number, 1_000);
    apply(&mut new, Command::AcceptLoss { hashring: "default".into() });
    join(&mut new, "big");
    restore(&mut new, &rebuild, &backup);
    assert_eq!(new.routes, lost.routes);
    assert_eq!(new.gaps(&backup), [of_file]);
    assert!(!new.is_deleting("open") && new.hashrings["default"].loss.is_none());
}

#[test]
fn a_rebuild_clears_only_disks_that_are_older_than_a_deletion() {
    let mut lost = cluster(&["default"]);
    let number = begin_deletion(&mut lost, "gone", 200);
    end_deletion(&mut lost, number, 300);
    for (first_ms, must_clear) in [(100, true), (400, false)] {
        let mut state = cluster(&["default"]);
        state.next_generation(0, first_ms);
        state.next_generation(0, 500);
        restore(&mut state, &Restore::Rebuild("lost".to_owned()), &lost.backup());
        assert_eq!(state.must_clear(NODE, "gone"), must_clear, "running since {first_ms}");
    }
}

fn delete_series(state: &mut ClusterState, tenant: &str, created_ms: i64) {
    let id = created_ms.to_string();
    let tenant = tenant.to_owned();
    let final_ms = created_ms + 10;
    let deletion = SeriesDeletion { id, tenant, created_ms, final_ms, ..SeriesDeletion::default() };
    state.apply_change(7, &Change::DeleteSeries(DeletionChange::Request(Box::new(deletion))));
}

fn final_times(state: &ClusterState) -> Vec<(i64, i64)> {
    state.series_deletions().map(|deletion| (deletion.created_ms, deletion.final_ms)).collect()
}

fn take_over(state: &mut ClusterState, generation: u64, backup: &Backup, is_claim: bool) {
    let takeover = state.takeover_of("lost", generation, Some(backup), is_claim);
    restore(state, &Restore::Takeover(takeover), backup);
}

#[test]
fn a_rollback_ends_the_deletions_of_a_former_tenant_and_postpones_those_of_its_successor() {
    let mut old = cluster(&["default"]);
    delete_series(&mut old, "a", 100);
    let mut newer = old.clone();
    let number = begin_deletion(&mut newer, "a", 200);
    end_deletion(&mut newer, number, 300);
    delete_series(&mut newer, "a", 400);

    restore(&mut old, &Restore::Rollback(1), &newer.backup());
    assert_eq!(final_times(&old), [(400, LOST.to_ms + DELAY_MS)]);
    assert_eq!((old.spared_after_ms("a"), old.inherited_list()), (Some(300), Some("lost")));
    old.apply(60, &Command::ClaimBucket);
    assert_eq!(old.inherited_list(), None, "the operator has accepted the losses");
}

#[test]
fn a_deletion_that_old_disks_have_ended_again_ends_when_it_first_did() {
    let mut old = cluster(&["default"]);
    let number = begin_deletion(&mut old, "a", 200);
    let mut newer = old.clone();
    end_deletion(&mut newer, number, 300);
    end_deletion(&mut old, number, 800);
    restore(&mut old, &Restore::Rollback(1), &newer.backup());
    assert_eq!(old.deletions()["a"].ended_ms, Some(300));
}

#[test]
fn a_newer_generation_is_restored_in_full_and_its_backup_wins() {
    let mut production = cluster(&["default"]);
    set_group(&mut production, key("a", "g"), "first");
    let mut staging = cluster(&["default"]);
    take_over(&mut staging, 5, &production.backup(), false);
    apply(&mut staging, Command::AcceptLoss { hashring: "default".into() });
    assert!(staging.has_taken("lost", 5, 0) && !staging.has_taken("lost", 6, 0));

    set_group(&mut production, key("a", "g"), "second");
    let number = begin_deletion(&mut production, "gone", 200);
    end_deletion(&mut production, number, 300);
    delete_series(&mut production, "a", 400);
    take_over(&mut staging, 6, &production.backup(), false);
    assert_eq!(packed(&staging, &key("a", "g")).as_deref(), Some("second"));
    assert!(staging.must_clear(NODE, "gone") && staging.hashrings["default"].loss.is_some());
    assert_eq!(final_times(&staging), [(400, LOST.to_ms + DELAY_MS)]);
}

#[test]
fn a_claim_brings_deletions_and_leaves_the_tenants_of_both_clusters_apart() {
    let mut other = cluster(&["default"]);
    set_group(&mut other, key("a", "g"), "rule");
    let number = begin_deletion(&mut other, "theirs", 200);
    end_deletion(&mut other, number, 300);
    let mut own = cluster(&["default"]);
    own.next_generation(0, 50);
    let number = begin_deletion(&mut own, "ours", 200);
    end_deletion(&mut own, number, 300);

    take_over(&mut own, 5, &other.backup(), true);
    let ring = &own.hashrings["default"];
    assert!(ring.loss.is_none() && ring.removed_ms[0] == LOST.to_ms);
    assert!(own.rules.all().next().is_none() && !own.has_restored("lost"));
    assert!(own.deletions().contains_key("theirs") && !own.must_clear(NODE, "theirs"));
    assert!(own.keeps_late_blocks("ours") && !own.keeps_late_blocks("theirs"));
}

#[test]
fn no_adoption_gives_blocks_to_a_tenant_that_is_being_deleted() {
    let mut state = cluster(&["default"]);
    begin_deletion(&mut state, "a", 200);
    for (tenant, is_done) in [
        (ForeignTenant::Named("a".into()), false),
        (ForeignTenant::OfLabel("env".into()), false),
        (ForeignTenant::Named("b".into()), true),
    ] {
        let foreign = Some(ForeignBlocks { tenant, without: [].into() });
        assert_eq!(state.apply(9, &Command::SetForeignBlocks { foreign }) == Answer::Done, is_done);
    }
}

fn refusal(state: &ClusterState, backup: &Backup, is_claim: bool, apart_since_ms: i64) -> String {
    let takeover = state.takeover_of("lost", 9, Some(backup), is_claim);
    state.check_takeover(&takeover, backup, apart_since_ms).err().unwrap_or_default()
}

#[test]
fn the_deletions_of_a_stranger_never_meet_the_history_in_another_bucket() {
    let mut stranger = cluster(&["default"]);
    let harmless = stranger.backup();
    delete_series(&mut stranger, "a", 100);
    let mut own = cluster(&["default"]);
    assert_eq!(refusal(&own, &harmless, true, 0), "");
    assert_eq!(refusal(&own, &stranger.backup(), true, 100), "", "its own samples are younger");
    let of_0_4 = Backup { ancestors: None, ..stranger.backup() };
    for (backup, is_claim) in [(stranger.backup(), true), (of_0_4, false)] {
        assert!(refusal(&own, &backup, is_claim, 99).contains("its own history"));
    }

    own.next_generation(0, 50);
    take_over(&mut own, 4, &harmless, true);
    assert_eq!(own.deletions_from(), None);
    take_over(&mut own, 5, &stranger.backup(), true);
    take_over(&mut own, 6, &stranger.backup(), true);
    assert_eq!(own.deletions_from(), Some(("lost", 5, 1)));
}

#[test]
fn a_second_restore_is_refused_if_its_backup_lacks_a_deletion() {
    let mut lost = cluster(&["default"]);
    let monday = lost.backup();
    delete_series(&mut lost, "a", 100);
    let mut own = cluster(&["default"]);
    take_over(&mut own, 5, &lost.backup(), false);
    assert_eq!(refusal(&own, &lost.backup(), false, i64::MAX), "");
    for is_claim in [false, true] {
        assert!(refusal(&own, &monday, is_claim, i64::MAX).contains("the deletion 100"));
    }
    let number = begin_deletion(&mut lost, "a", 200);
    end_deletion(&mut lost, number, 300);
    assert_eq!(refusal(&own, &lost.backup(), false, i64::MAX), "");
    begin_deletion(&mut own, "a", 400);
    assert!(refusal(&own, &lost.backup(), false, i64::MAX).contains("a deletion of tenant a"));
}

#[test]
fn deletions_from_a_test_on_another_bucket_stop_a_rollback() {
    let production = cluster(&["default"]);
    for is_of_series in [true, false] {
        let mut tested = production.clone();
        tested.next_generation(0, 50);
        if is_of_series {
            delete_series(&mut tested, "a", 100);
        } else {
            begin_deletion(&mut tested, "a", 100);
        }
        assert_eq!(tested.check_rollback(&production.backup(), 0), Ok(()), "the bucket was down");
        assert!(tested.check_rollback(&production.backup(), 150).is_err(), "before this start");
        tested.next_generation(0, 200);
        assert!(tested.check_rollback(&production.backup(), 0).is_err());
        assert_eq!(tested.check_rollback(&tested.backup(), 0), Ok(()));
    }
}

#[test]
fn a_full_record_excuses_only_deletions_that_it_can_have_forgotten() {
    let mut production = cluster(&["default"]);
    delete_series(&mut production, "a", 500);
    let mut backup = production.backup();
    backup.series_deletions[0].phase = crate::state::DeletionPhase::Done;
    backup.series_deletions = vec![backup.series_deletions[0].clone(); 200];
    for (tenant, time_ms, is_accepted) in [("a", 100, true), ("a", 900, false), ("b", 100, false)] {
        let mut disks = cluster(&["default"]);
        delete_series(&mut disks, tenant, time_ms);
        disks.next_generation(0, 1_000);
        assert_eq!(disks.check_rollback(&backup, 0).is_ok(), is_accepted, "{tenant} {time_ms}");
    }
}

#[test]
fn a_cluster_with_its_own_deletions_cannot_take_over_a_stranger() {
    let stranger = cluster(&["default"]).backup();
    let mut own = cluster(&["default"]);
    let number = begin_deletion(&mut own, "b", 50);
    assert!(own.check_arrival(&stranger).unwrap_err().contains("tenant b under way"));
    end_deletion(&mut own, number, 60);
    assert_eq!(own.check_arrival(&stranger), Ok(()));
    delete_series(&mut own, "a", 100);
    assert!(own.check_arrival(&stranger).unwrap_err().contains("the deletion 100"));
    assert_eq!(own.check_arrival(&own.backup()), Ok(()));
}

#[test]
fn disks_on_which_an_undone_deletion_has_become_final_are_refused() {
    use crate::state::DeletionPhase::{Erasing, Undone};
    let mut pending = cluster(&["default"]);
    delete_series(&mut pending, "a", 100);
    let mut backup = pending.backup();
    backup.series_deletions[0].phase = Erasing;
    let mut erasing = cluster(&["default"]);
    take_over(&mut erasing, 5, &backup, false);
    backup.series_deletions[0].phase = Undone;
    assert_eq!(pending.check_rollback(&backup, 200), Ok(()));
    assert!(erasing.check_rollback(&backup, 200).is_err());
}
