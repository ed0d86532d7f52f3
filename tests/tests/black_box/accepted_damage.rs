//! Without a bucket, accepted damage leaves some samples with a single copy.

use tests::bucket::blocks;
use tests::clock::now_ms;
use tests::query;

use crate::other_bucket::{
    SERIES, plan, samples, wait_complete, wait_local_blocks, wait_warning, write_old,
};

#[test]
fn queries_warn_while_the_node_with_the_last_copy_is_down() {
    let mut cluster = plan().make();
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--objstore."));
        node.start();
    }
    cluster.wait_ready();
    write_old(&cluster.nodes[0]);
    wait_local_blocks(&cluster, 1);
    for node in &mut cluster.nodes[..2] {
        // Until the cut has ended, the journal would bring the samples back.
        node.wait_pass("cut");
        node.terminate();
        node.wait_end();
        std::fs::remove_dir_all(&blocks(&node.data.join("blocks"))[0].folder).unwrap();
        node.start();
    }
    cluster.wait_ready();
    wait_warning(&cluster.nodes[0], "accept-loss");
    cluster.nodes[0].ask_json(&["ring", "accept-loss", "default"]);
    let left = wait_complete(&cluster.nodes[0]);
    assert!((1..SERIES).contains(&left), "{left}");

    cluster.nodes[2].kill();
    samples(&cluster.nodes[0]).expect_err("the last copies are out of reach");
    wait_warning(&cluster.nodes[0], "the last copy");
    let later = query::instant(cluster.nodes[0].at.http, "m", Some(now_ms() + 3_600_000)).unwrap();
    assert!(!later.warnings.concat().contains("the last copy"), "{later:?}");

    cluster.nodes[2].start();
    cluster.nodes.iter().for_each(|node| assert_eq!(wait_complete(node), left));
}
