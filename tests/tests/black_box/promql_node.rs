//! A node and a real Prometheus give equal answers to random queries over the same data. This
//! covers the whole path: remote write, head, encoded chunks, HTTP API.

use tests::ClusterPlan;
use tests::promql::both::Both;
use tests::promql::run::ask;

const QUESTIONS: u64 = 1000;

#[test]
fn a_node_answers_random_questions_as_prometheus_does() {
    let Some(both) = Both::start("promql_node", QUESTIONS) else { return };
    both.run.compare(|q| ask(both.node(), q), |q| ask(both.prometheus.address, q));
}

#[test]
fn so_does_a_cluster_that_splits_every_query_also_with_a_node_down() {
    let plan = ClusterPlan::of(3).flag("--receive.replication-factor=2");
    let plan = plan.flag("--debug.split-queries");
    let Some(mut both) = Both::start_with("promql_node", QUESTIONS / 20, plan) else { return };
    both.run.compare(|q| ask(both.node(), q), |q| ask(both.prometheus.address, q));
    both.cluster.nodes[1].kill();
    both.run.compare(|q| ask(both.node(), q), |q| ask(both.prometheus.address, q));
}
