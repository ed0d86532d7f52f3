//! A tenant that reaches its limits gets a reason and keeps what it has; other tenants notice
//! nothing.

use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::http::{self, Response};
use tests::{ClusterPlan, Node, write};

/// Longest wait for a limit or a changed file to count.
const LIMIT: Duration = Duration::from_secs(30);

/// Copies count: with two of them tenant `a` may have 60 series.
const FILE: &str = "\
write:
  tenants:
    a: {head_series_limit: 120, request: {samples_limit: 300}}
    c: {ingestion_rate: 100}
";

/// Writes one sample to each of these series.
pub(crate) fn write_series(node: &Node, tenant: &str, numbers: std::ops::Range<usize>) -> Response {
    let time = now_ms();
    let series = numbers.map(|number| {
        let labels = [("__name__", "up"), ("instance", &number.to_string())];
        (write::labels(&labels), vec![(time, 1.0)])
    });
    let series: Vec<_> = series.collect();
    write::write(node.at.write, Some(tenant), &series).expect("an answer")
}

/// Series of tenant `a` in the memory of a node.
fn series_of_a(node: &Node) -> u64 {
    let metrics = http::get(node.at.http, "/metrics").expect("an answer").body;
    let mut lines = metrics.lines();
    let count = lines.find_map(|line| line.strip_prefix("granary_tenant_series{tenant=\"a\"} "));
    count.map_or(0, |count| count.parse().expect("a number"))
}

#[test]
fn a_node_refuses_one_tenant_too_many() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("limits.yml");
    std::fs::write(&path, "write: {global: {max_tenants: 2}}").expect("the file is writable");
    let flag = format!("--receive.limits-config-file={}", path.display());
    let cluster = ClusterPlan::of(1).flag(&flag).start();
    let node = &cluster.nodes[0];
    for tenant in ["a", "b"] {
        assert_eq!(write_series(node, tenant, 0..1).status, 204, "{tenant}");
    }
    let refused = write_series(node, "c", 0..1);
    assert_eq!(refused.status, 503, "{}", refused.body);
    assert!(refused.body.contains("max_tenants"), "{}", refused.body);
    assert_eq!(write_series(node, "a", 0..9).status, 204, "known tenants get new series");
}

#[test]
fn a_tenant_at_its_limit_keeps_its_series() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("limits.yml");
    std::fs::write(&path, FILE).expect("a temporary directory is writable");
    let plan = ClusterPlan::of(3).flag("--receive.replication-factor=2");
    let flag = format!("--receive.limits-config-file={}", path.display());
    let cluster = plan.flag(&flag).start();
    let node = &cluster.nodes[0];

    let refused = write_series(node, "a", 0..301);
    assert_eq!(refused.status, 413, "{}", refused.body);
    assert!(refused.body.contains("samples_limit"), "{}", refused.body);
    // The nodes learn their shares of the limits soon after they start.
    wait_for("a share of the limit", LIMIT, || match write_series(node, "a", 0..20).status {
        204 => Ok(()),
        status => Err(format!("status {status}")),
    });
    let mut first = 20;
    let refused = wait_for("the limit to count", LIMIT, || {
        first += 100;
        let response = write_series(node, "a", first..first + 100);
        if response.status == 400 { Ok(response) } else { Err(format!("{}", response.status)) }
    });
    // Prometheus 2 logs only the first line.
    let line = refused.body.lines().next().unwrap_or_default();
    assert!(line.contains("head_series_limit"), "{}", refused.body);
    assert_eq!(write_series(node, "a", 0..20).status, 204, "known series go on");
    let counts = cluster.nodes.iter().map(series_of_a);
    let series: u64 = counts.sum();
    assert!((100..=120).contains(&series), "{series} series on all nodes");
    assert_eq!(write_series(node, "b", 0..400).status, 204, "other tenants have no limit");
    let metrics = http::get(node.at.http, "/metrics").expect("an answer").body;
    assert!(metrics.contains("granary_tenant_rejected_samples_total{tenant=\"a\"}"), "{metrics}");

    std::fs::write(&path, "write: {}").expect("the file is writable");
    wait_for("the end of the limit", LIMIT, || {
        first += 100;
        match write_series(node, "a", first..first + 100).status {
            204 => Ok(()),
            status => Err(format!("status {status}")),
        }
    });
}

#[test]
fn a_tenant_that_sends_too_fast_has_to_wait() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("limits.yml");
    std::fs::write(&path, FILE).expect("a temporary directory is writable");
    let flag = format!("--receive.limits-config-file={}", path.display());
    let cluster = ClusterPlan::of(3).flag(&flag).start();
    let node = &cluster.nodes[0];
    for samples in [10, 500, 500] {
        let response = write_series(node, "c", 0..samples);
        assert_eq!(response.status, 204, "one node accepts a burst: {}", response.body);
    }
    let refused = wait_for("the end of the burst", LIMIT, || {
        let response = write_series(node, "c", 0..1_000);
        if response.status == 503 { Ok(response) } else { Err(format!("{}", response.status)) }
    });
    let text = "c sends more than 100 samples a second (ingestion_rate)";
    assert!(refused.body.contains(text), "{}", refused.body);
    assert!(refused.head.to_ascii_lowercase().contains("retry-after"), "{}", refused.head);
    assert_eq!(write_series(node, "b", 0..1_000).status, 204, "other tenants have no limit");
}
