//! Deltas get their label, and those of one millisecond are added.

use otlp::Settings;
use serde_json::{Value, json};

use crate::recorder::*;

const TOTAL: &str = r#"m_total{__temporality__="delta"}"#;

fn delta(start_ns: u64, time_ns: u64, value: f64) -> Value {
    json!({"startTimeUnixNano": start_ns, "timeUnixNano": time_ns, "asDouble": value})
}

fn samples(points: &[Value]) -> Vec<String> {
    // Each in a metric of its own, as in a batch of a Collector.
    of_metrics(points.chunks(1).map(|point| metric("sum", 1, point)).collect()).samples
}

#[test]
fn deltas_of_one_millisecond_give_one_sum_in_any_order() {
    let mut points = [
        delta(1, 5_000_001, 0.1),
        delta(5_000_003, 6_000_000, 7.0),
        delta(5_000_001, 5_000_002, 0.2),
        delta(5_000_002, 5_000_003, 0.3),
        point(6, json!({"flags": 1})),
        point(7, json!({"flags": 1})),
    ];
    let expected = ["0.6000000000000001 @5", "7 @6", "stale @7"].map(|s| format!("{TOTAL} {s}"));
    assert_eq!(samples(&points), expected);
    points.reverse();
    assert_eq!(samples(&points), expected);
}

#[test]
fn a_repeated_interval_counts_once() {
    for (start_ns, sum) in [(1, 2), (0, 4)] {
        let found = of_entries("sum", &delta(start_ns, 5_000_000, 2.0), &[1, 1]);
        assert_eq!(found, [format!("{TOTAL} {sum} @5")]);
    }
}

/// Decodes a request with a `ResourceMetrics` for each count, which has the point so many times.
fn of_entries(kind: &str, point: &Value, counts: &[usize]) -> Vec<String> {
    let entries = counts.iter().map(|count| {
        json!({"scopeMetrics": [{"metrics": [metric(kind, 1, &vec![point.clone(); *count])]}]})
    });
    let body = json!({"resourceMetrics": Vec::from_iter(entries)}).to_string();
    decode(body.as_bytes(), JSON, &Settings::default()).expect("the request can be read").samples
}

#[test]
fn equal_points_of_one_resource_are_added_and_their_retry_is_not() {
    let one = delta(1, 5_000_000, 1.0);
    let histogram = point(5, json!({"startTimeUnixNano": 1, "count": 1, "zeroCount": 1}));
    for counts in [&[3][..], &[3, 3], &[1, 3, 2]] {
        assert_eq!(of_entries("sum", &one, counts), [format!("{TOTAL} 3 @5")]);
        let classic = of_entries("histogram", &histogram, counts);
        assert_eq!(classic[0], r#"m_count{__temporality__="delta"} 3 @5"#);
        let native = of_entries("exponentialHistogram", &histogram, counts);
        assert!(native.len() == 1 && native[0].contains("count 3 "), "{native:?}");
    }
    assert_eq!(samples(&[one.clone(), one]), [format!("{TOTAL} 2 @5")]);
}

#[test]
fn deltas_of_a_sum_that_is_not_monotonic_are_stored() {
    let values = [(5, json!(30)), (6, json!(-2)), (7, json!("NaN"))];
    let mut sum =
        metric("sum", 1, &values.map(|(ms, value)| point(ms, json!({"asDouble": value}))));
    sum["sum"]["isMonotonic"] = json!(false);
    let found = of_metrics(json!([sum]));
    let series = r#"m{__temporality__="delta"}"#;
    assert_eq!(found.samples, [format!("{series} 30 @5"), format!("{series} -2 @6")]);
    assert_eq!(found.rejected, [r#"metric "m": the delta is NaN"#]);
}

#[test]
fn a_cumulative_series_stays_apart() {
    let points = [delta(1_000_000, 5_000_000, 2.0)];
    let found = of_metrics(json!([metric("sum", 1, &points), metric("sum", 2, &points)]));
    assert_eq!(found.samples, ["m_total{} 2 @5 since 1".to_owned(), format!("{TOTAL} 2 @5")]);
}

#[test]
fn classic_histograms_are_added_in_each_bucket() {
    let points = [[1, 0], [1, 2]].map(|counts| {
        let count = counts[0] + counts[1];
        let fields = json!({
            "startTimeUnixNano": 1, "count": count, "bucketCounts": counts, "explicitBounds": [1],
        });
        point(5, fields)
    });
    let mut found = of_metrics(json!([metric("histogram", 1, &points)])).samples;
    found.sort();
    let expected = [
        r#"m_bucket{__temporality__="delta", le="+Inf"} 4 @5"#,
        r#"m_bucket{__temporality__="delta", le="1"} 2 @5"#,
        r#"m_count{__temporality__="delta"} 4 @5"#,
    ];
    assert_eq!(found, expected);
}

#[test]
fn native_histograms_are_added_at_the_lower_resolution() {
    for sums in [[1, 2], [2, 1]] {
        let points = [0, 1].map(|scale| {
            let buckets = json!({"offset": -1, "bucketCounts": [1, 2, 3]});
            point(5, json!({"scale": scale, "count": 6, "sum": sums[scale], "positive": buckets}))
        });
        let expected = "m{__temporality__=\"delta\"} Gauge schema 0 count 12 sum 3 zero 0 \
            +[(0, 2.0), (1, 7.0), (2, 3.0)] -[] [] @5";
        let found = of_metrics(json!([metric("exponentialHistogram", 1, &points)]));
        assert_eq!(found.samples, [expected]);
    }
}

#[test]
fn equal_intervals_of_two_scopes_are_added() {
    let scopes = ["one", "other"].map(|name| {
        json!({"scope": {"name": name}, "metrics": [metric("sum", 1, &[delta(1, 5_000_000, 2.0)])]})
    });
    let found = of_resource(json!({"scopeMetrics": scopes}), &Settings::default());
    assert_eq!(found.samples, [format!("{TOTAL} 4 @5")]);
}
