//! HA pairs in instant queries and `/federate`, and the labels that identify them.

use tests::clock::now_ms;
use tests::{ClusterPlan, Node, http, query, write};

use super::{result_of, send};

/// Two servers scrape a counter every 30 s, 15 s apart, and `b` sees values that are a minute old.
/// The last sample is that of `b` at `end_ms`, 900 s after the first.
fn write_pair(node: &Node, label: &str, end_ms: i64) {
    let series = [("a", 15, 0), ("b", 0, 60)].map(|(server, first_s, lag_s)| {
        let seconds = (first_s..=900).step_by(30);
        let samples =
            seconds.map(|s: i64| (end_ms + (s - 900) * 1000, (10_000 + s - lag_s) as f64));
        (write::labels(&[("__name__", "m"), (label, server)]), samples.collect())
    });
    send(node, "t", &series);
}

#[test]
fn instant_queries_and_federation_stay_with_one_server() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let end_ms = now_ms();
    write_pair(node, "prometheus_replica", end_ms);
    let values = [45, 30, 15, 0].map(|age_s| {
        result_of(node.at.http, "m", end_ms - age_s * 1000, &[])[0]["value"][1].clone()
    });
    assert_eq!(values, ["10855", "10855", "10885", "10885"]);
    let scrape = http::get(node.at.http, "/federate?match[]=m").unwrap().body;
    assert!(scrape.contains("} 10885 "), "{scrape}");
}

#[test]
fn federation_accepts_selectors_of_all_series() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    send(node, "t", &[(write::labels(&[("__name__", "m")]), vec![(now_ms(), 7.0)])]);
    for name in ["__name__", "job"] {
        let path = format!("/federate?match[]=%7B{name}%3D~%22.*%22%7D");
        let scrape = http::get(node.at.http, &path).unwrap();
        assert!(scrape.status == 200 && scrape.body.contains("} 7 "), "{scrape:?}");
    }
}

#[test]
fn the_replica_label_of_mimir_is_a_default() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let end_ms = now_ms();
    write_pair(node, "__replica__", end_ms);
    assert_eq!(result_of(node.at.http, "count(m)", end_ms, &[])[0]["value"][1], "1");
}

#[test]
fn a_default_replica_label_that_the_flag_replaces_causes_a_warning() {
    let cluster = ClusterPlan::of(1).flag("--query.replica-label=receive").start();
    let node = &cluster.nodes[0];
    let end_ms = now_ms();
    write_pair(node, "prometheus_replica", end_ms);
    let warnings = query::instant(node.at.http, "count(m)", Some(end_ms)).unwrap().warnings;
    let remedy = "--query.replica-label=prometheus_replica";
    assert!(warnings.len() == 1 && warnings[0].contains(remedy), "{warnings:?}");
    for chosen in [("dedup", "false"), ("replicaLabels[]", "other")] {
        assert_eq!(result_of(node.at.http, "count(m)", end_ms, &[chosen])[0]["value"][1], "2");
    }
}

#[test]
fn after_a_failed_scrape_an_instant_query_has_the_latest_value_of_the_other_server() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let end_ms = now_ms();
    let mut series = [("a", 1_000), ("b", 7_000)].map(|(server, age_ms)| {
        let ages_ms = (0..20).rev().map(|scrape| age_ms + scrape * 30_000);
        let samples = Vec::from_iter(ages_ms.map(|age_ms| (end_ms - age_ms, age_ms as f64)));
        (write::labels(&[("__name__", "m"), ("prometheus_replica", server)]), samples)
    });
    series[0].1[19].1 = f64::from_bits(proto::STALE_NAN_BITS);
    send(node, "t", &series);
    assert_eq!(result_of(node.at.http, "m", end_ms, &[])[0]["value"][1], "7000");
}
