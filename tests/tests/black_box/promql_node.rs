//! A node and a real Prometheus give equal answers to random queries over the same data. This
//! covers the whole path: remote write, head, encoded chunks, HTTP API.

use tests::promql::both::Both;
use tests::promql::run::ask;

const QUESTIONS: u64 = 1000;

#[test]
fn a_node_answers_random_questions_as_prometheus_does() {
    let Some(both) = Both::start("promql_node", QUESTIONS) else { return };
    both.run.compare(|q| ask(both.node(), q), |q| ask(both.prometheus.address, q));
}
