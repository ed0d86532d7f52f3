//! The API of a running VictoriaMetrics.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use reqwest::Response;
use storage::import::Exporter;

use crate::cli::admin::ApiResponse;
use crate::cli::grid::printable;
use crate::cli::remote::{Failure, Remote};

/// No pattern for the name matches a series that has none.
const ALL_SERIES: [&str; 2] = [r#"{__name__!=""}"#, r#"{__name__=""}"#];
const RAW: &str = "the export exceeds a -search.maxSamplesPer* limit, and goes on with \
    reduce_mem_usage=1";
const MIXED: &str = "raise that limit. Adding ?reduce_mem_usage=1 to the URL avoids it, but mixes \
    the samples of HA pairs that -dedup.minScrapeInterval has not merged yet";
const ATTEMPTS_MAX: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A single node, or one account of a cluster.
pub(super) struct Server {
    export: Remote,
    flags: Remote,
    selectors: Vec<String>,
    name: String,
    /// Whether the server is asked for its blocks as they are stored, which has no sample limit.
    is_raw: Cell<bool>,
}

impl Server {
    pub(super) fn new(base: &Remote, account: Option<&str>, selectors: &[String]) -> Server {
        let export = base.below(&match account {
            Some(account) => format!("select/{account}/prometheus/api/v1/export"),
            None => "api/v1/export".to_owned(),
        });
        let all = ALL_SERIES.map(str::to_owned);
        let selectors = if selectors.is_empty() { &all[..] } else { selectors }.to_vec();
        let name = format!("{} {:?} {selectors:?}", export.name(), export.url().query());
        Server { export, flags: base.below("flags"), selectors, name, is_raw: Cell::new(false) }
    }

    async fn respond(&self, times: Range<i64>) -> Result<Response, String> {
        let mut form = seconds_of(&times).to_vec();
        form.push(("max_rows_per_line", "100000".to_owned()));
        form.extend(self.selectors.iter().map(|selector| ("match[]", selector.clone())));
        let mut attempts = 0;
        loop {
            attempts += 1;
            let raw = self.is_raw.get().then(|| ("reduce_mem_usage", "1".to_owned()));
            match self.export.post(&[&form[..], raw.as_slice()].concat()).await {
                Ok(response) => return Ok(response),
                Err(Failure { status: None | Some(429 | 502..=504), .. })
                    if attempts < ATTEMPTS_MAX =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(Failure { text, .. })
                    if text.contains("-search.maxSamplesPer") && !self.is_raw.replace(true) =>
                {
                    if !self.flags.fetch(&[]).await.is_ok_and(|flags| keeps_all_samples(&flags)) {
                        return Err(format!("{}; {MIXED}", printable(&text)));
                    }
                    eprintln!("warning: {RAW}");
                }
                Err(failure) => return Err(ended_by(&failure)),
            }
        }
    }
}

impl Exporter for Server {
    fn name(&self) -> &str {
        &self.name
    }

    fn export(&self, times: Range<i64>) -> LocalBoxStream<'_, Result<Bytes, String>> {
        let responses = stream::once(self.respond(times)).map_ok(|response| {
            response.bytes_stream().map_err(|error| ended_by(&self.export.broken(error)))
        });
        responses.try_flatten().boxed_local()
    }
}

/// Whether a server with these flags stores only what it exports, apart from exact copies.
fn keeps_all_samples(flags: &[u8]) -> bool {
    String::from_utf8_lossy(flags).lines().all(|line| {
        let interval =
            line.strip_prefix("-dedup.minScrapeInterval=").map(|it| it.trim_matches('"'));
        line.starts_with('-') && interval.is_none_or(|it| ["0s", "1ms"].contains(&it))
    })
}

fn ended_by(Failure { status, text }: &Failure) -> String {
    let remedy = match status {
        _ if text.contains("-denyQueriesOutsideRetention") => "; give a later --start",
        _ if text.contains("-search.max") => "; raise that limit, or import parts with --match",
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
    let tenants = base.below("admin/tenants");
    let body = tenants.fetch(&seconds_of(times)).await?;
    let response = serde_json::from_slice::<ApiResponse<_>>(&body).map_err(|error| Failure {
        status: Some(200),
        text: format!("{} responds with no list of accounts: {error}", tenants.name()),
    });
    Ok(response?.data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_blocks_are_read_only_of_a_server_that_thins_no_samples() {
        assert!(keeps_all_samples(b"-a=\"1\"\n-dedup.minScrapeInterval=\"1ms\"\n"));
        assert!(!keeps_all_samples(b"-a=\"1\"\n-dedup.minScrapeInterval=\"30s\"\n"));
        assert!(!keeps_all_samples(b"<html>"));
    }
}
