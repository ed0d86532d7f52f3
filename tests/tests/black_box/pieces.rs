//! Queries have the same results when they are evaluated in pieces, and when they skip a copy.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use tests::clock::{beside, now_ms, wait_for};
use tests::query::{self, Answer, seconds};
use tests::{ClusterPlan, Node, write};

const MINUTE_MS: i64 = 60_000;
const HOURS: i64 = 10;
pub const RANGE_MS: i64 = HOURS * 60 * MINUTE_MS;
const HOSTS: i64 = 150;

/// Two servers scrape four counters of each host every minute. The second one misses an hour.
pub fn write_ha_pair(address: SocketAddr, start_ms: i64, hosts: Range<i64>, label: &str) {
    for host in hosts {
        let mut series = Vec::new();
        for (replica, cpu) in ["a", "b"].into_iter().flat_map(|r| (0..4).map(move |cpu| (r, cpu))) {
            let minutes = (0..=HOURS * 60).filter(|minute| replica == "a" || minute / 60 != 3);
            let samples = minutes.map(|minute| {
                let value = (minute * (host + cpu + 1)) as f64 + (minute as f64).sqrt();
                (start_ms + minute * MINUTE_MS, value)
            });
            let labels = write::labels(&[
                ("__name__", "work_total"),
                ("cpu", &cpu.to_string()),
                ("host", &format!("host-{host}")),
                (label, replica),
            ]);
            series.push((labels, samples.collect()));
        }
        let response = write::write(address, Some("a"), &series).expect("the node responds");
        assert!(response.is_success(), "{}", response.body);
    }
}

/// A range query if there is a step, else an instant query at the end.
pub fn ask(node: &Node, text: &str, end_ms: i64, step: Option<&str>) -> Result<Answer, String> {
    let start_ms = end_ms - RANGE_MS;
    let mut form = vec![("query", text.to_owned()), ("stats", "true".to_owned())];
    form.extend(
        [("time", end_ms), ("start", start_ms), ("end", end_ms)].map(|(k, t)| (k, seconds(t))),
    );
    form.extend(step.map(|step| ("step", step.to_owned())));
    let path = if step.is_some() { "/api/v1/query_range" } else { "/api/v1/query" };
    query::ask(node.at.http, path, &form, &[])?.complete()
}

fn values(answer: &Answer) -> BTreeMap<String, f64> {
    let points = answer.series().into_iter().flat_map(|series| {
        let points = series.points.into_iter();
        points.map(move |(time, value)| {
            (format!("{:?} at {time}", series.labels), value.parse().expect("a number"))
        })
    });
    points.collect()
}

pub fn assert_same(split: &Answer, whole: &Answer, text: &str) {
    let [found, expected] = [split, whole].map(values);
    assert!(!expected.is_empty(), "{text}");
    assert!(found.keys().eq(expected.keys()), "{text}: {found:?} and {expected:?}");
    for ((point, found), expected) in found.iter().zip(expected.values()) {
        let is_close = (found - expected).abs() <= 1e-12 * expected.abs();
        assert!(is_close, "{text}, {point}: {found} instead of {expected}");
    }
}

#[test]
#[ignore = "takes two minutes; .ci/nightly runs it"]
fn a_node_with_little_memory_has_the_results_of_one_with_much() {
    let plan = ClusterPlan::of(3).ring("query", 1).flag("--receive.replication-factor=2");
    let mut cluster = plan.make();
    cluster.nodes[0].flags.push("--query.distributed=false".to_owned());
    cluster.nodes[1].flags.push("--debug.split-queries".to_owned());
    cluster.nodes[3].flags.extend(["--role=query", "--query.max-bytes=2MiB"].map(str::to_owned));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    write_ha_pair(cluster.nodes[0].at.write, end_ms - RANGE_MS, 0..HOSTS, "prometheus_replica");

    for is_one_down in [false, true] {
        if is_one_down {
            cluster.nodes[2].kill();
        }
        for (text, step) in [
            ("sum by (cpu) (rate(work_total[5m]))", Some("30m")),
            ("sum(increase(work_total[10h]))", None),
            ("avg(rate(work_total[9h])) / stddev(work_total offset 1m)", None),
            ("topk(1, max_over_time(work_total[10h]))", None),
            ("quantile(0.9, increase(work_total[10h]))", None),
            ("max_over_time(count(count by (host) (work_total))[10h:30m])", None),
        ] {
            let whole = ask(&cluster.nodes[0], text, end_ms, step).unwrap();
            assert!(whole.data["stats"]["pieces"].is_null(), "{text}");
            for node in [&cluster.nodes[1], &cluster.nodes[3]] {
                let split = ask(node, text, end_ms, step).unwrap();
                assert!(split.data["stats"]["pieces"].is_u64(), "{text} on {}", node.name);
                assert_same(&split, &whole, text);
            }
        }
    }

    let refusal = ask(&cluster.nodes[3], "work_total", end_ms, Some("1m")).unwrap_err();
    assert!(
        refusal.contains("status 422") && refusal.contains("the result of the query"),
        "{refusal}"
    );
}

#[test]
fn the_other_copy_covers_a_node_that_has_lost_its_last_seconds() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let address = cluster.nodes[0].at.write;
    let write = |numbers: std::ops::Range<u32>| {
        let series = numbers.map(|number| {
            (write::labels(&[("__name__", "m"), ("n", &number.to_string())]), vec![(now_ms(), 1.0)])
        });
        let response = write::write(address, Some("a"), &Vec::from_iter(series));
        assert!(response.expect("the node responds").is_success());
    };
    write(0..60);
    let snapshot = cluster.folder().join("snapshot");
    let node = &mut cluster.nodes[1];
    let head = node.data.join("head");
    node.suspend();
    assert!(Command::new("cp").arg("-a").args([&head, &snapshot]).status().unwrap().success());
    node.resume();
    write(60..120);
    node.kill();
    std::fs::remove_dir_all(&head).unwrap();
    std::fs::rename(snapshot, head).unwrap();
    node.start();
    cluster.wait_ready();
    for node in &cluster.nodes {
        // A replica that is much slower than the others is left out of a response.
        wait_for("all samples", Duration::from_secs(20), || {
            let count = query::instant(node.at.http, "count(m)", None)?.complete()?.by_label("");
            if count[""] == "120" { Ok(()) } else { Err(format!("{count:?}")) }
        });
    }
}

#[test]
fn a_split_query_still_warns_of_ha_pairs_that_count_twice() {
    let plan = ClusterPlan::of(1).flag("--query.replica-label=replica");
    let cluster = plan.flag("--debug.split-queries").start();
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    write_ha_pair(cluster.nodes[0].at.write, end_ms - RANGE_MS, 0..1, "prometheus_replica");
    let text = "sum(count_over_time(work_total{cpu='0'}[7h]))";
    let warning = ask(&cluster.nodes[0], text, end_ms, None).unwrap_err();
    assert!(warning.contains("prometheus_replica"), "{warning}");
}

#[test]
fn large_queries_that_fit_in_turn_wait_for_each_other() {
    let cluster = ClusterPlan::of(1).flag("--memory.limit=256MiB").start();
    let node = &cluster.nodes[0];
    for first in (0..20_000).step_by(2_000) {
        assert_eq!(crate::limits::write_series(node, "a", first..first + 2_000).status, 204);
    }
    let address = node.at.http;
    let queries = (0..8).map(|_| beside(move || query::instant(address, "up + 1", None)));
    for query in Vec::from_iter(queries) {
        let answer = query.join().unwrap().and_then(Answer::complete).unwrap();
        assert_eq!(answer.series().len(), 20_000);
    }
}
