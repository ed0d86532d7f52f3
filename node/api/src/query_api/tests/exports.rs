//! Remote read and `/federate`.

use bytes::Bytes;
use prost::Message;
use proto::STALE_NAN_BITS;
use proto::remote_read::{ChunkedReadResponse, LabelMatcher, Query, ReadRequest, ReadResponse};
use proto::varint::take_uvarint;

use super::*;

const SAMPLES: i32 = 0;
const CHUNKS: i32 = 1;

/// A request with one query for each of these jobs.
fn read_body(jobs: &[&str], response_type: i32) -> Vec<u8> {
    let queries = jobs.iter().map(|job| {
        let matcher = LabelMatcher { r#type: 0, name: "job".to_owned(), value: (*job).to_owned() };
        let query = Query { end_timestamp_ms: 60_000, matchers: vec![matcher], ..Query::default() };
        query.encode_to_vec().into()
    });
    let request =
        ReadRequest { queries: queries.collect(), accepted_response_types: vec![response_type] };
    snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).unwrap()
}

async fn post(parts: QueryParts, uri: &str, body: Vec<u8>) -> (u16, Bytes) {
    let api = web::Data::new(QueryApi::new(parts));
    let app = test::init_service(App::new().app_data(api).configure(configure)).await;
    let request = test::TestRequest::post().uri(uri).set_payload(body);
    let response = test::call_service(&app, as_caller(request, Caller::anyone())).await;
    (response.status().as_u16(), test::read_body(response).await)
}

#[actix_web::test]
async fn each_query_of_a_remote_read_has_its_own_result() {
    let jobs = ["x", "none", "only_b"];
    let (_, body) = post(parts(three(&[1, 2])), "/api/v1/read", read_body(&jobs, SAMPLES)).await;
    let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    let results = ReadResponse::decode(&body[..]).unwrap().results;
    assert_eq!(Vec::from_iter(results.iter().map(|result| result.timeseries.len())), [2, 0, 1]);
    let series = &results[2].timeseries[0];
    assert_eq!(Vec::from_iter(series.labels.iter().map(|l| &l.value)), ["up", "only_b", "b"]);
    assert_eq!(Vec::from_iter(series.samples.iter().map(|s| s.timestamp)), [50_000]);

    let (_, body) = post(parts(three(&[1, 2])), "/api/v1/read", read_body(&jobs, CHUNKS)).await;
    let mut rest = &body[..];
    let mut frames = Vec::new();
    while let Some(length) = take_uvarint(&mut rest) {
        let (checksum, message) = rest.split_off(..4 + length as usize).unwrap().split_at(4);
        assert_eq!(checksum, crc32c::crc32c(message).to_be_bytes());
        let frame = ChunkedReadResponse::decode(message).unwrap();
        frames.push((frame.query_index, frame.chunked_series.len()));
    }
    assert_eq!(frames, [(0, 1), (0, 1), (2, 1)]);
}

#[actix_web::test]
async fn an_incomplete_answer_is_an_error_whatever_the_request_says() {
    let uri = "/api/v1/read?partial_response=true";
    let (status, body) = post(parts(three(&[1])), uri, read_body(&["x"], CHUNKS)).await;
    assert!(status == 503 && body.starts_with(b"the answer may be incomplete"), "{body:?}");
    let uri = "/federate?match[]=up&partial_response=true";
    let (status, body) = get_as(parts(three(&[1])), uri, None).await;
    assert!(status == 503 && body.starts_with("the answer may be incomplete"), "{body}");
}

#[actix_web::test]
async fn a_refused_remote_read_is_told_the_cause() {
    for (parameters, body, status, cause) in [
        ("", b"query=up".to_vec(), 400, "not valid snappy"),
        ("", vec![0xff, 0xff, 0xff, 0xff, 0x0f], 413, "1048576 bytes"),
        ("", vec![0; (1 << 20) + 1], 413, "1048576 bytes"),
        ("?tenant_label=false", read_body(&["x"], SAMPLES), 400, "needs one tenant"),
        ("?tenant=a&tenant=b", read_body(&["x"], SAMPLES), 400, "give it once"),
    ] {
        let found = post(parts(three(&[1, 2])), &format!("/api/v1/read{parameters}"), body).await;
        let text = String::from_utf8_lossy(&found.1);
        assert!(found.0 == status && text.contains(cause), "{cause}: {found:?}");
    }
}

#[actix_web::test]
async fn samples_that_outgrow_the_budget_are_refused_and_their_chunks_are_not() {
    let mut replica = FakeReplica::default();
    let samples = Vec::from_iter((0..20_000).map(|ms| (ms, 1.0)));
    replica.add("a", &[("job", "x")], &samples);
    for (response_type, status) in [(SAMPLES, 422), (CHUNKS, 200)] {
        let parts = parts_within(100_000, sources(1, 1, vec![(1, replica.clone())]));
        assert_eq!(post(parts, "/api/v1/read", read_body(&["x"], response_type)).await.0, status);
    }
}

#[actix_web::test]
async fn federation_shows_the_latest_samples_that_a_scrape_can_carry() {
    let mut replica = FakeReplica::default();
    let stale = f64::from_bits(STALE_NAN_BITS);
    replica.add("a", &[("__name__", "up"), ("instance", "i")], &[(1, 0.0), (2, 1e300)]);
    replica.add("a", &[("__name__", "a.b"), ("c.d", "\"\n\\"), ("c_d", "e")], &[(3, -0.5)]);
    replica.add("a", &[("__name__", "gone")], &[(1, 1.0), (2, stale)]);
    replica.add("a", &[("__name__", "delta"), ("__temporality__", "delta")], &[(1, 1.0)]);
    replica.add("a", &[("__name__", "future")], &[(70_000, 1.0)]);
    replica.add("b", &[("__name__", "up")], &[(1, 1.0)]);
    let uri = "/federate?match[]=up&match[]=%7B__name__%3D~%22.%2B%22%7D&tenant=a&tenant_label=0";
    let up = "# TYPE up untyped\nup{instance=\"i\"} 1e300 2\n";
    for (accept, first) in [
        ("*/*", [r"# TYPE a_b untyped", r#"a_b{c_d="\"\n\\;e",instance=""} -0.5 3"#]),
        (
            "text/plain;version=1.0.0;escaping=allow-utf-8",
            [r#"# TYPE "a.b" untyped"#, r#"{"a.b","c.d"="\"\n\\",c_d="e",instance=""} -0.5 3"#],
        ),
    ] {
        let request = test::TestRequest::get().uri(uri).insert_header(("Accept", accept));
        let (_, body) = call(parts(sources(1, 1, vec![(1, replica.clone())])), request).await;
        assert_eq!(body, format!("{}\n{up}", first.join("\n")));
    }
}
