//! Nodes restart with another bucket, by a typo or in a move, after their disks have dropped blocks.

use super::*;

/// The leader renews each lease at least once in this time.
const HEARTBEAT_MS: i64 = 1_000;

fn start() -> [Node; 3] {
    started(quick(&[SHORT_RETENTION, "--compact=off", "--sync-block-duration=1s"]))
}

fn write_into_the_bucket(nodes: &[Node]) {
    write_aged(&nodes[0], OLD_MS);
    for node in nodes {
        wait_listed(node, "blocks", 3);
        wait_blocks(|| node.blocks(), 0);
    }
}

#[track_caller]
fn wait_listed(node: &Node, kind: &str, count: u64) {
    wait_for(&format!("a list with {count} {kind}"), || {
        let shown = node.show("bucket");
        if shown["bucket"][kind] == count { Ok(()) } else { Err(shown.to_string()) }
    });
}

fn restart_on(node: &mut Node, bucket: &Bucket) {
    node.bucket = Some(bucket.clone());
    node.restart();
}

#[test]
fn after_a_mistaken_claim_only_the_node_with_the_wrong_bucket_warns() {
    simulate(|| {
        let nodes = start();
        write_into_the_bucket(&nodes);
        let [healthy @ .., mut mistaken] = nodes;
        restart_on(&mut mistaken, &Bucket::new("typo"));
        mistaken.wait_unready("bucket claim");
        wait_for("the claim", || mistaken.command("bucket/claim"));
        for round in 0..40 {
            // By then, the warning can only come from lists that the others saved after the claim.
            if round == 30 {
                mistaken.restart();
                mistaken.wait_ready();
            }
            samples(&mistaken).expect_err("its bucket lacks the samples");
            healthy.iter().for_each(|node| assert_samples(node, SERIES));
            pause(HEARTBEAT_MS);
        }
        restart_on(&mut mistaken, &healthy[0].bucket());
        assert_samples(&mistaken, SERIES);
    });
}

#[test]
fn blocks_that_stay_behind_in_a_move_are_reported_until_the_second_copy() {
    simulate(|| {
        let mut nodes = start();
        let old = nodes[0].bucket();
        let new = old.copy();
        write_into_the_bucket(&nodes);
        // The list changes while the first node is down, so that it cannot load the agreed one.
        nodes[0].kill();
        old.store.write_seen("7ZZZZZZZZZ0000000000000000/index", "x".into());
        wait_listed(&nodes[1], "partial", 1);
        // It learns of that list, but the bucket that it tries first does not have it.
        restart_on(&mut nodes[0], &Bucket::new("unmounted"));
        pause(5 * HEARTBEAT_MS);
        for at in 0..3 {
            restart_on(&mut nodes[at], &new);
            wait_ready(&nodes);
            wait_warning(&nodes[at], "the bucket could not be read");
        }
        nodes.iter().for_each(|node| wait_warning(node, "from the old bucket"));
        let blocks = old.blocks();
        for (path, bytes) in old.objects() {
            if blocks.iter().any(|block| path.starts_with(&block.ulid)) {
                new.store.write_seen(&path, bytes.into());
            }
        }
        nodes.iter().for_each(|node| assert_samples(node, SERIES));
    });
}
