//! The series, exemplars and metadata of each kind of metric, and the labels of resource and scope.

use otlp::{Promotion, Settings};
use serde_json::{Value, json};

use crate::recorder::*;

const START: &str = "1000000";

#[test]
fn only_counters_have_a_start() {
    let points = [point(5, json!({"asInt": "-3", "startTimeUnixNano": START}))];
    let mut falling = metric("sum", 2, &points);
    falling["sum"]["isMonotonic"] = json!(false);
    let mut counter = metric("sum", 2, &points);
    counter["unit"] = json!("By");
    counter["description"] = json!("Sent.");
    let found = of_metrics(json!([metric("gauge", 0, &points), falling, counter]));
    assert_eq!(found.samples, ["m{} -3 @5", "m{} -3 @5", "m_bytes_total{} -3 @5 since 1"]);
    let gauge = r#"m Gauge "" """#;
    assert_eq!(found.metadata, [gauge, gauge, r#"m_bytes_total Counter "Sent." "bytes""#]);
}

fn explicit() -> Value {
    point(
        5,
        json!({
            "attributes": attributes(&[("z", "1"), ("le", "own"), ("A", "2")]),
            "count": 6, "sum": 2.5, "bucketCounts": [1, 0, 5], "explicitBounds": [0.0000001, 1e21],
            "exemplars": [{"asDouble": 1e22}, {"asInt": 0, "timeUnixNano": START}],
        }),
    )
}

#[test]
fn a_histogram_has_cumulative_buckets_with_their_exemplars() {
    let found = of_metrics(json!([metric("histogram", 2, &[explicit()])]));
    let expected = [
        r#"m_sum{A="2", le="own", z="1"} 2.5 @5"#,
        r#"m_count{A="2", le="own", z="1"} 6 @5"#,
        r#"m_bucket{A="2", le="0.0000001", z="1"} 1 @5"#,
        r#"m_bucket{A="2", le="1000000000000000000000", z="1"} 1 @5"#,
        r#"m_bucket{A="2", le="+Inf", z="1"} 6 @5"#,
    ];
    assert_eq!(found.samples, expected);
    let expected = [
        r#"m_bucket{A="2", le="0.0000001", z="1"} # {} 0 @1"#,
        r#"m_bucket{A="2", le="+Inf", z="1"} # {} 10000000000000000000000 @5"#,
    ];
    assert_eq!(found.exemplars, expected);
}

#[test]
fn buckets_with_equal_bounds_are_joined() {
    let fields = json!({"count": 15, "bucketCounts": [1, 2, 4, 8], "explicitBounds": [1, 1, 2]});
    let found = of_metrics(json!([metric("histogram", 2, &[point(5, fields)])]));
    let expected = [("1", 3), ("2", 7), ("+Inf", 15)];
    assert_eq!(found.samples[1..], expected.map(|(le, n)| format!("m_bucket{{le={le:?}}} {n} @5")));
}

#[test]
fn a_histogram_may_become_a_native_one() {
    let settings = Settings { convert_histograms_to_nhcb: true, ..Settings::default() };
    let points = [explicit(), point(6, json!({"count": 2}))];
    let metrics = json!({"scopeMetrics": [{"metrics": [metric("histogram", 2, &points)]}]});
    let expected = [
        "m{A=\"2\", le=\"own\", z=\"1\"} Unknown schema -53 count 6 sum 2.5 zero 0 \
         +[(0, 1.0), (2, 5.0)] -[] [1e-7, 1e21] @5",
        "m{} Unknown schema -53 count 2 sum 0 zero 0 +[(0, 2.0)] -[] [] @6",
    ];
    assert_eq!(of_resource(metrics, &settings).samples, expected);
}

#[test]
fn exponential_buckets_move_by_one_and_fine_ones_are_joined() {
    let points = [0, 9, i32::MAX].map(|scale| {
        let fields = json!({
            "scale": scale, "count": 12, "zeroCount": 1,
            "positive": {"bucketCounts": [1, 2, 0, 3], "offset": -2},
            "negative": {"bucketCounts": [5]},
        });
        point(5, fields)
    });
    let found = of_metrics(json!([metric("exponentialHistogram", 2, &points)]));
    let fine = "schema 8 count 12 sum 0 zero 1 +[(0, 3.0), (1, 3.0)]";
    let expected = ["schema 0 count 12 sum 0 zero 1 +[(-1, 1.0), (0, 2.0), (2, 3.0)]", fine, fine];
    assert_eq!(
        found.samples,
        expected.map(|text| format!("m{{}} Unknown {text} -[(1, 5.0)] [] @5"))
    );
}

#[test]
fn the_zero_bucket_is_as_wide_as_its_point_says() {
    let point = point(5, json!({"count": 9, "zeroCount": 9, "zeroThreshold": 0.0625}));
    let found = of_metrics(json!([metric("exponentialHistogram", 2, &[point])]));
    let expected = "m{} Unknown schema 0 count 9 sum 0 zero 9 to 0.0625 +[] -[] [] @5";
    assert_eq!(found.samples, [expected]);
}

#[test]
fn the_quantiles_of_a_summary_have_no_start() {
    let quantiles = json!([{"value": 1}, {"quantile": 0.5, "value": 2}]);
    let fields = json!({"count": 3, "quantileValues": quantiles, "startTimeUnixNano": START});
    let expected = [
        "m_sum{} 0 @5 since 1",
        "m_count{} 3 @5 since 1",
        r#"m{quantile="0"} 1 @5"#,
        r#"m{quantile="0.5"} 2 @5"#,
    ];
    assert_eq!(of_metrics(json!([metric("summary", 0, &[point(5, fields)])])).samples, expected);
}

#[test]
fn a_point_without_a_recorded_value_ends_its_series() {
    let fields =
        json!({"flags": 1, "count": 9, "startTimeUnixNano": START, "exemplars": [{"asInt": 1}]});
    let points = [point(5, fields)];
    let kinds = ["sum", "histogram", "exponentialHistogram"];
    let found = of_metrics(kinds.iter().map(|kind| metric(kind, 2, &points)).collect());
    let series = ["m_total{}", "m_count{}", r#"m_bucket{le="+Inf"}"#, "m{}"];
    assert_eq!(found.samples, series.map(|series| format!("{series} stale @5")));
    assert!(found.exemplars.is_empty());
}

#[test]
fn values_of_all_types_become_text() {
    let map = json!({"values": [
        {"key": "z", "value": {"doubleValue": 1}},
        {"key": "a", "value": {"intValue": 1}},
        {"key": "a", "value": {"bytesValue": "AQ"}},
    ]});
    let array = json!({"values": [{"stringValue": "<\n\u{1}"}, {}, {"boolValue": false}]});
    for (value, expected) in [
        (json!({"boolValue": true}), "true"),
        (json!({"intValue": "-9223372036854775808"}), "-9223372036854775808"),
        (json!({"doubleValue": 0.000001}), "0.000001"),
        (json!({"doubleValue": -0.00000015}), "-1.5e-7"),
        (json!({"doubleValue": 1e21}), "1e+21"),
        (json!({"doubleValue": "-Infinity"}), "-Infinity"),
        (json!({"bytesValue": "_-8"}), "/+8="),
        (json!({"arrayValue": array}), r#"["<\n\u0001",null,false]"#),
        (json!({"kvlistValue": map}), r#"{"a":"AQ==","z":1}"#),
    ] {
        let points = [point(5, json!({"attributes": [{"key": "k", "value": value}]}))];
        let found = of_metrics(json!([metric("gauge", 0, &points)]));
        assert_eq!(found.samples, [format!("m{{k={expected:?}}} 0 @5")]);
    }
}

#[test]
fn equal_names_are_joined_and_reserved_ones_dropped() {
    let pairs = [
        ("a_b", "3"),
        ("a.b", "2"),
        ("a-b", ""),
        ("empty", ""),
        ("__name__", "other"),
        ("__temporality__", "delta"),
    ];
    let points = [&pairs[..], &pairs, &[], &pairs[..1]]
        .map(|pairs| point(5, json!({"attributes": attributes(pairs)})));
    let found = of_metrics(json!([metric("gauge", 0, &points)]));
    let joined = r#"m{a_b="2;3"} 0 @5"#;
    assert_eq!(found.samples, [joined, joined, "m{} 0 @5", r#"m{a_b="3"} 0 @5"#]);
}

#[test]
fn an_exemplar_keeps_its_attributes_if_they_fit() {
    let exemplars = [62, 63].map(|length| {
        json!({
            "asDouble": length, "traceId": "0A".repeat(16), "spanId": "0b".repeat(8),
            "filteredAttributes": attributes(&[("u.v", &"ä".repeat(length))]),
        })
    });
    let points = [point(5, json!({"exemplars": exemplars}))];
    let found = of_metrics(json!([metric("sum", 2, &points), metric("gauge", 0, &points)]));
    let ids = format!(r#"span_id="{}", trace_id="{}""#, "0b".repeat(8), "0a".repeat(16));
    let expected = [
        format!(r#"m_total{{}} # {{{ids}, u.v="{}"}} 62 @5"#, "ä".repeat(62)),
        format!("m_total{{}} # {{{ids}}} 63 @5"),
    ];
    assert_eq!(found.exemplars, expected);
}

const SERVICE: [(&str, &str); 5] = [
    ("service.name", "cart"),
    ("service.namespace", "shop"),
    ("service.instance.id", "1"),
    ("zone", "north"),
    ("host.name", "h"),
];

fn service(resource: &[(&str, &str)], times_ms: &[u64], settings: &Settings) -> Vec<String> {
    let own = json!({"attributes": attributes(&[("job", "own"), ("zone", "own")])});
    let points: Vec<Value> = times_ms.iter().map(|time_ms| point(*time_ms, own.clone())).collect();
    let scope = json!({"name": "lib", "attributes": attributes(&[("a.b", "c"), ("name", "x")])});
    let message = json!({
        "scopeMetrics": [{"metrics": [metric("gauge", 0, &points)], "scope": scope}],
        "resource": {"attributes": attributes(resource)},
    });
    of_resource(message, settings).samples
}

#[test]
fn target_info_spans_the_accepted_points_of_its_resource() {
    let found = service(&SERVICE, &[310_000, 1, ACCEPTED_MAX_MS as u64 + 1], &Settings::default());
    assert_eq!(found[0], r#"m{instance="1", job="shop/cart", zone="own"} 0 @310000"#);
    let info = r#"target_info{host_name="h", instance="1", job="shop/cart", zone="north"} 1"#;
    assert_eq!(found[3..], [1, 150_001, 300_001, 310_000].map(|time| format!("{info} @{time}")));
}

#[test]
fn target_info_needs_a_target_and_something_to_say() {
    let keeping = Settings { keep_identifying_resource_attributes: true, ..Settings::default() };
    assert_eq!(service(&SERVICE[..3], &[5], &Settings::default()).len(), 1);
    assert_eq!(service(&SERVICE[..3], &[5], &keeping).len(), 2);
    assert_eq!(service(&SERVICE[3..4], &[5], &keeping), [r#"m{job="own", zone="own"} 0 @5"#]);
    let info = r#"target_info{instance="1", service_instance_id="1", zone="north"} 1 @5"#;
    assert_eq!(service(&SERVICE[2..4], &[5], &keeping)[1], info);
}

/// `resource` has words such as `host.name=h`.
fn instance_of(resource: &str, promoted: &[&str]) -> String {
    let pairs = Vec::from_iter(resource.split(' ').filter_map(|pair| pair.split_once('=')));
    let promotion = Promotion::Only(promoted.iter().map(|key| (*key).to_owned()).collect());
    let found = service(&pairs, &[5], &Settings { promotion, ..Settings::default() });
    let mut instances = found.iter().map(|series| {
        let mut labels = series.split(['{', ' ']);
        labels.find_map(|label| label.strip_prefix("instance=\"")?.split('"').next())
    });
    let instance = instances.next().expect("a series");
    assert!(instances.all(|of_info| of_info == instance), "target_info cannot join: {found:?}");
    instance.unwrap_or_default().to_owned()
}

#[test]
fn without_an_instance_id_the_place_of_a_sender_is_its_instance() {
    let pod = "process.pid=1 k8s.container.name=app container.id=f0 host.name=node k8s.pod.uid=u \
               k8s.pod.name=p k8s.namespace.name=shop k8s.cluster.name=eu";
    for (resource, promoted, expected) in [
        ("host.name=h os.type=linux", &[][..], "h"),
        ("host.name=h service.instance.id=i", &[], "i"),
        ("host.name=h service.instance.id=", &[], "h"),
        ("host.name= k8s.node.name=n", &[], "n"),
        ("process.pid=7 host.name=h", &[], "h/7"),
        ("host.name=localhost host.id=a1", &[], "localhost/a1"),
        ("host.name=h container.name=db", &[], "h/db"),
        ("host.name=h deployment.environment=prod", &[], "prod/h"),
        ("host.name=h faas.instance=f", &[], "f"),
        ("container.id=f0", &[], "f0"),
        ("host.name=h instance=mine", &[], "mine"),
        ("host.name=h instance=mine", &["instance"], "mine"),
        ("zone=north", &[], ""),
        (pod, &[], "eu/shop/p/app/1"),
        (pod, &["k8s.namespace.name", "host.name"], "eu/p/app/1"),
        (pod, &["k8s.pod.name"], "eu/shop/app/1"),
        ("host.name=h", &["host.name"], ""),
        ("host.name=h host.id=a1", &["host.name"], "a1"),
        ("host.name=h process.pid=7", &["host.name"], "7"),
    ] {
        assert_eq!(instance_of(resource, promoted), expected, "{resource} {promoted:?}");
    }
}

#[test]
fn only_a_service_gets_a_target_info_with_a_derived_instance() {
    let deployment = [("k8s.namespace.name", "shop"), ("k8s.deployment.name", "cart")];
    assert_eq!(service(&deployment, &[5], &Settings::default()).len(), 1);
    let named = [&deployment[..], &[("service.name", "cart")]].concat();
    assert!(service(&named, &[5], &Settings::default())[1].starts_with("target_info{"));
}

#[test]
fn a_derived_instance_yields_to_that_of_the_point() {
    let own = json!({"attributes": attributes(&[("instance", "own")])});
    let message = json!({
        "scopeMetrics": [{"metrics": [metric("gauge", 0, &[point(5, own), point(5, json!({}))])]}],
        "resource": {"attributes": attributes(&[("host.name", "h")])},
    });
    let found = of_resource(message, &Settings::default()).samples;
    assert_eq!(found[..2], [r#"m{instance="own"} 0 @5"#, r#"m{instance="h"} 0 @5"#]);
}

#[test]
fn promoted_attributes_yield_to_those_of_the_point() {
    let only = Promotion::Only(["zone", "host.name"].map(str::to_owned).into());
    let all = Promotion::AllBut(["service.instance.id".to_owned()].into());
    for promotion in [only, all] {
        let settings = Settings { promotion, promote_scope_metadata: true, ..Settings::default() };
        let expected = [
            "m{host_name=\"h\", instance=\"1\", job=\"own\", otel_scope_a_b=\"c\", \
             otel_scope_name=\"lib\", zone=\"own\"} 0 @5",
            r#"target_info{host_name="h", instance="1", zone="north"} 1 @5"#,
        ];
        assert_eq!(service(&SERVICE[2..], &[5], &settings), expected);
    }
}
