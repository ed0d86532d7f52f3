//! Damage in a node's journal heals, and so does a journal that is gone: the others upload what it
//! lacks. Then another node may go, and nothing is missing.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tests::clock::wait_for;
use tests::workload::Workload;
use tests::{ClusterPlan, http};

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
