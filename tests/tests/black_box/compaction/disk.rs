//! A node merges the blocks on its disk, with and without a bucket.

use tests::Cluster;
use tests::clock::wait_for;

use super::{History, LIMIT, RESOLUTIONS_MS, plan, raw_samples, summary};

/// Each answer on the way is right.
fn wait_merged(cluster: &Cluster, history: &History) {
    let node = &cluster.nodes[0];
    history.send(node);
    wait_for("a block for every two days", LIMIT, || {
        history.assert_raw_answer(node);
        let found = history.blocks_in(&node.data.join("blocks"));
        let is_done = found.len() == 2 && raw_samples(&found) == history.count();
        is_done.then_some(()).ok_or(summary(&found))
    });
}

#[test]
fn blocks_that_were_merged_without_a_bucket_go_to_one_that_comes_later() {
    let mut cluster = plan(1).flag("--tsdb.retention=0d").make();
    let flags = cluster.nodes[0].flags.clone();
    cluster.nodes[0].flags.retain(|flag| !flag.starts_with("--objstore"));
    cluster.nodes[0].start();
    cluster.wait_ready();
    let history = History::new("green", 2, 4);
    wait_merged(&cluster, &history);

    let node = &mut cluster.nodes[0];
    node.kill();
    node.flags = flags;
    node.start();
    node.wait_ready();
    wait_for("the results in the bucket", LIMIT, || history.has_only(&cluster, &RESOLUTIONS_MS));
    assert_eq!(raw_samples(&history.blocks_in(&cluster.bucket())), history.count());
    history.assert_raw_answer(&cluster.nodes[0]);
}

#[test]
fn a_block_whose_sources_the_bucket_has_is_not_uploaded() {
    let cluster = plan(1).flag("--tsdb.retention=0d").start();
    let history = History::new("green", 2, 4);
    wait_merged(&cluster, &history);
    let local = history.blocks_in(&cluster.nodes[0].data.join("blocks"));
    wait_for("the results in the bucket", LIMIT, || {
        let found = history.blocks_in(&cluster.bucket());
        assert!(found.iter().all(|block| local.iter().all(|own| own.ulid != block.ulid)));
        history.has_only(&cluster, &RESOLUTIONS_MS)
    });
    history.assert_raw_answer(&cluster.nodes[0]);
}
