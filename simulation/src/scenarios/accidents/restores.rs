//! Disks are rolled back to snapshots, copied, or meet the wrong bucket.

use journal::files::memory::MemoryFiles;
use serde_json::Value;

use super::*;

const ALERT: &str = "{name: g, interval: 5s, rules: [{alert: Up, expr: 'count(live) > 0'}]}";

#[track_caller]
fn write_now(node: &Node, tenant: &str) {
    write_at(node, tenant, "m", now_ms());
}

/// Waits until the bucket has both copies of this many writes of a tenant.
#[track_caller]
fn wait_uploaded(bucket: &Bucket, tenant: &str, writes: usize) {
    wait_for("uploads", || {
        let own = bucket.blocks().into_iter().filter(|block| block.label("tenant_id") == tenant);
        let samples: u64 = own.map(|block| block.samples()).sum();
        if samples >= (2 * writes * SERIES) as u64 { Ok(()) } else { Err(samples.to_string()) }
    });
}

#[track_caller]
fn assert_alert_fires(node: &Node) {
    wait_for("the alert to fire", || {
        write_at(node, "alerting", "live", now_ms());
        let body = node.get("/api/v1/alerts").body;
        if body.contains(r#""state":"firing""#) { Ok(()) } else { Err(body) }
    });
}

/// The path in the bucket of a file of the node's cluster.
fn path_of(node: &Node, name: &str) -> String {
    format!("granary/{}/{name}", node.cluster_id())
}

fn backup(node: &Node) -> Result<Value, String> {
    let path = path_of(node, "backup.json");
    let bytes = node.bucket().objects().remove(&path).ok_or("there is none")?;
    Ok(serde_json::from_slice::<Value>(&bytes).unwrap()["content"]["state"].take())
}

/// Adds an alert and deletes the tenant `gone`, and waits until the backup has both.
#[track_caller]
fn back_up_changes(node: &Node) {
    node.add_group("alerting", ALERT);
    delete_tenant(node, "gone");
    wait_for("the backup", || {
        let state = backup(node)?;
        let has_ended = state["deletions"]["gone"]["ended_ms"].is_i64();
        if has_ended && state["rule_groups"][0].is_array() {
            Ok(())
        } else {
            Err(state.to_string())
        }
    });
}

/// Stops all nodes for their snapshots, and starts them again.
fn take_snapshots<const N: usize>(nodes: &mut [Node; N]) -> [MemoryFiles; N] {
    nodes.iter_mut().for_each(Node::kill);
    let snapshots = nodes.each_ref().map(Node::snapshot);
    nodes.iter_mut().for_each(Node::start);
    wait_ready(nodes);
    snapshots
}

fn take_snapshot(node: &mut Node) -> MemoryFiles {
    let [snapshot] = take_snapshots(std::array::from_mut(node));
    snapshot
}

#[test]
fn restored_snapshots_catch_up_with_the_bucket_and_warn_of_what_is_lost() {
    simulate(|| {
        let mut nodes = started(quick::<3>(&["--compact=off"]));
        let bucket = nodes[0].bucket();
        write_now(&nodes[0], "a");
        write_now(&nodes[0], "gone");
        wait_uploaded(&bucket, "a", 1);
        let snapshots = take_snapshots(&mut nodes);
        write_now(&nodes[0], "a");
        write_now(&nodes[0], "newer");
        wait_uploaded(&bucket, "a", 2);
        wait_uploaded(&bucket, "newer", 1);
        back_up_changes(&nodes[0]);

        nodes.iter_mut().for_each(Node::kill);
        nodes.iter_mut().zip(&snapshots).for_each(|(node, disk)| node.start_on(disk));
        wait_ready(&nodes);
        nodes.iter().for_each(|node| assert_flagged(node, "accept-loss"));
        assert_alert_fires(&nodes[1]);
        nodes[0].command(ACCEPT_LOSS).unwrap();
        nodes.iter().for_each(|node| assert_samples(node, 3 * SERIES));
        wait_for("the deleted tenant to leave the disks", || {
            let mut all = nodes.iter().flat_map(Node::blocks).chain(bucket.blocks());
            all.find(|block| block.label("tenant_id") == "gone").map_or(Ok(()), |it| Err(it.ulid))
        });
    });
}

#[test]
fn a_late_mount_and_a_damaged_heartbeat_bring_no_deleted_tenant_back() {
    simulate(|| {
        let [mut node] = started(quick(&[]));
        let bucket = node.bucket();
        let heartbeat = path_of(&node, "heartbeat.json");
        write_now(&node, "gone");
        let snapshot = take_snapshot(&mut node);
        back_up_changes(&node);

        node.kill();
        bucket.store.write_seen(&heartbeat, "{".into());
        let objects = bucket.objects();
        bucket.remove_where(|_| true);
        node.start_on(&snapshot);
        node.wait_unready("not mounted");
        // The old samples get into a block that is younger than the deletion.
        wait_blocks(|| node.blocks(), 1);
        bucket.store.become_copy_of(&objects);
        node.wait_ready();
        assert_flagged(&node, "accept-loss");
        node.command(ACCEPT_LOSS).unwrap();
        assert_alert_fires(&node);
        assert_samples(&node, 0);
        assert!(bucket.blocks().iter().all(|block| block.label("tenant_id") != "gone"));
    });
}

#[test]
fn a_copy_of_a_disk_beside_the_original_leaves_the_bucket_alone() {
    simulate(|| {
        let [mut original] = started(quick(&[]));
        let bucket = original.bucket();
        write_now(&original, "a");
        wait_blocks(|| bucket.blocks(), 1);
        let snapshot = take_snapshot(&mut original);
        write_now(&original, "a");
        wait_blocks(|| bucket.blocks(), 2);

        let mut copy = original.joiner(&original.name, &[]);
        copy.start_on(&snapshot);
        copy.wait_unready("its disks are a copy");
        assert!(copy.command("tenants/a/delete").is_err());
        assert!(samples(&copy).unwrap_err().contains("status 503"));
        assert_samples(&original, 2 * SERIES);
    });
}

#[test]
fn backups_go_on_after_a_rolling_restart() {
    simulate(|| {
        let mut nodes = started(cluster::<3>(&["--debug.heartbeat-period=1m"]));
        // A node that took itself for a copy would wait for two minutes.
        let trusted = "may now change the bucket";
        nodes.iter().for_each(|node| node.wait_log(trusted, 1));
        for node in &mut nodes {
            node.restart();
            node.wait_log(trusted, 2);
        }
        wait_ready(&nodes);
        nodes[0].add_group("alerting", ALERT);
        let added_ms = now_ms();
        wait_for("the backup", || {
            let text = backup(&nodes[0])?.to_string();
            if text.contains("alerting") { Ok(()) } else { Err(text) }
        });
        assert!(now_ms() - added_ms < 45_000);
    });
}

#[test]
fn a_snapshot_from_before_the_first_write_warns_of_what_is_lost() {
    simulate(|| {
        let [mut node] = started(quick(&[]));
        let bucket = node.bucket();
        let snapshot = take_snapshot(&mut node);
        write_now(&node, "a");
        wait_blocks(|| bucket.blocks(), 1);
        node.kill();
        // As if no heartbeat had come since.
        bucket.remove_where(|it| it.ends_with("/heartbeat.json") || it.ends_with("/backup.json"));
        node.start_on(&snapshot);
        node.wait_ready();
        assert!(samples(&node).unwrap_err().contains("accept-loss"));
    });
}

#[test]
fn deletions_from_another_bucket_do_not_follow_a_cluster_back_to_its_own() {
    simulate(|| {
        let [mut node] = started(quick(&[]));
        let bucket = node.bucket();
        let id = node.cluster_id();
        write_now(&node, "gone");
        wait_blocks(|| bucket.blocks(), 1);
        node.kill();
        let saved = bucket.objects();
        let snapshot = node.snapshot();

        // Staging restores a copy of the bucket, and deletes a tenant there.
        node.restart_on_new_disk();
        node.wait_unready(&id);
        node.command(&format!("cluster/restore?from={id}&force=true")).unwrap();
        let staging = node.cluster_id();
        back_up_changes(&node);

        node.kill();
        node.start_on(&snapshot);
        node.wait_unready(&staging);
        node.command(&format!("bucket/claim?from={staging}")).unwrap();
        node.kill();
        bucket.store.become_copy_of(&saved);
        node.start();
        node.wait_unready("would erase history here");
        assert!(node.command("bucket/claim").is_err());
        assert_eq!(bucket.blocks().len(), 1);
    });
}

#[test]
fn disks_with_a_deletion_from_a_test_can_neither_use_nor_claim_the_real_bucket() {
    simulate(|| {
        let [mut node] = started(quick(&[]));
        let bucket = node.bucket();
        let heartbeat = path_of(&node, "heartbeat.json");
        write_now(&node, "gone");
        wait_blocks(|| bucket.blocks(), 1);
        let saved = bucket.objects();
        // First the test and then production run, each on its own disk and bucket.
        let production = take_snapshot(&mut node);
        back_up_changes(&node);
        node.kill();
        let tested = node.snapshot();
        bucket.store.become_copy_of(&saved);
        node.start_on(&production);
        wait_for("a heartbeat", || {
            let is_new = bucket.objects().get(&heartbeat) != saved.get(&heartbeat);
            is_new.then_some(()).ok_or("it is the old one".to_owned())
        });

        node.kill();
        node.start_on(&tested);
        node.wait_unready("was not made in this bucket");
        assert!(node.command("bucket/claim").unwrap_err().contains("was not made in this bucket"));
        assert_eq!(bucket.blocks().len(), 1);
    });
}

#[test]
fn a_restored_disk_keeps_what_was_written_after_a_deletion() {
    simulate(|| {
        let [first, _second, mut node] = started(cluster(&["--receive.replication-factor=1"]));
        let time_ms = now_ms();
        write_at(&first, "gone", "m", time_ms);
        delete_tenant(&first, "gone");
        // Writes are refused until the deletion has ended.
        write_at(&first, "gone", "m", time_ms);
        let old_id = node.id();
        let snapshot = take_snapshot(&mut node);
        // Each start raises the incarnation, also that of the copy.
        node.restart();
        node.wait_ready();
        node.kill();
        node.start_on(&snapshot);
        // The others tell the node that its disk is an old copy, and the next start takes a new ID.
        node.wait_end();
        node.start();
        node.wait_log("this node has nothing left of deleted", 2);
        wait_for("all series", || {
            // The old ID is still a member, and may have had the only copy of later samples.
            let path = "/api/v1/query?query=count(last_over_time(m%5B1h%5D))&partial_response=true";
            let count = tests::query::answer(node.get(path))?.by_label("").remove("");
            (count == Some(SERIES.to_string())).then_some(()).ok_or(format!("{count:?}"))
        });
        assert_ne!(node.id(), old_id);
    });
}
