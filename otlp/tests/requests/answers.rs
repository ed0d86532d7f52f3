//! Other libraries can read the answers.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceResponse;
use otlp::Encoding;
use prost::Message;
use serde_json::{Value, json};

const TEXT: &str = "one \"line\"\nand größer";

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

#[test]
fn answers_in_protobuf() {
    let body = Encoding::Protobuf.partial_success(300, TEXT);
    let partial = ExportMetricsServiceResponse::decode(&body[..]).unwrap().partial_success.unwrap();
    assert_eq!((partial.rejected_data_points, partial.error_message.as_str()), (300, TEXT));
    let status = Status::decode(&Encoding::Protobuf.status(503, TEXT)[..]).unwrap();
    assert_eq!(status, Status { code: 14, message: TEXT.to_owned() });
}

#[test]
fn answers_in_json() {
    let partial = json!({"partialSuccess": {"rejectedDataPoints": "3", "errorMessage": TEXT}});
    for (body, expected) in [
        (Encoding::Json.success(), json!({})),
        (Encoding::Json.partial_success(3, TEXT), partial),
        (Encoding::Json.status(400, TEXT), json!({"code": 3, "message": TEXT})),
    ] {
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), expected);
    }
}

#[test]
fn a_content_type_may_have_parameters() {
    assert_eq!(Encoding::of("Application/JSON; charset=utf-8"), Some(Encoding::Json));
    assert_eq!(Encoding::of("application/x-protobuf"), Some(Encoding::Protobuf));
    assert_eq!(Encoding::of("application/grpc"), None);
}
