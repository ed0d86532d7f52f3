//! The bodies of answers, in the encoding of the request.

use proto::wire::{put_bytes_field, put_varint_field};

use crate::Encoding;
use crate::value::put_json_string;

impl Encoding {
    pub fn of(content_type: &str) -> Option<Encoding> {
        let media_type = content_type.split(';').next()?.trim();
        [Encoding::Protobuf, Encoding::Json]
            .into_iter()
            .find(|encoding| media_type.eq_ignore_ascii_case(encoding.content_type()))
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Encoding::Protobuf => "application/x-protobuf",
            Encoding::Json => "application/json",
        }
    }

    /// An `ExportMetricsServiceResponse` of a request that was stored whole.
    pub fn success(self) -> Vec<u8> {
        match self {
            Encoding::Protobuf => Vec::new(),
            Encoding::Json => b"{}".to_vec(),
        }
    }

    /// An `ExportMetricsServiceResponse` with `partial_success`. Without rejected points it is a
    /// warning.
    pub fn partial_success(self, rejected_points: u64, message: &str) -> Vec<u8> {
        match self {
            Encoding::Protobuf => {
                let mut response = Vec::new();
                put_bytes_field(&mut response, 1, &number_and_text(rejected_points, message));
                response
            }
            Encoding::Json => {
                let start = format!(
                    r#"{{"partialSuccess":{{"rejectedDataPoints":"{rejected_points}","errorMessage":"#
                );
                json_around(start, message, "}}")
            }
        }
    }

    pub fn status(self, http_status: u16, message: &str) -> Vec<u8> {
        let code = rpc_code(http_status);
        match self {
            Encoding::Protobuf => number_and_text(code, message),
            Encoding::Json => json_around(format!(r#"{{"code":{code},"message":"#), message, "}"),
        }
    }
}

fn rpc_code(http_status: u16) -> u64 {
    const INVALID_ARGUMENT: u64 = 3;
    const PERMISSION_DENIED: u64 = 7;
    const UNAVAILABLE: u64 = 14;
    const UNAUTHENTICATED: u64 = 16;
    match http_status {
        401 => UNAUTHENTICATED,
        403 => PERMISSION_DENIED,
        500.. => UNAVAILABLE,
        _ => INVALID_ARGUMENT,
    }
}

/// Both a status and a partial success have a number in field 1 and a text in field 2.
fn number_and_text(number: u64, text: &str) -> Vec<u8> {
    let mut message = Vec::new();
    put_varint_field(&mut message, 1, number);
    put_bytes_field(&mut message, 2, text.as_bytes());
    message
}

fn json_around(start: String, text: &str, end: &str) -> Vec<u8> {
    let mut json = start.into_bytes();
    put_json_string(&mut json, text);
    json.extend_from_slice(end.as_bytes());
    json
}
