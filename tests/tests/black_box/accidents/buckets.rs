//! The bucket is missing from the flags, not mounted, emptied, or expires its objects.

use std::fs;
use std::time::SystemTime;

use super::*;

#[test]
fn a_node_without_its_bucket_is_not_ready_deletes_nothing_and_flags_its_answers() {
    let mut cluster = plan(1).flag(SHORT_RETENTION).make();
    let bucket = cluster.bucket();
    let away = cluster.folder().join("away");
    let node = &mut cluster.nodes[0];
    drop_flags(node, "--objstore.shared-directory");
    node.start();
    node.wait_ready();
    write_aged(node, OLD_MS);
    wait_blocks(&bucket, 1);
    wait_blocks(&node.data.join("blocks"), 0);

    let flags = drop_flags(node, "--objstore.");
    restart(node);
    wait_unready(node, "granary bucket forget");
    assert_flagged(node, "started without it");
    write_aged(node, OLD_MS);
    wait_blocks(&node.data.join("blocks"), 1);
    node.wait_pass("retention");
    assert_eq!(local_blocks(node), 1, "the block is past its retention, but in no bucket");

    node.kill();
    node.flags.extend(flags);
    fs::rename(&bucket, &away).unwrap();
    node.start();
    wait_unready(node, "not mounted");
    assert_flagged(node, "not mounted");
    assert_eq!(blocks(&bucket).len(), 0, "nothing is written below the mount point");

    node.kill();
    fs::remove_dir_all(&bucket).unwrap();
    fs::rename(&away, &bucket).unwrap();
    node.start();
    node.wait_ready();
    assert_samples(node, 2 * SERIES);

    run(node, &["bucket", "forget"]);
    drop_flags(node, "--objstore.");
    restart(node);
    node.wait_ready();
}

#[test]
fn a_bucket_is_added_by_a_rolling_restart_and_new_nodes_need_it() {
    let mut cluster = start_without_bucket(plan(3));
    write_aged(&cluster.nodes[0], 0);
    let mut query = joiner(&cluster, "query");
    let yaml = tests::cluster::bucket_yaml(&cluster.bucket());
    for number in 0..3 {
        let node = &mut cluster.nodes[number];
        node.flags.push(format!("--objstore.config={yaml}"));
        node.flags.push("--objstore.shared-directory".to_owned());
        restart(node);
        cluster.wait_ready();
    }
    wait_blocks(&cluster.bucket(), 3);
    assert_samples(&cluster.nodes[0], SERIES);
    query.flags.push("--role=query".to_owned());
    query.start();
    wait_unready(&query, "this node has none");
    assert_flagged(&query, "started without it");
}

#[test]
fn nodes_upload_again_to_a_bucket_that_was_made_anew() {
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], OLD_MS);
    wait_blocks(&cluster.bucket(), 3);
    for node in &mut cluster.nodes {
        node.wait_log("block uploaded", LIMIT);
    }
    fs::rename(cluster.bucket(), cluster.folder().join("old")).unwrap();
    // A running node may have made it already.
    fs::create_dir_all(cluster.bucket()).unwrap();
    run(&cluster.nodes[0], &["bucket", "claim"]);
    wait_blocks(&cluster.bucket(), 3);
}

#[test]
fn a_repair_uploads_the_blocks_that_the_bucket_has_lost() {
    let mut cluster = plan(3).start();
    write_aged(&cluster.nodes[0], OLD_MS);
    wait_blocks(&cluster.bucket(), 3);
    for node in &mut cluster.nodes {
        node.wait_log("block uploaded", LIMIT);
    }
    blocks(&cluster.bucket()).iter().for_each(|block| fs::remove_dir_all(&block.folder).unwrap());
    for node in &mut cluster.nodes[..2] {
        node.kill();
        fs::remove_dir_all(&node.data).unwrap();
        node.start();
        node.wait_ready();
    }
    // If a list had the block of the first lost disk, answers say that it has vanished.
    run(&cluster.nodes[0], &["bucket", "claim"]);
    assert_samples(&cluster.nodes[0], SERIES);
}

#[test]
fn the_marker_of_the_bucket_is_renewed_before_a_lifecycle_rule_removes_it() {
    let cluster = plan(1).start();
    let id = cluster.nodes[0].status().unwrap()["cluster"]["id"].as_str().unwrap().to_owned();
    let marker = cluster.bucket().join("granary").join(id).join("bucket.json");
    let file = wait_for("the marker", LIMIT, || fs::File::open(&marker).map_err(|e| e.to_string()));
    let old = SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms() as u64 - 13 * 3_600_000);
    file.set_modified(old).unwrap();
    wait_for("a new marker", LIMIT, || {
        let written = fs::metadata(&marker).unwrap().modified().unwrap();
        if written > old { Ok(()) } else { Err("it is 13 hours old".to_owned()) }
    });
}

#[test]
fn a_block_that_vanishes_from_the_bucket_flags_the_answers_until_the_loss_is_accepted() {
    for is_shared in [true, false] {
        let mut cluster = plan(1).flag(SHORT_RETENTION).make();
        let bucket = cluster.bucket();
        let node = &mut cluster.nodes[0];
        if !is_shared {
            drop_flags(node, "--objstore.shared-directory");
        }
        node.start();
        node.wait_ready();
        write_aged(node, OLD_MS);
        wait_blocks(&bucket, 1);
        wait_blocks(&node.data.join("blocks"), 0);
        node.kill();
        fs::remove_file(blocks(&bucket)[0].folder.join("meta.json")).unwrap();
        node.start();
        node.wait_ready();
        wait_for("a flagged answer", LIMIT, || match samples(node) {
            Err(why) if why.contains("vanished") => Ok(()),
            // Until its next list the node reads the files that are left.
            other => {
                assert!(other.is_err() || other == Ok(SERIES), "{other:?}");
                Err(format!("{other:?}"))
            }
        });
        // The node drops its list while the bucket is not mounted, but not the loss.
        let away = bucket.with_extension("away");
        fs::rename(&bucket, &away).unwrap();
        assert_flagged(node, "not mounted");
        // A request that was under way may have made the directory anew.
        let _ = fs::remove_dir_all(&bucket);
        fs::rename(&away, &bucket).unwrap();
        assert_flagged(node, "vanished");
        run(node, &["bucket", "claim"]);
        assert_samples(node, 0);
    }
}

#[test]
fn a_node_uploads_a_block_again_that_vanishes_from_the_bucket() {
    let mut cluster = plan(1).start();
    write_aged(&cluster.nodes[0], OLD_MS);
    cluster.nodes[0].wait_log("bucket listed", LIMIT);
    let folder = blocks(&cluster.bucket()).remove(0).folder;
    fs::rename(folder, cluster.folder().join("away")).unwrap();
    wait_blocks(&cluster.bucket(), 1);
}

fn copy_bucket(cluster: &Cluster, name: &str) -> String {
    let copy = cluster.folder().join(name);
    wait_for("a copy of the bucket", LIMIT, || {
        let _ = fs::remove_dir_all(&copy);
        let mut command = std::process::Command::new("cp");
        let output = command.arg("-a").arg(cluster.bucket()).arg(&copy).output().expect("cp runs");
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    format!("--objstore.config={}", tests::cluster::bucket_yaml(&copy))
}

#[test]
fn a_new_node_on_an_old_copy_of_the_bucket_flags_its_answers_and_no_other_node_does() {
    let mut cluster = plan(3).flag(SHORT_RETENTION).flag("--compact=off").start();
    let on_copy = copy_bucket(&cluster, "copy");
    write_aged(&cluster.nodes[0], OLD_MS);
    wait_blocks(&cluster.bucket(), 3);
    cluster.nodes.iter().for_each(|node| wait_blocks(&node.data.join("blocks"), 0));
    let mut query = joiner(&cluster, "query");
    let right = drop_flags(&mut query, "--objstore.config");
    query.flags.extend(["--role=query".to_owned(), on_copy]);
    query.start();
    query.wait_ready();
    for _ in 0..3 {
        assert_flagged(&query, "a copy of their bucket");
        assert_eq!(samples(&cluster.nodes[0]), Ok(SERIES));
        query.wait_heartbeats(2);
    }
    drop_flags(&mut query, "--objstore.config");
    query.flags.extend(right);
    restart(&mut query);
    cluster.wait_ready();
    assert_samples(&query, SERIES);
}

#[test]
fn a_move_to_a_copy_of_the_bucket_ends_without_warnings() {
    let mut cluster = plan(3).flag("--compact=off").start();
    let on_copy = copy_bucket(&cluster, "copy");
    write_aged(&cluster.nodes[0], OLD_MS);
    wait_blocks(&cluster.bucket(), 3);
    for at in 0..3 {
        let node = &mut cluster.nodes[at];
        drop_flags(node, "--objstore.config");
        node.flags.push(on_copy.clone());
        restart(node);
        cluster.wait_ready();
    }
    wait_blocks(&cluster.folder().join("copy"), 3);
    cluster.nodes.iter().for_each(|node| assert_samples(node, SERIES));
}
