//! Runs a node on a bucket that Thanos' compactor has changed.
//!
//! `THANOSBUCKET_DIR` is a folder with blocks of a real Thanos: `merged/` has blocks that it
//! merged from granary's, `bucket/` has its own, some of them downsampled.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::{BucketConfig, CompactMode, Config, PeerTrust};
use env::error::NodeError;
use env::{Clients, Env, LoadedFiles, PeerTls};
use journal::files::{Files, OsFiles};
use proto::Labels;
use run::Node;
use serde_json::Value;
use storage::block::{
    BlockMeta, BlockSpec, Compaction, LocalBlocks, META_FILE, ReadOptions, write_block,
};
use tempfile::TempDir;
use tokio::sync::watch;
use ulid::Ulid;

mod adopted;
mod false_resets;
mod merging;
mod resolutions;
mod retention;

/// Time limit for each step.
const PATIENCE: Duration = Duration::from_secs(60);
/// A time at which all blocks of the tests have samples, milliseconds.
const BLOCK_MS: i64 = 1_700_000_000_000;

/// The data directory of a node and its bucket.
struct Directories {
    folder: TempDir,
    tenant_label: &'static str,
    compact: CompactMode,
}

impl Directories {
    fn new(tenant_label: &'static str) -> Directories {
        crate::install_tls_provider();
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directories = Directories { folder, tenant_label, compact: CompactMode::Auto };
        for path in [directories.bucket(), directories.disk()] {
            std::fs::create_dir_all(path).expect("a directory");
        }
        directories
    }

    fn bucket(&self) -> PathBuf {
        self.folder.path().join("bucket")
    }

    /// The node's folder for local blocks.
    fn disk(&self) -> PathBuf {
        self.folder.path().join("data/blocks")
    }

    /// Starts a node on this bucket.
    async fn start(&self) -> Node {
        let directory = Value::from(self.bucket().display().to_string());
        let yaml = format!("{{type: FILESYSTEM, config: {{directory: {directory}}}}}");
        self.start_on(BucketConfig::Objstore(yaml), Duration::from_secs(100 * 365 * 86_400)).await
    }

    async fn start_on(&self, bucket: BucketConfig, retention: Duration) -> Node {
        self.try_start_on(bucket, retention).await.expect("the node starts")
    }

    async fn try_start_on(
        &self,
        bucket: BucketConfig,
        retention: Duration,
    ) -> Result<Node, NodeError> {
        let mut config = Config::default();
        let any = "127.0.0.1:0".parse().expect("an address");
        (config.http_address, config.remote_write_address, config.grpc_address) = (any, any, any);
        config.thanos_address = Some(any);
        config.tsdb.path = self.folder.path().join("data");
        config.tsdb.wal_segment_bytes = 1 << 20;
        config.tsdb.window_grace = Duration::from_secs(1);
        config.tsdb.retention = retention;
        config.receive.tenant_label = self.tenant_label.to_owned();
        config.store.sync_interval = Duration::from_secs(1);
        config.compact.mode = self.compact;
        config.bucket = bucket;
        let tls = PeerTls::open(PeerTrust::Nobody).expect("a secret of its own");
        let loaded = watch::channel(LoadedFiles::default()).1;
        let env = Env::production(&tls, &Clients::default(), Arc::default(), loaded)
            .expect("a production environment");
        let started = tokio::time::timeout(PATIENCE, Node::start(config, env)).await;
        started.expect("the node starts or fails in time")
    }

    /// Names of the blocks in the bucket.
    fn uploaded(&self) -> BTreeSet<String> {
        blocks_in(&self.bucket())
    }
}

fn blocks_in(folder: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(folder).expect("a folder that can be listed");
    let folders = entries
        .map(|entry| entry.expect("an entry").path())
        .filter(|folder| folder.join(META_FILE).exists());
    folders.map(|path| path.file_name().expect("a name").to_string_lossy().into()).collect()
}

/// Requests a page until it is as wanted.
async fn wait_for(url: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let mut last = String::new();
    let asked = async {
        while !is_wanted(&last) {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let answer = reqwest::get(url).await.expect("the node answers");
            last = answer.text().await.expect("an answer is text");
        }
    };
    let waited = tokio::time::timeout(PATIENCE, asked).await;
    waited.unwrap_or_else(|_| panic!("{url} still answers {last}"));
    last
}

/// The value of an expression with one result, once the answer is complete.
async fn value_of(node: &Node, expression: &str, time_s: i64) -> String {
    let url = format!("http://{}/api/v1/query?time={time_s}&query={expression}", node.http_address);
    let answer = wait_for(&url, |text| complete_value(text).is_some()).await;
    complete_value(&answer).expect("it was there")
}

fn complete_value(answer: &str) -> Option<String> {
    let answer: Value = serde_json::from_str(answer).ok()?;
    let is_complete = answer["status"] == "success" && answer.get("warnings").is_none();
    let value = answer["data"]["result"][0]["value"][1].as_str()?.to_owned();
    is_complete.then_some(value)
}

/// Waits until the node has uploaded all blocks that the bucket lacks.
async fn wait_uploaded(node: &Node) {
    let url = format!("http://{}/metrics", node.http_address);
    let name = "granary_shipper_last_successful_upload_timestamp_seconds";
    wait_for(&url, |text| {
        let mut values = text.lines().filter_map(|line| line.strip_prefix(name));
        values.any(|value| value.trim().parse::<i64>().is_ok_and(|time| time > 0))
    })
    .await;
}

/// Blocks are made a day apart, because only old ones can have expired.
fn ulid(number: u128) -> Ulid {
    Ulid::from_parts(BLOCK_MS as u64 + number as u64 * 86_400_000, number)
}

fn names(numbers: &[u128]) -> BTreeSet<String> {
    numbers.iter().map(|number| ulid(*number).to_string()).collect()
}

/// Writes a block of one series into a folder.
fn write(folder: &Path, number: u128) {
    write_at(folder, number, BLOCK_MS);
}

fn write_at(folder: &Path, number: u128, start_ms: i64) {
    let extension = serde_json::json!({ "part": 0 });
    let labels = [("tenant_id".to_owned(), "a".to_owned())].into();
    let spec = BlockSpec { ulid: ulid(number), labels, extension };
    let samples = (0..10).map(|n| (start_ms + n * 15_000, n as f64));
    let chunk = storage::chunk::encode(samples).expect("ascending times").expect("samples");
    let series = (Labels::from_pairs([("__name__", "up")]).expect("labels"), vec![chunk]);
    let written = write_block(Arc::new(OsFiles), folder, spec, [series]);
    written.expect("a block can be written").expect("it has samples");
}

/// Changes a block's meta as if Thanos had merged other blocks into it.
fn merged_from(folder: &Path, block: Ulid, sources: Vec<String>) {
    let path = folder.join(block.to_string()).join(META_FILE);
    let bytes = std::fs::read(&path).expect("a meta");
    let mut meta = BlockMeta::parse("meta", &bytes).expect("a valid meta");
    meta.compaction = Compaction { level: 2, sources };
    meta.thanos.as_mut().expect("a section").source = "compactor".to_owned();
    OsFiles.write_atomic(&path, &meta.to_json()).expect("a meta can be written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_that_was_merged_is_not_uploaded_again_but_one_that_vanished_is() {
    // The node's own jobs would add downsampled blocks at any moment.
    let directories = Directories { compact: CompactMode::Off, ..Directories::new("tenant_id") };
    [1, 2, 3].iter().for_each(|number| write(&directories.disk(), *number));
    write(&directories.bucket(), 8);
    merged_from(&directories.bucket(), ulid(8), names(&[2, 3]).into_iter().collect());
    let node = directories.start().await;
    wait_uploaded(&node).await;
    assert_eq!(directories.uploaded(), names(&[1, 8]));
    let metrics = format!("http://{}/metrics", node.http_address);
    wait_for(&metrics, |text| text.contains("\ngranary_bucket_blocks 2\n")).await;
    node.stop(Duration::from_secs(5)).await;

    // No retention explains the loss, even of the oldest block.
    std::fs::remove_dir_all(directories.bucket().join(ulid(1).to_string())).expect("it was there");
    write(&directories.disk(), 4);
    let node = directories.start().await;
    wait_uploaded(&node).await;
    assert_eq!(directories.uploaded(), names(&[1, 4, 8]));
    node.stop(Duration::from_secs(5)).await;
}

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_bucket_blocks_live_until_their_retention() {
    let directories = Directories::new("tenant_id");
    write(&directories.disk(), 1);
    write_at(&directories.disk(), 2, now_ms() - 3_600_000);
    let node = directories.start_on(BucketConfig::Absent, Duration::from_secs(15 * 86_400)).await;
    let gone = async {
        while blocks_in(&directories.disk()) != names(&[2]) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, gone).await.expect("the old block goes, the young one stays");
    assert!(
        directories.uploaded().is_empty()
            && !directories.folder.path().join("data/bucket").exists()
    );
    node.stop(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_that_an_earlier_build_put_below_the_data_directory_are_not_hidden() {
    let directories = Directories::new("tenant_id");
    write(&directories.folder.path().join("data/bucket"), 1);
    let retention = Duration::from_secs(15 * 86_400);
    let error = match directories.try_start_on(BucketConfig::Absent, retention).await {
        Err(NodeError::Config(text)) => text,
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("the node started and hides the blocks"),
    };
    assert!(error.contains("has 1 blocks") && error.contains("--objstore.config="), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_bucket_delays_neither_a_start_nor_recent_queries() {
    let directories = Directories::new("tenant_id");
    write_at(&directories.disk(), 1, now_ms() - 200_000);
    // The disk has all samples, so queries do not need the bucket.
    let read = ReadOptions {
        tenant_label: directories.tenant_label.to_owned(),
        foreign: None,
        cluster_seed: 0,
    };
    let blocks = LocalBlocks::open(Arc::new(OsFiles), &directories.disk(), read);
    blocks.expect("blocks").keep_since(0).expect("the disk can be written");
    // This server accepts connections and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let yaml = format!(
        "{{type: S3, config: {{bucket: b, endpoint: \"{}\", region: r, insecure: true, \
         access_key: a, secret_key: s}}}}",
        silent.local_addr().expect("it has an address")
    );
    let retention = Duration::from_secs(15 * 86_400);
    let node = directories.start_on(BucketConfig::Objstore(yaml), retention).await;
    assert_eq!(value_of(&node, "up", now_ms() / 1000).await, "9");
    node.stop(Duration::from_secs(5)).await;
}

/// Directories whose bucket has a copy of real blocks; `None`, which skips the test, without the
/// data.
fn copied(part: &str, tenant_label: &'static str) -> Option<Directories> {
    let Some(folder) = std::env::var_os("THANOSBUCKET_DIR") else {
        // The test runner would hide eprintln!.
        let _ = writeln!(std::io::stderr(), "SKIPPED: THANOSBUCKET_DIR is not set");
        let is_required = std::env::var_os("CI_REQUIRE_PARTS").is_some();
        assert!(!is_required, "THANOSBUCKET_DIR is not set but CI_REQUIRE_PARTS is");
        return None;
    };
    let directories = Directories::new(tenant_label);
    copy(&Path::new(&folder).join(part), &directories.bucket());
    Some(directories)
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("a folder that can be listed") {
        let entry = entry.expect("an entry");
        let path = entry.path();
        let to = to.join(entry.file_name());
        if path.is_dir() {
            copy(&path, &to);
        } else {
            std::fs::copy(&path, &to).expect("a file can be copied");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_that_thanos_merged_are_read_without_a_warning() {
    let Some(directories) = copied("merged", "tenant_id") else { return };
    let node = directories.start().await;
    assert_eq!(value_of(&node, "count({__name__!=\"\"})", 1_797_479_000).await, "1000");
    node.stop(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn downsampled_data_counts_raw_samples_and_replaces_those_that_are_gone() {
    let Some(directories) = copied("bucket", "prometheus") else { return };
    let node = directories.start().await;
    let count = "sum(count_over_time(node_load1{prometheus=\"us\"}[30m]))";
    let time_s = 1_789_041_600;
    let raw = value_of(&node, count, time_s).await;
    let minutes = value_of(&node, &format!("{count}&max_source_resolution=5m"), time_s).await;
    assert_eq!((raw.as_str(), minutes.as_str()), ("90", "90"));
    // Thanos finds nothing here.
    let query = "time=1788912000&query=count(node_load1{prometheus=\"us\"})";
    let url = format!("http://{}/api/v1/query?{query}", node.http_address);
    let answer = wait_for(&url, |text| complete_value(text).is_some()).await;
    assert_eq!(complete_value(&answer).as_deref(), Some("3"));
    assert!(answer.contains("\"infos\":[\"raw samples may be gone"), "{answer}");
    node.stop(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn downsampled_blocks_fail_no_query() {
    let Some(directories) = copied("bucket", "prometheus") else { return };
    let node = directories.start().await;
    assert_eq!(value_of(&node, "sum(up{prometheus=\"eu\"})", 1_787_860_800).await, "3");
    node.stop(Duration::from_secs(5)).await;
}
