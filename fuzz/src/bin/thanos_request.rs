//! The body of a call of Thanos' StoreAPI. Each input is tried as a body, and as a message.

#![no_main]

use std::io::Write;

use prost::Message;
use proto::read_request::{FIELDS_MAX, GRPC_PREFIX_BYTES, plain_grpc_body, thanos_matchers};
use proto::thanos::{
    ExemplarsRequest, LabelMatcher, LabelNamesRequest, LabelValuesRequest, MetricMetadataRequest,
    SeriesRequest, TsdbStatisticsRequest,
};

fn seeds() -> [Vec<u8>; 2] {
    let matchers = [(0, "up"), (2, "a|b.*")].map(|(r#type, value)| LabelMatcher {
        r#type,
        name: "job".into(),
        value: value.into(),
    });
    let request = SeriesRequest { matchers: matchers.into(), ..SeriesRequest::default() };
    let message = request.encode_to_vec();
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(&message).expect("a vector takes all bytes");
    [body(1, &encoder.into_inner().expect("a vector takes all bytes")), message]
}

fn body(compression: u8, message: &[u8]) -> Vec<u8> {
    [&[compression], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(seeds()), |bytes: &[u8]| {
    for body in [bytes.to_vec(), body(0, bytes)] {
        let Ok(plain) = plain_grpc_body(body.into()) else { continue };
        let message = &plain[GRPC_PREFIX_BYTES..];
        let _ = MetricMetadataRequest::decode(message);
        let _ = ExemplarsRequest::decode(message);
        let of_calls = [
            SeriesRequest::decode(message).map(|request| request.matchers),
            LabelNamesRequest::decode(message).map(|request| request.matchers),
            LabelValuesRequest::decode(message).map(|request| request.matchers),
            TsdbStatisticsRequest::decode(message).map(|request| request.matchers),
        ];
        for sent in of_calls.into_iter().flatten() {
            assert!(sent.len() <= FIELDS_MAX);
            assert!(thanos_matchers(&sent).map_or(true, |all| all.len() == sent.len()));
        }
    }
});
