//! Deletions find the directories that accidents have left on a disk, and remove no others.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use tests::bucket::{Block, blocks};
use tests::clock::{now_ms, wait_for};
use tests::{Cluster, Node};

use super::{DAY_MS, LIMIT, SECRET, files_with_secret, last_deletion, plan, run, send_login};

const NONE: [PathBuf; 0] = [];

fn one_node() -> Cluster {
    plan(1).flag("--tsdb.retention=0d").flag("--web.enable-admin-api").make()
}

fn start(node: &mut Node) {
    node.start();
    node.wait_ready();
}

/// Writes a series with this value and another one, and returns their local block.
fn block_with(node: &Node, tenant: &str, email: &str, time_ms: i64) -> Block {
    for email in [email, "kept"] {
        send_login(node, tenant, email, time_ms);
    }
    wait_for("a block with the series", LIMIT, || {
        let found = blocks(&node.data.join("blocks")).into_iter().find(|block| {
            let index = fs::read(block.folder.join("index")).unwrap_or_default();
            block.label("tenant_id") == tenant
                && !block.ulid.contains('.')
                && String::from_utf8_lossy(&index).contains(email)
        });
        found.ok_or("none".to_owned())
    })
}

fn copy(block: &Block, to: &Path) {
    fs::create_dir_all(to.join("chunks")).expect("the data directory is writable");
    for file in ["index", "chunks/000001", "meta.json"] {
        fs::copy(block.folder.join(file), to.join(file)).expect("the block is there");
    }
}

/// Copies a block to a directory beside it, whose name has another end.
fn twin(block: &Block, end: &str) -> PathBuf {
    let twin = block.folder.with_file_name(format!("{}{end}", &block.ulid[..22]));
    copy(block, &twin);
    twin
}

fn delete(node: &Node, tenant: &str, email: &str, flags: &[&str]) {
    let (tenant, selector) = (format!("--tenant={tenant}"), format!("{{email={email:?}}}"));
    run(node, &[&["delete", &tenant, &selector, "--yes", "--skip-delay"], flags].concat());
}

fn wait_listed(node: &Node, text: &str) {
    wait_for(text, LIMIT, || {
        let listed = run(node, &["ls"]);
        listed.contains(text).then_some(()).ok_or(listed)
    });
}

fn wait_done(node: &Node) {
    wait_for("the deletions to be done", LIMIT, || {
        let listed = node.ask_json(&["series", "ls"]);
        let mut all = listed["data"].as_array().into_iter().flatten();
        all.all(|row| row["state"] == "done").then_some(()).ok_or(listed.to_string())
    });
}

#[test]
fn unlisted_blocks_are_erased_and_an_only_copy_waits_until_its_loss_is_accepted() {
    let mut cluster = one_node();
    start(&mut cluster.nodes[0]);
    let node = &cluster.nodes[0];
    let mut block = block_with(node, "a", SECRET, now_ms() - 3 * DAY_MS);
    // A cut leaves a twin if it cannot read its block back, and tries again. The first one has the
    // checksum of the original, so the node finds it damaged and sets it aside.
    let twins = ["0000", "0001"].map(|end| twin(&block, end));
    for twin in &twins {
        let ulid = twin.file_name().and_then(|name| name.to_str());
        block.meta["compaction"]["sources"] = json!([ulid]);
        block.meta["ulid"] = json!(ulid);
        fs::write(twin.join("meta.json"), block.meta.to_string()).expect("it is writable");
        let extensions = block.meta["thanos"]["extensions"].as_object_mut().expect("an object");
        extensions.remove("granary_crc32c");
    }

    delete(node, "a", SECRET, &[]);
    wait_listed(node, "0000: set aside as damaged, and perhaps the only copy");
    assert_eq!(twins.each_ref().map(|twin| twin.with_extension("damaged").exists()), [true, false]);
    // Thanos removes the meta of a block first, and its mark last.
    let half_deleted = cluster.bucket().join(format!("{}0002", &block.ulid[..22]));
    copy(&Block { folder: twins[0].with_extension("damaged"), ..block }, &half_deleted);
    fs::remove_file(half_deleted.join("meta.json")).expect("it was copied");
    let mark =
        json!({"id": half_deleted.file_name().unwrap().to_str(), "deletion_time": 1, "version": 1});
    fs::write(half_deleted.join("deletion-mark.json"), mark.to_string()).expect("it is writable");
    node.ask_json(&["ring", "accept-loss", "default"]);
    wait_listed(node, "0002: an upload without a meta.json");
    fs::remove_dir_all(half_deleted).expect("it is there");
    wait_done(node);
    for folder in [&node.data, &cluster.bucket()] {
        assert_eq!(files_with_secret(folder), NONE);
    }
}

#[test]
fn a_deletion_removes_leftovers_and_only_the_set_aside_blocks_that_may_have_its_samples() {
    let mut cluster = one_node();
    start(&mut cluster.nodes[0]);
    let node = &cluster.nodes[0];
    let time_ms = now_ms() - 3 * DAY_MS;
    block_with(node, "b", "wrong", time_ms);
    delete(node, "b", "wrong", &[]);
    wait_done(node);
    let of_other_tenant = twin(&block_with(node, "b", "kept", time_ms), "0000.damaged");
    let of_other_time = twin(&block_with(node, "a", "old", time_ms - 9 * DAY_MS), "0000.damaged");
    let block = block_with(node, "a", SECRET, time_ms);
    let ends = ["0000.damaged", "0001.damaged", "0002.tmp-for-creation", "0003.tmp-for-deletion"];
    let doomed = ends.map(|end| twin(&block, end));
    // This makes the first removal of the block fail.
    copy(&block, &block.folder.with_extension("tmp-for-deletion"));
    fs::remove_file(doomed[1].join("meta.json")).expect("it was copied");
    for end in ["0004", "0005.damaged"] {
        let file = block.folder.with_file_name(format!("{}{end}", &block.ulid[..22]));
        fs::write(file, "not a directory").expect("the data directory is writable");
    }

    delete(node, "a", SECRET, &[&format!("--start={}", (time_ms - DAY_MS) / 1000)]);
    wait_done(node);
    assert_eq!(files_with_secret(&node.data), NONE);
    assert!(of_other_tenant.exists() && of_other_time.exists());
    assert!(
        doomed
            .iter()
            .all(|path| node.log_text().contains(&*path.file_name().unwrap().to_string_lossy()))
    );
}

#[test]
fn a_deleted_tenant_is_not_left_in_the_files_of_failed_jobs() {
    let mut cluster = one_node();
    let node = &mut cluster.nodes[0];
    start(node);
    let block = block_with(node, "a", SECRET, now_ms() - 3 * DAY_MS);
    for end in ["0000.damaged", "0001.tmp-for-creation", "0002.tmp-for-deletion"] {
        twin(&block, end);
    }
    copy(&block, &node.data.join("compaction"));
    let mut other = block_with(node, "b", "other", now_ms() - 3 * DAY_MS);
    other.meta["thanos"]["labels"]["tenant_id"] = json!("lost");
    other.meta["thanos"]["extensions"] = json!({});
    let only_block = twin(&other, "0000.damaged");
    fs::write(only_block.join("meta.json"), other.meta.to_string()).expect("it is writable");
    node.ask_json(&["tenant", "delete", "a", "--yes"]);
    node.wait_log("this node has nothing left of deleted tenants", LIMIT);
    for folder in ["blocks", "compaction"] {
        assert_eq!(files_with_secret(&node.data.join(folder)), NONE);
    }
    assert!(only_block.exists());
    node.ask_json(&["tenant", "delete", "lost", "--yes", "--allow-empty"]);
    wait_for("its set-aside block to go", LIMIT, || {
        (!only_block.exists()).then_some(()).ok_or("it is there".to_owned())
    });
}

#[test]
fn a_set_aside_block_stays_if_the_bucket_has_lost_its_copy() {
    let plan = plan(1).flag("--tsdb.retention=0d").flag("--web.enable-admin-api");
    let mut cluster = plan.flag("--compact=off").start();
    let bucket = cluster.bucket();
    let node = &mut cluster.nodes[0];
    let block = block_with(node, "a", SECRET, now_ms() - 3 * DAY_MS);
    wait_for("the upload", LIMIT, || {
        fs::metadata(block.folder.join("uploaded-to")).map_err(|e| e.to_string())
    });
    node.kill();
    fs::write(block.folder.join("meta.json"), "{").expect("it is writable");
    start(node);
    node.wait_log("set a damaged block aside", LIMIT);
    fs::remove_dir_all(bucket.join(&block.ulid)).expect("it was uploaded");
    node.kill();
    start(node);

    delete(node, "a", "unrelated", &["--allow-empty"]);
    wait_listed(node, "perhaps the only copy");
    assert!(block.folder.with_extension("damaged").exists());
}

#[test]
fn without_a_bucket_a_damaged_block_holds_up_a_deletion_until_it_is_moved_away() {
    let mut cluster = one_node();
    let away = cluster.folder().join("away");
    let node = &mut cluster.nodes[0];
    node.flags.retain(|flag| !flag.starts_with("--objstore"));
    start(node);
    let damaged = block_with(node, "b", "other", now_ms() - 3 * DAY_MS).folder;
    send_login(node, "a", SECRET, now_ms());
    node.kill();
    fs::write(damaged.join("meta.json"), "{").expect("it is writable");
    start(node);

    delete(node, "a", SECRET, &[]);
    wait_listed(node, ": damaged");
    fs::rename(&damaged, damaged.with_extension("damaged")).expect("it is there");
    wait_listed(node, "perhaps the only copy");
    assert_eq!(last_deletion(node)["state"], "erasing");
    fs::rename(damaged.with_extension("damaged"), away).expect("it was not removed");
    wait_done(node);
}

#[test]
fn failures_are_listed_and_a_block_that_cannot_be_removed_is_rewritten_only_once() {
    let mut cluster = one_node();
    let node = &mut cluster.nodes[0];
    node.flags.retain(|flag| !flag.starts_with("--objstore"));
    start(node);
    let block = block_with(node, "a", SECRET, now_ms() - 3 * DAY_MS);
    // A file in place of a directory cannot be removed, nor the reverse, even by root.
    let (start_ms, end_ms) = block.times();
    let record = node.data.join(format!("block-inventory/{}_{start_ms}_{end_ms}", block.ulid));
    wait_for("the block's record", LIMIT, || fs::remove_file(&record).map_err(|e| e.to_string()));
    fs::create_dir(&record).expect("the data directory is writable");
    fs::write(node.data.join("compaction"), "").expect("the data directory is writable");

    delete(node, "a", SECRET, &[]);
    wait_listed(node, "erasing failed");
    fs::remove_file(node.data.join("compaction")).expect("it is there");
    wait_listed(node, "the rewrite failed");
    let mut local = blocks(&node.data.join("blocks"));
    local.retain(|other| other.times() == block.times());
    assert_eq!(local.len(), 2);
    fs::remove_dir(record).expect("it is there");
    wait_done(node);
    assert_eq!(files_with_secret(&node.data), NONE);
}
