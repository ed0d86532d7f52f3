//! Large queries, four at once, leave a node within `--memory.limit`.

use std::net::SocketAddr;
use std::time::Duration;

use tests::clock::{beside, now_ms, wait_for};
use tests::promql::random::Random;
use tests::{ClusterPlan, Node, query, write};

const LIMIT: Duration = Duration::from_secs(60);
const LIMIT_MIB: u64 = 512;
const SERIES: usize = 10_000;

fn peak_mib(node: &mut Node) -> u64 {
    let status = format!("/proc/{}/status", node.process().pid());
    let status = std::fs::read_to_string(status).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("its peak");
    let kib = line.trim().strip_suffix(" kB").and_then(|kib| kib.parse::<u64>().ok());
    kib.expect("a number") >> 10
}

/// Names of 40 letters that have little in common.
fn hosts() -> Vec<String> {
    let mut random = Random::new(1);
    let letters: Vec<char> = ('a'..='z').collect();
    (0..SERIES).map(|_| (0..40).map(|_| letters[random.below(letters.len())]).collect()).collect()
}

fn value_of(http: SocketAddr, expression: &str) -> Result<String, String> {
    Ok(query::instant(http, expression, None)?.by_label("")[""].clone())
}

/// Earlier queries may free their memory after their clients have the answers.
fn value_alone(http: SocketAddr, expression: &str) -> String {
    wait_for("an answer to a single query", LIMIT, || value_of(http, expression))
}

fn four_at_once(http: SocketAddr, expression: &str) -> Vec<Result<String, String>> {
    let began_ms = now_ms();
    let asked = [(); 4].map(|()| {
        let expression = expression.to_owned();
        beside(move || value_of(http, &expression))
    });
    let answers = asked.map(|asked| asked.join().expect("the client ends"));
    println!("{} ms for {expression:.50}", now_ms() - began_ms);
    answers.into()
}

#[test]
fn large_queries_are_answered_or_refused_within_the_memory_limit() {
    let mut cluster = ClusterPlan::of(1).flag(&format!("--memory.limit={LIMIT_MIB}MiB")).start();
    let node = &mut cluster.nodes[0];
    let hosts = hosts();
    for some in hosts.chunks(2000) {
        let labels = some
            .iter()
            .map(|host| write::labels(&[("__name__", "m"), ("i", &format!("{host}:80"))]));
        let series: Vec<_> = labels.map(|labels| (labels, vec![(now_ms() - 1000, 1.0)])).collect();
        let response = write::write(node.at.write, None, &series).expect("an answer");
        assert!(response.is_success(), "{response:?}");
    }

    let long = "x".repeat(60_000);
    for expression in [
        "count_over_time(vector(1)[460d:1s])".to_owned(),
        format!(r#"count(label_replace(m, "a", "${{1}}{long}", "i", "(.*)"))"#),
        format!(r#"count(label_join(m, "a", "{long}", "i", "i"))"#),
    ] {
        for answer in four_at_once(node.at.http, &expression) {
            let refusal = answer.expect_err("it needs more memory than the node has");
            assert!(refusal.contains("--query.max-bytes"), "{refusal}");
        }
    }

    // "All" in a dashboard.
    let all = hosts[..4000].join("|");
    for expression in [
        format!(r#"count(m{{i=~"({all}):.*"}})"#),
        format!(r#"sum(count by (a) (label_replace(m, "a", "$1", "i", "({all}):.*")) == 1)"#),
    ] {
        assert_eq!(value_alone(node.at.http, &expression), "4000");
        for answer in four_at_once(node.at.http, &expression) {
            match answer {
                Ok(count) => assert_eq!(count, "4000"),
                Err(refusal) => assert!(refusal.contains("--query.max-bytes"), "{refusal}"),
            }
        }
    }
    assert_eq!(value_alone(node.at.http, "count_over_time(vector(1)[1d:1s])"), "86400");
    let peak_mib = peak_mib(node);
    println!("{peak_mib} MiB at most");
    assert!(peak_mib < LIMIT_MIB, "the node took {peak_mib} MiB");
}
