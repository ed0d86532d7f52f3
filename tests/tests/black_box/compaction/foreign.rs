//! Jobs change blocks of a real Thanos only after an operator has handed them over.
//!
//! `THANOSBUCKET_DIR` has a folder `bucket` with such blocks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tests::bucket::{Block, blocks};
use tests::clock::wait_for;
use tests::query::{self, seconds};
use tests::{Node, parts};

use super::{DAY_MS, LIMIT, assert_bucket_is_whole, compact_now, plan, summary};

/// The last day of the data. Its blocks are small: those of three Prometheus servers, with native
/// histograms, and those of Thanos Receive.
const START_MS: i64 = 20_708 * DAY_MS;

fn copy_last_day(from: &Path, bucket: &Path) {
    std::fs::create_dir_all(bucket).expect("a temporary directory is writable");
    for block in blocks(from).iter().filter(|block| block.times().0 >= START_MS) {
        let mut copy = Command::new("cp");
        let status =
            copy.args(["-r", "--no-preserve=mode"]).arg(&block.folder).arg(bucket).status();
        assert!(status.is_ok_and(|status| status.success()), "{} cannot be copied", block.ulid);
    }
}

fn files_of(found: &[Block]) -> BTreeMap<PathBuf, Vec<u8>> {
    let folders =
        found.iter().flat_map(|block| [block.folder.clone(), block.folder.join("chunks")]);
    let entries = folders.flat_map(|folder| std::fs::read_dir(folder).expect("a block's folder"));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.filter_map(|path| std::fs::read(&path).ok().map(|bytes| (path, bytes))).collect()
}

/// Each series of the day by its labels, with all copies apart.
fn raw_answer(node: &Node) -> Result<BTreeMap<String, Value>, String> {
    let form = [
        ("query", r#"{__name__=~".+"}[1d]"#.to_owned()),
        ("time", seconds(START_MS + DAY_MS - 1)),
        ("dedup", "false".to_owned()),
    ];
    let answer = query::ask(node.at.http, "/api/v1/query", &form, &[])?.complete()?;
    let all = answer.data["result"].as_array().into_iter().flatten();
    Ok(all.map(|series| (series["metric"].to_string(), series.clone())).collect())
}

#[test]
fn blocks_of_thanos_stay_unchanged_until_they_are_handed_over() {
    let Some(folder) = parts::data("THANOSBUCKET_DIR") else { return };
    let mut cluster = plan(1).make();
    let bucket = cluster.bucket();
    copy_last_day(&folder.join("bucket"), &bucket);
    let files = files_of(&blocks(&bucket));
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    node.ask_json(&["bucket", "adopt", "--tenant=infra"]);
    wait_for("the blocks to be adopted", LIMIT, || {
        let shown = node.ask_json(&["bucket", "show"])["bucket"].clone();
        let is_done = shown["left_out"] == 0 && shown["blocks"].as_u64() > Some(0);
        is_done.then_some(()).ok_or(shown.to_string())
    });
    let before = wait_for("a complete answer", LIMIT, || raw_answer(node));
    assert!(before.values().any(|series| series["histograms"].is_array()));
    assert_eq!(compact_now(&cluster)["jobs"], 0);
    assert!(files_of(&blocks(&bucket)) == files, "{}", summary(&blocks(&bucket)));

    wait_for("the blocks to be handed over", LIMIT, || {
        let output = node.ask(&["bucket", "own"]);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or(error)
    });
    wait_for("one raw block for each Prometheus", LIMIT, || {
        let mut found = blocks(&bucket);
        found.retain(|block| block.resolution_ms() == 0 && !block.label("prometheus").is_empty());
        found.retain(|block| !block.is_marked());
        let is_done = found.len() == 3 && found.iter().all(Block::is_result);
        is_done.then_some(()).ok_or(summary(&found))
    });
    // The node then has a list with the marks, and reads the results instead of their sources.
    assert_eq!(compact_now(&cluster)["set_aside"], json!([]));
    let after = wait_for("a complete answer", LIMIT, || raw_answer(node));
    assert_eq!(Vec::from_iter(after.keys()), Vec::from_iter(before.keys()));
    for (labels, series) in &before {
        assert!(after[labels] == *series, "{labels} has other samples");
    }
    assert_bucket_is_whole(&cluster);
}

#[test]
fn a_deletion_waits_for_adopted_blocks_until_they_are_handed_over() {
    let Some(folder) = parts::data("THANOSBUCKET_DIR") else { return };
    let mut cluster = plan(1).flag("--compact=on").flag("--web.enable-admin-api").make();
    let bucket = cluster.bucket();
    copy_last_day(&folder.join("bucket"), &bucket);
    let count = blocks(&bucket).len();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    node.ask_json(&["bucket", "adopt", "--tenant=infra"]);
    wait_for("the deletion to begin", LIMIT, || {
        let output = node.ask(&["tenant", "delete", "infra", "--yes"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    let error = String::from_utf8(node.ask(&["bucket", "release"]).stderr).unwrap();
    assert!(error.contains("the deletion of infra waits"), "{error}");
    let preview = String::from_utf8(node.ask(&["bucket", "own", "--dry-run"]).stdout).unwrap();
    assert!(preview.contains("of these, deleted"), "{preview}");
    let plan = node.ask_json(&["bucket", "own", "--dry-run"]);
    let adopted = blocks(&bucket)
        .iter()
        .filter(|b| b.label("tenant_id").is_empty() && !b.is_marked())
        .count();
    assert_eq!(plan["own"]["tenants"]["infra"]["deleted"]["blocks"], adopted, "{plan}");
    assert_eq!(node.ask_json(&["bucket", "show"])["owned"], false);
    assert_eq!(blocks(&bucket).len(), count);

    node.ask_json(&["bucket", "own"]);
    wait_for("the end", LIMIT, || {
        let text = String::from_utf8(node.ask(&["tenant", "ls"]).stdout).unwrap();
        text.contains("infra was deleted").then_some(()).ok_or(text)
    });
    let left = blocks(&bucket);
    assert!(!left.is_empty() && left.iter().all(|block| !block.label("tenant_id").is_empty()));
}
