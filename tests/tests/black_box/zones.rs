//! Whole zones restart, fail and lose their disks under load. `ZONE_NODES=3` runs three nodes in
//! each of the three zones; the default is two.

use std::net::SocketAddr;
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::workload::{History, Workload};
use tests::{Cluster, ClusterPlan, Node, query};

const ZONES: [&str; 3] = ["a", "b", "c"];
const RULES: &str = "groups: [{name: g, interval: 2s, rules: [{record: seconds, expr: time()}]}]";
const WRITES: usize = 40;
const LIMIT: Duration = Duration::from_secs(90);

fn zone(cluster: &mut Cluster, number: usize) -> impl Iterator<Item = &mut Node> {
    cluster.nodes.iter_mut().skip(number).step_by(ZONES.len())
}

/// Writes to a node outside the zone that fails.
fn load(node: &Node) -> Workload {
    Workload::start(vec![node.at.write], &["one", "two"], 50)
}

/// Stops the writer. No write was refused, and the node returns all of them without a warning.
fn check(workload: Workload, earlier: &mut Vec<History>, http: SocketAddr) {
    workload.wait_more(WRITES);
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new(), "{} accepted", history.accepted);
    earlier.push(history);
    for history in earlier {
        assert_eq!(history.is_read_by(http), Ok(()));
    }
}

fn wait_until_a_zone_may_fail(node: &Node) {
    wait_for("the hashring to have a zone to spare", LIMIT, || {
        let text = String::from_utf8_lossy(&node.ask(&["ring", "show"]).stdout).into_owned();
        if text.contains("Failure domain: zone; 1 whole zone may fail") {
            Ok(())
        } else {
            Err(text)
        }
    });
}

fn check_rule(http: SocketAddr) {
    let since_ms = now_ms();
    let points = wait_for("the rule to go on", LIMIT, || {
        let mut series = query::instant(http, "seconds[1h]", None)?.complete()?.series();
        let points = series.pop().ok_or("no result")?.points;
        let goes_on = points.last().is_some_and(|(time_ms, _)| *time_ms >= since_ms);
        if goes_on { Ok(points) } else { Err(format!("{:?}", points.last())) }
    });
    assert!(points.array_windows().all(|[a, b]| b.0 - a.0 == 2_000), "{points:?}");
}

#[test]
#[ignore = "runs six nodes for minutes; .ci/nightly runs it"]
fn one_zone_after_the_other_fails_and_nothing_is_refused_or_missing() {
    let per_zone = std::env::var("ZONE_NODES").map_or(2, |count| count.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    std::fs::write(&file, RULES).unwrap();
    let mut cluster = ClusterPlan::of(per_zone * ZONES.len())
        .flag("--receive.replication-factor=2")
        .flag(&format!("--rule-file=rules={}", file.display()))
        .make();
    for (node, zone) in cluster.nodes.iter_mut().zip(ZONES.iter().cycle()) {
        node.flags.push(format!("--node.zone={zone}"));
        node.start();
    }
    cluster.wait_ready();
    let [in_a, in_b] = [0, 1].map(|number| cluster.nodes[number].at.http);
    let mut written = Vec::new();
    let workload = load(&cluster.nodes[0]);
    workload.wait_more(WRITES);
    wait_until_a_zone_may_fail(&cluster.nodes[0]);

    // Each restart leaves fallback copies behind, which must not share a zone with the other copy.
    for node in zone(&mut cluster, 1) {
        node.kill();
        workload.wait_more(WRITES);
        node.start();
        node.wait_ready();
    }
    cluster.wait_ready();
    wait_until_a_zone_may_fail(&cluster.nodes[0]);
    zone(&mut cluster, 2).for_each(Node::kill);
    check(workload, &mut written, in_a);
    check_rule(in_a);

    let workload = load(&cluster.nodes[1]);
    for node in zone(&mut cluster, 2) {
        std::fs::remove_dir_all(&node.data).unwrap();
        node.start();
    }
    cluster.wait_ready();
    wait_until_a_zone_may_fail(&cluster.nodes[1]);
    zone(&mut cluster, 0).for_each(Node::kill);
    check(workload, &mut written, in_b);
    check_rule(in_b);
}
