//! Damage in a node's journal heals, and so does a journal that is gone: the others upload what it
//! lacks. Then another node may go, and nothing is missing. The same holds for spilled chunks.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::workload::Workload;
use tests::{Cluster, ClusterPlan, Node, http, query, write};

const TENANTS: [&str; 2] = ["one", "two"];
const SERIES: usize = 20;
const WRITES: usize = 100;
/// Longest wait until the damage is healed.
const LIMIT: Duration = Duration::from_secs(60);
/// Each sector that was written has bytes of a frame; fewer bytes may be the space between two.
const SECTOR_BYTES: usize = 512;

/// The first segment of a head's journal.
fn first_segment(data: &Path) -> PathBuf {
    let files = std::fs::read_dir(data.join("head/journal")).expect("a node has a head");
    let paths = files.map(|file| file.expect("its files can be listed").path());
    let segments = paths.filter(|path| path.extension().is_some_and(|suffix| suffix == "seg"));
    segments.min().expect("a head has a journal")
}

/// Damages the data directory of a node that does not run.
type Damage = fn(&Path);

fn damage_a_sector(data: &Path) {
    let segment = first_segment(data);
    let mut bytes = std::fs::read(&segment).expect("it can be read");
    let written = bytes.iter().rposition(|byte| *byte != 0).expect("it has frames");
    let damaged = written / 2 / SECTOR_BYTES * SECTOR_BYTES;
    bytes[damaged..][..SECTOR_BYTES].iter_mut().for_each(|byte| *byte ^= 0xff);
    std::fs::write(&segment, bytes).expect("it can be written");
}

fn remove_the_head(data: &Path) {
    std::fs::remove_dir_all(data.join("head")).expect("a node has a head");
}

/// The value of a metric without labels.
fn metric(address: std::net::SocketAddr, name: &str) -> Result<f64, String> {
    let metrics = http::get(address, "/metrics")?.body;
    let line = metrics.lines().find(|line| line.starts_with(&format!("{name} ")));
    let value = line.and_then(|line| line.split(' ').nth(1)?.parse().ok());
    value.ok_or_else(|| format!("there is no metric {name}"))
}

#[test]
fn a_damaged_journal_heals_before_another_node_goes() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let workload = Workload::start(vec![cluster.nodes[1].at.write], &TENANTS, SERIES);
    let damages: [(Damage, &str); 2] =
        [(damage_a_sector, "journal frames are damaged"), (remove_the_head, "is gone")];
    for (damage, logged) in damages {
        workload.wait_more(WRITES);
        let node = &mut cluster.nodes[0];
        node.kill();
        damage(&node.data);
        node.start();
        node.wait_log(logged, LIMIT);
        node.wait_ready();
        let http = node.at.http;
        wait_for("the damage to heal", LIMIT, || {
            match metric(http, "granary_journal_damaged_frames")? {
                0.0 => Ok(()),
                frames => Err(format!("{frames} frames are damaged")),
            }
        });
    }
    let shown = cluster.nodes[0].ask_json(&["ring", "show"]);
    let states = shown["hashrings"][0]["nodes"].as_array().expect("nodes").iter();
    assert!(states.clone().all(|node| node["state"] == "active"), "{shown}");
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    // The copies of what the first node lacks may be on this one.
    cluster.nodes[1].kill();
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        let what = format!("{} to read every acknowledged sample", node.name);
        wait_for(&what, LIMIT, || history.is_read_by(node.at.http));
    }
}

/// Enough samples for closed chunks, and for a checkpoint at a normal stop.
const LONG_SERIES: usize = 1_000;
const LONG_SAMPLES: usize = 400;

/// A cluster whose first node is stopped, and has most samples only in its chunk files.
fn spilled(nodes: usize) -> Cluster {
    spilled_with(nodes, |_| {})
}

fn spilled_with(nodes: usize, change: impl Fn(&mut Node)) -> Cluster {
    let mut cluster = ClusterPlan::of(nodes)
        .flag(&format!("--receive.replication-factor={}", nodes.min(2)))
        .flag("--tsdb.min-block-duration=1m")
        .flag("--tsdb.window-grace=20m")
        .flag("--tsdb.wal-segment-size=4MiB")
        .make();
    cluster.nodes.iter_mut().for_each(change);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let node = &mut cluster.nodes[0];
    let last_ms = now_ms() - 1_000;
    for first in (0..LONG_SERIES).step_by(50) {
        let series = Vec::from_iter((first..first + 50).map(|n| {
            let times = (0..LONG_SAMPLES).rev().map(|age| last_ms - age as i64);
            let samples = times.map(|time_ms| (time_ms, (time_ms as f64 * (n + 1) as f64).sqrt()));
            (write::labels(&[("__name__", "m"), ("n", &n.to_string())]), samples.collect())
        }));
        wait_for("a write", LIMIT, || {
            let response = write::write(node.at.write, None, &series)?;
            if response.is_success() { Ok(()) } else { Err(response.body) }
        });
    }
    wait_for("a spill", LIMIT, || match metric(node.at.http, "granary_head_spilled_bytes")? {
        0.0 => Err("nothing is spilled".to_owned()),
        _ => Ok(()),
    });
    node.terminate();
    assert!(node.wait_end().success());
    cluster
}

/// Damages the first chunk of each file.
fn damage_spilled_chunks(data: &Path) {
    damage_chunk_files(data, |bytes| bytes[5] ^= 1);
}

fn damage_chunk_files(data: &Path, damage: fn(&mut [u8])) {
    for file in std::fs::read_dir(data.join("head/chunks")).expect("chunks are spilled") {
        let path = file.expect("its files can be listed").path();
        // A running node may remove it.
        let Ok(mut bytes) = std::fs::read(&path) else { continue };
        damage(&mut bytes);
        std::fs::write(&path, bytes).expect("it can be written");
    }
}

fn remove_spilled_chunks(data: &Path) {
    std::fs::remove_dir_all(data.join("head/chunks")).expect("chunks are spilled");
}

/// The number of samples, or the warning of the response.
fn long_samples(node: &Node) -> Result<usize, String> {
    let answer = query::instant(node.at.http, "sum(count_over_time(m[1h]))", None)?.complete()?;
    Ok(answer.series().first().map_or(0, |sum| sum.points[0].1.parse().expect("a whole number")))
}

#[test]
fn a_single_node_warns_of_damaged_spilled_chunks_also_after_a_restart() {
    let damages: [Damage; 2] = [damage_spilled_chunks, remove_spilled_chunks];
    for damage in damages {
        let mut cluster = spilled(1);
        let node = &mut cluster.nodes[0];
        damage(&node.data);
        for _ in 0..2 {
            node.start();
            node.wait_ready();
            // With a bucket the node heals, and then warns that the samples had no other copy.
            assert!(long_samples(node).is_err(), "a short response must have a warning");
            assert!(node.log_text().contains("head/chunks"), "{}", node.log_text());
            node.kill();
        }
    }
}

#[test]
fn an_accepted_loss_does_not_hide_further_damage_to_the_same_file() {
    let mut cluster = spilled(1);
    let node = &mut cluster.nodes[0];
    damage_spilled_chunks(&node.data);
    node.start();
    node.wait_ready();
    assert!(long_samples(node).is_err());
    let ring = wait_for("a loss", LIMIT, || {
        let ring = node.ask_json(&["ring", "show"])["hashrings"][0].take();
        if ring["loss"].is_null() { Err(ring.to_string()) } else { Ok(ring) }
    });
    node.ask_json(&["ring", "accept-loss", ring["name"].as_str().unwrap()]);
    let left = wait_for("a complete response", LIMIT, || long_samples(node));
    assert!(left < LONG_SERIES * LONG_SAMPLES);
    damage_chunk_files(&node.data, |bytes| bytes.fill(0));
    assert_eq!(long_samples(node), Ok(left));
}

/// A node with two recording rules that read lost samples. An alert reads `r`, and none `unread`.
fn lost_under_rules(has_bucket: bool, folder: &Path) -> Cluster {
    let rules = folder.join("rules.yml");
    let record = |name| format!("{{record: {name}, expr: 'absent_over_time(x[1h]) * time()'}}");
    let read =
        format!("{{name: g, interval: 1s, rules: [{}, {{alert: A, expr: r}}]}}", record("r"));
    let unread = format!("{{name: h, interval: 1s, rules: [{}]}}", record("unread"));
    std::fs::write(&rules, format!("groups: [{read}, {unread}]")).expect("the folder is writable");
    let mut cluster = spilled_with(1, |node| {
        node.flags.retain(|flag| has_bucket || !flag.starts_with("--objstore."));
        node.flags.push(format!("--rule-file={}", rules.display()));
    });
    let node = &mut cluster.nodes[0];
    remove_spilled_chunks(&node.data);
    node.start();
    node.wait_ready();
    let since_s = now_ms() / 1000;
    wait_for("an alert on a new result, with a warning", LIMIT, || {
        let shown = query::ask_by_get(node.at.http, "/api/v1/rules", &[], &[])?.data;
        let rules = &shown["groups"][0]["rules"];
        let value = rules[1]["alerts"][0]["value"].as_str().and_then(|it| it.parse::<f64>().ok());
        let is_new = value.is_some_and(|value| value > since_s as f64);
        let warns = rules[0]["lastError"].to_string().contains("what is left");
        if is_new && warns { Ok(()) } else { Err(shown.to_string()) }
    });
    cluster
}

#[test]
fn alerts_on_recorded_series_do_not_wait_until_a_loss_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    lost_under_rules(true, folder.path());
}

#[test]
fn without_a_bucket_damage_is_shown_until_it_is_accepted_and_rules_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = lost_under_rules(false, folder.path());
    let node = &mut cluster.nodes[0];
    let since_s = now_ms() / 1000;
    wait_for("a new result of the rule that no alert reads", LIMIT, || {
        let newer = format!("unread > {since_s}");
        let form = [("query", newer), ("partial_response", "true".to_owned())];
        let found = query::ask_by_get(node.at.http, "/api/v1/query", &form, &[])?;
        if found.data["result"][0].is_null() { Err(found.data.to_string()) } else { Ok(()) }
    });
    for (command, text) in [(&["status"][..], "is damaged"), (&["ring", "show"], "damage took")] {
        wait_for(text, LIMIT, || {
            let shown = node.ask_json(command).to_string();
            if shown.contains(text) { Ok(()) } else { Err(shown) }
        });
    }
    let ring = node.ask_json(&["ring", "show"])["hashrings"][0]["name"].take();
    let accepted = node.ask(&["ring", "accept-loss", ring.as_str().unwrap()]);
    assert!(String::from_utf8_lossy(&accepted.stdout).contains("no longer"), "{accepted:?}");
    let left = long_samples(node).unwrap();
    node.kill();
    node.start();
    node.wait_ready();
    assert_eq!(wait_for("a complete response", LIMIT, || long_samples(node)), left);
}

#[test]
fn damaged_spilled_chunks_heal_before_another_node_goes() {
    let mut cluster = spilled(3);
    let node = &mut cluster.nodes[0];
    damage_spilled_chunks(&node.data);
    node.start();
    node.wait_ready();
    assert!(metric(node.at.http, "granary_head_spilled_bytes").unwrap() > 0.0);
    let all = LONG_SERIES * LONG_SAMPLES;
    assert_eq!(wait_for("a complete response", LIMIT, || long_samples(node)), all);
    node.wait_log("the bucket has the samples that damage took from this node", LIMIT);
    cluster.nodes[1].kill();
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        assert_eq!(wait_for("a complete response", LIMIT, || long_samples(node)), all);
    }
}

#[test]
fn the_removal_of_a_node_by_its_id_reports_damage_to_the_other_copy() {
    let mut cluster = spilled(3);
    damage_spilled_chunks(&cluster.nodes[0].data);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    let id = cluster.nodes[1].id();
    cluster.nodes[1].kill();
    let said = wait_for("the removal", LIMIT, || {
        let removal = cluster.nodes[2].ask(&["ring", "remove", &id]);
        if removal.status.success() { Ok(removal.stdout) } else { Err(format!("{removal:?}")) }
    });
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("samples may be lost"), "{said}");
}
