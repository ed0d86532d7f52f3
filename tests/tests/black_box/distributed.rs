//! Large queries are evaluated on several nodes, and have the results of one node.

use std::time::Duration;

use serde_json::Value;
use tests::clock::{now_ms, wait_for};
use tests::{Cluster, ClusterPlan, Node};

use crate::pieces::{RANGE_MS, ask, assert_same, write_ha_pair};

pub(crate) const LIMIT: Duration = Duration::from_secs(60);
pub(crate) const RATES: &str = "sum by (cpu) (rate(work_total[5m]))";

/// Three storage nodes, and a fourth that evaluates its queries alone. Also returns the time of the
/// last samples.
pub(crate) fn start(plan: ClusterPlan) -> (Cluster, i64) {
    // Once in the bucket, samples from before the cluster's start would be divided as history.
    let plan = plan.flag("--tsdb.min-block-duration=24h").flag("--tsdb.late-part-interval=1h");
    let plan = plan.flag("--tsdb.window-grace=24h");
    let mut cluster = plan.ring("query", 1).flag("--receive.replication-factor=2").make();
    cluster.nodes[3].flags.extend(["--role=query", "--query.distributed=false"].map(str::to_owned));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    (cluster, now_ms() / 60_000 * 60_000)
}

/// The statistics of a query on the first node, whose result must be that of the fourth.
pub(crate) fn checked(cluster: &Cluster, text: &str, end_ms: i64, step: Option<&str>) -> Value {
    let [whole, found] = [3, 0].map(|node| {
        wait_for("a complete response", LIMIT, || ask(&cluster.nodes[node], text, end_ms, step))
    });
    assert_eq!(whole.data["stats"]["notDistributed"], "--query.distributed is off");
    assert_same(&found, &whole, text);
    found.data["stats"].clone()
}

fn of_nodes<'s>(stats: &'s Value, key: &'s str) -> impl Iterator<Item = f64> + 's {
    let nodes = stats["nodes"].as_object().expect("statistics by node");
    nodes.values().map(move |node| node[key].as_f64().expect("a number"))
}

/// Repeats a query until so many nodes take part. A busy machine makes some of them look frozen.
pub(crate) fn on_nodes(
    count: usize,
    cluster: &Cluster,
    text: &str,
    end_ms: i64,
    step: Option<&str>,
) -> Value {
    wait_for("a distributed query", LIMIT, || {
        let stats = checked(cluster, text, end_ms, step);
        let evaluators = of_nodes(&stats, "evalTime").filter(|time| *time > 0.0).count();
        if evaluators == count { Ok(stats) } else { Err(format!("{text}: {stats}")) }
    })
}

#[test]
fn ha_pairs_and_fallback_copies_count_once_also_while_a_node_fails() {
    // On a busy machine the default would leave fallback copies before a node has failed.
    let (mut cluster, end_ms) = start(ClusterPlan::of(3).flag("--receive.fallback-after=4s"));
    let address = cluster.nodes[0].at.write;
    write_ha_pair(address, end_ms - RANGE_MS, 0..100, "prometheus_replica");
    on_nodes(3, &cluster, RATES, end_ms, Some("30m"));
    wait_for("a query that reads one copy", LIMIT, || {
        let stats = on_nodes(3, &cluster, RATES, end_ms, Some("30m"));
        let series: f64 = of_nodes(&stats, "series").sum();
        if series == 800.0 { Ok(()) } else { Err(stats.to_string()) }
    });

    cluster.nodes[2].suspend();
    write_ha_pair(address, end_ms - RANGE_MS, 100..120, "prometheus_replica");
    on_nodes(2, &cluster, RATES, end_ms, Some("30m"));
    cluster.nodes[2].resume();
    cluster.wait_ready();
    for (text, step) in [
        (RATES, Some("30m")),
        ("avg(rate(work_total[9h])) / stddev(work_total offset 1m)", None),
        ("topk(1, max_over_time(work_total[10h]))", None),
        ("count_values('samples', count_over_time(work_total[10h]))", None),
    ] {
        on_nodes(3, &cluster, text, end_ms, step);
    }
    for (text, reason) in [
        ("quantile(0.9, increase(work_total[10h]))", "no aggregation"),
        ("count(work_total{host='host-1'})", "small"),
    ] {
        let stats = checked(&cluster, text, end_ms, None);
        assert!(stats["notDistributed"].as_str().unwrap().contains(reason), "{text}: {stats}");
    }

    cluster.nodes[1].kill();
    on_nodes(2, &cluster, RATES, end_ms, Some("30m"));
    cluster.nodes[2].kill();
    let refusal = ask(&cluster.nodes[0], RATES, end_ms, Some("30m")).unwrap_err();
    assert!(refusal.contains("may be incomplete"), "{refusal}");
}

#[test]
fn an_ha_pair_with_its_own_replica_label_is_merged_on_one_node() {
    let (cluster, end_ms) = start(ClusterPlan::of(3).flag("--query.replica-label=server"));
    write_ha_pair(cluster.nodes[0].at.write, end_ms - RANGE_MS, 0..100, "server");
    let stats = checked(&cluster, RATES, end_ms, Some("30m"));
    assert!(stats["notDistributed"].as_str().unwrap().contains("replica label"), "{stats}");
}
