//! Nodes are drained, die or freeze.

use super::*;

fn ring(node: &Node) -> serde_json::Value {
    node.ask_json(&["ring", "show"])["hashrings"][0].take()
}

/// A drain needs live nodes. A ready node learns of them only with the leader's next heartbeat.
fn wait_three_live(node: &Node) {
    wait_for("three nodes to be active and live", LIMIT, || {
        let ring = ring(node);
        let nodes = ring["nodes"].as_array().expect("a list").iter();
        let live = nodes.filter(|node| node["live"] == true && node["state"] == "active").count();
        if live == 3 { Ok(()) } else { Err(ring.to_string()) }
    });
}

#[test]
fn without_a_bucket_a_drain_names_its_end_and_can_be_cancelled() {
    let mut cluster = start_without_bucket(plan(3));
    write_aged(&cluster.nodes[0], 0);
    wait_three_live(&cluster.nodes[0]);
    let text = run(&cluster.nodes[0], &["ring", "drain", "default-2"]);
    assert!(text.contains("is removed at 2") && text.contains("ring undrain default-2"), "{text}");
    let end_ms = ring(&cluster.nodes[0])["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .find_map(|node| node["removal_ms"].as_i64());
    assert!(end_ms.is_some_and(|end_ms| end_ms.abs_diff(now_ms() + 15 * 86_400_000) < 600_000));
    wait_unready(&cluster.nodes[2], "ring undrain");
    run(&cluster.nodes[0], &["ring", "undrain", "default-2"]);
    cluster.nodes[2].wait_ready();
    assert_samples(&cluster.nodes[2], SERIES);
}

#[test]
fn a_new_cluster_is_ready_only_when_it_takes_all_commands() {
    // Without a bucket no list delays readiness. The gap lasted less than half a second.
    for _ in 0..3 {
        let cluster = start_without_bucket(plan(3));
        let logs: String = cluster.nodes.iter().map(|node| node.log_text()).collect();
        assert!(logs.contains("the cluster state moves to version"), "{logs}");
    }
}

#[test]
fn a_node_that_restarts_during_its_drain_finishes_it_and_joins_again() {
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], 0);
    wait_three_live(&cluster.nodes[0]);
    let path = "/api/v1/granary/nodes/default-2/drain";
    assert!(tests::http::post_form(cluster.nodes[0].at.http, path, "").unwrap().is_success());
    wait_unready(&cluster.nodes[2], "drained");
    restart(&mut cluster.nodes[2]);
    cluster.nodes[2].wait_ready();
    assert_samples(&cluster.nodes[2], SERIES);

    wait_three_live(&cluster.nodes[2]);
    // Asked at the drained node, the command ends only when the others have removed it.
    run(&cluster.nodes[2], &["ring", "drain", "default-2"]);
    let others =
        cluster.nodes[..2].iter().map(|node| ring(node)["nodes"].as_array().unwrap().len());
    assert_eq!(others.min(), Some(2));
    wait_unready(&cluster.nodes[2], "stop it");
}

#[test]
fn no_command_looks_healthy_while_a_hashring_takes_no_writes() {
    let mut cluster = plan(3).ring("hard", 2).start();
    cluster.route("a", "hard");
    cluster.nodes[4].kill();
    let node = &cluster.nodes[0];
    wait_for("the status to say so", LIMIT, || {
        let status = run(node, &["status"]);
        if status.contains("hashring hard takes no writes") { Ok(()) } else { Err(status) }
    });
    // If the killed node was the leader, the next one must first hear from the others.
    wait_for("the ring to say so", LIMIT, || {
        let shown = run(node, &["ring", "show"]);
        let hard = shown.split("hashring hard").nth(1).unwrap();
        let is_said = hard.contains("no disk may be lost") && hard.contains("1 of 2 can write");
        if is_said { Ok(()) } else { Err(shown) }
    });
    wait_for("the metrics to say so", LIMIT, || {
        let page = tests::http::get(node.at.http, "/metrics")?.body;
        let is_said = page.contains("granary_ring_writable{hashring=\"hard\"} 0")
            && page.contains("granary_ring_writable{hashring=\"default\"} 1");
        if is_said { Ok(()) } else { Err(page) }
    });

    // No leader is left who could say that they are down.
    cluster.nodes[1..4].iter_mut().for_each(Node::kill);
    wait_for("the dead nodes not to be live", LIMIT, || {
        let status = cluster.nodes[0].status()?;
        let members = status["cluster"]["members"].as_array().unwrap().iter();
        let live = members.filter(|member| member["live"] == true).count();
        if live == 1 { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
fn a_node_that_was_frozen_during_a_deletion_does_not_show_the_series() {
    let mut cluster = plan(3).flag("--web.enable-admin-api").start();
    write_aged(&cluster.nodes[0], 0);
    assert_samples(&cluster.nodes[0], SERIES);
    let leader = cluster.nodes[0].status().unwrap()["cluster"]["leader"].clone();
    let frozen = cluster.nodes.iter().position(|node| leader != node.id()).unwrap();
    cluster.nodes[frozen].suspend();
    let path = "/api/v1/admin/tsdb/delete_series?tenant=default-tenant&match[]=m";
    let framing = tests::http::Framing::Length;
    let request = tests::http::Request { method: "POST", path, headers: &[], body: &[], framing };
    let response = tests::http::send(cluster.nodes[(frozen + 1) % 3].at.http, &request).unwrap();
    assert!(response.is_success(), "{}", response.body);
    cluster.nodes[frozen].resume();
    assert_samples(&cluster.nodes[frozen], 0);
}
