//! The body of a remote read. Each input is tried as it is, and as the content before compression.

#![no_main]

use prost::Message;
use proto::read_request::{QUERIES_MAX, decode_remote_read};
use proto::remote_read::{LabelMatcher, Query, ReadHints, ReadRequest};

fn seeds() -> [Vec<u8>; 2] {
    let matchers = [(0, "up"), (2, "a|b.*")].map(|(r#type, value)| LabelMatcher {
        r#type,
        name: "job".into(),
        value: value.into(),
    });
    let query = Query {
        start_timestamp_ms: 1,
        end_timestamp_ms: 9,
        matchers: matchers.into(),
        hints: Some(ReadHints { func: "rate".into(), start_ms: 2, end_ms: 8 }),
    };
    let queries = vec![query.encode_to_vec().into()];
    let message = ReadRequest { queries, accepted_response_types: vec![1, 0] }.encode_to_vec();
    [compressed(&message), message]
}

fn compressed(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).expect("an input is short")
}

libfuzzer_sys::fuzz_target!(init: fuzz::seed(seeds()), |bytes: &[u8]| {
    for read in [bytes, &compressed(bytes)].into_iter().flat_map(decode_remote_read) {
        assert!(read.queries.len() <= QUERIES_MAX);
        assert!(read.queries.iter().all(|query| !query.matchers.is_empty()));
    }
});
