//! The rule for HA pairs, through the whole pipeline. What each server shows alone is the oracle.

mod cadvisor;
mod downsampled;
mod examples;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterState;
use config::QueryConfig;
use env::SystemClock;
use journal::Blocking;
use proptest::prelude::*;
use proto::{FloatHistogram, Matcher};
use query::{Aggregate, Columns, QueryResult, QueryTimes};
use serde_json::json;

use self::world::{END_MS, SCENARIOS, Scenario, Stored, World};
use crate::context::{Admission, ReaderKind, TenantScope, TimeRange};
use crate::evaluation::rule_queries::RuleBatch;
use crate::evaluation::{Querier, QueryParts};
use crate::fakes::{FakeReplica, FakeViews, sources};
use crate::lookups::export::{ChunkForm, ExportRequest};

const FIRST_MS: i64 = 302_500;

/// The values of a query by time, and by the labels of their series.
type Points = BTreeMap<i64, BTreeMap<String, f64>>;

struct PairNode(Querier);

impl PairNode {
    /// Its chunks are short, so that a read gets hardly more than it selects.
    fn with(stored: &Stored, elects: bool) -> PairNode {
        PairNode::elected_until(stored, elects.then_some(i64::MAX))
    }

    fn elected_until(stored: &Stored, ended_ms: Option<i64>) -> PairNode {
        let mut replica = FakeReplica::default();
        for ((labels, server), samples) in stored {
            let mut labels = Vec::from_iter(labels.iter().map(|(name, value)| (*name, &**value)));
            labels.push(("replica", server));
            samples.chunks(6).for_each(|chunk| replica.add("t", &labels, chunk));
        }
        PairNode::of(replica, ended_ms)
    }

    fn of(replica: FakeReplica, ended_ms: Option<i64>) -> PairNode {
        let mut sources = sources(1, 1, vec![(1, replica)]);
        let mut state = json!(ClusterState::default());
        if let Some(ended_ms) = ended_ms {
            let term = json!({"server": "a", "from_ms": 0, "began_ms": 0});
            let pair = json!({"current": term, "earlier": [], "switches": 0, "ended_ms": ended_ms});
            state["pairs"] = json!({"all": {"t/pair": pair}, "revision": 1});
        }
        let state = Arc::new(serde_json::from_value(state).unwrap());
        sources.views = Arc::new(FakeViews::with_state(sources.views.view(), state));
        PairNode(Querier::new(QueryParts {
            sources,
            clock: Arc::new(SystemClock),
            blocking: Blocking::inline(),
            tenant_label: "tenant_id".to_owned(),
            tenant_header: String::new(),
            settings: QueryConfig {
                replica_labels: vec!["replica".to_owned()],
                timeout: Duration::from_secs(600),
                lookback: Duration::from_secs(300),
                samples_max: 1_000_000,
                bytes_max: 64 << 20,
                ..QueryConfig::default()
            },
            admission: Admission::of_queries(1, 64 << 20, 1),
            limits: Arc::default(),
            metrics: Arc::default(),
            workers: query::Workers::one(),
        }))
    }

    fn query(&self, text: &str, times: QueryTimes) -> Points {
        block_on(async {
            let mut options = self.0.options(TenantScope::All);
            options.resolution_max_ms = 300_000;
            // The tests also check the values behind a notice.
            options.partial_response = true;
            let running = self.0.admit(options).await.unwrap();
            running.evaluate(text.to_owned(), times, points_of).await.unwrap()
        })
    }

    fn graph(&self, text: &str, start_ms: i64, end_ms: i64, step_ms: i64) -> Points {
        self.query(text, QueryTimes::Range { start_ms, end_ms, step_ms })
    }

    /// How many series a rule would wait for, or watch for a backlog.
    fn overdue(&self, text: &str, time_ms: i64) -> usize {
        let batch = RuleBatch {
            group: String::new(),
            texts: vec![text.to_owned()],
            watched: Vec::new(),
            time_ms,
            wait_ms: 0,
            own: Arc::default(),
            parsed: Arc::default(),
            encode: |_, _| (),
        };
        let mut replies = block_on(async {
            let running = self.0.admit(self.0.options(TenantScope::All)).await.unwrap();
            running.evaluate_batch(batch).await
        });
        let (_, found) = replies.remove(0).found.unwrap();
        found.missing.len() + found.outages.len()
    }

    /// What an export of a metric has, and its warnings.
    fn export(
        &self,
        metric: &str,
        times: TimeRange,
        aggregate: Aggregate,
    ) -> (Stored, Vec<String>) {
        let request = ExportRequest::new(vec![vec![Matcher::equal("__name__", metric)]], times);
        let found = block_on(async {
            let mut options = self.0.options(TenantScope::All);
            options.reader = ReaderKind::Export;
            let running = self.0.admit(options).await.unwrap();
            let exported = running.export(ExportRequest { aggregate, ..request }, |export| {
                let mut all = Stored::new();
                for series in export.series() {
                    let mut columns = Columns::default();
                    series.chunks(ChunkForm::Trimmed)?;
                    series.read(&mut columns)?;
                    let labels = series.labels().filter_map(|(name, value)| {
                        Some((*world::LABELS.iter().find(|it| **it == name)?, value.to_owned()))
                    });
                    let samples = columns.timestamps.into_iter().zip(columns.values).collect();
                    all.insert((labels.collect(), ""), samples);
                }
                Ok(all)
            });
            exported.await.unwrap()
        });
        (found.items, found.warnings.into_iter().collect())
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(work)
}

/// A histogram counts as its number of observations.
fn points_of(result: QueryResult) -> Points {
    let mut points = Points::new();
    for series in result.series() {
        let shown =
            series.labels.iter().filter(|(name, _)| ["pod", "site", "v"].contains(&&**name));
        let name = Vec::from_iter(shown.map(|(_, value)| &**value)).join("/");
        let counts =
            series.histograms.iter().map(|(ms, it): &(_, Arc<FloatHistogram>)| (*ms, it.count));
        for (time_ms, value) in series.samples.iter().copied().chain(counts) {
            points.entry(time_ms).or_default().insert(name.clone(), value);
        }
    }
    points
}

/// The pods that show with two versions, by time.
fn doubled(node: &PairNode, times: QueryTimes) -> BTreeSet<(i64, String)> {
    let found = node.query("count by (pod) (info) > 1", times).into_iter();
    found.flat_map(|(ms, pods)| pods.into_keys().map(move |pod| (ms, pod))).collect()
}

fn worlds() -> impl Iterator<Item = World> {
    let first: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    let seeds = (0..30).map(move |number| first * 1_000 + number);
    seeds.flat_map(|seed| SCENARIOS.map(|scenario| World::new(scenario, seed)))
}

const GRAPH: QueryTimes = QueryTimes::Range { start_ms: FIRST_MS, end_ms: END_MS, step_ms: 5_000 };

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(2) })]

    #[test]
    fn any_division_of_a_graph_and_each_instant_query_equal_the_whole(
        seed: u64,
        step_ms in 11_000..31_000i64,
        lengths in prop::collection::vec(1..20i64, 1..9),
    ) {
        for scenario in SCENARIOS {
            let world = World::new(scenario, seed);
            let node = world.node();
            let split = PairNode(world.node().0.splitting_all());
            for text in [
                "timestamp(info)",
                "requests_total",
                "rate(requests_total[1m])",
                "increase(requests_total[7m])",
                "sum_over_time(requests_total[3m])",
                "absent_over_time(info{pod='1'}[20s])",
                "max_over_time(requests_total[1m:20s])",
                // It adds up the steps of a counter, which can round differently.
                "round(increase(sum(requests_total)[2m:20s]), 1e-3)",
            ] {
                let whole = node.graph(text, FIRST_MS, END_MS, step_ms);
                let mut instants = Points::new();
                for time_ms in (FIRST_MS..=END_MS).step_by(step_ms as usize) {
                    instants.extend(node.query(text, QueryTimes::Instant(time_ms)));
                }
                let mut pieces = Points::new();
                let mut start_ms = FIRST_MS;
                for length in lengths.iter().cycle().take(200) {
                    let end_ms = END_MS.min(start_ms + (length - 1) * step_ms);
                    if start_ms <= END_MS {
                        pieces.extend(node.graph(text, start_ms, end_ms, step_ms));
                    }
                    start_ms += length * step_ms;
                }
                let shards = split.graph(text, FIRST_MS, END_MS, step_ms);
                let all = [("instants", instants), ("pieces", pieces), ("shards", shards)];
                for (kind, found) in all {
                    let mut steps_ms = whole.keys().chain(found.keys());
                    let odd = steps_ms.find(|ms| found.get(ms) != whole.get(ms));
                    let odd = odd.map(|ms| (ms, found.get(ms), whole.get(ms)));
                    let near = odd.map(|it| world.before(*it.0)).unwrap_or_default();
                    prop_assert_eq!(odd, None, "{} as {}: {}", text, kind, near);
                }
            }
        }
    }
}

#[test]
fn no_join_fails_unless_it_does_on_a_server() {
    for world in worlds() {
        let alone = ["a", "b"].map(|server| doubled(&world.alone(server), GRAPH));
        let mut found = doubled(&world.node(), GRAPH);
        found.retain(|it| !alone.iter().any(|own| own.contains(it)));
        found.retain(|(_, pod)| !world.is_torn_by_failover(pod));
        assert!(found.is_empty(), "{}", world.before(found.first().unwrap().0));
    }
}

#[test]
fn no_join_fails_while_a_scrape_is_arriving_unless_it_does_on_a_server() {
    for world in worlds().filter(|it| it.scenario == Scenario::LiveEdge).take(10) {
        for now_ms in (FIRST_MS..END_MS).step_by(5_000) {
            let arrived = world.arrived_by(now_ms);
            let mut found = doubled(&PairNode::with(&arrived, false), QueryTimes::Instant(now_ms));
            for server in ["a", "b"].into_iter().filter(|_| !found.is_empty()).collect::<Vec<_>>() {
                let own = world::of_server(&arrived, server);
                found =
                    &found - &doubled(&PairNode::with(&own, false), QueryTimes::Instant(now_ms));
            }
            assert!(found.is_empty(), "{}", world.before(now_ms));
        }
    }
}

#[test]
fn rates_over_four_intervals_are_right_whichever_server_has_the_samples() {
    for world in worlds() {
        let text = format!("rate(requests_total[{}ms])", 4 * world.interval_ms);
        let found = world.node().query(&text, GRAPH);
        // Where the servers see different values, a gap of both hides by how much they differ.
        let error_max = if world.scenario == Scenario::Disagreeing { 30.0 } else { 0.5 };
        let mut rates = (FIRST_MS..END_MS).step_by(5_000).map(|ms| (ms, found.get(&ms)));
        let odd = rates.find(|(_, rate)| rate.is_none_or(|it| (it[""] - 10.0).abs() > error_max));
        assert_eq!(odd, None, "{world}");
    }
}

#[test]
fn an_export_shows_elsewhere_what_queries_show_here() {
    let times = TimeRange { start_ms: 0, end_ms: END_MS };
    for world in worlds().take(10 * SCENARIOS.len()) {
        let node = world.node();
        let (exported, warnings) = node.export("info", times, Aggregate::Average);
        assert_eq!(warnings, [""; 0], "{world}");
        let elsewhere = PairNode::with(&exported, false);
        let added = &doubled(&elsewhere, GRAPH) - &doubled(&node, GRAPH);
        let failed = added.iter().find(|(_, pod)| !world.is_torn_by_failover(pod));
        assert!(failed.is_none(), "{}", world.before(failed.unwrap().0));
        let [here, there] = [&node, &elsewhere].map(|it| it.query("count(info{pod='0'})", GRAPH));
        // An export repeats no sample. So if the leader fails, a value that it has hidden stays
        // hidden until the next scrape.
        let wait_ms = if world.scenario == Scenario::Healthy { 0 } else { world.interval_ms };
        let shown = here.keys().filter(|ms| here.contains_key(&(*ms + wait_ms)));
        let mut holes = shown.filter(|ms| there.range(**ms..=*ms + wait_ms).next().is_none());
        let hole = holes.find(|_| !world.is_torn_by_failover("0"));
        assert!(hole.is_none(), "{}", world.before(*hole.unwrap()));
        let text = "count by (pod, v) (count_over_time(info[30m]) > 0)";
        let [here, there] =
            [&node, &elsewhere].map(|it| it.query(text, QueryTimes::Instant(END_MS)));
        assert_eq!(here, there, "{world}");

        let (mut counter, warnings) = node.export("requests_total", times, Aggregate::Average);
        let is_named = warnings.iter().any(|it| it.contains("requests_total"));
        assert!(is_named || world.has_right_increase(&counter), "{world}");
        assert!(warnings.is_empty() || world.scenario == Scenario::Disagreeing, "{world}");

        let pieces = (0..=END_MS).step_by(170_000).map(|start_ms| {
            let times = TimeRange { start_ms, end_ms: END_MS.min(start_ms + 169_999) };
            node.export("requests_total", times, Aggregate::Average).0.into_values().flatten()
        });
        let whole = counter.pop_first().unwrap().1;
        let bits = |(ms, value): (i64, f64)| (ms, value.to_bits());
        assert!(pieces.flatten().map(bits).eq(whole.into_iter().map(bits)), "{world}");

        let (for_rates, _) = node.export("requests_total", times, Aggregate::Counter);
        assert!(world.has_right_increase(&for_rates), "{world}");
        let mut distances_ms =
            for_rates.values().flat_map(|it| it.array_windows()).map(|[a, b]| b.0 - a.0);
        assert!(distances_ms.all(|ms| ms < 2 * world.interval_ms), "{world}");
    }
}
