//! `granary snapshot` backs up a running node, and `granary cluster restore` brings it back.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tests::bucket::blocks;
use tests::clock::{beside, now_ms, wait_for};
use tests::cluster::bucket_yaml;
use tests::disk::SmallDisk;
use tests::workload::{History, METRIC, Workload, read_back};
use tests::{Cluster, ClusterPlan, Node, http, query, write};

const LIMIT: Duration = Duration::from_secs(90);
const TENANTS: [&str; 3] = ["a", "b", "c"];
/// Cuts and merges within seconds. A range has two windows, or a snapshot at the border of a window
/// would leave nothing to merge.
const QUICK: [&str; 5] = [
    "--tsdb.min-block-duration=10s",
    "--tsdb.window-grace=1s",
    "--tsdb.late-part-interval=1s",
    "--sync-block-duration=500ms",
    "--debug.compact-range=20s",
];

fn without_bucket(flags: &[&str]) -> Cluster {
    let mut cluster = ClusterPlan::of(1).make();
    cluster.nodes[0].flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    cluster
}

fn start(node: &mut Node) {
    node.start();
    node.wait_ready();
}

fn write_some(node: &Node) -> History {
    let workload = Workload::start(vec![node.at.write], &TENANTS, 2);
    workload.wait_more(TENANTS.len());
    workload.finish()
}

fn path_of(report: &Value) -> PathBuf {
    report["snapshot"]["path"].as_str().expect("a path").into()
}

/// Restores a copy of a directory on a new node. Also returns what the restore calls missing.
fn restore(directory: &Path, report: &Value, flags: &[&str]) -> (Cluster, String) {
    let mut cluster = without_bucket(&[]);
    let copy = cluster.bucket();
    assert!(
        Command::new("cp").arg("-r").args([directory, &copy]).status().expect("cp runs").success()
    );
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--objstore.config={}", bucket_yaml(&copy)));
    node.start();
    wait_for("the advice to restore", LIMIT, || {
        let why = node.is_ready().expect_err("it must not serve before the restore");
        if why.contains("granary cluster restore") { Ok(()) } else { Err(why) }
    });
    let command = ["cluster", "restore", report["cluster"].as_str().expect("an ID")];
    let restored = node.ask_json(&[&command, flags].concat());
    node.wait_readiness_probe();
    (cluster, restored["missing"].to_string())
}

fn warnings_before(node: &Node, report: &Value) -> String {
    query::partial(node.at.http, METRIC, report["time_ms"].as_i64())
        .expect("a response")
        .warnings
        .join("\n")
}

fn restore_snapshots_under_load(count: usize) {
    let mut cluster = without_bucket(&QUICK);
    let node = &mut cluster.nodes[0];
    start(node);
    let workload = Workload::start(vec![node.at.write], &TENANTS, 20);
    let mut snapshots = Vec::new();
    for number in 0..count {
        workload.wait_more(20 + 5 * number);
        // The writer sends one request at a time, so all earlier ones are then acknowledged.
        let acked_ms = now_ms();
        workload.wait_more(1);
        snapshots.push((acked_ms, node.ask_json(&["snapshot"])));
        node.wait_log("merged blocks on the disk", LIMIT);
    }
    let history = workload.finish();
    assert_eq!(history.refused, [""; 0]);
    history.is_read_by(node.at.http).expect("it has all samples");
    assert_eq!(
        node.status().expect("a status")["snapshots"].as_array().expect("a list").len(),
        count
    );
    node.kill();

    for (acked_ms, report) in snapshots {
        let (restored, missing) = restore(&path_of(&report), &report, &[]);
        let node = &restored.nodes[0];
        assert_eq!(missing, "[]");
        assert_eq!(warnings_before(node, &report), "");
        read_back(node.at.http, "a").expect_err("later samples are lost");
        node.ask_json(&["ring", "accept-loss", "default"]);
        let mut before = history.clone();
        before.acked.values_mut().for_each(|times| times.retain(|time| *time < acked_ms));
        assert!(before.samples() > 0);
        before.is_read_by(node.at.http).expect("it has all samples");
        println!("{} has all {} samples", report["snapshot"]["name"], before.samples());
    }
}

#[test]
fn two_snapshots_under_load_restore_every_acknowledged_sample() {
    restore_snapshots_under_load(2);
}

#[test]
#[ignore = "takes minutes; .ci/nightly runs it"]
fn twenty_snapshots_under_load_restore_every_acknowledged_sample() {
    restore_snapshots_under_load(20);
}

#[test]
fn a_restore_keeps_deletions_and_warns_of_what_the_copy_or_the_node_lacked() {
    let mut cluster = without_bucket(&["--web.enable-admin-api"]);
    let node = &mut cluster.nodes[0];
    start(node);
    write_some(node);
    let selector = format!("{METRIC}{{series=\"series-0\"}}");
    node.ask_json(&["series", "delete", "--tenant=a", "--yes", &selector]);
    let report = node.ask_json(&["snapshot"]);
    let all = blocks(&path_of(&report));
    let block = all.iter().find(|block| block.label("tenant_id") == "b").unwrap();
    assert_eq!(block.folder.join("index").metadata().unwrap().nlink(), 2);

    fs::remove_dir_all(&block.folder).unwrap();
    let (restored, missing) = restore(&path_of(&report), &report, &[]);
    let new = &restored.nodes[0];
    assert!(missing.contains("1 blocks of tenant b"), "{missing}");
    assert!(warnings_before(new, &report).contains(&block.ulid));
    assert!(new.status().unwrap()["warnings"].to_string().contains("may have lost samples"));
    assert_eq!(new.ask_json(&["ring", "accept-loss", "default"])["damaged_in_bucket"], 1);
    let of_a = format!("{METRIC}{{tenant_id=\"a\"}}");
    let shown = query::instant(new.at.http, &of_a, None).unwrap().by_label("series");
    assert_eq!(Vec::from_iter(shown.keys()), ["series-1"]);

    node.kill();
    fs::remove_dir_all(node.data.join("blocks").join(&block.ulid)).unwrap();
    let unfinished = node.data.join("snapshots/.unfinished");
    fs::create_dir(&unfinished).unwrap();
    start(node);
    assert!(!unfinished.exists());
    let report = node.ask_json(&["snapshot"]);
    assert!(report["damage"].to_string().contains(&block.ulid), "{report}");
    let (restored, missing) = restore(&path_of(&report), &report, &[]);
    assert!(missing.contains("damage"), "{missing}");
    assert_ne!(warnings_before(&restored.nodes[0], &report), "");
}

#[test]
fn a_full_disk_and_simultaneous_calls_leave_only_whole_snapshots() {
    let mut cluster = without_bucket(&[]);
    let node = &mut cluster.nodes[0];
    let Some(disk) = SmallDisk::mount(&node.data, 128 << 20) else { return };
    start(node);
    let history = write_some(node);
    disk.fill();
    let error = String::from_utf8(node.ask(&["snapshot"]).stderr).unwrap();
    assert!(error.contains("the disk of --tsdb.path is full"), "{error}");
    disk.free();

    let at = node.at.http;
    let calls =
        [(); 4].map(|()| beside(move || http::post_form(at, "/api/v1/granary/snapshot", "")));
    let mut taken = 0;
    for response in calls.map(|call| call.join().unwrap().unwrap()) {
        if response.status == 409 && response.body.contains("another snapshot") {
            continue;
        }
        let all = blocks(&path_of(&serde_json::from_str(&response.body).unwrap()));
        assert_eq!(all.iter().map(|it| it.samples()).sum::<u64>(), history.samples() as u64);
        taken += 1;
    }
    assert!(taken > 0);
    assert_eq!(fs::read_dir(node.data.join("snapshots")).unwrap().count(), taken);
    node.kill();
}

#[test]
fn nodes_with_a_bucket_upload_their_heads() {
    let mut cluster = ClusterPlan::of(2).flag("--receive.replication-factor=1").start();
    let history = write_some(&cluster.nodes[0]);
    let [report, _] = [0, 1].map(|number| cluster.nodes[number].ask_json(&["snapshot"]));
    cluster.nodes.iter_mut().for_each(Node::kill);
    assert_eq!(report["other_nodes"].to_string(), r#"["default-1"]"#);
    assert!(report["snapshot"].is_null());

    let (restored, missing) = restore(&cluster.bucket(), &report, &["--force"]);
    assert_eq!(missing, "[]");
    restored.nodes[0].ask_json(&["ring", "accept-loss", "default"]);
    history.is_read_by(restored.nodes[0].at.http).unwrap();
}

#[test]
fn a_snapshot_that_is_copied_over_an_older_one_brings_no_deleted_tenant_back() {
    let mut cluster = without_bucket(&["--web.enable-admin-api"]);
    let node = &mut cluster.nodes[0];
    start(node);
    write_some(node);
    let older = path_of(&node.ask_json(&["snapshot"]));
    node.ask_json(&["tenant", "delete", "a", "--yes"]);
    let series = [(write::labels(&[("__name__", "new")]), vec![(now_ms(), 1.0)])];
    wait_for("the end of the deletion", LIMIT, || {
        let response = write::write(node.at.write, Some("a"), &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
    let report = node.ask_json(&["snapshot"]);
    let both = path_of(&report);
    for block in blocks(&older) {
        match block.label("tenant_id") == "a" {
            true => fs::rename(&block.folder, both.join(&block.ulid)).unwrap(),
            // Both snapshots have this file, which an interrupted copy now cuts short.
            false => fs::write(block.folder.join("chunks/000001"), "").unwrap(),
        }
    }

    let (restored, missing) = restore(&both, &report, &[]);
    assert!(missing.contains("the damaged block"), "{missing}");
    let form = [("query", r#"{__name__=~".+",tenant_id="a"}"#.to_owned())];
    let path = "/api/v1/query?partial_response=true";
    let shown = query::ask(restored.nodes[0].at.http, path, &form, &[]);
    assert_eq!(Vec::from_iter(shown.unwrap().by_label("__name__").keys()), ["new"]);
}

#[test]
fn a_copy_of_a_restored_directory_also_waits_for_its_restore() {
    let mut cluster = without_bucket(&[]);
    start(&mut cluster.nodes[0]);
    let history = write_some(&cluster.nodes[0]);
    let report = cluster.nodes[0].ask_json(&["snapshot"]);
    let (mut second, _) = restore(&path_of(&report), &report, &[]);
    second.nodes[0].ask_json(&["snapshot"]);
    second.nodes[0].kill();

    let report = fs::read(second.bucket().join("snapshot.json")).unwrap();
    let (third, _) =
        restore(&second.bucket(), &serde_json::from_slice(&report).unwrap(), &["--force"]);
    third.nodes[0].ask_json(&["ring", "accept-loss", "default"]);
    history.is_read_by(third.nodes[0].at.http).unwrap();
}
