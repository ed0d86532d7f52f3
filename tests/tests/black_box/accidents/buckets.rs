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
fn damaged_blocks_stop_neither_the_listing_nor_reads_of_what_the_node_has() {
    let mut cluster = plan(1).flag("--compact=off").make();
    let bucket = cluster.bucket();
    let node = &mut cluster.nodes[0];
    // It then lists the bucket anew after a restart.
    drop_flags(node, "--objstore.shared-directory");
    node.start();
    node.wait_ready();
    for count in 1..=3 {
        write_aged(node, OLD_MS);
        wait_blocks(&bucket, count);
    }
    node.kill();
    let folders = Vec::from_iter(blocks(&bucket).into_iter().map(|block| block.folder));
    fs::remove_dir_all(folders[0].join("chunks")).unwrap();
    fs::write(folders[0].join("chunks"), "").unwrap();
    fs::write(folders[1].join("meta.json"), "{").unwrap();
    fs::remove_dir_all(&folders[2]).unwrap();
    std::os::unix::fs::symlink(&folders[2], &folders[2]).unwrap();
    node.start();
    node.wait_ready();
    let status = &node.status().unwrap()["bucket"];
    assert_eq!(status["damaged"].as_array().map(Vec::len), Some(3), "{status}");
    assert_eq!(samples(node), Ok(3 * SERIES));
    write_aged(node, OLD_MS);
    wait_blocks(&bucket, 2);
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
