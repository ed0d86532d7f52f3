//! What a sender of remote write 2.0 is told, and what is stored of its request.

use proto::histogram::FlatHistogram;
use proto::remote_write::v2::Series;
use proto::{Exemplar, MetadataEntry, MetricType, STALE_NAN_BITS, Times};
use serde_json::{Value, json};
use tests::clock::now_ms;
use tests::query::{Answer, ask_by_get, instant};
use tests::write::labels;
use tests::{ClusterPlan, http};

use super::*;
use crate::bad_input::field;

/// The status, and the floats, histograms and exemplars that were written.
fn told(response: &Response) -> (u16, [u64; 3]) {
    let counts = ["Samples", "Histograms", "Exemplars"].map(|kind| {
        let header = response.header(&format!("X-Prometheus-Remote-Write-{kind}-Written"));
        header
            .unwrap_or_else(|| panic!("no count of {kind}: {response:?}"))
            .parse()
            .expect("a number")
    });
    (response.status, counts)
}

fn histogram(buckets: i32) -> FlatHistogram {
    let positive = (1..=buckets).map(|index| (index, 1.0)).collect();
    FlatHistogram { schema: 3, count: buckets.into(), positive, ..FlatHistogram::default() }
}

fn exemplar(timestamp_ms: i64, trace: &str) -> Exemplar {
    Exemplar { timestamp_ms, value: 0.25, labels: labels(&[("trace_id", trace)]) }
}

fn data(node: &Node, path: &str, form: &[(&str, &str)]) -> Value {
    let form: Vec<_> = form.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    ask_by_get(node.at.http, path, &form, &[]).and_then(Answer::complete).expect("an answer").data
}

/// The floats of the last minutes, by their age in seconds.
fn floats(node: &Node, selector: &str, now: i64) -> Vec<(i64, String)> {
    let found =
        instant(node.at.http, &format!("{selector}[10m]"), Some(now)).expect("an answer").series();
    assert_eq!(found.len(), 1, "{found:?}");
    found[0].points.iter().map(|(ms, value)| ((now - ms) / 1000, value.clone())).collect()
}

#[test]
fn the_good_part_is_stored_and_counted_and_limits_hold() {
    let folder = tempfile::tempdir().unwrap();
    let limits = folder.path().join("limits.yml");
    let text = "write: {default: {max_exemplars: 2, max_native_histogram_buckets: 4}}";
    std::fs::write(&limits, text).unwrap();
    let flag = format!("--receive.limits-config-file={}", limits.display());
    let cluster = ClusterPlan::of(1).flag(&flag).start();
    let node = &cluster.nodes[0];
    let now = now_ms() / 1000 * 1000;
    let metadata = MetadataEntry {
        family: String::new(),
        metric_type: MetricType::Histogram,
        help: "How long.".to_owned(),
        unit: "seconds".to_owned(),
    };
    let mut request = RequestWriter::default();
    let series = Series {
        samples: &[(Times::at(now), 3.0), (Times::at(1), 3.0)],
        exemplars: &[2, 1, 0].map(|age| exemplar(now - age * 1000, "x")),
        metadata: Some(&metadata),
        ..Series::default()
    };
    request.series(&labels(&[("__name__", "took_bucket"), ("le", "1")]), series);
    let stale = FlatHistogram { sum: f64::from_bits(STALE_NAN_BITS), ..histogram(0) };
    let series = Series {
        histograms: &[(Times::at(now - 1000), histogram(8)), (Times::at(now), stale)],
        exemplars: &[exemplar(now, &"x".repeat(121))],
        ..Series::default()
    };
    request.series(&labels(&[("__name__", "native")]), series);
    let histograms = &[(Times::at(now), histogram(1))];
    request.series(&labels(&[("no", "name")]), Series { histograms, ..Series::default() });
    for _ in 0..2 {
        let response = send(node, "t", &request);
        assert_eq!(told(&response), (400, [1, 2, 3]), "{response:?}");
        assert!(response.body.starts_with("2 samples can never"), "{response:?}");
    }

    let before = instant(node.at.http, "native", Some(now - 1)).unwrap().data;
    assert_eq!(before["result"][0]["histogram"][1]["count"], "8");
    assert_eq!(before["result"][0]["histogram"][1]["buckets"].as_array().unwrap().len(), 4);
    assert_eq!(instant(node.at.http, "native", Some(now)).unwrap().series(), []);
    let expected = json!({"took": [{"type": "histogram", "help": "How long.", "unit": "seconds"}]});
    assert_eq!(data(node, "/api/v1/metadata", &[]), expected);
    let kept = [1, 0].map(
        |age| json!({"labels": {"trace_id": "x"}, "value": "0.25", "timestamp": now / 1000 - age}),
    );
    let series = json!({"__name__": "took_bucket", "le": "1", "tenant_id": "t"});
    let query = ("query", "rate(took_bucket[1m]) / native");
    let found = data(node, "/api/v1/query_exemplars", &[query]);
    assert_eq!(found, json!([{"seriesLabels": series, "exemplars": kept}]));
    assert_eq!(data(node, "/api/v1/query_exemplars", &[query, ("tenant", "other")]), json!([]));
}

#[test]
fn a_start_becomes_a_zero_that_conflicts_with_nothing_and_both_versions_share_a_series() {
    let folder = tempfile::tempdir().unwrap();
    let limits = folder.path().join("limits.yml");
    std::fs::write(&limits, "write: {tenants: {t: {start_timestamps: true}}}").unwrap();
    let flag = format!("--receive.limits-config-file={}", limits.display());
    let cluster = ClusterPlan::of(1).flag(&flag).start();
    let node = &cluster.nodes[0];
    let now = now_ms();
    let named = |name| labels(&[("__name__", name)]);
    let first = write::write(node.at.write, Some("t"), &[(named("met"), vec![(now - 9000, 2.0)])]);
    assert_eq!(first.unwrap().status, 204);
    let [counter, gauge] =
        [MetricType::Counter, MetricType::Gauge].map(|metric_type| MetadataEntry {
            family: String::new(),
            metric_type,
            help: String::new(),
            unit: String::new(),
        });
    let cases = [
        ("new", 9, Some(&counter), Some("0")),
        ("met", 9, Some(&counter), Some("2")),
        ("old", 200, Some(&counter), None),
        ("gauge", 9, Some(&gauge), None),
        ("untyped", 9, None, None),
        ("untyped_total", 9, None, Some("0")),
    ];
    let mut request = RequestWriter::default();
    for (name, age, metadata, _) in cases {
        let samples = &[(Times { time_ms: now, start_ms: now - age * 1000 }, 5.0)];
        request.series(&named(name), Series { samples, metadata, ..Series::default() });
    }
    let histograms = &[(Times { time_ms: now, start_ms: now - 9000 }, histogram(3))];
    request.series(&named("native"), Series { histograms, ..Series::default() });
    let described = MetadataEntry { metric_type: MetricType::Histogram, ..gauge.clone() };
    let metadata = Some(&described);
    request.series(&named("batch_count"), Series { histograms, metadata, ..Series::default() });
    for tenant in ["t", "other"] {
        assert_eq!(told(&send(node, tenant, &request)), (204, [6, 2, 0]));
    }
    for (name, _, _, earlier) in cases {
        let expected = earlier.map(|value| (9, value.to_owned())).into_iter();
        let expected = Vec::from_iter(expected.chain([(0, "5".to_owned())]));
        assert_eq!(floats(node, &format!(r#"{name}{{tenant_id="t"}}"#), now), expected, "{name}");
    }
    assert_eq!(floats(node, r#"new{tenant_id="other"}"#, now).len(), 1);
    assert_eq!(data(node, "/api/v1/metadata", &[])["batch_count"][0]["type"], "histogram");
    let counted = instant(node.at.http, "count_over_time(native[1m])", Some(now)).unwrap();
    assert_eq!(counted.by_label("tenant_id")["t"], "2");
}

#[test]
fn broken_references_and_bodies_that_grow_are_refused_within_the_memory_limit() {
    let cluster = ClusterPlan::of(1)
        .flag("--receive.request-bytes-max=1MiB")
        .flag("--receive.decoded-bytes-max=1MiB")
        .start();
    let node = &cluster.nodes[0];
    let table = ["", "__name__", "m", &"v".repeat(4000)].map(|text| field(4, text.as_bytes()));
    let sample = crate::bad_input::sample(now_ms(), 1.0);
    let series = |references: &[u8]| field(5, &[&field(1, references)[..], &sample].concat());
    let with_table = |rest: Vec<u8>| [table.concat(), rest].concat();
    let endless = [field(1, &[1, 2]), field(3, &field(12, &[0; 70_000]))].concat();
    for (plain, status, written, word) in [
        (with_table([series(&[1, 2, 2]), series(&[1, 2])].concat()), 400, 1, "odd number"),
        (with_table([series(&[1, 2, 2, 9]), series(&[1, 2])].concat()), 400, 1, "beyond the table"),
        (with_table(series(&[3; 9_000])), 400, 0, "max_labels_size_bytes"),
        (with_table(field(5, &endless)), 400, 0, "max_native_histogram_buckets"),
        (with_table(series(&[1, 3]).repeat(9_000)), 413, 0, "--receive.decoded-bytes-max"),
        (with_table(series(&[3; 99]).repeat(999)), 413, 0, "--receive.decoded-bytes-max"),
        (field(4, &[]).repeat(400_000), 413, 0, "--receive.decoded-bytes-max"),
        (vec![0; 2 << 20], 413, 0, "--receive.decoded-bytes-max"),
        (crate::bad_input::request(std::slice::from_ref(&sample)), 400, 0, "remote write 1.0"),
    ] {
        let response = write::post_2(node.at.write, "t", &plain).unwrap();
        assert_eq!(told(&response), (status, [written, 0, 0]), "{word}: {response:?}");
        assert!(response.body.contains(word), "{word}: {response:?}");
    }
    assert!(http::get(node.at.http, "/-/ready").unwrap().is_success());
}
