//! Several nodes evaluate an instant query over the bucket.

use tests::clock::wait_for;
use tests::query::{self, seconds};

use super::{History, LIMIT, SERIES, plan};

#[test]
fn each_node_aggregates_some_series_of_the_bucket() {
    let plan = plan(3).flag("--receive.replication-factor=2").flag("--tsdb.retention=1d");
    let cluster = plan.flag("--compact=off").flag("--debug.split-queries").start();
    let history = History::new("red", 2, 3);
    history.send(&cluster.nodes[0]);
    let sum: f64 = (0..SERIES).flat_map(|series| history.samples(series)).map(|it| it.1).sum();
    let form = [
        ("query", "sum(sum_over_time(m[4d]))".to_owned()),
        ("time", seconds(history.times_ms.end)),
        ("stats", "true".to_owned()),
    ];
    wait_for("three nodes that read the bucket", LIMIT, || {
        let answer =
            query::ask(cluster.nodes[0].at.http, "/api/v1/query", &form, &[])?.complete()?;
        assert_eq!(answer.series()[0].points[0].1, sum.to_string());
        let is_on_disk =
            |node: &tests::Node| !history.blocks_in(&node.data.join("blocks")).is_empty();
        let stats = &answer.data["stats"];
        let nodes = stats["nodes"].as_object().expect("statistics by node").values();
        let evaluators = nodes.filter(|node| node["evalTime"].as_f64() > Some(0.0)).count();
        let is_stored = !history.blocks_in(&cluster.bucket()).is_empty()
            && !cluster.nodes.iter().any(is_on_disk);
        (is_stored && evaluators == 3).then_some(()).ok_or(stats.to_string())
    });
}
