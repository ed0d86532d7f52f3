//! The limits of a tenant with `accept_ha_samples` apply to each server of its HA pairs.

use std::ops::Range;
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::http::Response;
use tests::write::labels;
use tests::{Cluster, ClusterPlan, Node, query, write};

const LIMIT: Duration = Duration::from_secs(60);

/// Tenant `pair` has the key, and tenant `plain` the same limits without it.
fn start(plan: ClusterPlan, limits: &str) -> Cluster {
    let mut cluster = plan.make();
    let path = cluster.folder().join("limits.yml");
    let text =
        format!("write: {{default: {{{limits}}}, tenants: {{pair: {{accept_ha_samples: true}}}}}}");
    std::fs::write(&path, text).expect("it is writable");
    for node in &mut cluster.nodes {
        node.flags.push(format!("--receive.limits-config-file={}", path.display()));
        node.start();
    }
    cluster.wait_ready();
    cluster
}

/// `server` is empty for the series that an election has left.
fn send(node: &Node, tenant: &str, server: &str, series: Range<usize>) -> Result<Response, String> {
    let all = series.map(|number| {
        let number = number.to_string();
        let own = [("__name__", "m"), ("cluster", "eu"), ("n", &number), ("__replica__", server)];
        (labels(&own[..if server.is_empty() { 3 } else { 4 }]), vec![(now_ms(), 1.0)])
    });
    write::write(node.at.write, Some(tenant), &Vec::from_iter(all))
}

/// The status after as many retries as a sender would make.
fn status_of(node: &Node, tenant: &str, server: &str, series: Range<usize>) -> u16 {
    wait_for("a final response", LIMIT, || {
        let response = send(node, tenant, server, series.clone())?;
        if response.status == 503 { Err(response.body) } else { Ok(response.status / 100) }
    })
}

#[test]
fn each_server_may_have_as_many_series_as_the_limits_allow_also_after_a_restart() {
    let limits = "head_series_limit: 200, max_global_series_per_metric: 100";
    let mut cluster = start(ClusterPlan::of(3).flag("--receive.replication-factor=2"), limits);
    let [first, second, third] = &cluster.nodes[..] else { unreachable!() };
    for (node, server) in [(first, ""), (second, "a"), (third, "b")] {
        assert_eq!(status_of(node, "pair", server, 0..80), 2, "server {server:?}");
    }
    assert_eq!(["a", "b"].map(|server| status_of(first, "plain", server, 0..80)), [2, 4]);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    cluster.nodes.iter().for_each(|node| node.wait_pass("recounting"));
    let node = &cluster.nodes[0];
    assert_eq!(["b", "a"].map(|server| status_of(node, "pair", server, 80..90)), [2, 2]);
    assert_eq!(status_of(node, "pair", "a", 90..130), 4);
    let found = query::instant(node.at.http, "count(m{tenant_id='pair', __replica__='b'})", None);
    assert_eq!(found.unwrap().series()[0].points[0].1, "90");
}

#[test]
fn the_other_metrics_of_one_server_leave_the_other_no_room_beyond_the_limit_of_a_metric() {
    let cluster = start(ClusterPlan::of(1), "max_global_series_per_metric: 100");
    let node = &cluster.nodes[0];
    let others = (0..300).map(|number| {
        let own = [("__name__", &*format!("m{number}")), ("cluster", "eu"), ("__replica__", "a")];
        (labels(&own), vec![(now_ms(), 1.0)])
    });
    let others = Vec::from_iter(others);
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, Some("pair"), &others)?;
        response.is_success().then_some(()).ok_or(response.body)
    });
    assert_eq!(status_of(node, "pair", "b", 0..200), 4);
}

#[test]
fn each_server_of_a_pair_pays_for_half_of_its_samples() {
    let cluster = start(ClusterPlan::of(1), "ingestion_rate: 1, ingestion_burst_size: 1000");
    let is_accepted = |tenant, server| {
        send(&cluster.nodes[0], tenant, server, 0..900).expect("a response").is_success()
    };
    assert_eq!(["a", "b", "a"].map(|server| is_accepted("pair", server)), [true, true, false]);
    assert_eq!(["a", "b"].map(|server| is_accepted("plain", server)), [true, false]);
}
