//! The S3 server is slow, hangs, is killed and has a full disk, while samples are written. Nobody
//! notices, and the blocks that wait are uploaded soon after.

use std::time::Duration;

use tests::clock::{now_ms, pause, wait_for};
use tests::disk::SmallDisk;
use tests::seaweed::{SECRET_KEY, Seaweed};
use tests::workload::{METRIC, Workload};
use tests::{Cluster, ClusterPlan, Node, parts, query};

const TENANT: &str = "one";
const SERIES: usize = 20;
/// How long each trouble lasts: several blocks are due meanwhile.
const TROUBLE: Duration = Duration::from_secs(12);
/// Longest wait until no block waits any more.
const UPLOAD_LIMIT: Duration = Duration::from_secs(120);
const DISK_BYTES: u64 = 256 << 20;

/// Counts the samples of the last seconds. The answer must be complete.
fn count(node: &Node) -> Result<u64, String> {
    let query = format!("sum(count_over_time({METRIC}{{tenant_id=\"{TENANT}\"}}[5s]))");
    let answer = query::instant(node.at.http, &query, None)?.complete()?;
    let series = answer.series();
    let (_, count) = series.first().and_then(|one| one.points.first()).ok_or("no samples")?;
    count.parse().map_err(|error| format!("{count}: {error}"))
}

fn unshipped(node: &Node) -> Result<u64, String> {
    node.status()?["blocks"]["unshipped"].as_u64().ok_or("no number of blocks".to_owned())
}

/// Queries all nodes during a trouble.
fn work_on(cluster: &Cluster, trouble: &str, mut act: impl FnMut()) {
    let end_ms = now_ms() + TROUBLE.as_millis() as i64;
    while now_ms() < end_ms {
        act();
        for node in &cluster.nodes {
            let counted = count(node);
            assert!(counted.as_ref().is_ok_and(|count| *count > 0), "{trouble}: {counted:?}");
        }
        pause(Duration::from_millis(100));
    }
}

/// Waits until all blocks are in the bucket.
fn wait_uploaded(cluster: &Cluster, trouble: &str) {
    let waiting: Vec<_> = cluster.nodes.iter().map(unshipped).collect();
    let began_ms = now_ms();
    for node in &cluster.nodes {
        wait_for("blocks to be uploaded", UPLOAD_LIMIT, || match unshipped(node)? {
            0 => Ok(()),
            waiting => Err(format!("{waiting} wait")),
        });
    }
    println!("{trouble}: {waiting:?} blocks waited, and went in {} ms", now_ms() - began_ms);
}

#[test]
#[ignore = "takes more than two minutes; .ci/nightly runs it"]
fn nobody_notices_what_happens_to_the_bucket() {
    let Some(weed) = parts::program("weed") else { return };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(&Seaweed::data(folder.path()), DISK_BYTES) else { return };
    let mut s3 = Seaweed::start(&weed, folder.path());
    s3.wait_ready();
    let plan = ClusterPlan::of(2).objstore(&s3.yaml(SECRET_KEY));
    let plan = plan.flag("--receive.replication-factor=2").flag("--tsdb.min-block-duration=10s");
    let cluster = plan.flag("--sync-block-duration=1s").start();
    let writes = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(writes, &[TENANT], SERIES);
    // New disks say only after a while since when they have all samples.
    wait_for("the first blocks", UPLOAD_LIMIT, || match s3.names("").len() {
        0..3 => Err("too few".to_owned()),
        _ => Ok(()),
    });

    work_on(&cluster, "it is slow", || {
        s3.process.signal(libc::SIGSTOP);
        pause(Duration::from_millis(500));
        s3.process.signal(libc::SIGCONT);
    });
    wait_uploaded(&cluster, "slow");

    s3.process.signal(libc::SIGSTOP);
    work_on(&cluster, "it hangs", || ());
    s3.process.signal(libc::SIGCONT);
    wait_uploaded(&cluster, "hanging");

    s3.process.kill();
    work_on(&cluster, "it is gone", || ());
    s3.restart();
    wait_uploaded(&cluster, "gone");

    disk.fill();
    work_on(&cluster, "its disk is full", || ());
    disk.free();
    // Its LevelDB repeats a write error until it is opened again.
    s3.process.kill();
    s3.restart();
    wait_uploaded(&cluster, "full");

    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    for node in &cluster.nodes {
        wait_for("every sample to be read", UPLOAD_LIMIT, || history.is_read_by(node.at.http));
    }
}
