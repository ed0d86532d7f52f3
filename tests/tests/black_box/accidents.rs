//! Operators' accidents: a node deletes nothing on trust, and answers in full or says that it does
//! not. These check a command's output or need real files. The simulator has the others.

use std::path::Path;
use std::time::Duration;

use tests::bucket::blocks;
use tests::clock::{now_ms, wait_for};
use tests::{Cluster, ClusterPlan, Node, query, write};

mod buckets;
mod clocks;
mod files;
mod members;
mod neighbours;
mod restores;

const LIMIT: Duration = Duration::from_secs(90);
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

fn plan(nodes: usize) -> ClusterPlan {
    let copies = format!("--receive.replication-factor={}", nodes.min(2));
    QUICK.iter().fold(ClusterPlan::of(nodes).flag(&copies), |plan, flag| plan.flag(flag))
}

fn start_without_bucket(plan: ClusterPlan) -> Cluster {
    let mut cluster = plan.make();
    for node in &mut cluster.nodes {
        drop_flags(node, "--objstore.");
        node.start();
    }
    cluster.wait_ready();
    cluster
}

/// Removes the flags that begin so, and returns them.
fn drop_flags(node: &mut Node, prefix: &str) -> Vec<String> {
    node.flags.extract_if(.., |flag| flag.starts_with(prefix)).collect()
}

/// A further node for a cluster that does not run yet.
fn joiner(cluster: &Cluster, name: &str) -> Node {
    let mut node = Node::new(name, "default", cluster.folder(), cluster.nodes[0].flags.clone());
    drop_flags(&mut node, "--cluster.bootstrap-expect");
    node
}

fn restart(node: &mut Node) {
    node.kill();
    node.start();
}

/// Writes one sample of each of [`SERIES`] series, and returns their time.
fn write_aged(node: &Node, age_ms: i64) -> i64 {
    let time_ms = now_ms() - age_ms;
    let series: Vec<_> = (0..SERIES)
        .map(|n| (write::labels(&[("__name__", "m"), ("n", &n.to_string())]), vec![(time_ms, 1.0)]))
        .collect();
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, None, &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
    time_ms
}

/// The number of samples; an error if the answer says that it may be incomplete.
fn samples(node: &Node) -> Result<usize, String> {
    let answer = query::instant(node.at.http, "sum(count_over_time(m[1d]))", None)?.complete()?;
    Ok(answer.series().first().map_or(0, |sum| sum.points[0].1.parse().expect("a whole number")))
}

/// Waits for a complete answer, which must have all samples.
fn assert_samples(node: &Node, expected: usize) {
    assert_eq!(wait_for("a complete answer", LIMIT, || samples(node)), expected);
}

/// Waits for a warning with this text. The answers before it must have a warning, too.
fn assert_flagged(node: &Node, text: &str) {
    wait_for(&format!("a warning with {text:?}"), LIMIT, || {
        let why = samples(node).expect_err("the answer must not pass for complete");
        if why.contains(text) { Ok(()) } else { Err(why) }
    });
}

fn local_blocks(node: &Node) -> usize {
    blocks(&node.data.join("blocks")).len()
}

fn wait_blocks(folder: &Path, count: usize) {
    wait_for(&format!("{count} blocks in {}", folder.display()), LIMIT, || {
        let found = blocks(folder).iter().filter(|block| !block.ulid.contains('.')).count();
        if found == count { Ok(()) } else { Err(format!("there are {found}")) }
    });
}

fn wait_unready(node: &Node, text: &str) {
    wait_for(&format!("{} to say {text:?}", node.name), LIMIT, || match node.is_ready() {
        Err(why) if why.contains(text) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// What a command prints; it must succeed.
fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.ask(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn assert_refuses_to_run(node: &mut Node, text: &str) {
    node.start();
    assert!(!node.wait_end().success());
    assert!(node.log_text().contains(text), "{}", node.log_text());
}
