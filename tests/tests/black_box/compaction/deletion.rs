//! `granary tenant delete` takes a tenant out of heads, disks and bucket, and leaves the others.

use serde_json::{Value, json};
use tests::clock::{now_ms, wait_for};
use tests::query;
use tests::{Cluster, ClusterPlan, Node, http, write};

use super::{History, LIMIT, plan, summary};

/// Writes a sample that stays in the head. Returns the status.
fn write_now(node: &Node, name: &str) -> Result<u16, String> {
    let series = [(write::labels(&[("__name__", name)]), vec![(now_ms(), 1.0)])];
    Ok(write::write(node.at.write, Some("gone"), &series)?.status)
}

fn wait_written(node: &Node, name: &str) {
    wait_for("a write", LIMIT, || {
        write_now(node, name).and_then(|s| (s < 300).then_some(()).ok_or(s.to_string()))
    });
}

/// The metrics of the tenant, over all times.
fn names(node: &Node) -> Value {
    let form = [("match[]", "{tenant_id=\"gone\"}".to_owned()), ("start", "0".to_owned())];
    let path = "/api/v1/label/__name__/values";
    wait_for("a complete answer", LIMIT, || {
        query::ask_by_get(node.at.http, path, &form, &[])?.complete()
    })
    .data
}

fn deletion(node: &Node) -> Value {
    let listed = node.ask_json(&["tenant", "ls"]);
    let rows = listed.as_array().expect("a list of tenants");
    let row = rows.iter().find(|row| row["tenant"] == "gone");
    row.map(|row| row["deletion"].clone()).unwrap_or_default()
}

fn wait_in_bucket(cluster: &Cluster, history: &History) {
    wait_for("a result in the bucket", LIMIT, || {
        let found = history.blocks_in(&cluster.bucket());
        found.iter().any(tests::bucket::Block::is_result).then_some(()).ok_or(summary(&found))
    });
}

#[test]
fn without_users_only_a_flag_lets_anyone_delete_a_tenant() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    wait_written(node, "kept");
    let output = node.ask(&["tenant", "delete", "gone", "--yes"]);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains("--web.enable-admin-api"), "{text}");
    for path in ["gone/delete", "gone/%64elete", "gone/delete?dry_run=false"] {
        let path = format!("/api/v1/granary/tenants/{path}");
        assert_eq!(http::post_form(node.at.http, &path, "").unwrap().status, 403, "{path}");
    }
    assert_eq!(names(node), json!(["kept"]));
}

#[test]
fn a_tenant_is_gone_also_from_a_node_that_was_away_and_its_name_works_again() {
    let plan = plan(3).flag("--receive.replication-factor=3").flag("--tsdb.retention=0d");
    let mut cluster = plan.flag("--web.enable-admin-api").start();
    let gone = History::new("gone", 2, 2);
    let kept = History::new("kept", 2, 2);
    for history in [&gone, &kept] {
        history.send(&cluster.nodes[0]);
    }
    wait_written(&cluster.nodes[0], "old");
    wait_in_bucket(&cluster, &gone);
    wait_for("the node to list the bucket", LIMIT, || {
        let refused = cluster.nodes[0].ask(&["tenant", "delete", "gone"]);
        let text = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success(), "{text}");
        text.contains("blocks in the bucket").then_some(()).ok_or(text)
    });
    assert_eq!(names(&cluster.nodes[1]), json!(["m", "old"]));

    cluster.nodes[2].kill();
    let first = &cluster.nodes[0];
    wait_for("the deletion to begin", LIMIT, || {
        let output = first.ask(&["tenant", "delete", "gone", "--yes"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    wait_for("it to wait for the node that is away", LIMIT, || {
        let row = deletion(first);
        (row["nodes_left"] == json!(["default-2"])).then_some(()).ok_or(row.to_string())
    });
    for node in &cluster.nodes[..2] {
        assert_eq!((names(node), write_now(node, "refused")), (json!([]), Ok(503)));
    }

    cluster.nodes[2].start();
    cluster.wait_ready();
    assert_eq!(names(&cluster.nodes[2]), json!([]));
    wait_for("the end", LIMIT, || {
        let row = deletion(&cluster.nodes[0]);
        row["ended_ms"].as_i64().ok_or(row.to_string())
    });
    let disks = cluster.nodes.iter().map(|node| node.data.join("blocks"));
    for folder in disks.chain([cluster.bucket()]) {
        assert_eq!(summary(&gone.blocks_in(&folder)), "", "{}", folder.display());
    }

    // A replay must bring back the new sample alone.
    wait_written(&cluster.nodes[1], "new");
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    for node in &cluster.nodes {
        assert_eq!(names(node), json!(["new"]));
        kept.assert_raw_answer(node);
    }
    gone.send(&cluster.nodes[2]);
    wait_in_bucket(&cluster, &gone);
    gone.assert_raw_answer(&cluster.nodes[0]);
}
