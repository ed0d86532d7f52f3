//! Sends queries to a server and measures them.

use std::time::Duration;

use client::login::Http;
use client::{ClientError, lost, read_error_text};
use reqwest::Url;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep};

use super::data::Data;
use super::set::{EVERYTHING, Query};
use crate::bench::BenchError;

/// Time limit until acked samples show up in queries.
const VISIBLE_DEADLINE: Duration = Duration::from_secs(120);

/// A server with Prometheus' HTTP API.
pub(super) struct Api {
    pub http: Http,
    /// `http://host:port`
    pub base: String,
}

/// The size of an answer, and a sum to compare it by.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Shape {
    pub series: u64,
    pub points: u64,
    pub sum: f64,
}

/// The part of the data that a server shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub series: u64,
    pub samples: u64,
}

impl Held {
    /// Whether all series and all but a millionth of the samples are there: Prometheus 2.42 shows a
    /// few less of some millions. The report has the actual number.
    fn is_enough(self, wanted: Held) -> bool {
        let lacking = wanted.samples.checked_sub(self.samples);
        self.series == wanted.series
            && lacking.is_some_and(|lacking| lacking <= wanted.samples / 1_000_000)
    }
}

#[derive(Deserialize)]
struct Envelope {
    data: Answer,
}

#[derive(Deserialize)]
struct Answer {
    result: Vec<Series>,
}

#[derive(Deserialize)]
struct Series {
    #[serde(default)]
    values: Vec<(IgnoredAny, String)>,
    value: Option<(IgnoredAny, String)>,
}

fn seconds(ms: i64) -> String {
    (ms as f64 / 1000.0).to_string()
}

impl Api {
    /// Sends a query and returns the response if its status is 2xx.
    async fn ask(&self, query: &Query) -> Result<reqwest::Response, ClientError> {
        let path = if query.start_ms.is_some() { "query_range" } else { "query" };
        let address = format!("{}/api/v1/{path}", self.base);
        let mut url = Url::parse(&address)
            .map_err(|error| ClientError::Setup(format!("{address:?} is no address: {error}")))?;
        {
            // Without `nocache` VictoriaMetrics caches results and aligns the times of queries.
            let mut pairs = url.query_pairs_mut();
            pairs.append_pair("query", &query.text).append_pair("nocache", "1");
            match query.start_ms {
                Some(start_ms) => {
                    pairs.append_pair("start", &seconds(start_ms));
                    pairs.append_pair("end", &seconds(query.end_ms));
                    pairs.append_pair("step", &seconds(query.step_ms));
                }
                None => {
                    pairs.append_pair("time", &seconds(query.end_ms));
                }
            }
        }
        let client = self.http.client().await?;
        let response = client.get(url).send().await.map_err(|error| lost(&error))?;
        let status = response.status().as_u16();
        if !response.status().is_success() {
            return Err(ClientError::Refused { status, body: read_error_text(response).await });
        }
        Ok(response)
    }

    pub(super) async fn shape(&self, query: &Query) -> Result<Shape, ClientError> {
        let body = self.ask(query).await?.bytes().await.map_err(|error| lost(&error))?;
        let answer: Envelope = serde_json::from_slice(&body)
            .map_err(|error| ClientError::Answer(error.to_string()))?;
        let mut shape = Shape { series: answer.data.result.len() as u64, ..Shape::default() };
        for (_, value) in answer.data.result.iter().flat_map(|s| s.values.iter().chain(&s.value)) {
            shape.points += 1;
            let value: f64 = value.parse().unwrap_or(f64::NAN);
            shape.sum += if value.is_finite() { value } else { 0.0 };
        }
        Ok(shape)
    }

    /// Time from the request to the last byte of the answer.
    pub(super) async fn timed(&self, query: &Query) -> Result<Duration, ClientError> {
        let begun = Instant::now();
        let mut response = self.ask(query).await?;
        while response.chunk().await.map_err(|error| lost(&error))?.is_some() {}
        Ok(begun.elapsed())
    }

    /// Waits until the server shows all data.
    pub(super) async fn wait_for(&self, data: &Data) -> Result<Held, BenchError> {
        let wanted = Held { series: data.series(), samples: data.samples() };
        let until = Instant::now() + VISIBLE_DEADLINE;
        loop {
            let held = self.held(data).await;
            match held {
                Ok(held) if held.is_enough(wanted) => return Ok(held),
                Err(error) if Instant::now() > until => return Err(error.into()),
                Ok(held) if Instant::now() > until => {
                    return Err(BenchError::Series(format!(
                        "the server holds {held:?}, not {wanted:?}"
                    )));
                }
                _ => sleep(Duration::from_secs(2)).await,
            }
        }
    }

    async fn held(&self, data: &Data) -> Result<Held, ClientError> {
        let window = data.reach_ms() / 1000 + 1;
        let series = format!("count({EVERYTHING})");
        let samples = format!("sum(count_over_time({EVERYTHING}[{window}s]))");
        Ok(Held {
            series: self.number(series, data.end_ms).await?,
            samples: self.number(samples, data.end_ms).await?,
        })
    }

    async fn number(&self, text: String, end_ms: i64) -> Result<u64, ClientError> {
        let name = "held".to_owned();
        let query = Query { name, text: text.into(), start_ms: None, end_ms, step_ms: 1000 };
        Ok(self.shape(&query).await?.sum as u64)
    }
}
