//! The queries of a tenant get no more than its cores.

use tests::{ClusterPlan, Node, http, machine};

use crate::limits::write_series;

/// CPU seconds that a node has counted against `max_query_cores` of tenant `a`.
fn query_cpu_of_a(node: &Node) -> Option<f64> {
    let metrics = http::get(node.at.http, "/metrics").expect("an answer").body;
    let name = "granary_tenant_query_cpu_seconds_total{tenant=\"a\"} ";
    metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok())
}

#[test]
fn the_queries_of_a_tenant_get_only_its_cores_on_all_nodes() {
    machine::reserve();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("limits.yml");
    let file = "read: {tenants: {a: {max_query_cores: 0.05}}}";
    std::fs::write(&path, file).expect("a temporary directory is writable");
    // With two copies, a query would skip the peer.
    let cluster = ClusterPlan::of(2)
        .flag("--receive.replication-factor=1")
        .flag(&format!("--receive.limits-config-file={}", path.display()))
        .start();
    let (node, peer) = (&cluster.nodes[0], &cluster.nodes[1]);
    assert_eq!(write_series(node, "a", 0..100).status, 204);
    let ask = |query: &str, rest: &str| {
        let path = format!("/api/v1/query?query={}&{rest}", http::encoded(query));
        http::get(node.at.http, &path).expect("an answer")
    };

    assert!(ask("count(up{tenant_id='a'})", "").body.contains("\"100\""));
    assert_eq!(query_cpu_of_a(peer), None, "a reader of all tenants uses nobody's quota");
    assert!(ask("count(up)", "tenant=a").body.contains("\"100\""));
    assert!(query_cpu_of_a(peer).is_some(), "the peer charges the tenant too");

    let endless = "sum_over_time(stddev_over_time(vector(time())[1d:1s])[1d:1s])";
    let late = ask(endless, "tenant=a&timeout=3s");
    assert_eq!(late.status, 503, "{}", late.body);
    assert!(late.body.contains("0.05 cores of a node (max_query_cores)"), "{}", late.body);
    // The quota is 0.25 s with the burst. A slow machine gives the query less, never more.
    let used = query_cpu_of_a(node).expect("the query was metered");
    assert!(used < 1.0, "{used}");
    assert_eq!(ask("vector(1)", "tenant=b").status, 200);
}
