//! Jobs merge, downsample and expire the blocks of a bucket, and answers stay the same.

mod by_selector;
mod copies;
mod deletion;
mod disk;
mod distributed;
mod foreign;
mod graphs;
mod histograms;
mod interruptions;
mod kinds;
mod packed;
mod retention;
mod series;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tests::bucket::{Block, blocks};
use tests::clock::{now_ms, wait_for};
use tests::node::granary;
use tests::process::Process;
use tests::query::{self, Answer, seconds};
use tests::{Cluster, ClusterPlan, Node, write};

const LIMIT: Duration = Duration::from_secs(180);
const DAY_MS: i64 = 86_400_000;
/// The longest blocks lie within such a range, aligned to 1970.
const RANGE_MS: i64 = 14 * DAY_MS;
const RESOLUTIONS_MS: [i64; 3] = [0, 300_000, 3_600_000];
const SERIES: i64 = 4;
/// This one is a series of deltas.
const DELTA_SERIES: i64 = 3;
const INTERVAL_MS: i64 = 150_000;

/// The points of an answer by the label `series`.
type Points = BTreeMap<String, Vec<(i64, String)>>;

/// Nodes that upload old samples at once, and delete blocks as early as they may.
fn plan(nodes: usize) -> ClusterPlan {
    ClusterPlan::of(nodes)
        .flag("--receive.accept-age=75d")
        .flag("--tsdb.min-block-duration=24h")
        .flag("--tsdb.window-grace=4s")
        .flag("--tsdb.late-part-interval=1s")
        .flag("--sync-block-duration=500ms")
        .flag("--delete-delay=1s")
}

/// The samples of a tenant over whole days.
struct History {
    tenant: &'static str,
    times_ms: Range<i64>,
}

impl History {
    /// It begins with a range that is over, so the jobs are the same on each date.
    fn new(tenant: &'static str, ranges_ago: i64, days: i64) -> History {
        let start_ms = (now_ms() / RANGE_MS - ranges_ago) * RANGE_MS;
        History { tenant, times_ms: start_ms..start_ms + days * DAY_MS }
    }

    /// The values are whole numbers, so their sums are exact in any order.
    fn samples(&self, series: i64) -> Vec<(i64, f64)> {
        let modulus = 1_000 + i64::from(self.tenant.as_bytes()[0]);
        let times = self.times_ms.clone().step_by(INTERVAL_MS as usize);
        let samples = times.map(|ms| (ms + series, (ms / INTERVAL_MS * 37 + series) % modulus));
        samples.map(|(ms, value)| (ms, value as f64)).collect()
    }

    fn count(&self) -> u64 {
        (SERIES * (self.times_ms.end - self.times_ms.start) / INTERVAL_MS) as u64
    }

    /// Repeats the write after 503, as a sender does: a new node may not know its peers yet.
    fn send(&self, node: &Node) {
        let series: Vec<_> = (0..SERIES)
            .map(|n| {
                let temporality = ("__temporality__", if n == DELTA_SERIES { "delta" } else { "" });
                let labels = [("__name__", "m"), ("series", &n.to_string()), temporality];
                (write::labels(&labels), self.samples(n))
            })
            .collect();
        let response = wait_for("a write", LIMIT, || {
            let response = write::write(node.at.write, Some(self.tenant), &series)?;
            if response.status == 503 { Err(response.body) } else { Ok(response) }
        });
        assert!(response.is_success(), "{response:?}");
    }

    /// Asks for all its points in a resolution.
    fn ask(&self, node: &Node, resolution_ms: i64) -> Result<Answer, String> {
        let days = (self.times_ms.end - self.times_ms.start) / DAY_MS;
        let form = [
            ("query", format!("m{{tenant_id={:?}}}[{days}d]", self.tenant)),
            ("time", seconds(self.times_ms.end - 1)),
            ("max_source_resolution", format!("{}s", resolution_ms / 1000)),
        ];
        query::ask(node.at.http, "/api/v1/query", &form, &[])
    }

    fn assert_is_in(&self, answer: &Answer) {
        let mut found = points_of(answer);
        for series in 0..SERIES {
            let points = found.remove(&series.to_string()).unwrap_or_default();
            let written = as_text(self.samples(series));
            let what =
                format!("series {series} of {}, warnings {:?}", self.tenant, answer.warnings);
            assert_eq!(points.len(), written.len(), "{what}");
            assert_eq!(points.iter().zip(&written).find(|(a, b)| a != b), None, "{what}");
        }
        assert_eq!(answer.series().len(), SERIES as usize);
    }

    fn assert_raw_answer(&self, node: &Node) {
        self.assert_is_in(&wait_for("a complete answer", LIMIT, || self.ask(node, 0)?.complete()));
    }

    /// Waits until a node reads windows instead of samples, and compares the figures of each day.
    fn assert_downsampled_answers(&self, node: &Node, resolution_ms: i64) {
        let windows = ((self.times_ms.end - self.times_ms.start) / resolution_ms) as usize;
        wait_for(&format!("{windows} windows of {}", self.tenant), LIMIT, || {
            let answer = self.ask(node, resolution_ms)?.complete()?;
            let counts: Vec<usize> = points_of(&answer).values().map(Vec::len).collect();
            (counts == [windows; SERIES as usize]).then_some(()).ok_or(format!("{counts:?}"))
        });
        self.assert_days(node, resolution_ms, "max_over_time", f64::max);
        self.assert_days(node, resolution_ms, "min_over_time", f64::min);
        self.assert_days(node, resolution_ms, "sum_over_time", |a, b| a + b);
        self.assert_days(node, resolution_ms, "increase", |a, b| a + b);
    }

    fn assert_days(&self, node: &Node, resolution_ms: i64, name: &str, fold: fn(f64, f64) -> f64) {
        let first_ms = self.times_ms.start + DAY_MS - 1;
        let form = [
            ("query", format!("{name}(m{{tenant_id={:?}}}[1d])", self.tenant)),
            ("start", seconds(first_ms)),
            ("end", seconds(self.times_ms.end - 1)),
            ("step", "1d".to_owned()),
            ("max_source_resolution", format!("{}s", resolution_ms / 1000)),
        ];
        let answer = wait_for("a complete answer", LIMIT, || {
            query::ask(node.at.http, "/api/v1/query_range", &form, &[])?.complete()
        });
        let mut expected = Points::new();
        for series in 0..SERIES {
            let samples = self.samples(series);
            let days = samples.chunks((DAY_MS / INTERVAL_MS) as usize);
            let values = days.filter_map(|day| day.iter().map(|sample| sample.1).reduce(fold));
            let times = (first_ms..self.times_ms.end).step_by(DAY_MS as usize);
            expected.insert(series.to_string(), as_text(times.zip(values).collect()));
        }
        let mut found = points_of(&answer);
        // Only the increase of deltas is their sum.
        for points in [&mut found, &mut expected] {
            points.retain(|series, _| name != "increase" || *series == DELTA_SERIES.to_string());
        }
        assert_eq!(found, expected, "{form:?}");
    }

    /// Its blocks among those of a bucket or a disk, the oldest samples first.
    fn blocks_in(&self, folder: &Path) -> Vec<Block> {
        let mut found = blocks(folder);
        found.retain(|block| block.label("tenant_id") == self.tenant);
        found.sort_by_key(Block::times);
        found
    }

    /// Whether the bucket has one result in each of these resolutions, and no other block.
    fn has_only(&self, cluster: &Cluster, resolutions_ms: &[i64]) -> Result<(), String> {
        let found = self.blocks_in(&cluster.bucket());
        let mut resolutions: Vec<i64> = found.iter().map(Block::resolution_ms).collect();
        resolutions.sort_unstable();
        let are_final = found.iter().all(|block| block.is_result() && !block.is_marked());
        (are_final && resolutions == resolutions_ms).then_some(()).ok_or(summary(&found))
    }
}

fn as_text(samples: Vec<(i64, f64)>) -> Vec<(i64, String)> {
    samples.into_iter().map(|(ms, value)| (ms, value.to_string())).collect()
}

fn points_of(answer: &Answer) -> Points {
    let all = answer.series().into_iter();
    all.map(|series| (series.labels["series"].clone(), series.points)).collect()
}

fn raw_samples(found: &[Block]) -> u64 {
    found.iter().filter(|block| block.resolution_ms() == 0).map(Block::samples).sum()
}

fn summary(found: &[Block]) -> String {
    let lines = found.iter().map(|block| {
        let mark = if block.is_marked() { ", marked" } else { "" };
        let size = format!("{} samples at {} ms", block.samples(), block.resolution_ms());
        format!("\n{} {} {:?}: {size}{mark}", block.ulid, block.label("tenant_id"), block.times())
    });
    lines.collect()
}

/// Runs `granary bucket compact --now`, which fails while no job may run. Returns the plan.
fn compact_now(cluster: &Cluster) -> Value {
    let node = &cluster.nodes[0];
    let log = cluster.folder().join("compact.log");
    wait_for("an empty plan", LIMIT, || {
        let mut command = granary();
        command.args(["bucket", "compact", "--now"]).arg(format!("--node=http://{}", node.at.http));
        let mut process = Process::start("compact", &mut command, &log);
        process.wait_end(LIMIT).success().then_some(()).ok_or_else(|| process.log_text())
    });
    node.ask_json(&["bucket", "compact"])
}

fn assert_bucket_is_whole(cluster: &Cluster) {
    let file = cluster.folder().join("bucket.yml");
    let yaml = tests::cluster::bucket_yaml(&cluster.bucket());
    std::fs::write(&file, yaml).expect("a temporary directory is writable");
    let flag = format!("--objstore.config-file={}", file.display());
    // A deletion that is under way looks like a fault.
    wait_for("a whole bucket", LIMIT, || {
        let output = granary().args(["bucket", "verify", &flag]).output().expect("granary runs");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    });
}
