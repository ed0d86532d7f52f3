//! Random requests, encoded by the crate `opentelemetry-proto`, against a plain model; and the same
//! requests with damage.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Request;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::*;
use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::*;
use opentelemetry_proto::tonic::resource::v1::Resource;
use otlp::{Format, Promotion, Settings};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use prost::Message;
use proto::Labels;

use crate::recorder::{JSON, PROTOBUF, decode, gzip};

fn value() -> impl Strategy<Value = AnyValue> {
    let plain = prop_oneof![
        "[a-cä\"\n😀]{0,3}|x{130}".prop_map(Value::StringValue),
        any::<bool>().prop_map(Value::BoolValue),
        any::<i64>().prop_map(Value::IntValue),
        (-1e30..1e30).prop_map(Value::DoubleValue),
        vec(any::<u8>(), 0..4).prop_map(Value::BytesValue),
    ];
    plain.prop_map(some).prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3)
                .prop_map(|values| some(Value::ArrayValue(ArrayValue { values }))),
            attributes(inner).prop_map(|values| some(Value::KvlistValue(KeyValueList { values }))),
        ]
    })
}

fn some(value: Value) -> AnyValue {
    AnyValue { value: Some(value) }
}

fn attributes(value: impl Strategy<Value = AnyValue>) -> impl Strategy<Value = Vec<KeyValue>> {
    let key = "[Aamz]([._][ab])?|le|quantile|job|service\\.name|service\\.instance\\.id";
    let pair = (key, value).prop_map(|(key, value)| KeyValue {
        key,
        value: Some(value),
        ..KeyValue::default()
    });
    vec(pair, 0..5)
}

fn texts() -> impl Strategy<Value = Vec<KeyValue>> {
    attributes("[xy]?".prop_map(|text| some(Value::StringValue(text))))
}

prop_compose! {
    fn exemplar()(filtered_attributes in attributes(value()), ids: [u8; 24], number in -9.0..9.0)
    -> Exemplar {
        Exemplar {
            filtered_attributes,
            time_unix_nano: 1 << 30,
            span_id: ids[..8].to_vec(),
            trace_id: ids[8..].to_vec(),
            value: Some(exemplar::Value::AsDouble(number)),
        }
    }
}

prop_compose! {
    /// One point of any kind.
    fn data()(
        kind in 0..5,
        aggregation_temporality in 1..3,
        attributes in attributes(value()),
        exemplars in vec(exemplar(), 0..2),
        time_unix_nano in 1u64 << 20..1 << 21,
        bucket_counts in vec(0u64..300, 1..5),
        sum in -1e9..1e9,
        scale in -5..12,
        offset in -9..9,
    ) -> Data {
        let count = bucket_counts.iter().sum();
        let explicit_bounds: Vec<f64> = (1..bucket_counts.len()).map(|n| n as f64 / 3.0).collect();
        let value = Some(match offset % 2 {
            0 => number_data_point::Value::AsDouble(sum),
            _ => number_data_point::Value::AsInt(sum as i64),
        });
        let number = NumberDataPoint {
            attributes: attributes.clone(), exemplars: exemplars.clone(), time_unix_nano, value,
            ..Default::default()
        };
        match kind {
            0 => Data::Gauge(Gauge { data_points: vec![number] }),
            1 => Data::Sum(Sum {
                data_points: vec![number], aggregation_temporality, is_monotonic: true,
            }),
            2 => {
                let point = HistogramDataPoint {
                    attributes, exemplars, time_unix_nano, count, sum: Some(sum), bucket_counts,
                    explicit_bounds, ..Default::default()
                };
                Data::Histogram(Histogram { data_points: vec![point], aggregation_temporality })
            }
            3 => {
                let data_points = vec![ExponentialHistogramDataPoint {
                    attributes, exemplars, time_unix_nano, count, sum: Some(sum), scale,
                    positive: Some(Buckets { offset, bucket_counts }), ..Default::default()
                }];
                Data::ExponentialHistogram(ExponentialHistogram {
                    data_points, aggregation_temporality,
                })
            }
            _ => {
                let quantile_values = explicit_bounds.iter()
                    .map(|q| summary_data_point::ValueAtQuantile { quantile: *q, value: sum })
                    .collect();
                let data_points = vec![SummaryDataPoint {
                    attributes, time_unix_nano, count, sum, quantile_values, ..Default::default()
                }];
                Data::Summary(Summary { data_points })
            }
        }
    }
}

prop_compose! {
    fn metric()(name in "[ab.]{1,3}", unit in "|1|s|By/s|\\{a\\}", data in data()) -> Metric {
        Metric { name, unit, data: Some(data), ..Metric::default() }
    }
}

prop_compose! {
    fn request()(
        of_resource in attributes(value()), of_scope in texts(), metrics in vec(metric(), 0..4),
    ) -> Request {
        let scope = InstrumentationScope {
            name: "s".to_owned(), attributes: of_scope, ..Default::default()
        };
        request_of(of_resource, Some(scope), metrics)
    }
}

fn request_of(
    attributes: Vec<KeyValue>,
    scope: Option<InstrumentationScope>,
    metrics: Vec<Metric>,
) -> Request {
    let resource = Some(Resource { attributes, ..Resource::default() });
    let scope_metrics = vec![ScopeMetrics { scope, metrics, schema_url: "u".to_owned() }];
    let resource_metrics = ResourceMetrics { resource, scope_metrics, ..Default::default() };
    Request { resource_metrics: vec![resource_metrics] }
}

prop_compose! {
    fn settings()(strategy in select(&otlp::Strategy::ALL[..]), are_on: [bool; 3]) -> Settings {
        Settings {
            strategy,
            promotion: if are_on[0] { all() } else { Settings::default().promotion },
            convert_histograms_to_nhcb: are_on[1],
            promote_scope_metadata: are_on[2],
            ..Settings::default()
        }
    }
}

fn all() -> Promotion {
    Promotion::AllBut([].into())
}

fn pairs(attributes: &[KeyValue]) -> Vec<(&str, &str)> {
    let pairs = attributes.iter().map(|pair| match &pair.value {
        Some(AnyValue { value: Some(Value::StringValue(text)) }) => (&*pair.key, text.as_str()),
        _ => panic!("the model knows only texts"),
    });
    pairs.collect()
}

/// The labels of a point's `+Inf` bucket, with all resource attributes promoted.
fn model(resource: &[KeyValue], point: &[KeyValue]) -> Labels {
    let mut labels: BTreeMap<String, String> = BTreeMap::new();
    let mut own = pairs(point);
    own.sort_by_key(|(key, _)| *key);
    for (key, value) in own {
        let joined = labels.entry(key.replace('.', "_")).or_default();
        joined.extend([if joined.is_empty() { "" } else { ";" }, value]);
    }
    labels.retain(|_, value| !value.is_empty());
    let resource = pairs(resource);
    for (key, value) in resource.iter().rev().filter(|(_, value)| !value.is_empty()) {
        labels.entry(key.replace('.', "_")).or_insert((*value).to_owned());
    }
    for (key, label) in [("service.name", "job"), ("service.instance.id", "instance")] {
        let first = resource.iter().find(|pair| pair.0 == key).filter(|pair| !pair.1.is_empty());
        labels.extend(first.map(|(_, value)| (label.to_owned(), (*value).to_owned())));
    }
    labels.insert("__name__".to_owned(), "m_bucket".to_owned());
    labels.insert("le".to_owned(), "+Inf".to_owned());
    Labels::from_pairs(labels).expect("the names differ")
}

fn damaged(mut body: Vec<u8>, changes: &[(Index, u8)]) -> Vec<u8> {
    for (place, byte) in changes {
        *place.get_mut(&mut body) = *byte;
    }
    body
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn labels_are_those_of_the_model(resource in texts(), points in vec(texts(), 1..4)) {
        // Each twice: the second one reuses the names of the first.
        let points: Vec<_> = points.iter().flat_map(|point| [point, point]).collect();
        let data_points = points.iter().map(|attributes| HistogramDataPoint {
            attributes: attributes.to_vec(), time_unix_nano: 5_000_000, ..Default::default()
        });
        let data_points = data_points.collect();
        let histogram = Histogram { data_points, aggregation_temporality: 2 };
        let data = Some(Data::Histogram(histogram));
        let metrics = vec![Metric { name: "m".to_owned(), data, ..Metric::default() }];
        let body = request_of(resource.clone(), None, metrics).encode_to_vec();
        let settings = Settings { promotion: all(), ..Settings::default() };
        let mut found = decode(&body, PROTOBUF, &settings).unwrap().samples;
        found.retain(|sample| sample.starts_with("m_bucket"));
        let expected = points.iter().map(|point| format!("{} 0 @5", model(&resource, point)));
        prop_assert_eq!(found, expected.collect::<Vec<_>>());
    }

    #[test]
    fn all_formats_give_the_same(request in request(), settings in settings()) {
        let protobuf = request.encode_to_vec();
        let expected = Ok(decode(&protobuf, PROTOBUF, &settings).unwrap());
        let json = serde_json::to_vec_pretty(&request).unwrap();
        prop_assert_eq!(&decode(&json, JSON, &settings), &expected);
        let (first, second) = protobuf.split_at(protobuf.len() / 2);
        let members = [gzip(first), gzip(second)].concat();
        let format = Format { is_gzip: true, ..PROTOBUF };
        prop_assert_eq!(&decode(&members, format, &settings), &expected);
    }

    /// The recorder also checks that all labels are canonical.
    #[test]
    fn damaged_protobuf_is_read_if_the_library_reads_it(
        request in request(), settings in settings(), changes in vec(any::<(Index, u8)>(), 1..3),
    ) {
        let body = damaged(request.encode_to_vec(), &changes);
        let found = decode(&body, PROTOBUF, &settings);
        // The library also skips groups, which protobuf 3 does not have.
        let may_have_group = changes.iter().any(|(_, byte)| byte & 7 == 3);
        prop_assert!(found.is_ok() || may_have_group || Request::decode(&body[..]).is_err());
    }

    #[test]
    fn damaged_json_is_read_or_called_bad_json(
        request in request(), settings in settings(),
        changes in vec((any::<Index>(), select(&b"{}[]\",:\\u0-e \xff"[..])), 1..3),
    ) {
        let body = damaged(serde_json::to_vec(&request).unwrap(), &changes);
        if let Err(error) = decode(&body, JSON, &settings) {
            prop_assert!(error.contains("not OTLP in JSON"), "{}", error);
        }
    }
}
