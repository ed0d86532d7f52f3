//! The router over replicas that follow a script.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::record::Record;
use proto::remote_write::RequestWriter;
use proto::{Epoch, Labels, SampleBatch, SeriesId};
use tenants::fair_budget::FairBudget;
use tenants::limits::LABEL_LIMITS;

use super::*;
use crate::outcome::Rejections;
use crate::replica::{ReplicaError, ReplicaReport};
use crate::request::AcceptedTime;

mod limits;

/// How a scripted node behaves.
#[derive(Clone)]
enum Node {
    Healthy,
    Refuses,
    Hangs,
    /// Has no room for this many series, the first ones of [`request`].
    Full(usize),
    /// Has used up its share of the tenant's limit on series.
    AtLimit,
}

/// Value bits by series and timestamp.
type Stored = BTreeMap<SeriesId, BTreeMap<i64, u64>>;

#[derive(Default)]
struct Scripted {
    nodes: Mutex<BTreeMap<NodeId, Node>>,
    known: Mutex<BTreeMap<NodeId, Stored>>,
}

impl Scripted {
    fn append_samples(&self, node: NodeId, batch: &SampleBatch, behaviour: &Node) -> ReplicaReport {
        let mut known = self.known.lock();
        let series = known.entry(node).or_default();
        let mut outcome = ReplicaReport::default();
        let is_at_limit = matches!(behaviour, Node::AtLimit) && !batch.beyond_quota;
        for (index, _) in &batch.labels {
            let id = batch.ids[*index as usize];
            if is_at_limit && !series.contains_key(&id) {
                outcome.over_quota.push(*index);
            } else {
                series.entry(id).or_default();
            }
        }
        let all = request(1.0).ids;
        let full = match behaviour {
            Node::Full(series) => &all[..*series],
            _ => &[],
        };
        for (index, id, timestamps, values) in batch.iter() {
            if full.contains(&id) {
                outcome.over_limit.push(index as u32);
                continue;
            }
            let Some(samples) = series.get_mut(&id) else {
                if !outcome.over_quota.contains(&(index as u32)) {
                    outcome.unknown.push(index as u32);
                }
                continue;
            };
            for (t, v) in timestamps.iter().zip(values) {
                if *samples.entry(*t).or_insert(v.to_bits()) != v.to_bits() {
                    outcome.conflicts.push((index as u32, *t));
                }
            }
        }
        outcome
    }

    fn samples_on(&self, node: u64) -> usize {
        let known = self.known.lock();
        known.get(&NodeId(node)).map_or(0, |s| s.values().map(BTreeMap::len).sum())
    }
}

#[async_trait]
impl Replicas for Scripted {
    async fn store(&self, node: NodeId, record: Record) -> Result<ReplicaReport, ReplicaError> {
        let behaviour = self.nodes.lock().get(&node).cloned().unwrap_or(Node::Healthy);
        match behaviour {
            Node::Refuses => return Err(ReplicaError::Unavailable("scripted".to_owned())),
            Node::Hangs => std::future::pending().await,
            Node::Healthy | Node::Full(_) | Node::AtLimit => {}
        }
        match record {
            Record::Samples(batch) => Ok(self.append_samples(node, &batch, &behaviour)),
            Record::Metadata(_) | Record::Exemplars(_) => Ok(ReplicaReport::default()),
        }
    }

    async fn newest(
        &self,
        _: NodeId,
        _: &TenantName,
        _: &[SeriesId],
    ) -> Result<Vec<(u32, i64)>, ReplicaError> {
        Ok(Vec::new())
    }
}

struct FixedRouting {
    view: View,
    /// Epochs of the ring in the order in which they come; each write finds the next one when it
    /// ends.
    epochs: Mutex<Vec<u64>>,
    lease: bool,
    is_used_up: Mutex<bool>,
    /// The view that follows once a leaving node is replaced, and how long that takes.
    substitution: Mutex<Option<(Duration, View)>>,
    substituted: Mutex<Option<View>>,
}

#[async_trait]
impl Routing for FixedRouting {
    async fn view(&self, _tenant: &TenantName) -> Result<View, Unavailable> {
        let mut view = self.substituted.lock().as_ref().unwrap_or(&self.view).clone();
        let mut ring = (*view.ring).clone();
        ring.epoch = Epoch(self.epochs.lock()[0]);
        view.ring = Arc::new(ring);
        Ok(view)
    }

    fn is_current(&self, _: &TenantName, ring: &RingView) -> bool {
        let mut epochs = self.epochs.lock();
        if epochs.len() > 1 {
            epochs.remove(0);
        }
        Epoch(epochs[0]) == ring.epoch
    }

    async fn await_substitutes(&self, _tenant: &TenantName) -> bool {
        let Some((delay, view)) = self.substitution.lock().take() else { return false };
        tokio::time::sleep(delay).await;
        *self.substituted.lock() = Some(view);
        true
    }

    fn may_acknowledge(&self) -> bool {
        self.lease
    }

    fn is_used_up(&self, _tenant: &TenantName) -> bool {
        *self.is_used_up.lock()
    }

    async fn await_shares(&self) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    async fn view_by(&self, tenant: &TenantName, _deadline: Instant) -> Result<View, Unavailable> {
        self.view(tenant).await
    }
}

struct Bench {
    replicas: Arc<Scripted>,
    routing: Arc<FixedRouting>,
    router: Router,
}

fn bench(ack_copies: usize, dead: &[u64], lease: bool) -> Bench {
    let live = (1..=3).filter(|node| !dead.contains(node)).map(NodeId).collect();
    bench_of(&[[1, 2], [2, 3], [3, 1], [2, 1]], live, ack_copies, lease)
}

/// A ring whose shards have these owners; live nodes without a shard are reserves.
fn bench_of(shards: &[[u64; 2]], live: BTreeSet<NodeId>, ack_copies: usize, lease: bool) -> Bench {
    let shards: Vec<Vec<NodeId>> = shards.iter().map(|o| o.map(NodeId).to_vec()).collect();
    let ring = Arc::new(RingView::new("default", Epoch(4), ack_copies, &shards, &live));
    let view = View { ring, live: Arc::new(live), seed: 7, width: 0 };
    let routing = Arc::new(FixedRouting {
        view,
        epochs: Mutex::new(vec![4]),
        lease,
        is_used_up: Mutex::new(true),
        substitution: Mutex::default(),
        substituted: Mutex::default(),
    });
    let replicas = Arc::new(Scripted::default());
    let options = RouterOptions {
        fallback_after: Duration::from_millis(500),
        request_timeout: Duration::from_secs(10),
        head_bytes_max: 1 << 30,
    };
    let handle = tokio::runtime::Handle::current();
    let router = Router::new(
        routing.clone(),
        replicas.clone(),
        Arc::new(Aliases::default()),
        options,
        handle,
    );
    Bench { replicas, routing, router }
}

fn request(value: f64) -> Request {
    let mut writer = RequestWriter::default();
    for i in 0..40 {
        let name = format!("m{i}");
        let labels = Labels::from_pairs([("__name__", name.as_str()), ("job", "x")]).unwrap();
        writer.series(&labels, &[(5, value)]);
    }
    parse(writer.as_bytes())
}

fn parse(body: &[u8]) -> Request {
    let accepted = AcceptedTime { from_ms: 0, to_ms: 10 };
    let tenant = TenantName::new("a").unwrap();
    let body = Bytes::copy_from_slice(body);
    Request::parse(tenant, 7, &body, accepted, &LABEL_LIMITS, &Aliases::default()).unwrap()
}

/// Everything of [`request`] is durable.
fn done(copies: usize, epoch: u64) -> Result<WriteOutcome, Unavailable> {
    Ok(WriteOutcome {
        copies,
        epoch,
        samples: 40,
        histograms: 0,
        exemplars: 0,
        rejections: Rejections::default(),
    })
}

#[tokio::test(start_paused = true)]
async fn every_sample_is_on_two_nodes_before_the_ack() {
    let bench = bench(2, &[], true);
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    let total: usize = (1..=3).map(|n| bench.replicas.samples_on(n)).sum();
    assert_eq!(total, 80);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_refuses_or_hangs_is_replaced_by_a_fallback() {
    for bad in [Node::Refuses, Node::Hangs] {
        let bench = bench(2, &[], true);
        bench.replicas.nodes.lock().insert(NodeId(2), bad);
        assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
        assert_eq!(bench.replicas.samples_on(1), 40);
        assert_eq!(bench.replicas.samples_on(3), 40);
    }
}

/// How long a write takes, which must succeed.
async fn time_of_write(bench: &Bench) -> Duration {
    let started = Instant::now();
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_slow_again_and_again_is_not_waited_for() {
    let bench = bench(2, &[], true);
    bench.replicas.nodes.lock().insert(NodeId(2), Node::Hangs);
    for _ in 0..3 {
        assert!(time_of_write(&bench).await >= Duration::from_millis(500));
    }
    assert!(time_of_write(&bench).await < Duration::from_millis(500));
    // Nobody else can take its copies: it is asked, and answers.
    bench.replicas.nodes.lock().insert(NodeId(2), Node::Healthy);
    bench.replicas.nodes.lock().insert(NodeId(3), Node::Refuses);
    assert!(time_of_write(&bench).await < Duration::from_millis(500));
    assert_eq!(bench.replicas.samples_on(2), 40);
}

#[tokio::test(start_paused = true)]
async fn a_copy_beyond_the_quorum_holds_the_memory_of_its_request_for_a_second() {
    let bench = bench(1, &[], true);
    bench.replicas.nodes.lock().insert(NodeId(2), Node::Hangs);
    let budget = FairBudget::new(1);
    let permit = budget.try_take(&None, 1).unwrap();
    assert_eq!(bench.router.write(request(1.0), Some(permit)).await, done(1, 4));
    assert_eq!(budget.used(), 1);
    let freed = tokio::time::timeout(Duration::from_millis(1_100), budget.take(&None, 1)).await;
    assert!(freed.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_node_known_to_be_dead_is_not_waited_for() {
    let bench = bench(2, &[3], true);
    bench.replicas.nodes.lock().insert(NodeId(3), Node::Hangs);
    let started = Instant::now();
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    assert!(started.elapsed() < Duration::from_millis(500), "virtual time passed");
}

#[tokio::test(start_paused = true)]
async fn samples_without_room_on_enough_nodes_are_no_ack() {
    let bench = bench(2, &[], true);
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    for node in [1, 2] {
        bench.replicas.nodes.lock().insert(NodeId(node), Node::Full(40));
    }
    let outcome = bench.router.write(request(2.0), None).await;
    assert!(matches!(outcome, Err(Unavailable::HeadFull { series: 1.., .. })), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn what_one_node_has_no_room_for_goes_to_others() {
    for full in [1, 2, 3] {
        let bench = bench(2, &[], true);
        bench.replicas.nodes.lock().insert(NodeId(full), Node::Full(40));
        assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
        let samples = [1, 2, 3].map(|node| bench.replicas.samples_on(node));
        assert_eq!(samples.iter().sum::<usize>(), 80, "{samples:?}");
        assert_eq!(bench.replicas.samples_on(full), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_node_replaces_a_full_one_before_slow_nodes_do() {
    let bench = bench_of(&[[1, 2]], (1..=5).map(NodeId).collect(), 2, true);
    bench.replicas.nodes.lock().insert(NodeId(1), Node::Full(40));
    for node in [3, 4].map(NodeId) {
        bench.replicas.nodes.lock().insert(node, Node::Hangs);
        for _ in 0..3 {
            bench.router.slow.missed(node);
            tokio::time::advance(Duration::from_millis(500)).await;
        }
    }
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    assert_eq!(bench.replicas.samples_on(5), 40);
}

#[tokio::test(start_paused = true)]
async fn a_full_node_hands_over_no_series_that_it_has_room_for() {
    let bench = bench(2, &[], true);
    bench.replicas.nodes.lock().insert(NodeId(1), Node::Full(10));
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    let total: usize = (1..=3).map(|n| bench.replicas.samples_on(n)).sum();
    assert_eq!(total, 80);
}

#[tokio::test(start_paused = true)]
async fn conflicts_are_counted_once_when_samples_go_to_other_nodes() {
    let bench = bench(2, &[], true);
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    bench.replicas.nodes.lock().insert(NodeId(1), Node::Full(40));
    let outcome = bench.router.write(request(2.0), None).await.unwrap();
    assert_eq!(outcome.copies, 2);
    assert_eq!(outcome.rejections.count, 40);
}

#[tokio::test(start_paused = true)]
async fn too_few_answers_are_no_ack() {
    let bench = bench(2, &[], true);
    for node in [2, 3] {
        bench.replicas.nodes.lock().insert(NodeId(node), Node::Refuses);
    }
    let outcome = bench.router.write(request(1.0), None).await;
    assert!(matches!(outcome, Err(Unavailable::Exhausted { needed: 2, .. })));
}

#[tokio::test(start_paused = true)]
async fn no_answer_at_all_ends_with_the_deadline() {
    let bench = bench(2, &[], true);
    for node in [1, 2, 3] {
        bench.replicas.nodes.lock().insert(NodeId(node), Node::Hangs);
    }
    let outcome = bench.router.write(request(1.0), None).await;
    assert!(matches!(outcome, Err(Unavailable::Deadline { seconds: 10, .. })));
}

#[tokio::test(start_paused = true)]
async fn a_lease_lost_on_the_way_is_no_ack() {
    let bench = bench(2, &[], false);
    let outcome = bench.router.write(request(1.0), None).await;
    assert_eq!(outcome, Err(Unavailable::NoLease));
}

#[tokio::test(start_paused = true)]
async fn a_second_value_is_a_conflict_and_an_identical_one_is_not() {
    let bench = bench(2, &[], true);
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    let outcome = bench.router.write(request(2.0), None).await.unwrap();
    assert_eq!(outcome.rejections.count, 40);
    assert_eq!(outcome.samples, 0);
    assert!(outcome.rejections.named[0].contains("another value is stored at timestamp 5"));
}

#[tokio::test(start_paused = true)]
async fn copies_by_an_old_ring_do_not_count() {
    // Epochs of the ring: when the write begins, then whenever copies are durable.
    for (epochs, acked_at) in [(vec![4, 4], 4), (vec![4, 5, 5], 5), (vec![4, 5, 6, 6], 6)] {
        let bench = bench(2, &[], true);
        *bench.routing.epochs.lock() = epochs;
        assert_eq!(bench.router.write(request(1.0), None).await, done(2, acked_at));
    }
}

#[tokio::test(start_paused = true)]
async fn conflicts_are_counted_once_when_the_ring_changes() {
    let bench = bench(2, &[], true);
    assert_eq!(bench.router.write(request(1.0), None).await, done(2, 4));
    *bench.routing.epochs.lock() = vec![4, 5, 5];
    let outcome = bench.router.write(request(2.0), None).await.unwrap();
    assert_eq!((outcome.epoch, outcome.rejections.count), (5, 40));
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_spare_waits_for_the_substitute_until_its_deadline() {
    for (takes, waits, is_acknowledged) in
        [(None, 0, false), (Some(3), 3, true), (Some(60), 10, false)]
    {
        let bench = bench_of(&[[1, 2]], [1, 2].map(NodeId).into(), 2, true);
        bench.replicas.nodes.lock().insert(NodeId(2), Node::Refuses);
        let nodes: BTreeSet<NodeId> = [1, 2, 3].map(NodeId).into();
        let next = RingView::new("default", Epoch(4), 2, &[vec![NodeId(1), NodeId(2)]], &nodes);
        let next = View { ring: Arc::new(next), live: Arc::new(nodes), seed: 7, width: 0 };
        *bench.routing.substitution.lock() = takes.map(|it| (Duration::from_secs(it), next));

        let began = Instant::now();
        let outcome = bench.router.write(request(1.0), None).await;
        assert_eq!(began.elapsed().as_secs(), waits);
        match is_acknowledged {
            true => assert_eq!((outcome, bench.replicas.samples_on(3)), (done(2, 4), 40)),
            false => assert!(matches!(outcome, Err(Unavailable::Exhausted { .. })), "{outcome:?}"),
        }
    }
}

/// A request with labels in the wrong order. The router writes it in two parts.
fn unsorted_request() -> Request {
    let mut series = Labels::from_pairs([("b", "2")]).unwrap().as_bytes().to_vec();
    series.extend_from_slice(Labels::from_pairs([("__name__", "m")]).unwrap().as_bytes());
    series.extend_from_slice(&[0x12, 0x02, 0x10, 0x05]);
    let mut body = vec![0x0a, series.len() as u8];
    body.extend_from_slice(&series);
    parse(&body)
}

#[tokio::test(start_paused = true)]
async fn the_ring_may_change_between_two_parts_of_a_request() {
    let bench = bench(2, &[], true);
    *bench.routing.epochs.lock() = vec![4, 4, 5];
    let outcome = bench.router.write(unsorted_request(), None).await.unwrap();
    assert_eq!((outcome.copies, outcome.samples, outcome.epoch), (2, 1, 5));
}

#[tokio::test(start_paused = true)]
async fn series_of_a_sender_that_does_not_sort_are_stored_under_their_real_id() {
    let bench = bench(2, &[], true);
    let outcome = bench.router.write(unsorted_request(), None).await.unwrap();
    assert_eq!((outcome.copies, outcome.samples), (2, 1));
    let real = Labels::from_pairs([("__name__", "m"), ("b", "2")]).unwrap();
    let real = SeriesId::of(real.as_bytes(), 7);
    let replicas = bench.replicas.known.lock().values().filter(|s| s.contains_key(&real)).count();
    assert_eq!(replicas, 2);
}

#[tokio::test(start_paused = true)]
async fn invalid_labels_are_rejected_and_the_rest_is_durable() {
    let bench = bench(2, &[], true);
    let mut writer = RequestWriter::default();
    writer.series(&Labels::from_pairs([("job", "x")]).unwrap(), &[(5, 1.0)]);
    writer.series(&Labels::from_pairs([("__name__", "good")]).unwrap(), &[(5, 1.0)]);
    let outcome = bench.router.write(parse(writer.as_bytes()), None).await.unwrap();
    assert_eq!((outcome.copies, outcome.samples), (2, 1));
    assert_eq!(outcome.rejections.count, 1);
    assert!(outcome.rejections.named[0].contains("__name__ is missing"));
}

#[tokio::test(start_paused = true)]
async fn samples_beside_rejected_ones_are_acknowledged() {
    let bench = bench(2, &[], true);
    let mut writer = RequestWriter::default();
    writer.series(&Labels::from_pairs([("__name__", "m")]).unwrap(), &[(-1, 1.0), (5, 1.0)]);
    writer.series(&Labels::from_pairs([("job", "x")]).unwrap(), &[(4, 1.0), (5, 1.0)]);
    let outcome = bench.router.write(parse(writer.as_bytes()), None).await.unwrap();
    assert_eq!(outcome.rejections.count, 3);
    assert_eq!(outcome.samples, 1);
}
