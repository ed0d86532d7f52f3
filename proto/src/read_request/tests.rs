//! Requests as clients send them, damaged ones, and bombs.

use std::io::Write;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::remote_read::{LabelMatcher, ReadHints};
use crate::thanos::SeriesRequest;

/// Type, name and value of a matcher.
type Sent = (i32, String, String);

fn query(sent: &[Sent]) -> Query {
    let matchers = sent.iter().cloned();
    let matchers = matchers.map(|(r#type, name, value)| LabelMatcher { r#type, name, value });
    Query { matchers: matchers.collect(), ..Query::default() }
}

fn up() -> Query {
    query(&[(0, "__name__".to_owned(), "up".to_owned())])
}

fn read_message(queries: &[Query], accepted_response_types: Vec<i32>) -> Vec<u8> {
    let queries = queries.iter().map(|query| query.encode_to_vec().into()).collect();
    ReadRequest { queries, accepted_response_types }.encode_to_vec()
}

fn read(message: &[u8]) -> Result<RemoteRead, RequestError> {
    decode_remote_read(&snap::raw::Encoder::new().compress_vec(message).unwrap())
}

fn series_message(sent: &[Sent]) -> Vec<u8> {
    let matchers = sent.iter().cloned();
    let matchers =
        matchers.map(|(r#type, name, value)| thanos::LabelMatcher { r#type, name, value });
    SeriesRequest { matchers: matchers.collect(), ..SeriesRequest::default() }.encode_to_vec()
}

fn grpc_body(message: &[u8], is_compressed: bool) -> Bytes {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(message).unwrap();
    let compressed = encoder.into_inner().unwrap();
    let message = if is_compressed { &compressed } else { message };
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[u8::from(is_compressed)], &length[..], message].concat().into()
}

fn call(body: Bytes) -> Result<Vec<Matcher>, RequestError> {
    let plain = plain_grpc_body(body)?;
    thanos_matchers(&SeriesRequest::decode(&plain[GRPC_PREFIX_BYTES..])?.matchers)
}

fn as_sent(matchers: &[Matcher]) -> Vec<Sent> {
    let mut sent = Vec::new();
    for matcher in matchers {
        let number = (0..4).find(|number| op_of(*number).unwrap() == matcher.op()).unwrap();
        sent.push((number, matcher.name().to_owned(), matcher.value().to_owned()));
    }
    sent
}

#[test]
fn the_first_known_response_type_counts() {
    for (accepted, chosen) in [
        (vec![], Some(ResponseType::Samples)),
        (vec![1, 0], Some(ResponseType::StreamedXorChunks)),
        (vec![7, 0, 1], Some(ResponseType::Samples)),
        (vec![7], None),
    ] {
        let found = read(&read_message(&[up()], accepted));
        assert_eq!(found.ok().map(|read| read.response_type), chosen);
    }
}

#[test]
fn hints_narrow_the_time_if_they_have_one() {
    for (start_ms, end_ms, expected) in [(0, 0, (10, 90)), (20, 30, (20, 30)), (1, 99, (10, 90))] {
        let hints = Some(ReadHints { func: "rate".to_owned(), start_ms, end_ms });
        let query = Query { start_timestamp_ms: 10, end_timestamp_ms: 90, hints, ..up() };
        let found = read(&read_message(&[query], vec![])).unwrap().queries.remove(0);
        assert_eq!((found.start_ms, found.end_ms), expected);
    }
}

#[test]
fn a_refused_remote_read_is_told_the_cause() {
    let many = vec![(0, String::new(), String::new()); FIELDS_MAX + 1];
    for (queries, cause) in [
        (vec![up(); QUERIES_MAX + 1], "129 queries"),
        (vec![Query::default(); 100_000], "more than 1024"),
        (vec![query(&many)], "more than 1024"),
        (vec![query(&[])], "at least one matcher"),
        (vec![query(&[(4, "a".to_owned(), "b".to_owned())])], "type 4"),
        (vec![query(&[(2, "a".to_owned(), "(".to_owned())])], "("),
    ] {
        let error = read(&read_message(&queries, vec![])).unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn bombs_are_refused() {
    // A block of snappy begins with its length: here 4 GiB.
    let announced = decode_remote_read(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
    assert!(matches!(announced, Err(RequestError::TooLarge)));
    let zeros = vec![0; REQUEST_BYTES_MAX + 1];
    assert!(matches!(read(&zeros), Err(RequestError::TooLarge)));
    for is_compressed in [false, true] {
        assert!(matches!(call(grpc_body(&zeros, is_compressed)), Err(RequestError::TooLarge)));
    }
    let empty_matchers = [0x1a, 0].repeat(100_000);
    assert!(matches!(call(grpc_body(&empty_matchers, true)), Err(RequestError::TooManyFields)));
    let nested_groups = [0x7b].repeat(100_000);
    assert!(matches!(call(grpc_body(&nested_groups, true)), Err(RequestError::Protobuf(_))));
}

#[test]
fn a_call_has_exactly_one_message() {
    let one = grpc_body(&[8, 1], false);
    for body in [&[][..], &one[..6], &one.repeat(2), &[2, 0, 0, 0, 0]] {
        let found = plain_grpc_body(Bytes::copy_from_slice(body));
        assert!(matches!(found, Err(RequestError::Framing)), "{body:?}");
    }
}

fn matchers() -> impl Strategy<Value = Vec<Sent>> {
    prop::collection::vec((0..4, "[a-zé._]{1,8}", "[a-zé.|]{0,8}"), 1..6)
}

/// Overwrites some bytes.
fn damaged(mut bytes: Vec<u8>, changes: &[(usize, u8)]) -> Vec<u8> {
    let length = bytes.len();
    changes.iter().for_each(|(at, byte)| bytes[at % length] = *byte);
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_remote_read_arrives_as_it_was_sent(sent in matchers(), start_ms: i64, end_ms: i64) {
        let query =
            Query { start_timestamp_ms: start_ms, end_timestamp_ms: end_ms, ..query(&sent) };
        let found = read(&read_message(&[up(), query], vec![])).unwrap().queries.remove(1);
        prop_assert_eq!((found.start_ms, found.end_ms), (start_ms, end_ms));
        prop_assert_eq!(as_sent(&found.matchers), sent);
    }

    #[test]
    fn a_call_arrives_as_it_was_sent(sent in matchers(), is_compressed: bool) {
        let found = call(grpc_body(&series_message(&sent), is_compressed)).unwrap();
        prop_assert_eq!(as_sent(&found), sent);
    }

    #[test]
    fn no_damaged_remote_read_selects_all_series(
        sent in matchers(),
        changes in prop::collection::vec(any::<(usize, u8)>(), 1..4),
    ) {
        let message = read_message(&[query(&sent)], vec![1]);
        let compressed = snap::raw::Encoder::new().compress_vec(&message).unwrap();
        let inside = read(&damaged(message, &changes));
        let outside = decode_remote_read(&damaged(compressed, &changes));
        for query in [inside, outside].into_iter().flatten().flat_map(|read| read.queries) {
            prop_assert!(!query.matchers.is_empty());
        }
    }

    #[test]
    fn a_damaged_call_is_refused_or_has_a_true_prefix(
        sent in matchers(),
        is_compressed: bool,
        changes in prop::collection::vec(any::<(usize, u8)>(), 1..4),
    ) {
        let body = damaged(grpc_body(&series_message(&sent), is_compressed).into(), &changes);
        if let Ok(plain) = plain_grpc_body(body.into()) {
            prop_assert_eq!(&grpc_body(&plain[GRPC_PREFIX_BYTES..], false), &plain);
            prop_assert!(call(plain).map_or(0, |matchers| matchers.len()) <= FIELDS_MAX);
        }
    }
}
