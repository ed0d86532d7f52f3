//! Blocks as Thanos' compactor makes them: with granary's extensions, whatever their sources.

use std::path::Path;

use serde_json::json;
use tests::bucket::{Block, blocks};
use tests::clock::{now_ms, wait_for};
use tests::{ClusterPlan, Node};

use super::{LIMIT, send, value};

const OF_THANOS: &str = "01HZ0000000000000000000000";

/// Puts a copy of a block into the bucket, as one that was made of `sources`.
fn merge(bucket: &Path, block: &Block, number: usize, tenant: &str, sources: &[&str]) {
    let ulid = format!("{}{number:016}", &block.ulid[..10]);
    let folder = bucket.join(&ulid);
    std::fs::create_dir_all(folder.join("chunks")).expect("a directory");
    for name in ["chunks/000001", "index"] {
        std::fs::copy(block.folder.join(name), folder.join(name)).expect("a copy");
    }
    let mut meta = block.meta.clone();
    meta["ulid"] = json!(ulid);
    meta["compaction"] = json!({ "level": 2, "sources": sources });
    meta["thanos"]["source"] = json!("compactor");
    meta["thanos"]["labels"] = json!({ "tenant_id": tenant, "env": "prod" });
    std::fs::write(folder.join("meta.new"), meta.to_string()).expect("a file");
    std::fs::rename(folder.join("meta.new"), folder.join("meta.json")).expect("a new name");
}

fn wait_listed(node: &Node, count: u64) {
    wait_for("the list of the bucket", LIMIT, || {
        let shown = node.ask_json(&["bucket", "show"])["bucket"].clone();
        let numbers = ["blocks", "left_out"].map(|key| shown[key].as_u64().unwrap_or(0));
        let damaged = shown["damaged"].as_array().map_or(0, Vec::len) as u64;
        (numbers[0] + numbers[1] + damaged == count).then_some(()).ok_or(shown.to_string())
    });
}

#[test]
fn samples_of_merged_blocks_count_once_and_those_of_thanos_keep_their_labels() {
    let plan = ClusterPlan::of(2).flag("--tsdb.min-block-duration=10s");
    let plan = plan.flag("--sync-block-duration=1s").flag("--receive.replication-factor=2");
    let cluster = plan.flag("--label=env=\"prod\"").start();
    let node = &cluster.nodes[0];
    let time = now_ms() - 60_000;
    for tenant in ["mixed", "pure"] {
        send(node, tenant, &[("__name__", "m"), ("tenant_id", "sent")], vec![(time, 7.0)]);
    }
    wait_listed(node, 4);
    let bucket = cluster.bucket();
    let [mixed, pure] = ["mixed", "pure"].map(|tenant| {
        let mut found = blocks(&bucket);
        found.retain(|block| block.label("tenant_id") == tenant);
        found
    });
    merge(&bucket, &pure[0], 1, "pure", &[&pure[0].ulid, &pure[1].ulid]);
    merge(&bucket, &pure[0], 2, "mixed", &[OF_THANOS, &mixed[0].ulid, &mixed[1].ulid]);
    let too_long = "x".repeat(151);
    for (number, tenant) in (3..).zip(["thanos", "team:b", "monitoring/eu", &too_long]) {
        merge(&bucket, &pure[0], number, tenant, &[OF_THANOS]);
    }
    wait_listed(node, 10);
    for (tenant, env) in [
        ("thanos", "prod"),
        ("mixed", "prod"),
        ("pure", ""),
        ("team:b", "prod"),
        ("monitoring:eu", "prod"),
    ] {
        let all = format!("sum(m{{tenant_id={tenant:?}}})");
        assert_eq!(value(node, &all, time), "7", "{all}");
        let labeled =
            format!("m{{tenant_id={tenant:?}, env={env:?}, exported_tenant_id=\"sent\"}}");
        assert_eq!(value(node, &labeled, time), "7", "{labeled}");
    }
    assert_eq!(node.ask_json(&["bucket", "show"])["bucket"]["damaged"], json!([]));
}
