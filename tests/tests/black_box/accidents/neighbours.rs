//! A second cluster is started on a directory that is in use.

use tests::cluster::bucket_yaml;
use tests::query::Answer;

use super::*;
use crate::other_bucket::mark_as_private;

/// A single node that takes the directory of `owner` for its own.
fn trial_node(owner: &Cluster) -> Cluster {
    let mut trial = plan(1).objstore(&bucket_yaml(&owner.bucket())).make();
    drop_flags(&mut trial.nodes[0], "--objstore.shared-directory");
    trial.nodes[0].start();
    trial
}

/// A node that shares the directory, as releases before 0.8 allowed.
fn neighbour(owner: &Cluster) -> Cluster {
    let trial = trial_node(owner);
    mark_as_private(&trial.nodes[0], &owner.bucket());
    trial
}

/// Also returns the id of its cluster.
fn lost_node_with_a_deletion() -> (Cluster, String) {
    let mut lost = plan(1).flag("--web.enable-admin-api").make();
    let node = &mut lost.nodes[0];
    drop_flags(node, "--objstore.shared-directory");
    node.start();
    node.wait_ready();
    write_aged(node, OLD_MS);
    node.ask_json(&["series", "delete", "--tenant=default-tenant", "--yes", "m{n='0'}"]);
    let id = back_up_and_kill(node);
    (lost, id)
}

fn back_up_and_kill(node: &mut Node) -> String {
    let id = node.ask_json(&["snapshot"])["cluster"].as_str().expect("an id").to_owned();
    node.kill();
    id
}

#[test]
fn a_single_node_on_a_new_disk_is_not_ready_until_the_deletions_are_restored() {
    let (lost, id) = lost_node_with_a_deletion();
    let mut new = trial_node(&lost);
    let node = &mut new.nodes[0];
    wait_unready(node, &format!("granary cluster restore {id}"));
    assert_flagged(node, &id);
    run(node, &["cluster", "restore", &id, "--force"]);
    node.wait_ready();
    run(node, &["ring", "accept-loss", "default"]);
    assert_samples(node, SERIES - 1);
}

#[test]
fn a_neighbour_flags_only_the_times_before_it_began_until_the_deletions_are_restored() {
    let (lost, id) = lost_node_with_a_deletion();
    // As a container without a volume, which restarts twice.
    let mut between = neighbour(&lost);
    between.wait_ready();
    back_up_and_kill(&mut between.nodes[0]);

    let mut new = neighbour(&lost);
    new.wait_ready();
    let node = &new.nodes[0];
    assert_flagged(node, &format!("granary cluster restore {id}"));
    let form = [("query", "recorded".to_owned()), ("match[]", "m".to_owned())];
    for path in ["query", "series", "labels", "label/n/values"] {
        let path = format!("/api/v1/{path}");
        let error = query::ask_by_get(node.at.http, &path, &form, &[]).unwrap_err();
        assert!(error.contains(&id) && error.contains("partial_response=true"), "{path}: {error}");
        let form = [&form[..], &[("partial_response", "true".to_owned())]].concat();
        let found = query::ask_by_get(node.at.http, &path, &form, &[]);
        assert!(found.as_ref().unwrap().warnings.concat().contains(&id), "{path}: {found:?}");
    }
    let export = ["export", "--tenant=default-tenant", "--format=openmetrics", "-"];
    let refused = node.ask(&export);
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains(&id), "{refused:?}");
    let form = [("query", "m[1s]".to_owned()), ("time", query::seconds(now_ms() + 2_000))];
    query::ask(node.at.http, "/api/v1/query", &form, &[]).and_then(Answer::complete).unwrap();
    let allowed = node.ask(&[&export[..], &["--allow-incomplete"]].concat());
    assert!(allowed.status.success(), "{allowed:?}");
    assert!(String::from_utf8_lossy(&allowed.stderr).contains("an earlier cluster"));

    run(node, &["cluster", "restore", &id, "--force"]);
    run(node, &["ring", "accept-loss", "default"]);
    assert_samples(node, SERIES - 1);
}

#[test]
fn the_restore_of_one_lost_node_leaves_that_of_another_due() {
    let (lost, first) = lost_node_with_a_deletion();
    let mut between = neighbour(&lost);
    between.wait_ready();
    let second = back_up_and_kill(&mut between.nodes[0]);

    let mut new = neighbour(&lost);
    new.wait_ready();
    let node = &new.nodes[0];
    let report = run(node, &["cluster", "restore", &second, "--force"]);
    assert!(report.contains(&format!("`granary cluster restore {first}` next")), "{report}");
    run(node, &["ring", "accept-loss", "default"]);
    assert_flagged(node, &format!("granary cluster restore {first}"));
    let report = run(node, &["cluster", "restore", &first, "--force"]);
    assert!(!report.contains("` next"), "{report}");
    run(node, &["ring", "accept-loss", "default"]);
    assert_samples(node, SERIES - 1);
}

#[test]
fn a_second_restore_applies_a_backup_that_the_first_copy_of_the_bucket_lacked() {
    let mut lost = plan(1).flag("--web.enable-admin-api").start();
    let bucket = lost.bucket();
    let node = &mut lost.nodes[0];
    write_aged(node, OLD_MS);
    let id = node.ask_json(&["snapshot"])["cluster"].as_str().expect("an id").to_owned();
    let path = bucket.join("granary").join(&id).join("backup.json");
    let older = std::fs::read(&path).unwrap();
    node.ask_json(&["series", "delete", "--tenant=default-tenant", "--yes", "m{n='0'}"]);
    back_up_and_kill(node);
    let newer = std::fs::read(&path).unwrap();

    let mut new = trial_node(&lost);
    let node = &mut new.nodes[0];
    wait_unready(node, &id);
    for (backup, expected) in [(older, SERIES), (newer, SERIES - 1)] {
        std::fs::write(&path, backup).unwrap();
        run(node, &["cluster", "restore", &id, "--force"]);
        node.wait_ready();
        run(node, &["ring", "accept-loss", "default"]);
        assert_samples(node, expected);
    }
    // A repeat records no new loss.
    run(node, &["cluster", "restore", &id]);
    assert_eq!(samples(node), Ok(SERIES - 1));
}
