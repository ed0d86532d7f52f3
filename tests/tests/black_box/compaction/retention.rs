//! Jobs delete only what has expired, and go on beside a damaged block.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::Cluster;
use tests::bucket::{Block, blocks};
use tests::clock::wait_for;

use super::{DAY_MS, History, LIMIT, RESOLUTIONS_MS, compact_now, plan, raw_samples, summary};

const LIMITS: &str = "retention: {tenants: {short: {resolution_raw: 10d}}}";

#[test]
fn a_retention_in_the_limits_file_without_jobs_gets_a_warning() {
    let mut cluster = plan(1).flag("--compact=off").make();
    let limits = cluster.folder().join("limits.yml");
    std::fs::write(&limits, LIMITS).unwrap();
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--receive.limits-config-file={}", limits.display()));
    node.start();
    node.wait_log("no node has the role compact and --compact", LIMIT);
}

fn wait_uploaded(cluster: &Cluster, history: &History) {
    wait_for(&format!("the blocks of {}", history.tenant), LIMIT, || {
        let found = history.blocks_in(&cluster.bucket());
        (raw_samples(&found) == history.count()).then_some(()).ok_or(summary(&found))
    });
}

fn has_left_disk(cluster: &Cluster, history: &History) -> Result<(), String> {
    let found = history.blocks_in(&cluster.nodes[0].data.join("blocks"));
    found.is_empty().then_some(()).ok_or(summary(&found))
}

/// Flips a byte of the last chunk, whose checksum ends the file.
fn damage(block: &Block) {
    let path = block.folder.join("chunks/000001");
    let mut bytes = std::fs::read(&path).expect("a block has a segment");
    let at = bytes.len() - 6;
    bytes[at] ^= 0xff;
    std::fs::write(&path, bytes).expect("a temporary directory is writable");
}

fn restart(cluster: &mut Cluster, change: impl FnOnce(&mut Vec<String>)) {
    let node = &mut cluster.nodes[0];
    node.terminate();
    node.wait_end();
    change(&mut node.flags);
    node.start();
    node.wait_ready();
}

fn ulids(cluster: &Cluster) -> BTreeSet<String> {
    blocks(&cluster.bucket()).into_iter().map(|block| block.ulid).collect()
}

#[test]
#[ignore = "takes two minutes; .ci/nightly runs it"]
fn one_tenant_loses_its_raw_samples_and_a_damaged_block_is_set_aside() {
    let mut cluster = plan(1).flag("--tsdb.retention=45d").flag("--compact=off").start();
    // These two stay on the disk, from where the node could upload them again.
    let short = History::new("short", 2, 4);
    let kept = History::new("kept", 2, 4);
    // This one leaves it, so jobs must read the bucket.
    let broken = History::new("broken", 4, 4);
    let all = [&short, &kept, &broken];
    all.iter().for_each(|history| history.send(&cluster.nodes[0]));
    all.iter().for_each(|history| wait_uploaded(&cluster, history));
    wait_for("old blocks to leave the disk", LIMIT, || has_left_disk(&cluster, &broken));
    assert!(!blocks(&cluster.bucket()).iter().any(Block::is_result), "jobs are off");
    let damaged = broken.blocks_in(&cluster.bucket()).remove(0);
    damage(&damaged);
    let sources = ulids(&cluster);
    let limits = cluster.folder().join("limits.yml");
    std::fs::write(&limits, LIMITS).unwrap();
    restart(&mut cluster, |flags| {
        flags.retain(|flag| flag != "--compact=off");
        flags.push(format!("--receive.limits-config-file={}", limits.display()));
    });

    let mut deleted = BTreeSet::new();
    wait_for("all sources but the damaged one to be deleted", LIMIT, || {
        let present = ulids(&cluster);
        assert!(present.is_disjoint(&deleted), "uploaded again: {:?}", &present & &deleted);
        deleted = &sources - &present;
        short.has_only(&cluster, &RESOLUTIONS_MS[1..])?;
        kept.has_only(&cluster, &RESOLUTIONS_MS)?;
        let found = broken.blocks_in(&cluster.bucket());
        let others = found.iter().filter(|block| block.ulid != damaged.ulid);
        let is_done = others.filter(|block| block.is_result() && !block.is_marked()).count() == 3;
        (is_done && found.len() == 4).then_some(()).ok_or(summary(&found))
    });

    // Neither a start nor the removal from the disk may upload what has expired.
    restart(&mut cluster, |flags| {
        flags.retain(|flag| !flag.starts_with("--tsdb.retention"));
        flags.push("--tsdb.retention=1d".to_owned());
    });
    wait_for("expired blocks to leave the disk", LIMIT, || {
        assert_eq!(short.has_only(&cluster, &RESOLUTIONS_MS[1..]), Ok(()));
        has_left_disk(&cluster, &short)
    });
    let plan = compact_now(&cluster);
    assert_eq!(plan["jobs"], 0, "{plan}");
    assert_eq!(short.has_only(&cluster, &RESOLUTIONS_MS[1..]), Ok(()));

    let node = &cluster.nodes[0];
    for resolution_ms in &RESOLUTIONS_MS[1..] {
        short.assert_downsampled_answers(node, *resolution_ms);
    }
    kept.assert_raw_answer(node);
    assert_eq!(raw_samples(&kept.blocks_in(&cluster.bucket())), kept.count());

    assert_eq!(plan["set_aside"], json!([damaged.ulid]));
    let mark = std::fs::read(damaged.folder.join("no-compact-mark.json")).unwrap();
    let mark: Value = serde_json::from_slice(&mark).unwrap();
    assert!(mark["details"].as_str().unwrap().starts_with("granary: "), "{mark}");
    assert!(!damaged.is_marked());
    assert_eq!(raw_samples(&broken.blocks_in(&cluster.bucket())), broken.count());
    let times_ms = broken.times_ms.start + DAY_MS..broken.times_ms.end;
    History { tenant: broken.tenant, times_ms }.assert_raw_answer(node);
}

#[test]
fn a_typo_in_a_retention_is_reported_and_waits_for_the_longest_delete_delay() {
    let mut cluster = plan(2).flag("--receive.replication-factor=1").make();
    let limits = cluster.folder().join("limits.yml");
    let good =
        "retention: {tenants: {a: {resolution_raw: 1y, resolution_5m: 1y, resolution_1h: 1y}}}";
    std::fs::write(&limits, good).unwrap();
    cluster.nodes[1].flags.retain(|flag| !flag.starts_with("--delete-delay"));
    for node in &mut cluster.nodes {
        node.flags.push(format!("--receive.limits-config-file={}", limits.display()));
        node.start();
    }
    cluster.wait_ready();
    let history = History::new("a", 2, 1);
    history.send(&cluster.nodes[0]);
    wait_for("a result", LIMIT, || {
        let found = history.blocks_in(&cluster.bucket());
        found.iter().any(Block::is_result).then_some(()).ok_or(summary(&found))
    });

    std::fs::write(&limits, good.replace("1y", "1d")).unwrap();
    let node = &mut cluster.nodes[0];
    node.wait_log("the raw retention of tenant a is now 1d, and was 365d", LIMIT);
    node.wait_log("a shorter retention deletes history", LIMIT);
    assert_eq!(node.ask_json(&["bucket", "compact"])["own"]["delete_delay"], "2d");
    let metrics = tests::http::get(node.at.http, "/metrics").unwrap().body;
    for name in ["granary_bucket_expired_bytes ", "granary_bucket_shortened_retention_bytes "] {
        let bytes = metrics.lines().find_map(|line| line.strip_prefix(name));
        assert!(bytes.is_some_and(|bytes| bytes != "0"), "{name}{bytes:?}");
    }
    wait_for("a warning", LIMIT, || {
        let warnings = history.ask(node, 0)?.warnings;
        let is_named = warnings.iter().any(|it| it.contains("retention of tenant a was shortened"));
        is_named.then_some(()).ok_or(format!("{warnings:?}"))
    });

    std::fs::write(&limits, good).unwrap();
    wait_for("the history", LIMIT, || history.ask(node, 0)?.complete());
}

#[test]
fn after_a_drain_expired_times_show_no_partial_result() {
    let mut plan = plan(2).flag("--receive.replication-factor=1").flag("--tsdb.retention=0d");
    for resolution in ["raw", "5m", "1h"] {
        plan = plan.flag(&format!("--retention.resolution-{resolution}=7d"));
    }
    let cluster = plan.start();
    let node = &cluster.nodes[0];
    let histories = ["a", "b", "c"].map(|tenant| History::new(tenant, 2, 1));
    histories.iter().for_each(|history| history.send(node));
    wait_for("all samples to be in local blocks", LIMIT, || {
        let disks = cluster.nodes.iter().map(|node| blocks(&node.data.join("blocks")));
        let found = disks.collect::<Vec<_>>().concat();
        (raw_samples(&found) >= 3 * histories[0].count()).then_some(()).ok_or(summary(&found))
    });
    histories[0].assert_raw_answer(node);

    let output = node.ask(&["ring", "drain", &cluster.nodes[1].name]);
    assert!(output.status.success(), "{output:?}");
    for history in &histories {
        wait_for("no series, as in the bucket", LIMIT, || {
            let count = history.ask(node, 0)?.complete()?.series().len();
            (count == 0).then_some(()).ok_or(format!("{count} series"))
        });
    }
}
