//! Reads what the cluster has at the end of a run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use proto::Labels;

use super::WARM_MS;
use super::script::{COUNTER, QUEUE, SCRAPE_MS, SHARDS, VERSIONS};
use crate::client;
use crate::history::{Question, ShownExemplars};
use crate::host::{HTTP_PORT, Host};
use crate::rules::clients::ask_node;
use crate::run::exports::read_store_api;
use crate::run::reading::TENANT_LABEL;
use crate::trace::SharedTrace;
use crate::world::clock::{EPOCH_MS, true_ms};

const LIMIT: Duration = Duration::from_secs(10);
/// The step of the queries.
pub const STEP_MS: i64 = 2_000;
/// A query waits for two intervals before it takes the other server.
pub const AGE_MS_MAX: i64 = 2 * SCRAPE_MS + STEP_MS;

/// The recording rules are in a group with alerts, so they wait only briefly.
pub fn rules() -> String {
    let [age, rate] = [Query::Age, Query::Rate].map(Query::text);
    let age_max = AGE_MS_MAX as f64 / 1000.0;
    format!(
        "groups:
- name: pairs
  interval: 10s
  rules:
  - {{record: age, expr: '{age}'}}
  - {{record: rate, expr: '{rate}'}}
  - {{alert: Scraped, expr: 'age <= {age_max}'}}
  - {{alert: Missed, expr: '{age} > {age_max}'}}
  - {{alert: Queued, expr: '{QUEUE} > 0'}}
"
    )
}

/// A deduplicated query with a series for each target of the twins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    Count,
    Age,
    /// `irate`, because `rate` extrapolates less if a longer step lies at the edge of its range.
    Rate,
    /// How long ago the oldest series that is shown had its last sample.
    VersionAge,
    RecordedAge,
    RecordedRate,
    Scraped,
    Missed,
    /// Only for the target whose scrapes can fail.
    Queued,
}

impl Query {
    pub const ALL: [Query; 9] = [
        Query::Count,
        Query::Age,
        Query::Rate,
        Query::VersionAge,
        Query::RecordedAge,
        Query::RecordedRate,
        Query::Scraped,
        Query::Missed,
        Query::Queued,
    ];

    fn text(self) -> String {
        let [counter, versions] =
            [COUNTER, VERSIONS].map(|it| format!("{it}{{cluster!=\"{SHARDS}\"}}"));
        match self {
            Query::Count => format!("count by (instance) ({counter})"),
            Query::Age => format!("time() - timestamp({counter})"),
            Query::Rate => format!("irate({counter}[1m])"),
            Query::VersionAge => format!("max by (instance) (time() - timestamp({versions}))"),
            Query::RecordedAge => "last_over_time(age[10s])".to_owned(),
            Query::RecordedRate => "last_over_time(rate[10s])".to_owned(),
            Query::Scraped => "ALERTS{alertname='Scraped', alertstate='firing'}".to_owned(),
            Query::Missed => "ALERTS{alertname='Missed'}".to_owned(),
            Query::Queued => "ALERTS{alertname='Queued', alertstate='firing'}".to_owned(),
        }
    }
}

/// Values by target and time.
pub type Graph = BTreeMap<(String, i64), f64>;

#[derive(Default)]
pub struct Stored {
    /// The times of the graphs. Later samples may still be on their way.
    pub times: Range<i64>,
    /// With stale markers, and without deduplication.
    pub samples: BTreeMap<Labels, BTreeMap<i64, u64>>,
    pub exemplars: BTreeSet<(Labels, i64)>,
    pub graphs: BTreeMap<Query, Graph>,
}

pub async fn read(
    host: Arc<Host>,
    until_ms: i64,
    found: Rc<RefCell<Option<Stored>>>,
    trace: SharedTrace,
) -> turmoil::Result {
    while found.borrow().is_none() {
        let stored = try_read(&host, WARM_MS..until_ms, &trace).await;
        found.replace(stored);
        tokio::time::sleep(LIMIT).await;
    }
    Ok(())
}

async fn try_read(host: &Host, times: Range<i64>, trace: &SharedTrace) -> Option<Stored> {
    let mut stored = Stored { times, ..Stored::default() };
    let question = Question::range(&host.name, Vec::new(), true_ms(), true_ms() - EPOCH_MS + 1);
    for series in read_store_api(&question, trace).await? {
        let samples = series.samples.iter().map(|(time_ms, bits)| (time_ms - EPOCH_MS, *bits));
        stored.samples.insert(series.key.labels, samples.collect());
    }
    let path = format!("/api/v1/query_exemplars?dedup=false&query={COUNTER}");
    let request = Request::get(path).body(Full::new(Bytes::new())).ok()?;
    let response = client::send(&host.name, HTTP_PORT, request, LIMIT, trace).await.ok()?;
    for (key, exemplar) in ShownExemplars::parse(&response.body, TENANT_LABEL).ok()?.exemplars {
        stored.exemplars.insert((key.labels, exemplar.timestamp_ms - EPOCH_MS));
    }
    let [start, end] = [stored.times.start, stored.times.end].map(|ms| (EPOCH_MS + ms) / 1000);
    let path = format!("query_range?start={start}&end={end}&step={}&", STEP_MS / 1000);
    for query in Query::ALL {
        let graph = stored.graphs.entry(query).or_default();
        for series in ask_node(&host.name, &path, &query.text(), LIMIT, trace).await? {
            let target = series.labels["instance"].as_str()?;
            for (time_ms, value) in series.values {
                *graph.entry((target.to_owned(), time_ms - EPOCH_MS)).or_default() += value;
            }
        }
    }
    Some(stored)
}
