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

fn why_idle(node: &Node) -> Option<String> {
    node.ask_json(&["bucket", "show"])["idle"].as_str().map(str::to_owned)
}

#[test]
fn a_single_node_changes_nothing_in_the_directory_of_a_cluster() {
    let owner = plan(1).start();
    write_aged(&owner.nodes[0], OLD_MS);
    wait_blocks(&owner.bucket(), 1);
    let trial = trial_node(&owner);
    wait_unready(&trial.nodes[0], "it belongs to the cluster");
    assert!(why_idle(&trial.nodes[0]).is_some());
    let folders = std::fs::read_dir(owner.bucket().join("granary")).unwrap();
    assert_eq!(folders.count(), 1, "the trial node has left a marker");
    assert_samples(&owner.nodes[0], SERIES);
}

#[test]
fn beside_another_single_node_compaction_and_deletions_wait_for_a_claim() {
    let mut first = plan(1).make();
    drop_flags(&mut first.nodes[0], "--objstore.shared-directory");
    first.nodes[0].start();
    first.wait_ready();
    write_aged(&first.nodes[0], OLD_MS);
    wait_blocks(&first.bucket(), 1);
    let tenant = blocks(&first.bucket())[0].label("tenant_id");

    let mut second = trial_node(&first);
    second.wait_ready();
    let node = &mut second.nodes[0];
    wait_for("compaction to wait", LIMIT, || match why_idle(node) {
        Some(why) if why.contains("granary bucket claim") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    wait_for("the deletion to begin", LIMIT, || {
        let output = node.ask(&["tenant", "delete", &tenant, "--yes"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    node.wait_log("a deleted tenant is not gone yet", LIMIT);
    assert!(blocks(&first.bucket()).iter().any(|block| !block.is_marked()));

    run(node, &["bucket", "claim"]);
    wait_blocks(&first.bucket(), 0);
    assert_flagged(&first.nodes[0], "bucket claim");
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
        let found = query::ask_by_get(node.at.http, &format!("/api/v1/{path}"), &form, &[]);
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
