//! Thanos' compactor merges blocks and deletes them, while queries go on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use journal::files::OsFiles;
use storage::Selection;
use storage::block::{Block, BlockMeta, BlockSpec, META_FILE, ReadOptions, write_block};
use ulid::Ulid;

use super::{copied, merged_from, value_of};

/// The end of the samples in the bucket, in seconds since 1970.
const END_S: i64 = 1_789_221_600;
/// Counts each sample of the last six hours.
const COUNT: &str = "sum(count_over_time(up{prometheus=\"eu\"}[6h]))";

/// Blocks of two hours with equal labels, oldest first.
fn sources(bucket: &Path) -> Vec<BlockMeta> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(bucket).expect("a folder that can be listed") {
        let folder = entry.expect("an entry").path();
        let Ok(bytes) = std::fs::read(folder.join(META_FILE)) else { continue };
        let meta = BlockMeta::parse("meta", &bytes).expect("a valid meta");
        let is_marked = folder.join("deletion-mark.json").exists();
        let is_of_pair = meta.label("prometheus_replica") == Some("a");
        if is_of_pair && meta.label("prometheus") == Some("eu") && !is_marked {
            found.push(meta);
        }
    }
    found.retain(|meta| meta.compaction.sources.len() == 1);
    found.sort_by_key(|meta| meta.min_time);
    found
}

/// Merges blocks into one in `folder`.
fn merge(bucket: &Path, sources: &[BlockMeta], folder: &Path) -> Ulid {
    let options = ReadOptions { tenant_label: "prometheus".to_owned(), ..ReadOptions::default() };
    let mut series = BTreeMap::new();
    for meta in sources {
        let folder = bucket.join(meta.ulid.to_string());
        let block = Block::open_dir(&OsFiles, &folder, &options).expect("a whole block");
        let all = Selection { start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() };
        for mut found in block.select(&all).expect("a whole block") {
            series.entry(found.labels).or_insert_with(Vec::new).append(&mut found.chunks);
        }
    }
    let ulid = Ulid::from_parts(super::now_ms() as u64, 99);
    let labels = sources[0].thanos.clone().expect("a section").labels;
    let spec = BlockSpec { ulid, labels, extension: serde_json::Value::Null };
    let written = write_block(Arc::new(OsFiles), folder, spec, series);
    written.expect("a block can be written").expect("it has samples");
    ulid
}

/// Copies a block into the bucket, its meta last.
fn upload(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.join("chunks")).expect("a directory");
    for name in ["chunks/000001", "index", META_FILE] {
        std::fs::copy(from.join(name), to.join(name)).expect("a file can be copied");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_notice_nothing_while_thanos_merges_and_deletes_blocks() {
    let Some(directories) = copied("bucket", "prometheus") else { return };
    let node = directories.start().await;
    let expected = value_of(&node, COUNT, END_S).await;
    let url = format!("http://{}/api/v1/query?time={END_S}&query={COUNT}", node.http_address);
    let asking = tokio::spawn(async move {
        let mut answers = BTreeSet::new();
        for _ in 0..100 {
            let answer = reqwest::get(&url).await.expect("the node answers");
            answers.insert(answer.text().await.expect("an answer is text"));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        answers
    });

    let bucket = directories.bucket();
    let sources = sources(&bucket);
    assert_eq!(sources.len(), 3);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let merged = merge(&bucket, &sources, folder.path());
    let names: Vec<String> = sources.iter().map(|meta| meta.ulid.to_string()).collect();
    merged_from(folder.path(), merged, names.clone());
    upload(&folder.path().join(merged.to_string()), &bucket.join(merged.to_string()));
    let now_s = super::now_ms() / 1_000;
    for name in &names {
        let mark = serde_json::json!({ "id": name, "version": 1, "deletion_time": now_s });
        let path = bucket.join(name).join("deletion-mark.json");
        std::fs::write(path, mark.to_string()).expect("a file can be written");
    }
    // Thanos waits for two days, so that all readers have seen the marks.
    let index = node.blocks().shipping().expect("a bucket").index();
    let replaced = async {
        while sources.iter().any(|source| index.list().contains(&source.ulid)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(super::PATIENCE, replaced).await.expect("the node sees the marks");
    assert!(index.list().contains(&merged));
    for name in &names {
        std::fs::remove_file(bucket.join(name).join(META_FILE)).expect("it is there");
        std::fs::remove_dir_all(bucket.join(name)).expect("it is there");
    }

    let answers = asking.await.expect("all queries end");
    assert_eq!(answers.len(), 1, "{answers:?}");
    assert!(answers.iter().all(|answer| answer.contains(&expected)), "{expected}: {answers:?}");
    assert!(answers.iter().all(|answer| !answer.contains("warnings")), "{answers:?}");
    assert_eq!(value_of(&node, COUNT, END_S).await, expected);
    node.stop(Duration::from_secs(5)).await;
}
