//! The nodes of a cluster merge their copies, while they answer queries.

mod overlaps;

use std::time::Duration;

use serde_json::json;
use tests::clock::{pause, wait_for};
use tests::query::Answer;

use super::{History, LIMIT, RESOLUTIONS_MS};
use super::{assert_bucket_is_whole, compact_now, plan, raw_samples};

/// Leaves the cores to the jobs.
const BETWEEN_QUERIES: Duration = Duration::from_millis(700);
const STALE_LIST: &str = "it was last listed";

#[test]
fn copies_become_one_block_in_each_resolution_and_answers_stay_the_same() {
    let plan = plan(3).flag("--receive.replication-factor=2").flag("--tsdb.retention=1d");
    let cluster = plan.start();
    let histories = [History::new("red", 2, 5), History::new("blue", 2, 5)];
    for (history, node) in histories.iter().zip(&cluster.nodes) {
        history.send(node);
    }
    for node in &cluster.nodes {
        histories.iter().for_each(|history| history.assert_raw_answer(node));
    }

    let mut turn = 0;
    wait_for("all sources to be deleted", LIMIT, || {
        turn += 1;
        let history = &histories[turn % histories.len()];
        match history.ask(&cluster.nodes[turn % cluster.nodes.len()], 0) {
            // On a busy machine a list gets stale within ten of these short intervals.
            Err(error) if error.contains(STALE_LIST) => {}
            answer => history.assert_is_in(&answer.and_then(Answer::complete).unwrap()),
        }
        pause(BETWEEN_QUERIES);
        histories.iter().try_for_each(|history| history.has_only(&cluster, &RESOLUTIONS_MS))
    });

    let plan = compact_now(&cluster);
    assert_eq!(plan["jobs"], 0, "{plan}");
    assert_eq!(plan["set_aside"], json!([]));
    for history in &histories {
        let found = history.blocks_in(&cluster.bucket());
        assert_eq!(raw_samples(&found), history.count());
        assert!(found.iter().all(|block| block.label("receive_replica").is_empty()));
        for (node, resolution_ms) in cluster.nodes.iter().zip(&RESOLUTIONS_MS[1..]) {
            history.assert_downsampled_answers(node, *resolution_ms);
        }
        cluster.nodes.iter().for_each(|node| history.assert_raw_answer(node));
    }
    assert_bucket_is_whole(&cluster);
}
