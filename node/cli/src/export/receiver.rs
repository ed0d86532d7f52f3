//! Sends one request by remote write 1.0, and says what its response means.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use client::encode::compress;
use client::login::Http;
use client::remote_write::VERSION_1;
use client::{cause_of, read_body, read_error_text, retry_after};
use proto::histogram::{CounterResetHint, FlatHistogram};
use proto::remote_write::RequestWriter;
use reqwest::Url;
use reqwest::header::{CONTENT_TYPE, HeaderMap, LOCATION};
use storage::chunk::Value;

use super::ExportFlags;
use super::delivery::{Receiver, Reply, Run};
use crate::CliError;
use crate::remote::{client_for, naming};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);
const METRICS_BYTES_MAX: usize = 16 << 20;
/// All programs of VictoriaMetrics set it.
const VICTORIA_HEADER: &str = "x-server-hostname";
/// VictoriaMetrics, Mimir and Cortex refuse a large request with 400 and one of these texts.
const TOO_LARGE: [&str; 3] = ["maxinsertrequestsize", "max write message size", "larger than max"];
const TOO_LATE: [&str; 3] = ["out of order", "too old", "out of bounds"];
/// The HA tracker of Mimir and Cortex drops a request with 202 and this text.
const NOT_ELECTED: &str = "rejecting sample";
/// On its routes for other formats, VictoriaMetrics accepts a request that it cannot parse.
const VICTORIA_ROUTES: [&str; 3] = ["/api/v1/write", "/api/v1/push", "/prometheus"];

pub(super) struct HttpReceiver {
    http: Http,
    url: Url,
    now_ms: fn() -> i64,
    is_victoria: Cell<bool>,
    suits_victoria: bool,
}

impl HttpReceiver {
    pub(super) fn new(
        url: Url,
        flags: &ExportFlags,
        now_ms: fn() -> i64,
    ) -> Result<HttpReceiver, CliError> {
        let login = flags.target_login_file.as_deref().map(Path::new);
        let login = login.map(|path| ("target.http.config.file", path));
        let http = client_for(naming(flags.target_tenant.as_deref())?, login)?;
        let path = url.path().trim_end_matches('/');
        let suits_victoria = VICTORIA_ROUTES.iter().any(|route| path.ends_with(route))
            && !path.contains("/import/")
            || flags.trust_receiver;
        Ok(HttpReceiver { http, url, now_ms, is_victoria: Cell::new(false), suits_victoria })
    }

    /// Known after the first response.
    pub(super) fn is_victoria(&self) -> bool {
        self.is_victoria.get()
    }

    /// Or Cortex: only their route ends like this.
    pub(super) fn is_mimir(&self) -> bool {
        !self.is_victoria() && self.url.path().ends_with("/push")
    }

    fn recognise(&self, headers: &HeaderMap) {
        self.is_victoria.update(|is| is || headers.contains_key(VICTORIA_HEADER));
    }

    /// The receiver's own metrics, or nothing. Those of VictoriaMetrics have its flags.
    pub(super) async fn metrics(&self) -> Option<String> {
        let path = self.url.path();
        // `/prometheus` is part of VictoriaMetrics' route, or the prefix of a Prometheus.
        let routes = ["/insert/", "/prometheus/api/", "/api/"];
        let mut ends = Vec::from_iter(routes.iter().filter_map(|route| path.find(route)));
        ends.extend(ends.is_empty().then_some(0));
        for end in ends {
            if let Some(metrics) = self.metrics_below(&path[..end]).await {
                return Some(metrics);
            }
        }
        None
    }

    async fn metrics_below(&self, prefix: &str) -> Option<String> {
        let mut url = self.url.clone();
        url.set_path(&format!("{prefix}/metrics"));
        let request = self.http.client().await.ok()?.get(url).timeout(METRICS_TIMEOUT);
        let response = request.send().await.ok()?;
        self.recognise(response.headers());
        let response = Some(response).filter(|it| it.status().as_u16() == 200)?;
        String::from_utf8(read_body(response, METRICS_BYTES_MAX).await.ok()?).ok()
    }
}

impl Receiver for HttpReceiver {
    async fn post(&self, runs: &[Run<'_>]) -> Reply {
        let Some(body) = compress(&encode(runs)) else {
            return Reply::TooLarge("a request has more than 4 GiB".to_owned());
        };
        let mut request = match self.http.client().await {
            Ok(client) => client.post(self.url.clone()).body(body).timeout(RESPONSE_TIMEOUT),
            Err(error) => {
                return Reply::Failed { why: error.to_string(), wait: None, was_sent: false };
            }
        };
        for (name, value) in VERSION_1 {
            request = request.header(*name, *value);
        }
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) => {
                let why = format!("no response: {}", cause_of(&error));
                return Reply::Failed { why, wait: None, was_sent: !error.is_connect() };
            }
        };
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        self.recognise(&headers);
        if self.is_victoria() && !self.suits_victoria {
            let why = "VictoriaMetrics accepts remote write at /api/v1/write. If a proxy leads \
                       this URL there, give --trust-receiver";
            return Reply::Unusable(why.to_owned());
        }
        judge(status, &headers, &read_error_text(response).await, (self.now_ms)())
    }
}

/// A receiver appends the floats of an entry before its histograms, so each stretch of one kind
/// gets an entry of its own.
fn encode(runs: &[Run<'_>]) -> RequestWriter {
    let mut request = RequestWriter::default();
    let mut floats = Vec::new();
    let mut histograms = Vec::new();
    let is_float = |value: &Value| matches!(value, Value::Float(_));
    for Run { labels, samples } in runs {
        for stretch in samples.chunk_by(|a, b| is_float(&a.1) == is_float(&b.1)) {
            floats.clear();
            histograms.clear();
            for (time_ms, value) in stretch {
                match value {
                    Value::Float(value) => floats.push((*time_ms, *value)),
                    Value::Histogram(histogram) => {
                        let mut flat = FlatHistogram::default();
                        flat.set(histogram);
                        // Other hints speak of the sample before, which the receiver may lack.
                        if !flat.is_gauge() {
                            flat.counter_reset_hint = CounterResetHint::Unknown;
                        }
                        histograms.push((*time_ms, flat));
                    }
                }
            }
            match histograms.is_empty() {
                true => request.series(labels, &floats),
                false => request.histograms(labels, &histograms),
            }
        }
    }
    request
}

fn judge(status: u16, headers: &HeaderMap, body: &str, now_ms: i64) -> Reply {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
    let is_page =
        header(CONTENT_TYPE).starts_with("text/html") && !body.is_empty() || body.starts_with('<');
    let why = match is_page || body.is_empty() {
        true => format!("status {status}"),
        false => format!("status {status}: {:.400}", body.replace('\n', "; ")),
    };
    let words = body.to_lowercase().replace(['-', '_'], " ");
    let wait = retry_after(headers, Some(now_ms)).map(|wait| wait.min(RETRY_AFTER_MAX));
    match status {
        200..300 if is_page => Reply::Unusable(format!(
            "{why} comes with a web page, such as a login form: check the URL and \
             --target.http.config.file"
        )),
        202 if words.contains(NOT_ELECTED) => Reply::Unusable(format!(
            "{why}. Its HA tracker drops these series: export without --keep-replicas"
        )),
        200..300 => Reply::Accepted,
        300..400 => Reply::Unusable(format!("{why} redirects to {:.200}", header(LOCATION))),
        413 => Reply::TooLarge(why),
        400 if TOO_LARGE.iter().any(|it| words.contains(it)) => Reply::TooLarge(why),
        400 | 409 | 422 => {
            Reply::Refused { why, is_out_of_order: TOO_LATE.iter().any(|it| words.contains(it)) }
        }
        429 => Reply::Throttled { why, wait },
        500 if words.contains("native histograms are disabled") => Reply::Unusable(format!(
            "{why}. Enable them in the receiver, or give --drop-native-histograms"
        )),
        408 | 500.. => Reply::Failed { why, wait, was_sent: true },
        401 | 403 => {
            Reply::Unusable(format!("{why}; see --target.http.config.file and --target-tenant"))
        }
        _ => Reply::Unusable(format!("{why}; is this a URL for remote write?")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_counts_from_now_and_has_a_limit() {
        for (text, seconds) in [("Thu, 01 Jan 1970 00:00:30 GMT", 29), ("86400", 600)] {
            let header = (reqwest::header::RETRY_AFTER, text.parse().unwrap());
            let reply = judge(429, &HeaderMap::from_iter([header]), "", 1_000);
            let Reply::Throttled { wait, .. } = reply else { panic!("{reply:?}") };
            assert_eq!(wait, Some(Duration::from_secs(seconds)));
        }
    }

    #[test]
    fn only_a_plain_success_is_accepted() {
        for (status, body, expected) in [
            (204, "", "Accepted"),
            (200, "{}", "Accepted"),
            (200, "<!DOCTYPE html><title>Sign in</title>", "Unusable"),
            (202, "", "Accepted"),
            (202, "replicas did not match, rejecting sample: replica=a, elected=b", "Unusable"),
            (302, "", "Unusable"),
            (404, "", "Unusable"),
            (413, "<html>", "TooLarge"),
            (400, "too big data size exceeding -maxInsertRequestSize=100 bytes", "TooLarge"),
            (400, "label value too large", "is_out_of_order: false"),
            (400, "(err-mimir-sample-out-of-order)", "is_out_of_order: true"),
            (409, "add 1 samples: out of order sample", "is_out_of_order: true"),
            (409, "add 1 samples: too old sample", "is_out_of_order: true"),
            (429, "out of order", "Throttled"),
            (500, "native histograms are disabled", "Unusable"),
            (503, "", "was_sent: true"),
        ] {
            let reply = format!("{:?}", judge(status, &HeaderMap::new(), body, 0));
            assert!(reply.contains(expected), "{status} {body}: {reply}");
        }
    }
}
