//! The disks of all nodes are lost, or blocks of a deleted tenant come back.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tests::http::{self, Framing, Request};

use super::*;

const ALERT: &str = "{name: g, interval: 5s, rules: [{alert: Up, expr: 'count(live) > 0'}]}";

fn write_now(node: &Node, tenant: &str, metric: &str) {
    let labels = (0..SERIES).map(|n| write::labels(&[("__name__", metric), ("n", &n.to_string())]));
    let time_ms = now_ms();
    let series: Vec<_> = labels.map(|labels| (labels, vec![(time_ms, 1.0)])).collect();
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, Some(tenant), &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

/// Waits until the bucket has both copies of this many writes of a tenant.
fn wait_uploaded(cluster: &Cluster, tenant: &str, writes: usize) {
    wait_for("uploads", LIMIT, || {
        let all = blocks(&cluster.bucket());
        let own = all.iter().filter(|block| block.label("tenant_id") == tenant);
        let samples: u64 = own.map(tests::bucket::Block::samples).sum();
        if samples >= (2 * writes * SERIES) as u64 { Ok(()) } else { Err(samples.to_string()) }
    });
}

fn add_alert(node: &Node) {
    let request = Request {
        method: "POST",
        path: "/config/v1/rules/n",
        headers: &[("X-Scope-OrgID", "alerting")],
        body: ALERT.as_bytes(),
        framing: Framing::Length,
    };
    wait_for("the rule group to be accepted", LIMIT, || {
        let response = http::send(node.at.http, &request)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

fn delete_tenant(node: &Node, tenant: &str) {
    wait_for("the deletion to begin", LIMIT, || {
        let output = node.ask(&["tenant", "delete", tenant, "--yes"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
}

fn cluster_id(node: &Node) -> String {
    node.status().expect("a status")["cluster"]["id"].as_str().expect("an id").to_owned()
}

/// Waits until the backup has the alert, and the end of the deletion of the tenant `gone`.
fn wait_backup(cluster: &Cluster) {
    let path = cluster.bucket().join("granary").join(cluster_id(&cluster.nodes[0]));
    wait_for("the backup", LIMIT, || {
        let text = fs::read_to_string(path.join("backup.json")).map_err(|e| e.to_string())?;
        let state = &serde_json::from_str::<Value>(&text).expect("JSON")["content"]["state"];
        let has_ended = state["deletions"]["gone"]["ended_ms"].is_i64();
        if has_ended && state["rule_groups"][0].is_array() { Ok(()) } else { Err(text) }
    });
}

fn assert_alert_fires(node: &Node) {
    wait_for("the alert to fire", LIMIT, || {
        write_now(node, "alerting", "live");
        let body = http::get(node.at.http, "/api/v1/alerts")?.body;
        if body.contains(r#""state":"firing""#) { Ok(()) } else { Err(body) }
    });
}

fn stop_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::kill);
}

#[test]
fn one_command_rebuilds_a_cluster_from_its_bucket_and_says_what_is_missing() {
    let plan = plan(3).ring("big", 2).flag("--compact=off");
    let mut cluster = plan.flag("--web.enable-admin-api").start();
    let lost = cluster_id(&cluster.nodes[0]);
    cluster.route("pinned", "default");
    cluster.route("large", "big");
    run(&cluster.nodes[0], &["bucket", "adopt", "--tenant=thanos"]);
    for tenant in ["a", "large", "gone"] {
        write_now(&cluster.nodes[0], tenant, "m");
    }
    add_alert(&cluster.nodes[0]);
    wait_uploaded(&cluster, "a", 1);
    wait_uploaded(&cluster, "large", 1);
    delete_tenant(&cluster.nodes[0], "gone");
    wait_backup(&cluster);

    stop_all(&mut cluster);
    cluster.nodes.iter().for_each(|node| fs::remove_dir_all(&node.data).unwrap());
    cluster.nodes[..3].iter_mut().for_each(Node::start);
    let restore = format!("granary cluster restore {lost}");
    cluster.nodes[..3].iter().for_each(|node| wait_unready(node, &restore));
    let node = &cluster.nodes[0];
    let refusal = node.ask(&["cluster", "restore"]).stderr;
    assert!(String::from_utf8_lossy(&refusal).contains(&format!("{lost} (ran until")));
    let report = run(node, &["cluster", "restore", &lost, "--force"]);
    for line in [
        "Rule groups: 1\nRoutes: 1\nDeleted tenants: 1\nBlocks of other systems: adopted\n",
        "\nlarge ",
        "- hashring \"big\" and its 1 routes",
        "granary ring accept-loss default",
    ] {
        assert!(report.contains(line), "{line}: {report}");
    }
    cluster.nodes[..3].iter_mut().for_each(Node::wait_ready);
    assert_flagged(&cluster.nodes[0], "accept-loss");
    assert_alert_fires(&cluster.nodes[1]);
    run(&cluster.nodes[0], &["ring", "accept-loss", "default"]);
    cluster.nodes[..3].iter().for_each(|node| assert_samples(node, 2 * SERIES));

    cluster.nodes[3..].iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let report = cluster.nodes[0].ask_json(&["cluster", "restore", &lost]);
    assert_eq!((&report["routes"], &report["missing"]), (&2.into(), &Value::Array(vec![])));
    assert_samples(&cluster.nodes[4], 2 * SERIES);
}

#[test]
fn blocks_of_a_deleted_tenant_that_come_back_wait_in_the_trash_and_can_be_kept() {
    let cluster = plan(1).flag("--web.enable-admin-api").start();
    let node = &cluster.nodes[0];
    write_now(node, "gone", "m");
    wait_blocks(&cluster.bucket(), 1);
    let block = cluster.bucket().join(&blocks(&cluster.bucket())[0].ulid);
    let saved = cluster.folder().join("saved");
    assert!(Command::new("cp").arg("-a").args([&block, &saved]).status().unwrap().success());
    add_alert(node);
    delete_tenant(node, "gone");
    wait_backup(&cluster);

    fs::rename(saved, &block).unwrap();
    wait_for("the trash to be listed", LIMIT, || {
        let table = run(node, &["bucket", "trash"]);
        let is_held = block.join("no-compact-mark.json").exists();
        if is_held && table.contains("deleted tenant") { Ok(()) } else { Err(table) }
    });
    assert_samples(node, 0);
    run(node, &["bucket", "trash", "--keep=gone"]);
    wait_for("the samples to be read again", LIMIT, || {
        samples(node).and_then(|count| (count == SERIES).then_some(()).ok_or(count.to_string()))
    });
    assert_eq!(run(node, &["bucket", "trash"]), "the trash is empty\n");
}

#[test]
fn a_cluster_that_dies_right_after_its_restore_hides_no_backup() {
    let mut cluster = plan(1).flag("--web.enable-admin-api").start();
    let mut lost = cluster_id(&cluster.nodes[0]);
    add_alert(&cluster.nodes[0]);
    write_now(&cluster.nodes[0], "gone", "m");
    delete_tenant(&cluster.nodes[0], "gone");
    wait_backup(&cluster);
    for _ in 0..2 {
        let node = &mut cluster.nodes[0];
        node.kill();
        fs::remove_dir_all(&node.data).unwrap();
        node.start();
        wait_unready(node, &lost);
        let report = run(node, &["cluster", "restore", &lost, "--force"]);
        assert!(report.contains("Rule groups: 1\nRoutes: 0\nDeleted tenants: 1"), "{report}");
        lost = cluster_id(node);
        node.kill();
        let _ = fs::remove_file(cluster.bucket().join(format!("granary/{lost}/backup.json")));
    }
}

#[test]
fn a_claim_with_a_mistyped_id_is_refused() {
    let cluster = plan(1).start();
    let output = cluster.nodes[0].ask(&["bucket", "claim", &"0123".repeat(8)]);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains("has used this bucket"), "{text}");
}
