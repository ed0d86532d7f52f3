//! A second cluster is started on a directory that is in use.

use tests::cluster::bucket_yaml;

use super::*;

/// A single node that takes the directory of `owner` for its own.
fn trial_node(owner: &Cluster) -> Cluster {
    let mut trial = plan(1).objstore(&bucket_yaml(&owner.bucket())).make();
    drop_flags(&mut trial.nodes[0], "--objstore.shared-directory");
    trial.nodes[0].start();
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
fn a_single_node_on_a_new_disk_warns_until_the_deletions_are_restored() {
    let (lost, id) = lost_node_with_a_deletion();
    // As a container without a volume, which restarts twice.
    let mut between = trial_node(&lost);
    between.wait_ready();
    back_up_and_kill(&mut between.nodes[0]);

    let mut new = trial_node(&lost);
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
    let allowed = node.ask(&[&export[..], &["--allow-incomplete"]].concat());
    assert!(allowed.status.success(), "{allowed:?}");
    assert!(String::from_utf8_lossy(&allowed.stderr).contains("an earlier cluster"));

    run(node, &["cluster", "restore", &id, "--force"]);
    run(node, &["ring", "accept-loss", "default"]);
    assert_samples(node, SERIES - 1);
}

#[test]
fn the_restore_of_one_lost_node_names_another_that_has_left_deletions() {
    let (lost, first) = lost_node_with_a_deletion();
    let mut between = trial_node(&lost);
    between.wait_ready();
    let second = back_up_and_kill(&mut between.nodes[0]);

    let mut new = trial_node(&lost);
    new.wait_ready();
    let node = &new.nodes[0];
    let report = run(node, &["cluster", "restore", &second, "--force"]);
    assert!(report.contains(&format!("`granary cluster restore {first}` next")), "{report}");
    let report = run(node, &["cluster", "restore", &first, "--force"]);
    assert!(!report.contains("` next"), "{report}");
    run(node, &["ring", "accept-loss", "default"]);
    assert_samples(node, SERIES - 1);
}
