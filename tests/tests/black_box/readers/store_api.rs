//! The calls of Thanos Query give PromQL's answers.

use std::io::{Read, Write};
use std::net::TcpStream;

use futures::TryStreamExt;
use prost::Message;
use proto::thanos::info::info_client::InfoClient;
use proto::thanos::info::{InfoRequest, InfoResponse};
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{
    Aggr, Label, LabelNamesRequest, LabelValuesRequest, PartialResponseStrategy, SeriesRequest,
    SeriesResponse, ZLabelSet,
};
use proto::wire::{Field, put_bytes_field, take_field};
use tests::clock::now_ms;
use tests::{Cluster, ClusterPlan, http, write};
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::client::{self, equal, request, series};
use super::{LIMIT, result_of, samples_of, send, start, start_with_thanos_bucket};

const REPLICA: &str = "prometheus_replica";
const DAY_MS: i64 = 86_400_000;

/// Two tenants, each with an HA pair whose first server has a gap. Returns the time after them.
fn write_pairs(cluster: &Cluster) -> i64 {
    let end_ms = now_ms();
    for (node, tenant) in cluster.nodes.iter().zip(["a", "b"]) {
        let mut written = Vec::new();
        for (server, job) in [(0, "x"), (1, "x"), (0, "y")] {
            let number = server.to_string();
            let labels = write::labels(&[("__name__", "m"), ("job", job), (REPLICA, &number)]);
            let scrapes = (0..300).filter(|scrape| server == 1 || !(100..150).contains(scrape));
            let samples = scrapes.map(|n| (end_ms - 400_000 + n * 1000 + server * 300, n as f64));
            written.push((labels, samples.collect()));
        }
        send(node, tenant, &written);
    }
    end_ms
}

#[tokio::test]
async fn one_node_answers_for_the_cluster_and_says_when_it_cannot() {
    let (mut cluster, address) = start(ClusterPlan::of(3).make());
    let mut silent = TcpStream::connect(address).expect("the port is open");
    let end_ms = write_pairs(&cluster);
    let channel = client::plain(address);
    for (dedup, hidden, count) in [("false", vec![], 6), ("true", vec![REPLICA.to_owned()], 4)] {
        let promql = result_of(cluster.nodes[1].at.http, "m[1h]", end_ms, &[("dedup", dedup)]);
        let asked = SeriesRequest { without_replica_labels: hidden, ..request("m") };
        let answer = series(&channel, asked).await.unwrap();
        assert_eq!((answer.series.len(), answer.warnings.len()), (count, 0));
        assert_eq!(answer.samples(0, end_ms), samples_of(&promql));
    }
    the_form_of_an_answer_follows_the_request(&channel).await;
    labels_are_those_of_the_series(&channel).await;
    snappy_is_taken_and_bad_requests_are_told_the_cause(&channel).await;
    let mut health = HealthClient::new(channel.clone());
    let mut watched = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(watched.try_next().await.unwrap().unwrap().status(), ServingStatus::Serving);

    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    let warnings = series(&channel, request("m")).await.unwrap().warnings;
    assert!(warnings[0].starts_with("the answer may be incomplete"), "{warnings:?}");
    let partial_response_strategy = PartialResponseStrategy::Abort.into();
    for strict in [
        SeriesRequest { partial_response_strategy, ..request("m") },
        SeriesRequest { partial_response_disabled: true, ..request("m") },
    ] {
        assert_eq!(series(&channel, strict).await.unwrap_err().code(), Code::Aborted);
    }
    let names = LabelNamesRequest { end: i64::MAX, ..LabelNamesRequest::default() };
    let names = StoreClient::new(channel.clone()).label_names(names).await.unwrap().into_inner();
    assert!(!names.warnings.is_empty());
    // Thanos would silently leave out a node that fails this call.
    let info = InfoClient::new(channel.clone()).info(InfoRequest {}).await.unwrap().into_inner();
    assert!(info.store.is_some_and(|store| store.supports_without_replica_labels));
    let metrics = http::get(cluster.nodes[0].at.http, "/metrics").unwrap().body;
    assert!(metrics.contains("{handler=\"thanos_series\",code=\"503\"} 2"), "{metrics}");
    assert!(metrics.contains("answers_total{handler=\"thanos_series\"} 1"), "{metrics}");

    silent.set_read_timeout(Some(LIMIT)).unwrap();
    silent.read_to_end(&mut Vec::new()).expect("the node closes a silent connection");
}

async fn the_form_of_an_answer_follows_the_request(channel: &Channel) {
    let asked = SeriesRequest { response_batch_size: 2, limit: 5, ..request("m") };
    let answer = series(channel, asked).await.expect("an answer");
    assert_eq!((answer.series.len(), answer.batches), (5, 3));
    let mut asked = SeriesRequest { skip_chunks: true, ..request("m") };
    asked.matchers.push(equal("tenant_id", "b"));
    let answer = series(channel, asked).await.expect("an answer");
    assert_eq!(answer.values_of("tenant_id"), "b b b");
    assert!(answer.series.iter().all(|series| series.chunks.is_empty()));
    let without_replica_labels = vec!["tenant_id".to_owned(), REPLICA.to_owned()];
    let answer = series(channel, SeriesRequest { without_replica_labels, ..request("m") }).await;
    assert!(answer.expect("an answer").series.iter().all(|series| series.labels.len() == 2));
}

async fn labels_are_those_of_the_series(channel: &Channel) {
    let mut store = StoreClient::new(channel.clone());
    let without_replica_labels = vec![REPLICA.to_owned()];
    let asked = LabelNamesRequest { end: i64::MAX, without_replica_labels, ..<_>::default() };
    let names = store.label_names(asked).await.expect("an answer").into_inner().names;
    assert_eq!(names, ["__name__", "job", "tenant_id"]);
    for (label, matchers, limit, expected) in [
        ("tenant_id", vec![], 0, "a b"),
        ("job", vec![], 1, "x"),
        (REPLICA, vec![equal("job", "y")], 0, "0"),
    ] {
        let label = label.to_owned();
        let asked = LabelValuesRequest { label, end: i64::MAX, matchers, limit, ..<_>::default() };
        assert_eq!(
            store.label_values(asked).await.expect("an answer").get_ref().values.join(" "),
            expected
        );
    }
}

/// The status in the head of the answer to this message; none if the call succeeds.
async fn status_of(channel: &Channel, encoding: &str, message: &[u8]) -> Option<tonic::Status> {
    let length = u32::try_from(message.len()).expect("a short message").to_be_bytes();
    let body = tonic::codegen::Bytes::from([&[1], &length[..], message].concat());
    let request = tonic::codegen::http::Request::post("/thanos.Store/Series")
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding)
        .body(tonic::body::Body::new(http_body_util::Full::new(body)));
    let response = tower::ServiceExt::oneshot(channel.clone(), request.expect("a valid request"))
        .await
        .expect("an answer");
    tonic::Status::from_header_map(response.headers())
}

fn snappy(message: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(message).expect("a vector grows");
    encoder.into_inner().expect("a vector grows")
}

async fn snappy_is_taken_and_bad_requests_are_told_the_cause(channel: &Channel) {
    let good = snappy(&request("m").encode_to_vec());
    assert!(status_of(channel, "snappy", &good).await.is_none());
    for (encoding, message, code, cause) in [
        ("gzip", good, Code::Unimplemented, "use snappy or none"),
        ("snappy", vec![1, 2, 3], Code::InvalidArgument, "not valid snappy"),
        ("snappy", snappy(&vec![0; 4 << 20]), Code::ResourceExhausted, "1048576 bytes"),
        ("snappy", snappy(&[8, 1]), Code::InvalidArgument, "at least one matcher"),
    ] {
        let status = status_of(channel, encoding, &message).await.expect("a refusal");
        assert!(status.code() == code && status.message().contains(cause), "{status}");
    }
}

/// The only or first message of the response to a call, without generated types.
async fn first_message(channel: &Channel, path: &str, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("a short message").to_be_bytes();
    let body = tonic::codegen::Bytes::from([&[0], &length[..], message].concat());
    let request = tonic::codegen::http::Request::post(path)
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(http_body_util::Full::new(body)));
    let response = tower::ServiceExt::oneshot(channel.clone(), request.expect("a valid request"));
    let body = response.await.expect("a response").into_body();
    let body = http_body_util::BodyExt::collect(body).await.expect("a whole body");
    assert_eq!(body.trailers().expect("a status")["grpc-status"], "0");
    let frames = body.to_bytes();
    let length = u32::from_be_bytes(frames[1..5].try_into().expect("four bytes"));
    frames[5..][..length as usize].to_vec()
}

#[tokio::test]
async fn a_shard_of_a_query_gets_single_series_which_thanos_can_filter() {
    let (cluster, address) = start(ClusterPlan::of(1).make());
    write_pairs(&cluster);
    let channel = client::plain(address);
    let whole = SeriesRequest { response_batch_size: 64, ..request("m") }.encode_to_vec();
    let mut sharded = whole.clone();
    // `shard_info`: shard 0 of 3.
    put_bytes_field(&mut sharded, 13, &[0x10, 3]);
    for (message, is_batch) in [(whole, true), (sharded, false)] {
        let first = first_message(&channel, "/thanos.Store/Series", &message).await;
        let result = SeriesResponse::decode(&first[..]).unwrap().result.unwrap();
        assert_eq!(matches!(result, SeriesResult::Batch(_)), is_batch, "{result:?}");
    }
}

#[tokio::test]
async fn a_fixed_label_set_is_announced_for_a_second_layer_of_thanos_query() {
    let (cluster, address) = start(ClusterPlan::of(1).flag("--thanos.label=store=granary").make());
    let message = first_message(&client::plain(address), "/thanos.info.Info/Info", &[]).await;
    assert!(InfoResponse::decode(&message[..]).unwrap().store.is_some());
    let mut rest = &message[..];
    let label_sets =
        std::iter::from_fn(|| take_field(&mut rest)).filter(|(number, _)| *number == 1);
    let labels = vec![Label { name: "store".to_owned(), value: "granary".to_owned() }];
    let expected = ZLabelSet { labels }.encode_to_vec();
    assert_eq!(Vec::from_iter(label_sets), [(1, Field::Bytes(&expected))]);

    write_pairs(&cluster);
    for (value, count) in [("granary", 3), ("other", 0)] {
        let mut asked = request("m");
        asked.matchers.push(equal("store", value));
        let found = series(&client::plain(address), asked).await.unwrap();
        assert_eq!(found.series.len(), count, "store={value}");
    }
}

#[tokio::test]
async fn histograms_and_downsampled_data_arrive_as_promql_reads_them() {
    let Some((cluster, address)) = start_with_thanos_bucket() else { return };
    let channel = client::plain(address);
    // The first day has all resolutions. In the second, some series have only that of 5 minutes.
    for end_ms in [20_694 * DAY_MS, 20_705 * DAY_MS] {
        for (resolution_ms, dedup) in [(0, false), (0, true), (300_000, false), (3_600_000, true)] {
            for metric in ["node_load1", "rpc_duration_seconds"] {
                let resolution = format!("{}s", resolution_ms / 1000);
                let more = [("max_source_resolution", &*resolution), ("dedup", &dedup.to_string())];
                let text = format!("{metric}[1d]");
                let mut promql =
                    samples_of(&result_of(cluster.nodes[0].at.http, &text, end_ms, &more));
                let start_ms = end_ms - DAY_MS + 1;
                promql.values_mut().for_each(|samples| samples.retain(|(ms, _)| *ms >= start_ms));
                let asked = SeriesRequest {
                    min_time: start_ms,
                    max_time: end_ms,
                    max_resolution_window: resolution_ms,
                    aggregates: vec![Aggr::Count.into(), Aggr::Sum.into()],
                    without_replica_labels: dedup.then(|| REPLICA.to_owned()).into_iter().collect(),
                    ..request(metric)
                };
                let answer = series(&channel, asked).await.unwrap();
                let what = format!("{metric} at {end_ms}, {more:?}");
                assert!(!promql.is_empty() && answer.samples(start_ms, end_ms) == promql, "{what}");
                let mut chunks = answer.series.iter().flat_map(|series| &series.chunks);
                let is_as_stored = resolution_ms > 0 && !dedup;
                assert!(!is_as_stored || chunks.all(|chunk| chunk.sum.is_some()), "{what}");
            }
        }
    }
}
