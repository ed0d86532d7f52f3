//! A node and a real Prometheus give equal answers to random queries over the same data. This
//! covers the whole path: remote write, head, encoded chunks, HTTP API.

use std::path::PathBuf;

use tests::clock::now_ms;
use tests::http::Framing;
use tests::prometheus::Prometheus;
use tests::promql::both::{Both, without_tenant};
use tests::promql::generator::Generator;
use tests::promql::run::{Run, ask};
use tests::{ClusterPlan, parts, write};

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

#[test]
#[ignore = "needs Prometheus 3.17 in LATEST_PROMETHEUS, which Debian lacks"]
fn so_does_a_node_for_histograms_types_and_the_latest_language() {
    let named = std::env::var_os("LATEST_PROMETHEUS").map(PathBuf::from);
    let Some(program) = parts::found_or_skipped("LATEST_PROMETHEUS", named) else { return };
    let folder = tempfile::tempdir().unwrap();
    let features = "--enable-feature=promql-experimental-functions,promql-binop-fill-modifiers";
    let flags = ["--web.enable-remote-write-receiver", features];
    let mut prometheus = Prometheus::with_flags(&program, folder.path(), "{}", &flags);
    prometheus.wait_ready();
    let cluster = ClusterPlan::of(1).flag("--receive.accept-age=4h").start();
    let node = &cluster.nodes[0].at;

    let mut run = Run::new("promql_node", (now_ms() / 3_600_000 - 1) * 3_600_000, 5000);
    run.generator = Generator::latest;
    let mut request = run.latest();
    for (labels, samples) in run.series() {
        request.series(&without_tenant(&labels), &samples);
    }
    let body = write::compressed(request.as_bytes());
    for (path, server) in [("/api/v1/write", prometheus.address), ("/api/v1/receive", node.write)] {
        let response = write::post_to(path, server, None, &body, Framing::Length).unwrap();
        assert!(response.is_success(), "{response:?}");
    }
    run.compare(|q| ask(node.http, q), |q| ask(prometheus.address, q));
}
