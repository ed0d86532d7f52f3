//! A distributed query that uses up the cores of all nodes.

use std::io::Write;
use std::net::TcpStream;

use tests::clock::wait_for;
use tests::{ClusterPlan, http, machine};

use crate::distributed::{LIMIT, RATES, checked, on_nodes, start};
use crate::pieces::{RANGE_MS, write_ha_pair};

#[test]
fn a_slow_query_delays_no_other_and_frees_its_slots_on_all_nodes() {
    machine::reserve();
    let (cluster, end_ms) = start(ClusterPlan::of(3).flag("--query.max-concurrent=1"));
    write_ha_pair(cluster.nodes[0].at.write, end_ms - RANGE_MS, 0..100, "prometheus_replica");
    // It would take hours.
    let heavy = http::encoded("sum(quantile_over_time(0.5, work_total[10h:1s]))");
    let range = format!("start={}&end={}&step=5", (end_ms - RANGE_MS) / 1000, end_ms / 1000);
    let mut client = TcpStream::connect(cluster.nodes[1].at.http).unwrap();
    write!(
        client,
        "GET /api/v1/query_range?query={heavy}&{range} HTTP/1.1\r\nHost: localhost\r\n\r\n"
    )
    .unwrap();
    wait_for("a part that finds no free slot", LIMIT, || {
        checked(&cluster, RATES, end_ms, Some("30m"));
        let metrics = http::get(cluster.nodes[0].at.http, "/metrics")?.body;
        let is_busy = metrics.contains("granary_query_parts_total{result=\"busy\"}");
        is_busy.then_some(()).ok_or("no node was busy".to_owned())
    });
    drop(client);
    on_nodes(3, &cluster, RATES, end_ms, Some("30m"));
}
