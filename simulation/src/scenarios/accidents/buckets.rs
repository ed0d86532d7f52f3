//! The bucket is added late, emptied or copied.

use super::*;
use crate::world::store::BucketFault;

/// Three nodes that have each uploaded a block.
fn uploaded() -> ([Node; 3], Bucket) {
    let nodes = started(quick(&[]));
    let bucket = nodes[0].bucket();
    write_aged(&nodes[0], OLD_MS);
    wait_blocks(|| bucket.blocks(), 3);
    nodes.iter().for_each(|node| node.wait_log("block uploaded", 1));
    (nodes, bucket)
}

fn move_in_turn(nodes: &mut [Node], bucket: &Bucket) {
    for number in 0..nodes.len() {
        nodes[number].bucket = Some(bucket.clone());
        nodes[number].restart();
        wait_ready(nodes);
    }
}

#[test]
fn a_bucket_is_added_by_a_rolling_restart_and_new_nodes_need_it() {
    simulate(|| {
        let mut nodes = started(without_bucket(quick::<3>(&[])));
        write_aged(&nodes[0], 0);
        let mut query = nodes[0].joiner("query", &["--role=query"]);
        let bucket = Bucket::new("bucket");
        move_in_turn(&mut nodes, &bucket);
        wait_blocks(|| bucket.blocks(), 3);
        assert_samples(&nodes[0], SERIES);
        query.start();
        query.wait_unready("this node has none");
        assert_flagged(&query, "started without it");
    });
}

#[test]
fn a_node_that_waits_for_its_lease_does_not_blame_the_bucket() {
    simulate(|| {
        let mut nodes = started(without_bucket(quick::<3>(&[])));
        write_aged(&nodes[0], 0);
        let bucket = Bucket::new("bucket");
        for node in &mut nodes {
            node.kill();
            node.bucket = Some(bucket.clone());
        }
        nodes[0].start();
        nodes[0].wait_unready("no lease");
        nodes[0].wait_pass("listing");
        assert!(nodes[0].show("status")["bucket"]["error"].is_null());
        nodes[1..].iter_mut().for_each(Node::start);
        wait_ready(&nodes);
        assert!(nodes[0].show("status")["bucket"]["listed_seconds_ago"].is_number());
    });
}

#[test]
fn a_new_cluster_needs_no_bucket_for_what_its_disks_have_even_after_a_restart() {
    simulate(|| {
        let (mut nodes, bucket) = uploaded();
        bucket.store.fail(BucketFault::Timeouts, 100);
        // Longer than a list may be used.
        pause(10_000);
        nodes.iter().for_each(|node| assert_eq!(samples(node), Ok(SERIES)));
        nodes.iter_mut().for_each(Node::restart);
        wait_ready(&nodes);
        nodes.iter().for_each(|node| assert_samples(node, SERIES));
    });
}

#[test]
fn nodes_upload_again_to_a_bucket_that_was_made_anew() {
    simulate(|| {
        let (nodes, bucket) = uploaded();
        bucket.remove_where(|_| true);
        nodes[0].command("bucket/claim").unwrap();
        wait_blocks(|| bucket.blocks(), 3);
    });
}

#[test]
fn a_repair_uploads_the_blocks_that_the_bucket_has_lost() {
    simulate(|| {
        let (mut nodes, bucket) = uploaded();
        bucket.remove_where(|path| !path.starts_with("granary/"));
        for node in &mut nodes[..2] {
            node.restart_on_new_disk();
            node.wait_ready();
        }
        // If a list had the block of the first lost disk, responses say that it has vanished.
        nodes[0].command("bucket/claim").unwrap();
        assert_samples(&nodes[0], SERIES);
    });
}

#[test]
fn a_node_uploads_a_block_again_that_vanishes_from_the_bucket() {
    simulate(|| {
        let [node] = started(quick(&[]));
        let bucket = node.bucket();
        write_aged(&node, OLD_MS);
        node.wait_log("bucket listed", 1);
        bucket.store.remove_block(&bucket.blocks()[0].ulid);
        wait_blocks(|| bucket.blocks(), 1);
    });
}

#[test]
fn a_new_node_on_an_old_copy_of_the_bucket_flags_its_responses_and_no_other_node_does() {
    simulate(|| {
        let nodes = started(quick::<3>(&[SHORT_RETENTION, "--compact=off"]));
        let bucket = nodes[0].bucket();
        let copy = bucket.copy();
        write_aged(&nodes[0], OLD_MS);
        wait_blocks(|| bucket.blocks(), 3);
        nodes.iter().for_each(|node| wait_blocks(|| node.blocks(), 0));
        let mut query = nodes[0].joiner("query", &["--role=query"]);
        query.bucket = Some(copy);
        query.start();
        query.wait_ready();
        for _ in 0..3 {
            assert_flagged(&query, "a copy of their bucket");
            assert_eq!(samples(&nodes[0]), Ok(SERIES));
            pause(3_000);
        }
        query.bucket = Some(bucket);
        query.restart();
        wait_ready(&nodes);
        assert_samples(&query, SERIES);
    });
}
