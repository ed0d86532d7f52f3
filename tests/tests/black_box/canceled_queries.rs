//! A query that ran out of time frees its query slot, even in the middle of one series.

use std::time::Duration;

use tests::ClusterPlan;
use tests::clock::wait_for;
use tests::http;

/// Far longer than it may take to free the slot, far shorter than the query would take.
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_late_query_frees_its_slot_within_a_series() {
    let cluster = ClusterPlan::of(1).flag("--query.max-concurrent=1").start();
    let address = cluster.nodes[0].at.http;
    let heavy = http::encoded("stddev_over_time(vector(time())[30d:1s])");
    let range = "start=0&end=11000&step=1&timeout=1s";
    let path = format!("/api/v1/query_range?query={heavy}&{range}");
    let late = http::get(address, &path).expect("an answer");
    assert_eq!(late.status, 503, "{}", late.body);
    wait_for("the only query slot to be free", LIMIT, || {
        let next = http::get(address, "/api/v1/query?query=vector(1)&timeout=1s")?;
        if next.status == 200 { Ok(()) } else { Err(next.body) }
    });
}
