//! Senders that keep their samples until a node has taken them, and the reader of the results.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use proto::Labels;
use proto::remote_write::RequestWriter;
use serde_json::Value;
use tokio::time::sleep;

use super::model::{INTERVAL_MS, SCRAPE_MS, Scrape, TENANT};
use crate::client::{self, percent_encoded};
use crate::host::{HTTP_PORT, WRITE_PORT};
use crate::random::Random;
use crate::trace::SharedTrace;
use crate::workload::encode::compress;
use crate::world::clock::{EPOCH_MS, true_ms};

/// Time limit of a request.
const LIMIT: Duration = Duration::from_secs(2);
/// Time limit of a query beside a node that is cut off.
const HINDERED_LIMIT: Duration = Duration::from_secs(10);

pub struct Sender {
    scrape: fn(i64) -> Scrape,
    paused_until_ms: Cell<i64>,
    /// Until then the series with the ID 0 stays behind.
    stalled_until_ms: Cell<i64>,
    /// Until then it sends its backlog at twice real speed.
    slow_until_ms: Cell<i64>,
}

impl Sender {
    pub fn new(scrape: fn(i64) -> Scrape) -> Sender {
        let (paused_until_ms, stalled_until_ms, slow_until_ms) = Default::default();
        Sender { scrape, paused_until_ms, stalled_until_ms, slow_until_ms }
    }

    pub fn slow_down_until(&self, time_ms: i64) {
        self.slow_until_ms.set(time_ms);
    }

    pub fn stall_until(&self, time_ms: i64) {
        self.stalled_until_ms.set(time_ms);
    }

    pub fn pause_until(&self, time_ms: i64) {
        self.paused_until_ms.set(time_ms);
    }

    /// Sends each scrape up to 4 s after it, and a backlog oldest first.
    pub async fn run(
        self: Rc<Sender>,
        nodes: Vec<String>,
        mut random: Random,
        trace: SharedTrace,
    ) -> turmoil::Result {
        let mut next_ms = EPOCH_MS;
        let mut next_of_shard_ms = EPOCH_MS;
        loop {
            let due_ms = next_ms + random.between(0, 4_000);
            while true_ms() < due_ms.max(self.paused_until_ms.get()) {
                sleep(Duration::from_millis(200)).await;
            }
            let mut body = RequestWriter::default();
            let is_stalled = true_ms() < self.stalled_until_ms.get();
            for time_ms in (next_of_shard_ms..=next_ms).step_by(SCRAPE_MS as usize) {
                for ((name, id), value) in (self.scrape)(time_ms) {
                    let is_due = if id == "0" { !is_stalled } else { time_ms == next_ms };
                    if is_due {
                        let pairs = [("__name__", name), ("id", &id), ("instance", "sender")];
                        body.series(&Labels::from_pairs(pairs)?, &[(time_ms, value)]);
                    }
                }
            }
            let request = Request::post("/api/v1/receive")
                .header("THANOS-TENANT", TENANT)
                .header("content-encoding", "snappy");
            let request = request.body(Full::new(compress(body.as_bytes())))?;
            let node = &nodes[random.index(nodes.len())];
            match client::send(node, WRITE_PORT, request, LIMIT, &trace).await {
                Ok(answer) if answer.status / 100 == 2 => {
                    next_ms += SCRAPE_MS;
                    if !is_stalled {
                        next_of_shard_ms = next_ms;
                    }
                    if true_ms() < self.slow_until_ms.get() {
                        sleep(Duration::from_millis(SCRAPE_MS.unsigned_abs() / 2)).await;
                    }
                }
                _ => sleep(Duration::from_millis(300)).await,
            }
        }
    }
}

/// A series of an answer.
pub struct Series {
    pub labels: Value,
    pub values: BTreeMap<i64, f64>,
}

/// What the cluster has of the rules at the end.
pub struct Stored {
    /// The lag at each finished time of `records`.
    pub records: BTreeMap<i64, f64>,
    /// The same for `alerts`.
    pub alerts: BTreeMap<i64, f64>,
    /// The recorded series as readers see them at the times of `records`.
    pub recorded: Vec<Series>,
    /// `ALERTS` at the times of `alerts`.
    pub states: Vec<Series>,
    /// `steady` and `version` at each second.
    pub moving: Vec<Series>,
}

pub async fn read(found: Rc<RefCell<Option<Stored>>>, trace: SharedTrace) -> turmoil::Result {
    while found.borrow().is_none() {
        let stored = try_read(&trace).await;
        *found.borrow_mut() = stored;
        sleep(LIMIT).await;
    }
    Ok(())
}

/// Finds the nodes that do not respond in full and in time to a query that they may distribute.
pub async fn find_stuck(
    nodes: Vec<String>,
    found: Rc<RefCell<Option<Vec<String>>>>,
    trace: SharedTrace,
) -> turmoil::Result {
    let mut stuck = Vec::new();
    for node in nodes {
        let now = true_ms() / 1000;
        let path = format!("query_range?start={now}&end={now}&step=1&");
        if ask_node(&node, &path, "sum(load)", HINDERED_LIMIT, &trace).await.is_none() {
            stuck.push(node);
        }
    }
    *found.borrow_mut() = Some(stuck);
    Ok(())
}

async fn try_read(trace: &SharedTrace) -> Option<Stored> {
    let records = finished("records", trace).await?;
    let alerts = finished("alerts", trace).await?;
    let recorded = at_times("{__name__=~'total|twice|high'}", &records, trace).await?;
    let states = at_times("ALERTS", &alerts, trace).await?;
    let [start, end] = [*records.keys().next()?, true_ms()].map(|ms| ms / 1000);
    let each_second = format!("query_range?start={start}&end={end}&step=1&");
    let moving = ask(&each_second, "{__name__=~'steady|version'}", trace).await?;
    Some(Stored { records, alerts, recorded, states, moving })
}

async fn finished(group: &str, trace: &SharedTrace) -> Option<BTreeMap<i64, f64>> {
    let query = format!("granary_rule_group_data_lag_seconds{{rule_group='{group}'}}[1h]");
    Some(ask("query?", &query, trace).await?.pop()?.values)
}

async fn at_times(
    query: &str,
    times: &BTreeMap<i64, f64>,
    trace: &SharedTrace,
) -> Option<Vec<Series>> {
    let [start, end, step] =
        [*times.keys().next()?, *times.keys().last()?, INTERVAL_MS].map(|ms| ms / 1000);
    ask(&format!("query_range?start={start}&end={end}&step={step}&"), query, trace).await
}

async fn ask(path: &str, query: &str, trace: &SharedTrace) -> Option<Vec<Series>> {
    ask_node("node-0", path, query, LIMIT, trace).await
}

/// The body of a response, whatever its status.
pub async fn get(node: &str, path: &str, limit: Duration, trace: &SharedTrace) -> Option<Bytes> {
    let request = Request::get(path).body(Full::new(Bytes::new())).ok()?;
    Some(client::send(node, HTTP_PORT, request, limit, trace).await.ok()?.body)
}

pub async fn ask_node(
    node: &str,
    path: &str,
    query: &str,
    limit: Duration,
    trace: &SharedTrace,
) -> Option<Vec<Series>> {
    let path = format!("/api/v1/{path}query={}", percent_encoded(query));
    let body: Value = serde_json::from_slice(&get(node, &path, limit, trace).await?).ok()?;
    let all = body["data"]["result"].as_array()?.iter().map(|series| {
        let values = series["values"].as_array()?.iter();
        let values = values.map(|point| {
            Some(((point[0].as_f64()? * 1000.0) as i64, point[1].as_str()?.parse().ok()?))
        });
        Some(Series { labels: series["metric"].clone(), values: values.collect::<Option<_>>()? })
    });
    all.collect()
}
