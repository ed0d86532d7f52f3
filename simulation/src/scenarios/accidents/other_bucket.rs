//! Nodes restart with another bucket, by a typo or in a move. Their disks have no blocks.

use super::*;
use crate::world::store::BucketFault;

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

/// The last node has claimed an empty bucket.
fn claimed_by_mistake() -> [Node; 3] {
    let mut nodes = start();
    write_into_the_bucket(&nodes);
    restart_on(&mut nodes[2], &Bucket::new("typo"));
    nodes[2].wait_unready("bucket claim");
    wait_for("the claim", || nodes[2].command("bucket/claim"));
    nodes
}

#[test]
fn a_node_on_the_wrong_bucket_does_not_trust_its_own_list_after_a_restart() {
    simulate(|| {
        let [healthy, _other, mut mistaken] = claimed_by_mistake();
        pause(30 * HEARTBEAT_MS);
        // Otherwise the others would replace its list before it has started.
        healthy.bucket().store.fail(BucketFault::Unreachable, 100);
        wait_for("its own list to be the agreed one", || {
            let state = mistaken.host.running().unwrap().cluster.state();
            let key = &state.bucket_list.as_ref().unwrap().key;
            let is_own = mistaken.bucket().objects().keys().any(|path| path.ends_with(key));
            is_own.then_some(()).ok_or(key.clone())
        });
        mistaken.restart();
        mistaken.wait_ready();
        healthy.bucket().store.heal();
        for _ in 0..30 {
            samples(&mistaken).expect_err("its bucket lacks the samples");
            pause(HEARTBEAT_MS);
        }
    });
}

#[test]
fn after_a_mistaken_claim_only_the_node_with_the_wrong_bucket_warns() {
    simulate(|| {
        let [healthy @ .., mut mistaken] = claimed_by_mistake();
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
