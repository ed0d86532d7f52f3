//! Operators' accidents: a node deletes nothing on trust, and responds in full or says that it does
//! not. Those that check a command's output or need real files are black-box tests.

use tests::bucket::Block;
use tests::write::labels;

use super::nodes::{Bucket, Node, cluster, started, wait_ready};
use super::{now_ms, pause, simulate, wait_for};

mod buckets;
mod clocks;
mod files;
mod members;
mod neighbours;
mod other_bucket;
mod restores;

const TENANT: &str = "default-tenant";
const SERIES: usize = 300;
/// Blocks within seconds. They expire at once if their samples are [`OLD_MS`] old.
const QUICK: [&str; 4] = [
    "--tsdb.min-block-duration=10s",
    "--tsdb.window-grace=1s",
    "--tsdb.late-part-interval=1s",
    "--sync-block-duration=500ms",
];
const SHORT_RETENTION: &str = "--tsdb.retention=1m";
const OLD_MS: i64 = 10 * 60_000;
/// Nodes may ask the bucket for times before their first seconds. This age is after those.
const FUTURE_MS: i64 = -12_000;
const ACCEPT_LOSS: &str = "ring/default/accept-loss";

fn quick<const N: usize>(flags: &[&str]) -> [Node; N] {
    let copies = format!("--receive.replication-factor={}", N.min(2));
    cluster(&[&QUICK[..], &[&copies], flags].concat())
}

fn without_bucket<const N: usize>(mut nodes: [Node; N]) -> [Node; N] {
    nodes.iter_mut().for_each(|node| node.bucket = None);
    nodes
}

/// Writes one sample of each of [`SERIES`] series.
#[track_caller]
fn write_at(node: &Node, tenant: &str, metric: &str, time_ms: i64) {
    let names = (0..SERIES).map(|n| labels(&[("__name__", metric), ("n", &n.to_string())]));
    let series = Vec::from_iter(names.map(|labels| (labels, vec![(time_ms, 1.0)])));
    wait_for("a write", || node.write(tenant, &series));
}

/// Returns the time of the samples.
#[track_caller]
fn write_aged(node: &Node, age_ms: i64) -> i64 {
    let time_ms = now_ms() - age_ms;
    write_at(node, TENANT, "m", time_ms);
    time_ms
}

/// The number of samples; an error if the response says that it may be incomplete.
fn samples(node: &Node) -> Result<usize, String> {
    let sums = node.query("sum(count_over_time(m[1d]))", None)?.complete()?.series();
    Ok(sums.first().map_or(0, |sum| sum.points[0].1.parse().expect("a whole number")))
}

/// Waits for a complete response, which must have all samples.
#[track_caller]
fn assert_samples(node: &Node, expected: usize) {
    assert_eq!(wait_for("a complete response", || samples(node)), expected);
}

/// Waits for a warning with this text. The responses before it must have a warning, too.
#[track_caller]
fn assert_flagged(node: &Node, text: &str) {
    wait_for(&format!("a warning with {text:?}"), || {
        let why = samples(node).expect_err("the response must not pass for complete");
        if why.contains(text) { Ok(()) } else { Err(why) }
    });
}

/// Waits for a warning with this text. A complete response before it must have all samples.
#[track_caller]
fn wait_warning(node: &Node, text: &str) {
    wait_for(&format!("a warning with {text:?}"), || match samples(node) {
        Err(why) if why.contains(text) => Ok(()),
        Err(why) => Err(why),
        Ok(count) => {
            assert_eq!(count, SERIES, "a short response must have a warning");
            Err("it is complete".to_owned())
        }
    });
}

#[track_caller]
fn wait_blocks(blocks: impl Fn() -> Vec<Block>, count: usize) {
    wait_for(&format!("{count} blocks"), || match blocks().len() {
        found if found == count => Ok(()),
        found => Err(format!("there are {found}")),
    });
}

#[track_caller]
fn delete_tenant(node: &Node, tenant: &str) {
    wait_for("the deletion to begin", || node.command(&format!("tenants/{tenant}/delete")));
}

fn ring(node: &Node) -> serde_json::Value {
    node.show("ring")["hashrings"][0].take()
}
