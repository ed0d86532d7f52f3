//! OTLP in JSON.

#![no_main]

const ATTRIBUTES: &str = r#""attributes":[{"key":"service.name","value":{"stringValue":"\u00e4\n"}},
{"key":"k","value":{"kvlistValue":{"values":[{"key":"b","value":{"bytesValue":"AQ=="}}]}}},
{"key":"_1","value":{"arrayValue":{"values":[{"intValue":"-1"},{"doubleValue":1e9},{"boolValue":true}]}}}]"#;
const POINT: &str = r#""startTimeUnixNano":"1000000","timeUnixNano":9000000,"flags":0,"exemplars":
[{"timeUnixNano":"5000000","asDouble":"NaN","spanId":"0102030405060708","filteredAttributes":[]}]"#;
/// Each kind of metric with the fields of its point.
const KINDS: [(&str, &str); 5] = [
    ("gauge", r#""asDouble":0.5"#),
    ("sum", r#""asInt":"3""#),
    ("histogram", r#""count":"3","sum":2,"bucketCounts":["1",2],"explicitBounds":[0.5]"#),
    ("summary", r#""count":3,"sum":2,"quantileValues":[{"quantile":0.5,"value":1}]"#),
    (
        "exponentialHistogram",
        r#""count":4,"scale":9,"zeroCount":1,"positive":{"offset":-2,"bucketCounts":[1,0,2]}"#,
    ),
];

fn seeds() -> Vec<String> {
    let mut seeds = Vec::new();
    for (kind, fields) in KINDS {
        for temporality in [1, 2] {
            seeds.push(format!(
                r#"@{{"resourceMetrics":[{{"resource":{{{ATTRIBUTES}}},"scopeMetrics":[{{"scope":
{{"name":"s"}},"metrics":[{{"name":"a.b","unit":"By/s","{kind}":{{"isMonotonic":true,
"aggregationTemporality":{temporality},"dataPoints":[{{{POINT},{fields},{ATTRIBUTES}}}]}}}}]}}]}}]}}"#
            ));
        }
    }
    seeds
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(seeds()), |bytes: &[u8]| {
    fuzz::check_otlp(bytes, otlp::Encoding::Json);
});
