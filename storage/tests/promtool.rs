//! promtool reads blocks of granary and dumps the samples that were written.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use journal::files::OsFiles;
use object_store::local::LocalFileSystem;
use proto::Labels;
use storage::Chunk;
use storage::block::{BlockSpec, write_block};
use storage::chunk::encode;
use storage::merge::{MergeJob, Workplace, merge};
use ulid::Ulid;

type Samples = Vec<(i64, f64)>;

/// The path of promtool. If it is not installed, prints that and returns `None`; CI must have it.
fn promtool() -> Option<&'static str> {
    let version = Command::new("promtool").arg("--version").output();
    let version = version.map(|output| [output.stdout, output.stderr].concat()).unwrap_or_default();
    // These tests parse the output of version 2.
    if String::from_utf8_lossy(&version).contains("promtool, version 2.") {
        return Some("promtool");
    }
    let required = std::env::var_os("CI_REQUIRE_PARTS").is_some();
    assert!(
        !required,
        "promtool 2 is not installed (package prometheus) and CI_REQUIRE_PARTS is set"
    );
    // The test runner would hide eprintln!.
    let _ = writeln!(std::io::stderr(), "SKIPPED: promtool 2 not found");
    None
}

fn run(promtool: &str, arguments: &[&str]) -> String {
    let output = Command::new(promtool).args(arguments).output().expect("promtool runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "promtool {arguments:?}: {error}");
    String::from_utf8(output.stdout).expect("promtool prints UTF-8")
}

/// 150 series of 300 samples: whole numbers, fractions, infinities; names that need quoting.
fn series() -> Vec<(Labels, Samples)> {
    let mut all = Vec::new();
    for i in 0..150 {
        let metric = format!("metric_{}", i % 4);
        let path = format!("/a \"b\" \\{i}\n");
        let pairs = [("__name__", metric.as_str()), ("path", &path), ("zone", "north")];
        let labels = Labels::from_pairs(pairs).expect("the labels are valid");
        let samples = (0..300).map(|s| (1_700_000_000_000 + s * 15_000 + i, value(i, s)));
        all.push((labels, samples.collect()));
    }
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

fn value(series: i64, sample: i64) -> f64 {
    match (series % 5, sample % 50) {
        (4, 7) => f64::INFINITY,
        (3, _) => sample as f64 * 0.1,
        _ => (sample * series) as f64,
    }
}

fn chunks(samples: &[(i64, f64)]) -> Vec<Chunk> {
    samples
        .chunks(120)
        .filter_map(|piece| encode(piece.iter().copied()).expect("120 samples fit"))
        .collect()
}

fn spec(number: u128) -> BlockSpec {
    BlockSpec {
        ulid: Ulid::from_parts(1_700_000_000_000, number),
        labels: [("tenant_id".to_owned(), "a".to_owned())].into(),
        extension: serde_json::json!({ "epoch": 1 }),
    }
}

/// A line of `promtool tsdb dump`: labels, value, timestamp.
fn dumped(labels: &Labels, timestamp_ms: i64, value: f64) -> String {
    let mut line = String::from("{");
    for (i, (name, value)) in labels.iter().enumerate() {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let _ = write!(line, "{}{name}=\"{value}\"", if i == 0 { "" } else { ", " });
    }
    line.push('}');
    line.push_str(&format!(" {} {timestamp_ms}", number(value)));
    line
}

/// The dump prints numbers as Go's `%g`; comparing what they parse to is enough.
fn number(value: f64) -> String {
    format!("{:016x}", value.to_bits())
}

fn normalised(line: &str) -> String {
    let (front, timestamp) = line.rsplit_once(' ').expect("a dump line has a timestamp");
    let (labels, value) = front.rsplit_once(' ').expect("a dump line has a value");
    let value: f64 = value.trim_start_matches('+').parse().expect("a dump line has a number");
    format!("{labels} {} {timestamp}", number(value))
}

#[test]
fn promtool_reads_our_blocks() {
    let Some(promtool) = promtool() else { return };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path();
    let all = series();
    let written = all.iter().map(|(labels, samples)| (labels.clone(), chunks(samples)));
    let meta = write_block(Arc::new(OsFiles), path, spec(1), written)
        .expect("the block is written")
        .expect("the block has series");
    std::fs::create_dir(path.join("wal")).expect("promtool wants a wal directory");
    let path = path.to_str().expect("temporary paths are UTF-8");
    check_list(&run(promtool, &["tsdb", "list", path]), &meta.ulid.to_string());
    check_analyze(&run(promtool, &["tsdb", "analyze", path]));
    check_dump(&run(promtool, &["tsdb", "dump", path]), &all);
    assert!(Path::new(path).join(meta.ulid.to_string()).join("meta.json").exists());
}

#[tokio::test]
async fn promtool_reads_the_result_of_a_merge() {
    let Some(promtool) = promtool() else { return };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let bucket = dir.path().join("bucket");
    let all = series();
    // The inputs overlap, and one of them lacks half of the series.
    for (number, times, step) in [(1, 0..300, 2), (2, 0..200, 1), (3, 150..300, 1)] {
        let some = all.iter().step_by(step);
        let written = some.map(|(labels, all)| (labels.clone(), chunks(&all[times.clone()])));
        write_block(Arc::new(OsFiles), &bucket, spec(number), written).expect("an input");
    }
    let job = MergeJob {
        inputs: [1, 2, 3].map(|number| spec(number).ulid).into(),
        ulid: spec(4).ulid,
        labels: spec(4).labels,
        is_of_nodes: true,
        resolution_ms: 0,
        repaired: Vec::new(),
    };
    let place = Workplace {
        store: Arc::new(LocalFileSystem::new_with_prefix(&bucket).expect("the folder is there")),
        files: Arc::new(OsFiles),
        staging: dir.path().join("staging"),
        local_blocks: dir.path().join("blocks"),
        memory_bytes: 1 << 20,
        part_bytes: 1 << 20,
    };
    merge(&job, &place).await.expect("the blocks are merged");
    for input in &job.inputs {
        std::fs::remove_dir_all(bucket.join(input.to_string())).expect("the input is there");
    }
    std::fs::create_dir(bucket.join("wal")).expect("promtool wants a wal directory");
    let path = bucket.to_str().expect("temporary paths are UTF-8");
    check_analyze(&run(promtool, &["tsdb", "analyze", path]));
    check_dump(&run(promtool, &["tsdb", "dump", path]), &all);
}

fn check_list(list: &str, ulid: &str) {
    let row = list.lines().find(|line| line.contains(ulid)).expect("the block is listed");
    let columns: Vec<&str> = row.split_whitespace().collect();
    assert!(columns.contains(&"45000") && columns.contains(&"450"), "{row}");
}

fn check_analyze(report: &str) {
    assert!(report.contains("\nSeries: 150\n"), "{report}");
    assert!(report.contains("Label names: 3"), "{report}");
}

fn check_dump(dump: &str, all: &[(Labels, Samples)]) {
    let mut got: Vec<String> = dump.lines().map(normalised).collect();
    let mut expected = Vec::new();
    for (labels, samples) in all {
        expected.extend(samples.iter().map(|(t, value)| dumped(labels, *t, *value)));
    }
    got.sort_unstable();
    expected.sort_unstable();
    assert_eq!(got.len(), expected.len());
    let differs = got.iter().zip(&expected).find(|(g, e)| g != e);
    assert_eq!(differs, None);
}
