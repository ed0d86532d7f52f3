//! Two queries on three nodes, and what happens between them. The cache is all that they share.

use std::time::Duration;

use cluster::WallClock;
use config::QueryConfig;
use journal::Blocking;
use proto::{Matcher, NodeId, TenantName};
use query::QueryTimes;
use telemetry::metrics::{Metrics, ResultLabels};
use tenants::label_policy::{Allowed, LabelPolicy};

use super::*;
use crate::context::{Admission, Notice, RingReplicas, Sources};
use crate::evaluation::{Querier, QueryOptions, QueryParts};
use crate::fakes::{FakeReplica, FakeViews, sources};

const MINUTE_MS: i64 = 60_000;

struct Dashboard {
    cache: Arc<ResultCache>,
    metrics: Arc<Metrics>,
    /// Nodes 1 to 3. A missing one is down.
    nodes: Vec<(u64, FakeReplica)>,
    has_lease: bool,
    copies: usize,
    /// The node of a hashring for other tenants.
    other_ring: Option<u64>,
    query: &'static str,
    minutes: [i64; 2],
    change: fn(&mut QueryOptions),
}

#[derive(Debug)]
struct AfterSamples;

impl WallClock for AfterSamples {
    fn now_ms(&self) -> i64 {
        100 * MINUTE_MS
    }
}

impl Dashboard {
    /// Each node has a sample for each of 100 minutes.
    fn new() -> Dashboard {
        let metrics = Arc::<Metrics>::default();
        let nodes = (1..=3).map(|node| {
            let mut replica = FakeReplica::default();
            let samples = Vec::from_iter((0..100).map(|at| (at * MINUTE_MS, 1.0)));
            for (tenant, job) in [("a", "x"), ("a", "y"), ("b", "x")] {
                replica.add(tenant, &[("__name__", "m"), ("job", job)], &samples);
            }
            (node, replica)
        });
        Dashboard {
            cache: ResultCache::new(1 << 20, metrics.clone()).unwrap(),
            metrics,
            nodes: nodes.collect(),
            has_lease: true,
            copies: 2,
            other_ring: None,
            query: "sum(m{tenant_id='a'})",
            minutes: [20, 79],
            change: |_| {},
        }
    }

    fn write(&mut self, node: usize, tenant: &str, minute: i64) {
        let labels = [("__name__", "m"), ("job", "late")];
        self.nodes[node - 1].1.add(tenant, &labels, &[(minute * MINUTE_MS, 5.0)]);
    }

    fn sources(&self) -> Sources {
        let mut sources = sources(3, self.copies, self.nodes.clone());
        let mut view = sources.views.view();
        view.is_lease_valid = self.has_lease;
        view.live = self.nodes.iter().map(|(node, _)| NodeId(*node)).collect();
        let other = self.other_ring.map(|node| RingReplicas::of("other", 1, [NodeId(node)].into()));
        view.rings.extend(other);
        sources.views = Arc::new(FakeViews { empty_ring: Some("other"), ..FakeViews::of(view) });
        sources
    }

    async fn load(&self, uses_cache: bool) -> String {
        let mut querier = Querier::new(QueryParts {
            sources: self.sources(),
            clock: Arc::new(AfterSamples),
            blocking: Blocking::inline(),
            tenant_label: "tenant_id".to_owned(),
            tenant_header: String::new(),
            settings: QueryConfig {
                partial_response: true,
                timeout: Duration::from_secs(60),
                lookback: Duration::from_secs(300),
                samples_max: 1_000_000,
                bytes_max: 8 << 20,
                ..QueryConfig::default()
            },
            admission: Admission::of_queries(1, 8 << 20, 1),
            limits: Arc::default(),
            metrics: Arc::default(),
            workers: query::Workers::one(),
        });
        querier.cache = Some(self.cache.clone());
        let mut options = QueryOptions { uses_cache, ..querier.options(TenantScope::All) };
        (self.change)(&mut options);
        let [start_ms, end_ms] = self.minutes.map(|it| it * MINUTE_MS);
        let times = QueryTimes::Range { start_ms, end_ms, step_ms: MINUTE_MS };
        let running = querier.admit(options).await.unwrap();
        let text = running.evaluate(self.query.to_owned(), times, |result| {
            format!("{:?} {:?}", Vec::from_iter(result.series()), result.warnings)
        });
        text.await.unwrap()
    }

    /// Compares it with `nocache=1`. Returns what the cache has done, and its reused steps.
    async fn refresh(&self) -> (&'static str, u64) {
        use Miss::*;
        let misses = [Uncacheable, Absent, OtherRange, Changed, OtherState, OtherNodes, Warning];
        let results = Vec::from_iter(misses.map(Miss::name).into_iter().chain(["hit"]));
        let count = |result| {
            self.metrics.result_cache_queries.get_or_create(&ResultLabels { result }).get()
        };
        let before = Vec::from_iter(results.iter().copied().map(count));
        let reused = self.metrics.result_cache_reused.get();
        assert_eq!(self.load(true).await, self.load(false).await);
        let counted = results.into_iter().zip(before).find(|(result, old)| count(result) > *old);
        (counted.unwrap().0, self.metrics.result_cache_reused.get() - reused)
    }
}

fn only_job_x(options: &mut QueryOptions) {
    let allowed = Allowed { tenants: TenantScope::All, matchers: vec![Matcher::equal("job", "x")] };
    options.policy = Some(LabelPolicy::of([allowed]));
}

fn scope_of(tenants: &[&str]) -> TenantScope {
    TenantScope::Only(tenants.iter().map(|name| TenantName::new(name).unwrap()).collect())
}

#[tokio::test(start_paused = true)]
async fn a_refresh_reuses_only_what_a_new_read_would_return() {
    type Event = fn(&mut Dashboard);
    let table: [(Event, _); 20] = [
        (|_| {}, ("hit", 60)),
        (|it| it.minutes = [25, 84], ("hit", 55)),
        (|it| it.minutes = [19, 79], ("other_range", 0)),
        (|it| it.minutes = [80, 139], ("other_range", 0)),
        (|it| it.write(1, "a", 70), ("hit", 50)),
        (|it| [2, 3].into_iter().for_each(|node| it.write(node, "a", 70)), ("hit", 50)),
        (|it| it.write(1, "a", 80), ("hit", 60)),
        (|it| it.write(1, "b", 70), ("hit", 60)),
        (|it| it.write(1, "a", 5), ("hit", 60)),
        // The rule for HA pairs looks beyond the lookback.
        (|it| it.write(1, "a", 12), ("samples_changed", 0)),
        (|it| it.nodes[2].1.process += 1, ("samples_changed", 0)),
        (|it| _ = it.nodes.pop(), ("nodes_changed", 0)),
        (|it| it.nodes[2].1.hangs = true, ("nodes_changed", 0)),
        (|it| it.copies = 1, ("nodes_changed", 0)),
        (|it| it.has_lease = false, ("warning", 0)),
        (
            |it| it.nodes.iter_mut().for_each(|it| it.1.partial = Some("damage".into())),
            ("warning", 0),
        ),
        (|it| it.change = only_job_x, ("absent", 0)),
        (|it| it.change = |options| options.scope = scope_of(&["b"]), ("absent", 0)),
        (|it| it.change = |options| options.lookback /= 2, ("absent", 0)),
        (|it| it.query = "sum(m @ end())", ("uncacheable", 0)),
    ];
    for (row, (event, expected)) in table.into_iter().enumerate() {
        let mut dashboard = Dashboard::new();
        assert_eq!(dashboard.refresh().await, ("absent", 0));
        event(&mut dashboard);
        assert_eq!(dashboard.refresh().await, expected, "row {row}");
    }
}

#[tokio::test(start_paused = true)]
async fn graphs_of_another_length_or_age_do_not_replace_each_other() {
    let mut dashboard = Dashboard::new();
    for result in ["absent", "hit"] {
        for minutes in [[40, 100], [70, 100], [0, 30]] {
            dashboard.minutes = minutes;
            assert_eq!(dashboard.refresh().await.0, result, "{minutes:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_over_several_tenants_leaves_other_users_their_share() {
    let users: [fn(&mut QueryOptions); 2] =
        [|it| it.scope = scope_of(&["a"]), |it| it.scope = scope_of(&["a", "c"])];
    for user in users {
        let mut dashboard = Dashboard::new();
        dashboard.cache = ResultCache::new(40_000, dashboard.metrics.clone()).unwrap();
        dashboard.change = user;
        dashboard.refresh().await;
        let query = dashboard.query;
        dashboard.change = |it| it.scope = scope_of(&["a", "b"]);
        for number in 0..40 {
            dashboard.query = format!("{query} + {number}").leak();
            dashboard.load(true).await;
        }
        dashboard.change = user;
        dashboard.query = query;
        assert_eq!(dashboard.refresh().await, ("hit", 60));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_costs_one_miss_and_its_return_none() {
    let mut dashboard = Dashboard::new();
    dashboard.refresh().await;
    let down = dashboard.nodes.pop();
    assert_eq!(dashboard.refresh().await, ("nodes_changed", 0));
    assert_eq!(dashboard.refresh().await, ("hit", 60));
    dashboard.nodes.extend(down);
    assert_eq!(dashboard.refresh().await, ("hit", 60));
}

#[tokio::test(start_paused = true)]
async fn a_result_is_not_kept_if_it_has_a_notice_or_a_node_gave_no_token() {
    let flaws: [fn(&mut FakeReplica); 2] =
        [|it| it.notice = Some(Notice::Downsampled), |it| it.lacks_tokens = true];
    for flaw in flaws {
        let mut dashboard = Dashboard::new();
        dashboard.nodes[1..].iter_mut().for_each(|(_, replica)| flaw(replica));
        dashboard.refresh().await;
        assert_eq!(dashboard.refresh().await, ("absent", 0));
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_of_another_hashring_need_no_token() {
    let mut dashboard = Dashboard::new();
    dashboard.other_ring = Some(4);
    dashboard.nodes.push((4, FakeReplica::default()));
    dashboard.refresh().await;
    assert_eq!(dashboard.refresh().await, ("hit", 60));
}

#[tokio::test(start_paused = true)]
async fn a_notice_of_the_fresh_steps_has_the_whole_query_evaluated() {
    let mut dashboard = Dashboard::new();
    dashboard.refresh().await;
    dashboard.nodes[1..].iter_mut().for_each(|it| it.1.notice = Some(Notice::InterleavedSenders));
    dashboard.minutes = [21, 80];
    assert_eq!(dashboard.refresh().await, ("warning", 0));
    assert_eq!(dashboard.refresh().await, ("absent", 0));
}
