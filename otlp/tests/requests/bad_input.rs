//! A bad point costs only itself. A bad body is refused, within the memory that the sink grants.

use otlp::{Format, Promotion, Settings};
use serde_json::{Value, json};

use crate::recorder::*;

const GZIP: Format = Format { is_gzip: true, ..PROTOBUF };

fn nested(levels: usize) -> Value {
    let value = (0..levels).fold(
        json!({}),
        |inner, _| json!({"kvlistValue": {"values": [{"key": "k", "value": inner}]}}),
    );
    json!({"attributes": [{"key": "k", "value": value}]})
}

fn text(length: usize) -> Value {
    json!({"stringValue": "v".repeat(length)})
}

fn numbered(count: usize) -> Value {
    (0..count).map(|n| json!({"key": format!("k{n}"), "value": {"intValue": n}})).collect()
}

#[test]
fn a_bad_point_is_rejected_and_the_next_one_stored() {
    let long = "x".repeat(300_000);
    let exponential = "exponentialHistogram";
    let many = vec![1; 20_000];
    for (kind, temporality, fields, part) in [
        ("gauge", 0, json!({"attributes": numbered(129)}), "more than 128 attributes"),
        ("gauge", 0, json!({"attributes": attributes(&[("k", &long)])}), "262144 bytes"),
        ("gauge", 0, json!({"attributes": attributes(&[(&long, "v")])}), "262144 bytes"),
        ("gauge", 0, json!({"attributes": attributes(&[("a", "v"), ("", "v")])}), "no label name"),
        ("gauge", 0, nested(9), "more than 8 levels"),
        ("sum", 1, json!({"asInt": -1}), "must be 0 or more"),
        ("sum", 1, json!({"asDouble": "NaN"}), "must be 0 or more"),
        ("histogram", 2, json!({"explicitBounds": [2, 1]}), "do not ascend"),
        ("histogram", 2, json!({"explicitBounds": [null]}), "do not ascend"),
        ("sum", 1, json!({"asDouble": null}), "must be 0 or more"),
        ("histogram", 2, json!({"bucketCounts": many}), "more than 16384 buckets"),
        (exponential, 2, json!({"positive": {"bucketCounts": many}}), "more than 16384 buckets"),
        (exponential, 2, json!({"scale": -5}), "the scale is -5"),
        (exponential, 2, json!({"count": 2, "zeroCount": 1}), "count is 2"),
        (exponential, 2, json!({"negative": {"offset": i32::MAX, "bucketCounts": [1]}}), "32 bits"),
    ] {
        let points = [point(5, fields), point(6, json!({}))];
        let found = of_metrics(json!([metric(kind, temporality, &points)]));
        let [why] = &found.rejected[..] else { panic!("{part}: {found:?}") };
        assert!(why.starts_with(r#"metric "m": "#) && why.contains(part), "{why}");
        assert!(!found.samples.is_empty(), "{part}");
        let is_of_next = |sample: &String| sample.ends_with("@6") && !sample.contains("a=");
        assert!(found.samples.iter().all(is_of_next), "{part}: {found:?}");
    }
    let at_limits = [point(5, nested(8)), point(5, json!({"attributes": numbered(128)}))];
    assert_eq!(of_metrics(json!([metric("gauge", 0, &at_limits)])).samples.len(), 2);
}

#[test]
fn a_bad_metric_is_rejected_point_by_point() {
    let points = [point(5, json!({})), point(6, json!({}))];
    let mut nameless = metric("gauge", 0, &points);
    nameless["name"] = json!("...");
    for (bad, part) in [
        (nameless, "needs a letter"),
        (metric("histogram", 0, &points), "aggregation_temporality is 0"),
        (metric("gauge", 0, &[json!({}), json!({})]), "no time_unix_nano"),
    ] {
        let found = of_metrics(json!([bad, {"name": "no data"}, metric("gauge", 0, &points[..1])]));
        assert_eq!((found.samples.len(), found.metadata.len(), found.rejected.len()), (1, 1, 2));
        assert!(found.rejected[1].contains(part), "{found:?}");
    }
}

#[test]
fn a_large_resource_costs_its_points_only_if_it_is_promoted() {
    let metrics = [metric("gauge", 0, &[point(5, json!({}))])];
    let message =
        json!({"resource": {"attributes": numbered(129)}, "scopeMetrics": [{"metrics": metrics}]});
    let found = of_resource(message.clone(), &Settings::default());
    assert_eq!(found.samples, ["m{} 0 @5"]);
    assert!(found.rejected.is_empty(), "{found:?}");
    let all = Settings { promotion: Promotion::AllBut([].into()), ..Settings::default() };
    let found = of_resource(message, &all);
    assert_eq!((found.samples.len(), found.rejected.len()), (0, 1));
}

#[test]
fn a_point_at_a_bad_time_reaches_the_sink_once() {
    let fields = json!({"bucketCounts": [0, 0], "explicitBounds": [1]});
    let late = [point(ACCEPTED_MAX_MS as u64 + 1, fields)];
    assert_eq!(of_metrics(json!([metric("histogram", 1, &late)])).samples.len(), 1);
}

#[test]
fn a_broken_body_is_an_error() {
    let cut = gzip(&[0x0a, 0x00]);
    for (body, format, part) in [
        (&[0x0a, 0x05, 0x00][..], PROTOBUF, "ExportMetricsServiceRequest is broken"),
        (&[0x0a, 0x02, 0x10, 0x01], PROTOBUF, "ResourceMetrics is broken"),
        (b"{\"resourceMetrics\":[]}", PROTOBUF, "is broken"),
        (b"plain text, not compressed", GZIP, "not gzip"),
        (&cut[..cut.len() - 9], GZIP, "not gzip"),
    ] {
        let error = decode(body, format, &Settings::default()).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_bomb_stops_at_the_limit_whatever_its_trailer_says() {
    let honest = gzip(&vec![0; 2 * BYTES_MAX]);
    let behind_a_small_member = [honest.clone(), gzip(b"")].concat();
    for body in [honest, behind_a_small_member] {
        assert_eq!(decode(&body, GZIP, &Settings::default()).unwrap_err(), "too large");
    }
}

#[test]
fn json_that_grows_is_charged() {
    let zeros = vec![0; BYTES_MAX / 8];
    let metrics = [metric("histogram", 2, &[point(5, json!({"bucketCounts": zeros}))])];
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string();
    assert!(body.len() < BYTES_MAX / 2);
    assert_eq!(decode(body.as_bytes(), JSON, &Settings::default()).unwrap_err(), "too large");
}

#[test]
fn an_attribute_over_a_limit_costs_target_info_only_that_label() {
    let long = Vec::from_iter((0..5).map(|n| json!({"key": format!("a{n}"), "value": text(4000)})));
    for (extra, labels) in [
        (json!([{"key": "process.command_args", "value": text(5000)}]), 4),
        (json!([{"key": "process.command_args", "value": text(300_000)}]), 4),
        (json!([{"key": "k".repeat(2000), "value": text(1)}]), 4),
        (json!([{"key": "...", "value": text(1)}]), 4),
        (nested(9)["attributes"].clone(), 4),
        (json!(long), 8),
        (numbered(90), 80),
        (numbered(1000), 80),
    ] {
        let mut all = extra.as_array().unwrap().clone();
        let usual = attributes(&[("service.name", "cart"), ("k8s.namespace.name", "shop")]);
        all.extend_from_slice(usual.as_array().unwrap());
        let reversed = Vec::from_iter(all.iter().rev().cloned());
        let [found, again] = [all, reversed].map(|attributes| {
            let scopes = json!([{"metrics": [metric("gauge", 0, &[point(5, json!({}))])]}]);
            let message = json!({"resource": {"attributes": attributes}, "scopeMetrics": scopes});
            of_resource(message, &Settings::default())
        });
        let info = &found.samples[1];
        assert!(info.starts_with("target_info{") && info.contains(r#"k8s_namespace_name="shop""#));
        assert_eq!(info.matches('=').count() + 1, labels, "{info}");
        assert_eq!((found.rejected.len(), found.warnings.len()), (0, 1));
        assert_eq!(found.samples, again.samples);
    }
}
