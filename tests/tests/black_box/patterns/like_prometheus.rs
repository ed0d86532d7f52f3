//! A node and a real Prometheus take the same patterns, and give the same answers for them.
//!
//! `PATTERN_SEED` is the seed of the first random pattern, `PATTERNS` their number.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tests::clock::now_ms;
use tests::parts::program;
use tests::prometheus::Prometheus;
use tests::promql::random::Random;
use tests::samples::Written;
use tests::{ClusterPlan, query, write};

use super::random_patterns::{pattern, template, value};

const VALUES: [&str; 6] = ["/users/{id}", "/users/7", "web-1.eu", "größe", "x<y>", "a[0]"];
const PATTERNS: [&str; 8] = [
    "/users/{id}",
    r"[\w-.]+",
    "[^[]+",
    r"\Qweb-1.\E.*",
    r"\w+",
    r"x\<y\>",
    "(.*)/{id}",
    "[a-z&&h]",
];

/// The label `new` of each series by its label `v`; `None` if the pattern is refused.
type Outcome = Option<BTreeMap<String, String>>;

fn outcome(server: SocketAddr, expression: &str, time_ms: i64) -> Outcome {
    let answer = query::instant(server, expression, Some(time_ms));
    if let Err(error) = &answer {
        assert!(error.contains("regexp") || error.contains("regular expression"), "{error}");
    }
    let series = answer.ok()?.series().into_iter().map(|mut series| {
        let new = series.labels.remove("new").unwrap_or_default();
        (series.labels.remove("v").unwrap_or_default(), new)
    });
    Some(series.collect())
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn expressions(pattern: &str, template: &str) -> [String; 2] {
    let pattern = quoted(pattern);
    let template = quoted(template);
    [
        format!("r{{v=~{pattern}}}"),
        format!(r#"label_replace(r, "new", {template}, "v", {pattern})"#),
    ]
}

fn series() -> Vec<Written> {
    let mut random = Random::new(0);
    let mut values: BTreeSet<String> = (0..60).map(|_| value(&mut random)).collect();
    values.extend(VALUES.map(str::to_owned));
    let samples = vec![(now_ms() - 1000, 1.0)];
    let labels = values.iter().map(|value| write::labels(&[("__name__", "r"), ("v", value)]));
    labels.chain([write::labels(&[("__name__", "r")])]).map(|l| (l, samples.clone())).collect()
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// The series for which two outcomes differ.
fn difference(ours: &Outcome, theirs: &Outcome) -> String {
    let (Some(ours), Some(theirs)) = (ours, theirs) else {
        return format!("granary takes it: {}", ours.is_some());
    };
    let value = ours.keys().chain(theirs.keys()).find(|v| ours.get(*v) != theirs.get(*v));
    let value = value.expect("they differ");
    format!("for {value:?} granary has {:?}, Prometheus {:?}", ours.get(value), theirs.get(value))
}

#[test]
fn patterns_mean_what_they_mean_in_prometheus() {
    let Some(prometheus) = program("prometheus") else { return };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let prometheus = Prometheus::receiver(&prometheus, folder.path());
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0].at;
    let series = series();
    // A long run would outlast the lookback of a query without a time.
    let time_ms = now_ms();
    prometheus.write(&series);
    assert!(write::write(node.write, None, &series).expect("an answer").is_success());

    let mut cases = Vec::from(PATTERNS.map(|pattern| (pattern.to_owned(), "<$1>".to_owned())));
    let first = setting("PATTERN_SEED", 1);
    for seed in first..first + setting("PATTERNS", 400) {
        let mut random = Random::new(seed);
        cases.push((pattern(&mut random, 2), template(&mut random)));
    }
    let mut differences = Vec::new();
    let mut refused = 0;
    let mut matching = 0;
    for (pattern, template) in &cases {
        // In Prometheus 3 `.` matches a newline.
        let as_in_version_3 = expressions(&format!("(?s){pattern}"), template);
        for (ours, theirs) in expressions(pattern, template).iter().zip(as_in_version_3) {
            let expected = outcome(prometheus.address, &theirs, time_ms);
            let found = outcome(node.http, ours, time_ms);
            refused += usize::from(expected.is_none());
            matching += usize::from(expected.as_ref().is_some_and(|series| series.len() > 1));
            if found != expected {
                differences.push(format!("{ours}: {}", difference(&found, &expected)));
            }
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
    assert!(refused > cases.len() / 10 && matching > cases.len(), "{refused} {matching}");
}
