//! A node whose disk is full refuses writes and answers reads, also after restarts, and takes
//! writes again when there is space.

use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::disk::SmallDisk;
use tests::workload::Workload;
use tests::{ClusterPlan, Node, write};

const DISK_BYTES: u64 = 128 << 20;
const SEGMENT: &str = "--tsdb.wal-segment-size=4MiB";
/// Longest wait for one step. An unoptimized build takes a while to fill the journal.
const LIMIT: Duration = Duration::from_secs(180);
/// Restarts while the disk is full: more than there are files reserved for starts.
const RESTARTS: usize = 3;

/// Writes samples that do not compress; returns the status.
fn write_much(node: &Node, salt: u64) -> Result<u16, String> {
    let now = now_ms();
    let mut bits = salt;
    let mut series = Vec::new();
    for number in 0..100 {
        let mut samples = Vec::new();
        for age in (0..100).rev() {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            samples.push((now - age, (bits >> 11) as f64));
        }
        let labels = write::labels(&[("__name__", "bulk"), ("series", &number.to_string())]);
        series.push((labels, samples));
    }
    write::write(node.at.write, None, &series).map(|response| response.status)
}

fn wait_refused(node: &Node) {
    let mut salt = 0;
    wait_for("writes to be refused", LIMIT, || {
        salt += 1;
        match write_much(node, salt)? {
            503 => Ok(()),
            status => Err(format!("status {status}")),
        }
    });
}

#[test]
fn a_node_starts_on_a_full_disk_and_goes_on_when_there_is_space() {
    let mut cluster = ClusterPlan::of(1).flag(SEGMENT).make();
    let Some(disk) = SmallDisk::mount(&cluster.nodes[0].data, DISK_BYTES) else { return };
    let node = &mut cluster.nodes[0];
    node.start();
    node.wait_ready();
    let workload = Workload::start(vec![node.at.write], &["t"], 5);
    workload.wait_more(20);
    disk.fill();
    wait_refused(node);
    let history = workload.finish();
    assert!(history.refused.iter().all(|refusal| refusal.contains(" 503: ")), "{history:?}");

    for _ in 0..RESTARTS {
        node.kill();
        disk.fill();
        node.start();
        node.wait_ready();
        wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
        assert_eq!(write_much(node, 1), Ok(503));
    }

    disk.free();
    let workload = Workload::start(vec![node.at.write], &["u"], 5);
    workload.wait_more(20);
    let later = workload.finish();
    node.kill();
    node.start();
    node.wait_ready();
    for history in [history, later] {
        wait_for("every acknowledged sample", LIMIT, || history.is_read_by(node.at.http));
    }
    cluster.nodes[0].kill();
    drop(disk);
}
