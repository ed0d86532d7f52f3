//! Reads over several sources, and the answers to peers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{FutureExt, StreamExt};
use journal::Blocking;
use parking_lot::Mutex;
use prost::Message;
use proto::TenantName;
use proto::rpc::{LabelMatcher, LabelsRequest, MetadataRequest, SelectRequest, TenantsRequest};
use query::Dictionary;
use storage::changes::Changed;
use storage::{PackedSeries, Selection};
use ulid::Ulid;

use super::context::{
    Admission, BucketReader, BucketShare, Completeness, LocalReplica, ReadError, TimeRange,
};
use super::fakes::Fanout;
use super::fakes::{self, FakeReplica};
use super::fetch::replicas::FromReplicas;
use super::fetch::replicas::rounds::DOWN_NODE_DEADLINE;
use super::fetch::{SeriesResult, Stage};
use super::select::SampleUse;
use super::server;
use super::sources::wire::pack;

mod bucket;
mod pairs;

fn times(start_ms: i64, end_ms: i64) -> TimeRange {
    TimeRange { start_ms, end_ms }
}

/// Reads all series through the innermost stage alone.
async fn fetch(fanout: &Fanout, times: TimeRange) -> SeriesResult {
    let context = fanout.pipeline().context;
    FromReplicas { window: TimeRange::ALWAYS }
        .series(&context, &context.selection(&[], times))
        .await
}

fn replica() -> Arc<dyn LocalReplica> {
    Arc::new(fake_replica())
}

fn admission() -> Admission {
    Admission::of_queries(1, 1 << 20, 1).of_peers()
}

fn fake_replica() -> FakeReplica {
    let mut replica = FakeReplica::default();
    replica.add("a", &[("__name__", "up"), ("job", "x")], &[(1, 1.0), (2, 2.0)]);
    replica.add("b", &[("__name__", "up")], &[(1, 1.0)]);
    replica.partial = Some("replaying".to_owned());
    replica
}

#[tokio::test]
async fn a_select_travels_and_comes_back() {
    let request = SelectRequest {
        tenants: vec![LabelMatcher { op: 2, name: "t".into(), value: "a|c".into() }],
        end_ms: 9,
        ..SelectRequest::default()
    };
    let stream = server::select(replica(), &admission(), request).await.unwrap();
    let messages: Vec<_> = stream.map(Result::unwrap).collect().await;
    let completeness = messages[0].completeness.clone().unwrap();
    assert_eq!((completeness.complete, completeness.reason.as_str()), (false, "replaying"));
    let series = pack(&messages[0].series).unwrap().into_series().next().unwrap();
    assert_eq!(series.labels.to_string(), "up{job=\"x\"}");
    assert_eq!((messages[0].series.len(), series.chunks.len()), (1, 1));
}

#[tokio::test]
async fn the_selects_of_one_call_have_their_responses_in_order() {
    let of = |tenant: &str| SelectRequest {
        tenants: vec![LabelMatcher { op: 2, name: "t".into(), value: tenant.into() }],
        end_ms: 9,
        ..SelectRequest::default()
    };
    let stream =
        server::select_all(replica(), &admission(), ["a|b", "c", "b"].map(of).into(), None).await;
    let messages = stream.unwrap().map(Result::unwrap);
    let found = messages.map(|message| (message.series.len(), message.completeness.is_some()));
    assert_eq!(found.collect::<Vec<_>>().await, [(2, true), (0, true), (1, true)]);
}

#[tokio::test]
async fn a_read_of_a_peer_holds_its_slot_until_its_answer_is_taken() {
    let queries = Admission::of_queries(1, 1 << 20, 1);
    let peers = queries.of_peers();
    let request = SelectRequest { end_ms: 9, ..SelectRequest::default() };
    let stream = server::select(replica(), &peers, request.clone()).await.unwrap();
    assert_eq!((queries.slots_used(), peers.slots_used()), (0, 1));
    drop(stream);
    assert_eq!(peers.slots_used(), 0);
    let request = SelectRequest { bytes_max: 10, ..request };
    let status = server::select(replica(), &peers, request).await.err().unwrap();
    assert_eq!(status.code(), tonic::Code::ResourceExhausted, "{status}");
    assert_eq!(peers.slots_used(), 0);
}

#[tokio::test]
async fn a_tenant_with_a_cpu_quota_leaves_slots_to_others() {
    let quotas = crate::context::cpu_quota::tests::quotas();
    let peers = Admission::of_queries(4, 1 << 20, 1).with_cpu(quotas).of_peers();
    let read = |payer: &str| {
        let request = SelectRequest { cpu_payer: payer.to_owned(), ..SelectRequest::default() };
        server::select(replica(), &peers, request).now_or_never().map(Result::unwrap)
    };
    let reads = ["a", "a", "b", "d", "e", ""].map(read);
    assert_eq!(reads.map(|read| read.is_some()), [true, false, true, true, false, true]);
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    for (op, value) in [(4, "a"), (2, "(")] {
        let matchers = vec![matcher(op, value)];
        let request = SelectRequest { matchers, ..SelectRequest::default() };
        let status = server::select(replica(), &admission(), request).await.err().unwrap();
        assert_eq!(status.code(), tonic::Code::InvalidArgument);
    }
}

fn matcher(op: u32, value: &str) -> LabelMatcher {
    LabelMatcher { op, name: "l".into(), value: value.into() }
}

#[tokio::test]
async fn regular_expressions_of_peers_have_a_budget() {
    let many: Vec<_> = (0..200).map(|n| matcher(2, &format!("a[0-9]{n}"))).collect();
    let large = vec![matcher(2, &r"\pL{1000}".repeat(2))];
    for (matchers, part) in [(many, "more than 128 different"), (large, "16777216 bytes")] {
        let request = SelectRequest { matchers, ..SelectRequest::default() };
        let status = server::select(replica(), &admission(), request).await.err().unwrap();
        assert_eq!(status.code(), tonic::Code::InvalidArgument);
        assert!(status.message().contains(part), "{status}");
    }
    let same = vec![matcher(2, "a[0-9]"); 1000];
    let request = SelectRequest { matchers: same, ..SelectRequest::default() };
    assert!(server::select(replica(), &admission(), request).await.is_ok());
}

#[tokio::test]
async fn requests_are_parsed_on_the_blocking_pool() {
    // This pool drops its work, so nothing finds out that the matcher is invalid.
    let blocking = Some(Blocking::new(drop));
    let replica = Arc::new(FakeReplica { blocking, ..FakeReplica::default() });
    let invalid = vec![matcher(2, "(")];
    let select = SelectRequest { matchers: invalid.clone(), ..SelectRequest::default() };
    let labels = LabelsRequest { matchers: invalid.clone(), ..LabelsRequest::default() };
    let metadata = MetadataRequest { tenants: invalid, ..MetadataRequest::default() };
    let answers = [
        server::select(replica.clone(), &admission(), select).await.err(),
        server::labels(replica.clone(), &admission(), labels).await.err(),
        server::metadata(replica, &admission(), metadata).await.err(),
    ];
    for status in answers {
        assert_eq!(status.unwrap().code(), tonic::Code::Internal);
    }
}

#[tokio::test]
async fn names_values_tenants_and_metadata_are_answered() {
    for (name, expected) in [("", &["__name__", "job"][..]), ("job", &["x"])] {
        let request = LabelsRequest { name: name.into(), end_ms: 9, ..LabelsRequest::default() };
        assert_eq!(
            server::labels(replica(), &admission(), request).await.unwrap().values,
            expected
        );
    }
    let tenants =
        server::tenants(replica(), &admission(), TenantsRequest::default()).await.unwrap().tenants;
    assert_eq!(tenants.iter().map(|t| t.tenant.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    let metadata =
        server::metadata(replica(), &admission(), MetadataRequest::default()).await.unwrap();
    assert_eq!(metadata.tenants.len(), 2);
}

#[test]
fn invalid_series_of_a_peer_are_refused() {
    let good = proto::rpc::SeriesChunks {
        tenant: "a".into(),
        id: vec![0; 16].into(),
        ..Default::default()
    };
    assert!(pack(&[good.encode_to_vec().into()]).is_ok());
    let bad = [
        proto::rpc::SeriesChunks { tenant: "../x".into(), ..good.clone() },
        proto::rpc::SeriesChunks { id: vec![0; 15].into(), ..good.clone() },
        proto::rpc::SeriesChunks { labels: vec![1].into(), ..good },
    ];
    for series in bad {
        assert!(pack(&[series.encode_to_vec().into()]).is_err());
    }
}

#[tokio::test]
async fn a_read_over_its_budget_is_refused_by_name() {
    let fanout = fakes::fanout(fakes::sources(1, 1, vec![(1, fake_replica())]), 10);
    let error = fetch(&fanout, times(0, 9)).await.unwrap_err();
    let ReadError::Limit(text) = error else { panic!("{error}") };
    assert!(text.contains("more than 10 bytes") && text.contains("--query.max-bytes"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn only_replicas_that_an_answer_needs_are_awaited() {
    // Nodes, W, those that hang, whether the answer is complete.
    let table: [(u64, usize, &[u64], bool); 7] = [
        (3, 2, &[], true),
        (3, 2, &[3], true),
        (3, 2, &[2, 3], false),
        (3, 1, &[3], false),
        (5, 3, &[2, 4], true),
        (5, 3, &[2, 3, 4], false),
        (2, 2, &[2], true),
    ];
    for (nodes, w, hanging, is_complete) in table {
        let mut replicas = Vec::new();
        for node in 1..=nodes {
            let hangs = hanging.contains(&node);
            replicas.push((node, FakeReplica { partial: None, hangs, ..fake_replica() }));
        }
        let fanout = fakes::fanout(fakes::sources(nodes, w, replicas), 1 << 20);
        let began = tokio::time::Instant::now();
        let answer = fetch(&fanout, times(0, 9)).await.unwrap();
        let case = format!("W {w} of {nodes}, {hanging:?} hang: {:?}", answer.notices);
        assert_eq!(answer.notices.is_empty(), is_complete, "{case}");
        // Of the nodes that respond, W - 1 are skipped unless they have to stand in.
        assert_eq!(answer.parts.len(), nodes as usize - hanging.len().max(w - 1), "{case}");
        // The paused clock moves only while all tasks wait.
        assert_eq!(began.elapsed() < DOWN_NODE_DEADLINE, is_complete, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_is_awaited_for_times_that_others_deleted() {
    // Since when the nodes that answer have all samples, start of the read, whether it waits.
    for (since_ms, start_ms, waits) in
        [([0, 0], 0, false), ([0, 100], 100, false), ([0, 100], 99, true), ([100, 0], 99, true)]
    {
        let mut replicas = vec![(3, FakeReplica { hangs: true, ..fake_replica() })];
        for (node, kept_since_ms) in (1..).zip(since_ms) {
            replicas.push((node, FakeReplica { partial: None, kept_since_ms, ..fake_replica() }));
        }
        let fanout = fakes::fanout(fakes::sources(3, 2, replicas), 1 << 20);
        let began = tokio::time::Instant::now();
        fetch(&fanout, times(start_ms, 999)).await.unwrap();
        assert_eq!(began.elapsed() > DOWN_NODE_DEADLINE, waits, "{since_ms:?} {start_ms}");
    }
}

#[tokio::test]
async fn only_a_small_answer_of_a_peer_is_decoded_on_the_thread_of_the_request() {
    let labels = proto::Labels::from_pairs([("__name__", "m")]).unwrap().as_bytes().to_vec().into();
    let id = vec![0; 16].into();
    let one = proto::rpc::SeriesChunks { tenant: "a".to_owned(), id, labels, chunks: Vec::new() };
    let without_threads = journal::Blocking::new(drop);
    for (count, is_small) in [(1, true), (1_024, false)] {
        let encoded = vec![one.encode_to_vec().into(); count];
        let decoded = super::peers::decode(encoded, None, &Arc::default(), &without_threads).await;
        assert_eq!(decoded.is_ok(), is_small);
    }
}

#[tokio::test]
async fn a_future_on_the_pool_misses_no_wake_and_leaves_this_thread_free() {
    let pool = Blocking::new(|work| drop(tokio::task::spawn_blocking(work)));
    let (sender, later) = tokio::sync::oneshot::channel();
    let future = Box::pin(async move {
        // This wakes the future while it is polled.
        tokio::task::yield_now().await;
        tokio::spawn(async move { sender.send(7) });
        (later.await.unwrap(), std::thread::current().id())
    });
    let slot = Arc::new(super::QuerySlot::default());
    let (value, thread) = slot.poll_on(&pool, future).await.unwrap();
    assert_eq!(value, 7);
    assert_ne!(thread, std::thread::current().id());
}

#[tokio::test]
async fn a_request_reads_only_some_of_its_selectors_at_once() {
    let running = Arc::new(());
    let read = async |number| {
        let own = running.clone();
        tokio::task::yield_now().await;
        Ok::<_, ()>((number, Arc::strong_count(&own) - 1))
    };
    let answers = query::ask_all((0..40).map(|number| read(number + 1)).collect()).await.unwrap();
    assert!(answers.iter().map(|(number, _)| *number).eq(1..=40));
    assert_eq!(answers.iter().map(|(_, running)| *running).max(), Some(16));
}

#[tokio::test]
async fn the_selections_of_a_canceled_query_with_a_cpu_quota_get_no_more_memory() {
    let admission = admission().with_cpu(crate::context::cpu_quota::tests::quotas());
    let cpu = admission.cpu_of([&proto::TenantName::new("a").unwrap()]);
    let slot = admission.enter(&None, cpu, 100, Vec::new()).await;
    assert!(slot.budget.take(1).is_ok());
    slot.cancel();
    assert!(slot.budget.take(1).is_err());
}
