//! The API of a running VictoriaMetrics.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use storage::import::Exporter;

use self::part::{ExportPart, LABELS};
use crate::admin::ApiResponse;
use crate::grid::printable;
use crate::remote::{Body, Failure, Remote};

mod part;

/// No pattern for the name matches a series that has none.
const ALL_SERIES: [&str; 2] = [r#"{__name__!=""}"#, r#"{__name__=""}"#];
/// In the errors of the limits that fewer series avoid.
const TOO_MANY: [&str; 2] = ["-search.maxSamplesPerQuery", "number of matching timeseries exceeds"];
const ATTEMPTS_MAX: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A single node, or one account of a cluster.
pub(super) struct Server {
    api: Remote,
    selectors: Vec<String>,
    name: String,
    /// Each is a request of its own. Later days begin with the parts of earlier ones.
    parts: RefCell<Vec<ExportPart>>,
}

impl Server {
    pub(super) fn new(base: &Remote, account: Option<&str>, selectors: &[String]) -> Server {
        let api = base.below(&match account {
            Some(account) => format!("select/{account}/prometheus/api/v1"),
            None => "api/v1".to_owned(),
        });
        let all = ALL_SERIES.map(str::to_owned);
        let selectors = if selectors.is_empty() { &all[..] } else { selectors }.to_vec();
        let name = format!("{}/export {:?} {selectors:?}", api.name(), api.url().query());
        Server { api, selectors, name, parts: RefCell::new(vec![ExportPart::default()]) }
    }

    /// The response for a part, which is halved until the server accepts it. `None` after the last.
    async fn respond(&self, at: usize, times: &Range<i64>) -> Result<Option<Body>, String> {
        let mut attempts = 1;
        loop {
            let Some(part) = self.parts.borrow().get(at).cloned() else { return Ok(None) };
            let mut form = seconds_of(times).to_vec();
            form.push(("max_rows_per_line", "100000".to_owned()));
            form.extend(self.selectors.iter().map(|selector| ("match[]", part.narrow(selector))));
            match self.api.below("export").post(&form).await {
                Ok(response) => return Ok(Some(response)),
                Err(failure) if TOO_MANY.iter().any(|words| failure.text.contains(words)) => {
                    let halves = self.halves(&part, times).await.map_err(|it| ended_by(&it))?;
                    let halves = halves.ok_or_else(|| ended_by(&failure))?;
                    self.parts.borrow_mut().splice(at..=at, halves);
                }
                Err(Failure { status: None | Some(429 | 502..=504), .. })
                    if attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(failure) => return Err(ended_by(&failure)),
            }
        }
    }

    async fn halves(
        &self,
        part: &ExportPart,
        times: &Range<i64>,
    ) -> Result<Option<[ExportPart; 2]>, Failure> {
        for (at, label) in LABELS.iter().enumerate() {
            // With a selector, the list would have limits of its own.
            let values = list(&self.api.below(&format!("label/{label}/values")), times).await?;
            if let Some(halves) = part.halves(at, values) {
                return Ok(Some(halves));
            }
        }
        Ok(None)
    }
}

impl Exporter for Server {
    fn name(&self) -> &str {
        &self.name
    }

    fn export(&self, times: Range<i64>) -> LocalBoxStream<'_, Result<Bytes, String>> {
        let responses = stream::try_unfold((0, times), move |(at, times)| async move {
            let response = self.respond(at, &times).await?;
            Ok::<_, String>(response.map(|response| (response, (at + 1, times))))
        });
        let bodies = responses.map_ok(|body| {
            stream::try_unfold(body, |mut body| async move {
                let piece = body.piece().await.map_err(|failure| ended_by(&failure))?;
                Ok(piece.map(|piece| (piece, body)))
            })
        });
        bodies.try_flatten().boxed_local()
    }
}

fn ended_by(Failure { status, text }: &Failure) -> String {
    let remedy = match status {
        _ if text.contains("-denyQueriesOutsideRetention") => "; give a later --start",
        _ if text.contains("-search.maxSamplesPerSeries") => "; raise that limit",
        _ if text.contains("-search.max") => {
            "; raise that limit, or import parts with a --match that has no `or`"
        }
        None | Some(429 | 500..) => "; its log may have the cause, and a second run goes on here",
        Some(401 | 403) => "; see --source.http.config.file",
        Some(_) => "",
    };
    format!("{}{remedy}", printable(text))
}

/// Whole seconds around the times, because some releases round fractions down by a millisecond.
fn seconds_of(times: &Range<i64>) -> [(&'static str, String); 2] {
    [("start", times.start / 1_000), ("end", (times.end + 999) / 1_000)]
        .map(|(name, seconds)| (name, seconds.to_string()))
}

/// The accounts of a cluster that have samples at these times.
pub(super) async fn accounts(
    base: &Remote,
    times: &Range<i64>,
) -> Result<BTreeSet<String>, Failure> {
    list(&base.below("admin/tenants"), times).await.map(BTreeSet::from_iter)
}

async fn list(api: &Remote, times: &Range<i64>) -> Result<Vec<String>, Failure> {
    let body = api.fetch(&seconds_of(times)).await?;
    let response = serde_json::from_str::<ApiResponse<_>>(&String::from_utf8_lossy(&body));
    let response = response.map_err(|error| Failure {
        status: Some(200),
        text: format!("{} responds with no list of names: {error}", api.name()),
    });
    Ok(response?.data)
}
