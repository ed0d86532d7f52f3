//! The spellings that protobuf's JSON mapping allows, and errors with their place.

use otlp::Settings;
use serde_json::json;

use crate::recorder::*;

fn of_point(fields: &str) -> Result<Vec<String>, String> {
    let body = format!(
        r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{{"name":"m",
        "gauge":{{"dataPoints":[{{"timeUnixNano":5000000,{fields}}}]}}}}]}}]}}]}}"#
    );
    Ok(decode(body.as_bytes(), JSON, &Settings::default())?.samples)
}

#[test]
fn numbers_may_have_quotes_and_exponents() {
    for (fields, expected) in [
        (r#""asInt": 7"#, "7 @5"),
        (r#""asInt": "-7""#, "-7 @5"),
        (r#""asInt": 7.0e1"#, "70 @5"),
        (r#""asDouble": "0.1""#, "0.1 @5"),
        (r#""asDouble": 0.30000000000000004"#, "0.30000000000000004 @5"),
        (r#""asDouble": "NaN""#, "NaN @5"),
        (r#""asDouble": "-Infinity""#, "-inf @5"),
        (r#""asDouble": Infinity"#, "inf @5"),
        (r#""as_int": 1, "time_unix_nano": "6e6""#, "1 @6"),
        (r#""\u0061sInt": 1, "asDouble": null, "attributes": null"#, "1 @5"),
        (r#""new": {"a": [1, -2e3, "]\"", true, null, {}]}, "flags": "1""#, "stale @5"),
    ] {
        assert_eq!(of_point(fields), Ok(vec![format!("m{{}} {expected}")]), "{fields}");
    }
}

#[test]
fn a_value_that_json_cannot_express_is_nan() {
    for fields in [r#""asDouble": null"#, r#""asInt": null"#] {
        assert_eq!(of_point(fields), Ok(vec!["m{} NaN @5".to_owned()]), "{fields}");
    }
    let fields = json!({"sum": null, "quantileValues": [{"quantile": 0.5, "value": null}]});
    let points = [point(5, fields)];
    let summary = of_metrics(json!([metric("summary", 0, &points)])).samples;
    assert_eq!(summary, ["m_sum{} NaN @5", "m_count{} 0 @5", r#"m{quantile="0.5"} NaN @5"#]);
    let native = of_metrics(json!([metric("exponentialHistogram", 2, &points)])).samples;
    assert!(native[0].contains("sum NaN"), "{native:?}");
}

#[test]
fn escapes_become_characters() {
    let fields =
        r#""attributes":[{"value":{"stringValue":"\ud83d\ude00\/\u00e4\ud83d\u0041"},"key":"k"}]"#;
    assert_eq!(of_point(fields), Ok(vec!["m{k=\"😀/ä\u{fffd}A\"} 0 @5".to_owned()]));
}

#[test]
fn names_of_enums_and_a_byte_order_mark_are_taken() {
    let body = r#"{"resource_metrics": [{"scope_metrics": [{"metrics": [{"sum": {
        "data_points": [{"time_unix_nano": "5000000", "as_int": "1"}], "is_monotonic": true,
        "aggregation_temporality": "AGGREGATION_TEMPORALITY_DELTA"}, "name": "m"}]}]}]}"#;
    let found = decode(format!("\u{feff}{body}\r\n").as_bytes(), JSON, &Settings::default());
    assert_eq!(found.unwrap().samples, [r#"m_total{__temporality__="delta"} 1 @5"#]);
}

#[test]
fn an_error_says_what_was_expected_and_where() {
    let deep = format!(r#""new": {}"#, "[".repeat(1_000_000));
    let values = r#"{"arrayValue":{"values":["#.repeat(100_000);
    let deep_value = format!(r#""attributes":[{{"value":{values}"#);
    for (fields, part) in [
        (r#""asInt": 1.5"#, "an integer of 64 bits near byte 129, in or after the field asInt"),
        (r#""asInt": "9223372036854775808""#, "an integer of 64 bits"),
        (r#""timeUnixNano": -1"#, "not negative"),
        (r#""asDouble": "1,5""#, "a number"),
        (r#""attributes": {}"#, "an array"),
        (r#""attributes": [{"key": 1}]"#, "a string"),
        (r#""attributes": [{"key": "\x"}]"#, "a valid escape"),
        (r#""exemplars": [{"traceId": "xy"}]"#, "an id in hex"),
        (r#""asInt": 1 "flags": 0"#, "`,` or `}`"),
        (&deep, "at most 100 levels"),
        (&deep_value, "at most 100 levels"),
    ] {
        let error = of_point(fields).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
    for (body, part) in [("", "an object"), ("{}{}", "the end of the body"), ("{\"a", "the end")] {
        let error = decode(body.as_bytes(), JSON, &Settings::default()).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}
