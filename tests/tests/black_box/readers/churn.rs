//! Series that change or fail while two servers scrape them.

use proto::STALE_NAN_BITS;
use tests::clock::now_ms;
use tests::samples::Written;
use tests::{ClusterPlan, Node, http, query, write};

use super::{result_of, send};

/// Each job has the scrapes of its servers. They scrape every 30 s, and 12 s after each other. A
/// digit is the version that a scrape finds, `x` is a failure, and at `-` the server is down.
const JOBS: [(&str, &[&str]); 10] = [
    ("first", &["111222", "111222"]),
    ("second", &["111122", "111222"]),
    ("stopped", &["111122", "111"]),
    ("failing", &["11x11x", "111x11"]),
    ("flipping", &["112111", "111131"]),
    ("rapid", &["112333", "113333"]),
    ("recovering", &["11x2x3", "111233"]),
    ("restarted", &["11--22", "111122"]),
    ("added", &["111112", "----22"]),
    ("three", &["11x122", "11x223", "111x33"]),
];

/// The samples of one scrape of all jobs.
fn scrape(server: usize, number: usize, time_ms: i64, has_up: bool) -> Vec<Written> {
    let mut all = Vec::new();
    for (job, servers) in JOBS {
        let scrapes = servers.get(server).unwrap_or(&"");
        let Some(found) = scrapes.get(number..=number).filter(|it| *it != "-") else { continue };
        let before = &scrapes[number.saturating_sub(1)..][..1];
        let samples = [
            (found != "x").then_some(("build_info", found, 1.0)),
            (!["x", "-", found].contains(&before)).then_some((
                "build_info",
                before,
                f64::from_bits(STALE_NAN_BITS),
            )),
            has_up.then_some(("up", "any", f64::from(found != "x"))),
        ];
        for (name, version, value) in samples.into_iter().flatten() {
            let labels = write::labels(&[
                ("__name__", name),
                ("job", job),
                ("prometheus_replica", &server.to_string()),
                ("version", version),
            ]);
            all.push((labels, vec![(time_ms, value)]));
        }
    }
    all
}

fn assert_one_version(node: &Node, start_ms: i64, end_ms: i64) {
    let text = "count by (job, tenant_id) (build_info)";
    let found =
        query::range(node.at.http, text, start_ms, end_ms, "1").expect("a response").series();
    assert_eq!(found.len(), 2 * JOBS.len(), "{found:?}");
    for series in found {
        let ones = series.points.iter().filter(|(_, count)| count == "1").count() as i64;
        assert_eq!(ones, (end_ms - start_ms) / 1000 + 1, "{series:?}");
    }
}

#[test]
fn a_pair_shows_one_version_of_each_target_at_all_times() {
    let mut cluster = ClusterPlan::of(2).make();
    cluster.nodes[1].flags.push("--debug.split-queries".to_owned());
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let start_ms = now_ms() - 175_000;
    for (number, server) in (0..18).map(|step| (step / 3, step % 3)) {
        let time_ms = start_ms + (number * 30_000 + server * 12_000) as i64;
        for (tenant, has_up) in [("with-up", true), ("without-up", false)] {
            send(&cluster.nodes[0], tenant, &scrape(server, number, time_ms, has_up));
        }
        for node in cluster.nodes.iter().filter(|_| number >= 2) {
            assert_one_version(node, time_ms + 1_000, time_ms + 1_000);
        }
    }
    for node in &cluster.nodes {
        assert_one_version(node, start_ms, start_ms + 175_000);
        for time_ms in [65_000, 95_000, 105_000, 125_000] {
            assert_one_version(node, start_ms + time_ms, start_ms + time_ms);
        }
    }
    let federated = http::get(cluster.nodes[0].at.http, "/federate?match[]=build_info").unwrap();
    assert_eq!(federated.body.matches("build_info{").count(), 2 * JOBS.len(), "{federated:?}");
}

#[test]
fn a_counter_of_two_senders_with_the_same_labels_has_its_rate_and_a_warning() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let end_ms = now_ms();
    let scrapes = (0..30).map(|n| (end_ms - 295_000 + n * 10_000, 1e6 + n as f64 * 100.0));
    let twice = scrapes.clone().flat_map(|(ms, value)| [(ms, value), (ms + 3, value - 1.0)]);
    let reset = scrapes.map(|(ms, value)| (ms, value % 2_000.0));
    send(node, "t", &[(write::labels(&[("__name__", "twice_total")]), twice.collect())]);
    send(node, "t", &[(write::labels(&[("__name__", "reset_total")]), reset.collect())]);

    let found = query::instant(node.at.http, "round(rate(twice_total[5m]), 0.01)", Some(end_ms));
    let found = found.unwrap();
    assert_eq!(found.series()[0].points[0].1, "10");
    assert!(found.warnings.iter().any(|it| it.contains("replica label")), "{found:?}");
    assert_eq!(result_of(node.at.http, "resets(reset_total[5m])", end_ms, &[])[0]["value"][1], "1");
}
