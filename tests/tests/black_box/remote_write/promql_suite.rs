//! Prometheus' suite for PromQL passes through real nodes: from their heads, from blocks, and on
//! several nodes at once. The samples that a case sees are those of a tenant of their own.

#[allow(dead_code, reason = "the engine's own test uses all of it")]
#[path = "../../../../query/tests/promqltest"]
mod scripts {
    pub mod compare;
    pub mod script;
    pub mod storing;
}

use std::collections::BTreeMap;

use proto::histogram::FlatHistogram;
use proto::remote_write::v2::Series;
use proto::{FloatHistogram, Labels, STALE_NAN_BITS, Times};
use serde_json::Value as Json;
use tests::bucket::{Block, blocks};
use tests::query::{ask, seconds};
use tests::{ClusterPlan, parts};

use super::*;
use query::notation::{SeriesLine, Value};
use scripts::compare::{almost_equal, kind};
use scripts::script::{Command, Eval, Steps, Text, When};

const FILES: [&str; 2] = ["histograms.test", "native_histograms.test"];

/// What the loads since the last `clear` have stored.
type Loaded = BTreeMap<(Labels, i64), Value>;
/// Samples by series and time. A histogram is its count, its sum, and bounds and count of buckets.
type Numbers = BTreeMap<(Vec<(String, String)>, i64), Vec<f64>>;

struct Case {
    file: String,
    tenant: String,
    eval: Box<Eval>,
}

#[test]
#[ignore = "takes a minute; .ci/nightly runs it"]
fn the_histogram_files_pass_from_heads_and_from_blocks() {
    let Some(folder) = parts::data("PROMQLTEST_DIR") else { return };
    let plan = ClusterPlan::of(2).flag("--receive.replication-factor=2").flag("--compact=off");
    let mut cluster = plan
        .flag("--receive.accept-age=36500d")
        .flag("--tsdb.min-block-duration=24h")
        .flag("--tsdb.late-part-interval=1h")
        .flag("--sync-block-duration=2s")
        .start();
    let mut cases = Vec::new();
    let mut samples = 0;
    for file in FILES {
        let text = std::fs::read_to_string(folder.join(file)).unwrap();
        samples += load(file, &text, &mut cases, |tenant, loaded| {
            let response = send(&cluster.nodes[0], tenant, &request_of(loaded, &[]));
            assert_eq!(response.status, 204, "{file}: {response:?}");
        });
    }
    assert!(cases.len() > 700, "{} cases", cases.len());
    assert!(blocks(&cluster.bucket()).is_empty());
    assert_pass(&cluster.nodes, &cases, "heads");

    // After a start, parts with samples of long ago are due at once.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    wait_for("both copies of all samples in blocks", LIMIT, || {
        let found: u64 = blocks(&cluster.bucket()).iter().map(Block::samples).sum();
        (found == 2 * samples).then_some(()).ok_or(format!("{found} of twice {samples}"))
    });
    assert_pass(&cluster.nodes, &cases, "blocks");
}

/// The whole suite takes minutes, so `PROMQL_SUITE=all` has to ask for it.
#[test]
#[ignore = "takes a minute; .ci/nightly runs it"]
fn what_passes_on_one_node_passes_when_it_is_distributed() {
    let Some(folder) = parts::data("PROMQLTEST_DIR") else { return };
    let plan = ClusterPlan::of(3).ring("query", 1).flag("--receive.replication-factor=2");
    let plan = plan.flag("--receive.accept-age=36500d").flag("--tsdb.min-block-duration=24h");
    let mut cluster = plan.flag("--tsdb.late-part-interval=1h").make();
    for node in &mut cluster.nodes[..3] {
        node.flags.push("--debug.split-queries".to_owned());
    }
    cluster.nodes[3].flags.extend(["--role=query", "--query.distributed=false"].map(str::to_owned));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let is_whole = std::env::var("PROMQL_SUITE").is_ok_and(|part| part == "all");
    let mut files =
        Vec::from_iter(std::fs::read_dir(&folder).unwrap().map(|it| it.unwrap().path()));
    files.retain(|path| path.extension().is_some_and(|extension| extension == "test"));
    files.retain(|path| is_whole || path.ends_with("aggregators.test"));
    // One server of an HA pair writes while a node is frozen, so its series have fallback copies.
    let mut cases = Vec::new();
    for replica in ["a", "b"] {
        cases.clear();
        for path in &files {
            let text = std::fs::read_to_string(path).unwrap();
            load(&path.to_string_lossy(), &text, &mut cases, |tenant, loaded| {
                send(&cluster.nodes[0], tenant, &request_of(loaded, &[("__replica__", replica)]));
            });
        }
        match replica {
            "a" => cluster.nodes[2].suspend(),
            _ => cluster.nodes[2].resume(),
        }
    }
    cluster.wait_ready();
    let all = cases.len();
    cases.retain(|case| case.eval.expect.string.is_none() && run(&cluster.nodes[3], case).is_ok());
    assert!(cases.len() > all * 4 / 5, "{} of {all} cases pass on one node", cases.len());
    assert_pass(&cluster.nodes[..3], &cases, "three nodes");
    cluster.nodes[0].kill();
    assert_pass(&cluster.nodes[1..3], &cases, "two of three nodes");
}

/// Has the samples of a script written, and collects its cases. Returns the number of samples.
fn load(file: &str, text: &str, cases: &mut Vec<Case>, write: impl Fn(&str, &Loaded)) -> u64 {
    let mut loaded = Loaded::new();
    let mut tenant = None;
    let mut samples = 0;
    for command in scripts::script::parse(text).expect("the script is valid") {
        match command {
            Command::Clear => {
                loaded.clear();
                tenant = None;
            }
            Command::Load { interval_ms, series, with_nhcb } => {
                add(&mut loaded, interval_ms, &series, with_nhcb);
                tenant = None;
            }
            Command::Eval(eval) => {
                let tenant = tenant.get_or_insert_with(|| {
                    let tenant = format!("t{}", cases.len());
                    write(&tenant, &loaded);
                    samples += loaded.len() as u64;
                    tenant
                });
                cases.push(Case { file: file.to_owned(), tenant: tenant.clone(), eval });
            }
        }
    }
    samples
}

fn add(loaded: &mut Loaded, interval_ms: i64, lines: &[SeriesLine], with_nhcb: bool) {
    for line in lines {
        let labels = Labels::from_pairs(line.labels.clone()).expect("the labels are valid");
        let all = (0..).map(|at| at * interval_ms).zip(line.values.iter().cloned());
        let present = all.filter(|(_, value)| !matches!(value, Value::Missing));
        loaded.extend(present.map(|(time_ms, value)| ((labels.clone(), time_ms), value)));
    }
    let converted = with_nhcb
        .then(|| scripts::storing::native(interval_ms, lines).expect("the buckets add up"));
    for (labels, samples) in converted.into_iter().flatten() {
        for (time_ms, histogram) in samples {
            let literal = query::notation::Literal { histogram, hinted: false };
            loaded.insert((labels.clone(), time_ms), Value::Histogram(Box::new(literal)));
        }
    }
}

fn request_of(loaded: &Loaded, added: &[(&str, &str)]) -> RequestWriter {
    let mut request = RequestWriter::default();
    for ((labels, time_ms), value) in loaded {
        let labels = Labels::from_pairs(labels.iter().chain(added.iter().copied()));
        let labels = &labels.expect("the labels are valid");
        let times = Times::at(*time_ms);
        let float = match value {
            Value::Number(value) => *value,
            Value::Stale | Value::Missing => f64::from_bits(STALE_NAN_BITS),
            Value::Histogram(literal) => {
                let mut flat = FlatHistogram::default();
                flat.set(&literal.histogram);
                request
                    .series(labels, Series { histograms: &[(times, flat)], ..Series::default() });
                continue;
            }
        };
        request.series(labels, Series { samples: &[(times, float)], ..Series::default() });
    }
    request
}

fn assert_pass(nodes: &[Node], cases: &[Case], place: &str) {
    let mut failures = Vec::new();
    for (case, node) in cases.iter().zip(nodes.iter().cycle()) {
        if let Err(why) = run(node, case) {
            failures.push(format!("{}:{}: {}: {why}", case.file, case.eval.line, case.eval.query));
        }
    }
    assert!(failures.is_empty(), "{} fail from {place}:\n{}", failures.len(), failures.join("\n"));
    println!("{} cases pass from {place}", cases.len());
}

fn run(node: &Node, Case { tenant, eval, .. }: &Case) -> Result<(), String> {
    let mut form = vec![("query", eval.query.clone()), ("tenant", tenant.clone())];
    form.push(("partial_response", "false".to_owned()));
    let path = match (eval.when, eval.expect.range) {
        (When::Instant(at), range) => {
            form.push(("time", seconds(range.map_or(at, |steps| steps.end_ms))));
            "/api/v1/query"
        }
        (When::Range(Steps { start_ms, end_ms, step_ms }), _) => {
            let times = [("start", start_ms), ("end", end_ms), ("step", step_ms)];
            form.extend(times.map(|(name, ms)| (name, seconds(ms))));
            "/api/v1/query_range"
        }
    };
    let answer = match (ask(node.at.http, path, &form, &[]), &eval.expect.fail) {
        (Err(error), Some(_)) if error.contains("status 422") => return Ok(()),
        (Ok(_), Some(_)) => return Err("it should fail".to_owned()),
        (answer, _) => answer?,
    };
    let expect = &eval.expect;
    kind(
        "warning",
        &answer.warnings,
        &unnamed(&expect.warnings, &answer.warnings),
        expect.no_warnings,
    )?;
    kind("info", &answer.infos, &unnamed(&expect.infos, &answer.infos), expect.no_infos)?;
    let found = found_in(&answer.data);
    let expected = expected_of(eval);
    let is_equal = found.keys().eq(expected.keys())
        && found
            .values()
            .zip(expected.values())
            .all(|(a, b)| a.len() == b.len() && a.iter().zip(b).all(|(a, b)| almost_equal(*a, *b)));
    if is_equal { Ok(()) } else { Err(format!("found {found:?}, expected {expected:?}")) }
}

/// The suite runs with the delayed removal of names, which is off by default in Prometheus and in
/// nodes. Without it some annotations do not name their metric.
fn unnamed(expected: &[Text], found: &[String]) -> Vec<Text> {
    let name = regex::Regex::new(r#" for metric name "\w+""#).expect("the pattern is valid");
    let texts = expected.iter().map(|text| match text {
        Text::Exact(text) if found.contains(text) => Text::Exact(text.clone()),
        Text::Exact(text) => Text::Exact(name.replace(text, "").into_owned()),
        Text::Regex(text) => Text::Regex(text.clone()),
        Text::Any => Text::Any,
    });
    texts.collect()
}

fn expected_of(eval: &Eval) -> Numbers {
    let (start_ms, step_ms) = match (eval.when, eval.expect.range) {
        (_, Some(steps)) | (When::Range(steps), _) => (steps.start_ms, steps.step_ms),
        (When::Instant(at), None) => (at, 0),
    };
    let scalar = eval.expect.scalar.map(|value| ((Vec::new(), start_ms), vec![value]));
    let mut numbers = Numbers::from_iter(scalar);
    for line in &eval.expect.series {
        for (at, value) in (0..).zip(&line.values) {
            let key = (line.labels.clone(), start_ms + at * step_ms);
            numbers.extend(match value {
                Value::Missing | Value::Stale => None,
                Value::Number(value) => Some((key, vec![*value])),
                Value::Histogram(literal) => Some((key, numbers_of(&literal.histogram))),
            });
        }
    }
    numbers
}

fn numbers_of(histogram: &FloatHistogram) -> Vec<f64> {
    let buckets = histogram.all_buckets().filter(|bucket| bucket.count != 0.0);
    let buckets = buckets.flat_map(|bucket| [bucket.lower, bucket.upper, bucket.count]);
    [histogram.count, histogram.sum].into_iter().chain(buckets).collect()
}

fn found_in(data: &Json) -> Numbers {
    if data["resultType"] == "scalar" {
        let (time_ms, value) = point(&data["result"]);
        return Numbers::from([((Vec::new(), time_ms), value)]);
    }
    let mut numbers = Numbers::new();
    for series in data["result"].as_array().expect("a list of series") {
        let all = series["metric"].as_object().expect("an object of labels").iter();
        let labels: Vec<(String, String)> = all
            .filter(|(name, _)| *name != "tenant_id")
            .map(|(name, value)| (name.clone(), value.as_str().expect("a text").to_owned()))
            .collect();
        let single = ["value", "histogram"].into_iter().filter_map(|key| series.get(key));
        let lists = ["values", "histograms"].into_iter().filter_map(|key| series[key].as_array());
        for (time_ms, value) in single.chain(lists.flatten()).map(point) {
            assert!(numbers.insert((labels.clone(), time_ms), value).is_none(), "{data}");
        }
    }
    numbers
}

fn point(point: &Json) -> (i64, Vec<f64>) {
    let value = &point[1];
    let buckets = value["buckets"].as_array().into_iter().flatten();
    let buckets = buckets.flat_map(|bucket| &bucket.as_array().expect("a list")[1..]);
    let texts = [value, &value["count"], &value["sum"]].into_iter().chain(buckets);
    let numbers = texts.filter_map(Json::as_str).map(|text| text.parse().expect("a number"));
    ((point[0].as_f64().expect("a time") * 1000.0).round() as i64, numbers.collect())
}
