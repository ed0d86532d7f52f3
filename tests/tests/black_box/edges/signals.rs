//! A node answers and obeys signals from its first moment.

use std::process::Command;

use tests::ClusterPlan;

use super::*;

#[test]
fn a_starting_node_refuses_writes_and_obeys_signals() {
    let mut cluster = ClusterPlan::of(1).make();
    let node = &mut cluster.nodes[0];
    // The start never ends: it reads this pipe, and nobody writes to it.
    let block = node.data.join("blocks/01ARZ3NDEKTSV4RRFFQ69G5FAV");
    std::fs::create_dir_all(&block).expect("a temporary directory is writable");
    let made = Command::new("mkfifo").arg(block.join("meta.json")).status();
    assert!(made.expect("mkfifo can be run").success());
    node.start();
    wait_for("the node to be alive", LIMIT, || http::get(node.at.http, "/-/healthy"));
    let refused = write_with(node, write::RECEIVE, &[]);
    assert!(refused.status == 503 && refused.body.contains("replaying"), "{refused:?}");
    node.process().signal(libc::SIGHUP);
    node.wait_log("reading the files again", LIMIT);
    node.terminate();
    assert_eq!(node.wait_end().code(), Some(0));
    assert!(!node.log_text().contains("granary is up"), "{}", node.log_text());
}

#[test]
fn sighup_reads_the_files_at_once() {
    let mut cluster = ClusterPlan::of(1).flag("--debug.reload-interval=1h").make();
    let limits = cluster.folder().join("limits.yml");
    std::fs::write(&limits, "read: {tenants: {a: {max_query_cores: 1}}}").expect("it is writable");
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--receive.limits-config-file={}", limits.display()));
    node.start();
    node.wait_ready();
    std::fs::write(&limits, "read: {tenants: {a: {max_query_cores: 2}}}").expect("it is writable");
    node.process().signal(libc::SIGHUP);
    node.wait_log("the limits of tenants have changed", LIMIT);
    assert_eq!(node.is_ready(), Ok(()));
}
