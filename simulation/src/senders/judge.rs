//! Queries the nodes while the senders write, and checks I45 to I48, and I58.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::script::{CALM_MS, END_MS, RATE, SCRAPE_MS, Scrape, TARGETS, Target};
use super::{LIMIT, NODES, WriteLock, sleep_until};
use crate::client::percent_encoded;
use crate::error::SimulationError;
use crate::random::Random;
use crate::refreshing;
use crate::rules::clients::{ask_node, get};
use crate::trace::SharedTrace;
use crate::world::clock::EPOCH_MS;

type Result<T> = std::result::Result<T, SimulationError>;

pub const RULES: &str = "
groups:
- name: pair
  interval: 10s
  rules: [{record: versions, expr: count by (instance) (build_info)}]
- name: single
  interval: 10s
  rules: [{record: orders, expr: 'rate(orders_total[1m])'}]
- name: alerts
  interval: 10s
  rules: [{alert: Always, expr: 'sum(orders_total) or vector(1)'}]
";
const VERSIONS: &str = "count by (instance) (build_info)";
const GRAPHS: [&str; 3] = ["build_info", "sum(rate(requests_total[1m]))", "orders_total"];
/// The interval of the alert, `--rules.alert-wait`, and time to evaluate it.
const ALERT_AGE_S_MAX: f64 = 25.0;

pub struct Judge {
    pub targets: Vec<Target>,
    /// By each server of the pair.
    pub scraped: Vec<Vec<Scrape>>,
    pub random: Random,
    pub writes: WriteLock,
    pub trace: SharedTrace,
}

/// The value of a query for one target at one step.
#[derive(Debug)]
struct Point {
    target: usize,
    time_ms: i64,
    value: Option<f64>,
}

impl Judge {
    pub async fn run(mut self) -> Result<()> {
        for now_ms in (CALM_MS..END_MS).step_by(7_000) {
            sleep_until(now_ms).await;
            // During a write, a query may see a stale marker without the successor, as it may with
            // a single server.
            let writes = self.writes.clone();
            let paused = writes.write().await;
            self.check_versions("build_info", now_ms..=now_ms).await?;
            self.check_graph(now_ms).await?;
            drop(paused);
            let past_ms = self.random.between(CALM_MS, now_ms) / 1000 * 1000 - 10_000;
            self.check_versions(VERSIONS, past_ms..=past_ms).await?;
            self.check_alert(now_ms).await?;
        }
        let metrics = get(NODES[0], "/metrics", LIMIT, &self.trace).await.unwrap_or_default();
        if !refreshing::has_hit(&metrics) {
            return Err(refreshing::no_hit().into());
        }
        let all = CALM_MS..=END_MS - 40_000;
        for query in ["build_info", VERSIONS, "versions"] {
            self.check_versions(query, all.clone()).await?;
        }
        self.check_rates(all.clone()).await?;
        self.check_backlog(all).await
    }

    /// I45 and I46: a target has exactly one version, since one of the servers is healthy.
    async fn check_versions(&mut self, query: &str, times: RangeInclusive<i64>) -> Result<()> {
        let points = self.points(query, 0..=TARGETS - 1, times).await?;
        self.check("I45", query, &points, |point| point.value <= Some(1.0))?;
        self.check("I46", query, &points, |point| point.value.is_some())
    }

    /// I58: a graph that slides stays right while late samples arrive.
    async fn check_graph(&self, now_ms: i64) -> Result<()> {
        let turn = (now_ms / 7_000) as usize;
        let node = NODES[turn % NODES.len()];
        let query = GRAPHS[turn % GRAPHS.len()];
        let end = (EPOCH_MS + now_ms) / 5_000 * 5;
        let times = format!("start={}&end={end}&step=5", end - 400);
        let [cached, fresh] = [0, 1].map(async |nocache| {
            let query = percent_encoded(query);
            let path = format!("/api/v1/query_range?query={query}&{times}&nocache={nocache}");
            let body = get(node, &path, LIMIT, &self.trace).await.unwrap_or_default();
            serde_json::from_slice(&body).unwrap_or_default()
        });
        let (cached, fresh) = tokio::join!(cached, fresh);
        refreshing::judge(&cached, &fresh).map_err(|found| {
            SimulationError::violation("I58", format!("{query} at {now_ms} {}", found.evidence))
        })
    }

    /// I47: changing servers changes no rate. A reset loses the increase since the last scrape.
    async fn check_rates(&mut self, times: RangeInclusive<i64>) -> Result<()> {
        let query = "rate(requests_total[1m])";
        let points = self.points(query, 0..=TARGETS - 1, times).await?;
        self.check("I47", query, &points, |point| {
            let window = point.time_ms - 60_000 - SCRAPE_MS..point.time_ms + 1;
            let has_reset = self.targets[point.target].restarts_in(window) > 0;
            let least = if has_reset { 0.0 } else { 0.99 * RATE };
            point.value.is_some_and(|rate| (least..1.01 * RATE).contains(&rate))
        })
    }

    /// I48: alerts do not wait for a sender that is cut off.
    async fn check_alert(&mut self, now_ms: i64) -> Result<()> {
        let query = "time() - timestamp(ALERTS)";
        let points = self.points(query, TARGETS..=TARGETS, now_ms..=now_ms).await?;
        self.check("I48", query, &points, |point| {
            point.value.is_some_and(|age| age <= ALERT_AGE_S_MAX)
        })
    }

    /// I48: every recorded value is there, and is that of complete data.
    async fn check_backlog(&mut self, times: RangeInclusive<i64>) -> Result<()> {
        let query = "last_over_time(orders[10s])";
        let points = self.points(query, TARGETS..=TARGETS, times).await?;
        self.check("I48", query, &points, |point| {
            point.value.is_some_and(|it| (it - RATE).abs() < 1e-6)
        })
    }

    /// The sum of each target's series at each second. The single server has all other series.
    async fn points(
        &mut self,
        query: &str,
        targets: RangeInclusive<usize>,
        times: RangeInclusive<i64>,
    ) -> Result<Vec<Point>> {
        let [start, end] = [times.start(), times.end()].map(|ms| (EPOCH_MS + ms) / 1000);
        let path = format!("query_range?start={start}&end={end}&step=1&");
        let found = ask_node(self.random.pick(NODES), &path, query, LIMIT, &self.trace).await;
        let found = found.ok_or_else(|| SimulationError::Stuck(format!("{query} has failed")))?;
        let mut sums = BTreeMap::new();
        for series in found {
            let target = series.labels["instance"].as_str().and_then(|text| text.parse().ok());
            for (time_ms, value) in series.values {
                *sums.entry((target.unwrap_or(TARGETS), time_ms - EPOCH_MS)).or_insert(0.0) +=
                    value;
            }
        }
        let all = targets.flat_map(|it| times.clone().step_by(1000).map(move |ms| (it, ms)));
        Ok(all
            .map(|key| Point { target: key.0, time_ms: key.1, value: sums.remove(&key) })
            .collect())
    }

    fn check(
        &self,
        invariant: &'static str,
        query: &str,
        points: &[Point],
        holds: impl Fn(&Point) -> bool,
    ) -> Result<()> {
        let Some(point) = points.iter().find(|point| !holds(point)) else { return Ok(()) };
        let mut evidence = format!("{query}: {point:?}");
        let near = point.time_ms - 6 * SCRAPE_MS..=point.time_ms;
        for (server, own) in self.scraped.iter().enumerate() {
            for it in
                own.iter().filter(|it| it.target == point.target && near.contains(&it.time_ms))
            {
                let Scrape { time_ms, sent_ms, samples, .. } = it;
                evidence += &format!("\n  {server} at {time_ms}, sent at {sent_ms}: {samples:?}");
            }
        }
        Err(SimulationError::violation(invariant, evidence))
    }
}
