//! The report of a run, as a table or as JSON.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use serde::Serialize;

use super::options::{Output, WriteOptions};
use super::series::{SERIES_PER_TARGET, SeriesPlan};
use super::usage::{Snapshot, Usage};
use super::verify::{Queries, Samples, Verified};
use super::worker::{Stop, Tally};

/// Most lines about missing samples.
const GAPS_SHOWN: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Ended {
    /// `--duration` was over.
    Duration,
    /// The process got SIGINT or SIGTERM.
    Signal,
    /// The samples had reached five minutes from now; receivers refuse later ones.
    SampleTimeAheadOfNow,
    /// A worker had too many failures in a row.
    Failures,
}

/// Latency of acked requests in milliseconds, from the first attempt to the ack.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LatencyMs {
    pub p50: f64,
    /// 90th percentile.
    pub p90: f64,
    /// 99th percentile.
    pub p99: f64,
    /// 99.9th percentile.
    pub p999: f64,
    pub max: f64,
}

/// CPU time and memory of a server process.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Server {
    pub pid: u32,
    /// CPU seconds during the run.
    pub cpu_seconds: f64,
    pub resident_bytes_before: u64,
    pub resident_bytes_after: u64,
    /// Most resident bytes since the process started.
    pub resident_bytes_max: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    pub seconds: f64,
    pub ended: Ended,
    /// Samples that were acked with 2xx.
    pub acked_samples: u64,
    pub acked_samples_per_second: f64,
    /// Series that were written, including those that churn replaced.
    pub series: u64,
    pub latency_ms: LatencyMs,
    /// Attempts by status; `none` if there was no response.
    pub attempts_by_status: BTreeMap<String, u64>,
    /// Attempts beyond the first of a request.
    pub retries: u64,
    /// Requests that were never acked.
    pub failed_requests: u64,
    /// Why the first of them failed.
    pub failure: Option<String>,
    /// The processes of `--server-pid`.
    pub servers: Vec<Server>,
    /// CPU seconds of all servers per million acked samples.
    pub server_cpu_seconds_per_million_samples: Option<f64>,
    /// Growth of all servers' resident memory for each series; `None` if it did not grow. This is
    /// the memory of a series only if the servers were fresh.
    pub server_bytes_per_series: Option<f64>,
    /// CPU seconds of the generator itself during the run.
    pub generator_cpu_seconds: Option<f64>,
    /// What `--verify` found.
    pub verified: Option<Verified>,
}

impl Report {
    pub(super) fn new(
        options: &WriteOptions,
        plan: &SeriesPlan,
        tally: &Tally,
        elapsed: Duration,
        before: &Snapshot,
        after: &Snapshot,
    ) -> Report {
        let seconds = elapsed.as_secs_f64();
        let series = series_written(options, plan, tally.age_ms);
        let servers: Vec<_> =
            before.servers.iter().zip(&after.servers).map(|(b, a)| server(b, a)).collect();
        let measured = !servers.is_empty() && tally.acked_samples > 0;
        let cpu: f64 = servers.iter().map(|s| s.cpu_seconds).sum();
        let growth: f64 = servers.iter().map(Server::growth).sum();
        let own = before.generator_cpu_seconds.zip(after.generator_cpu_seconds);
        Report {
            seconds,
            ended: tally.stop.into(),
            acked_samples: tally.acked_samples,
            acked_samples_per_second: tally.acked_samples as f64 / seconds.max(f64::EPSILON),
            series,
            latency_ms: latency(tally),
            attempts_by_status: by_status(tally),
            retries: tally.retries,
            failed_requests: tally.failed,
            failure: tally.reason.clone(),
            servers,
            server_cpu_seconds_per_million_samples: measured
                .then(|| cpu * 1e6 / tally.acked_samples as f64),
            server_bytes_per_series: (measured && growth > 0.0)
                .then(|| growth / series.max(1) as f64),
            generator_cpu_seconds: own.map(|(before, after)| after - before),
            verified: None,
        }
    }

    /// Whether something was sent and all of it was acked, and is there. With `--verify` no attempt
    /// may have been refused either.
    pub(crate) fn is_good(&self) -> bool {
        let is_verified = self.verified.as_ref().is_none_or(|v| v.is_good() && self.refused() == 0);
        self.acked_samples > 0 && self.failed_requests == 0 && is_verified
    }

    /// Attempts with a status that is no 2xx.
    fn refused(&self) -> u64 {
        let refused = self.attempts_by_status.iter();
        let refused = refused.filter(|(status, _)| *status != "none" && !status.starts_with('2'));
        refused.map(|(_, count)| count).sum()
    }

    /// The report as text, without a final newline.
    pub(crate) fn render(&self, output: Output) -> String {
        match output {
            // This cannot fail: the report has only numbers, strings and maps with string keys.
            Output::Json => serde_json::to_string_pretty(self).unwrap_or_default(),
            Output::Table => self.table(),
        }
    }

    fn table(&self) -> String {
        let mut rows = Rows::default();
        rows.add("acked samples", format!("{} in {:.1} s", self.acked_samples, self.seconds));
        rows.add("acked samples/s", format!("{:.0}", self.acked_samples_per_second));
        rows.add("series", self.series.to_string());
        let LatencyMs { p50, p90, p99, p999, max } = self.latency_ms;
        let most = format!("p99 {p99:.2}  p99.9 {p999:.2}  max {max:.2}");
        rows.add("latency ms", format!("p50 {p50:.2}  p90 {p90:.2}  {most}"));
        let attempts: Vec<_> =
            self.attempts_by_status.iter().map(|(status, n)| format!("{status}: {n}")).collect();
        rows.add("attempts by status", attempts.join("  "));
        rows.add("retries", self.retries.to_string());
        rows.add("requests not acked", self.failed_requests.to_string());
        self.add_servers(&mut rows);
        if let Some(seconds) = self.generator_cpu_seconds {
            rows.add("generator CPU s", format!("{seconds:.2}"));
        }
        if let Some(Verified { queries, samples }) = &self.verified {
            rows.add("writes refused", self.refused().to_string());
            let Samples { read, missing, duplicated, wrong, gaps } = samples;
            let bad = format!("missing: {missing}  duplicated: {duplicated}  wrong: {wrong}");
            rows.add("samples read back", format!("{read}  {bad}"));
            for (place, count) in gaps.iter().take(GAPS_SHOWN) {
                rows.add("missing", format!("{count} of {place}"));
            }
            let Queries { answered, incomplete, unanswered, first_incomplete } = queries;
            let text =
                format!("{answered}  incomplete: {incomplete}  without answer: {unanswered}");
            rows.add("queries meanwhile", text);
            if let Some(why) = first_incomplete {
                rows.add("first incomplete", why.clone());
            }
        }
        rows.add("ended", self.ended.words().to_owned());
        if let Some(failure) = &self.failure {
            rows.add("first failure", failure.clone());
        }
        rows.0.truncate(rows.0.trim_end().len());
        rows.0
    }

    fn add_servers(&self, rows: &mut Rows) {
        for server in &self.servers {
            let before = mib(server.resident_bytes_before);
            let after = mib(server.resident_bytes_after);
            let max = mib(server.resident_bytes_max);
            let cpu = server.cpu_seconds;
            let text = format!("CPU {cpu:.2} s  memory {before} -> {after}, most {max}");
            rows.add(&format!("server {}", server.pid), text);
        }
        if let Some(seconds) = self.server_cpu_seconds_per_million_samples {
            rows.add("server CPU s/million", format!("{seconds:.3}"));
        }
        if let Some(bytes) = self.server_bytes_per_series {
            rows.add("server bytes/series", format!("{bytes:.0}"));
        }
    }
}

#[derive(Default)]
struct Rows(String);

impl Rows {
    fn add(&mut self, name: &str, value: String) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "{name:<22} {value}");
    }
}

fn mib(bytes: u64) -> String {
    format!("{:.0} MiB", bytes as f64 / f64::from(1 << 20))
}

impl Server {
    fn growth(&self) -> f64 {
        self.resident_bytes_after as f64 - self.resident_bytes_before as f64
    }
}

impl Ended {
    fn words(self) -> &'static str {
        match self {
            Ended::Duration => "after --duration",
            Ended::Signal => "by a signal",
            Ended::SampleTimeAheadOfNow => {
                "early: the samples' time reached now + 5 min (more --series, or a smaller \
                 --interval-ms, makes the run longer)"
            }
            Ended::Failures => "early: too many failures in a row",
        }
    }
}

impl From<Stop> for Ended {
    fn from(stop: Stop) -> Ended {
        match stop {
            Stop::Duration => Ended::Duration,
            Stop::Signal => Ended::Signal,
            Stop::SampleTime => Ended::SampleTimeAheadOfNow,
            Stop::Failures => Ended::Failures,
        }
    }
}

fn server(before: &Usage, after: &Usage) -> Server {
    Server {
        pid: before.pid,
        cpu_seconds: after.cpu_seconds - before.cpu_seconds,
        resident_bytes_before: before.resident_bytes,
        resident_bytes_after: after.resident_bytes,
        resident_bytes_max: after.resident_bytes_max,
    }
}

fn latency(tally: &Tally) -> LatencyMs {
    LatencyMs {
        p50: millis(tally.latency.0.value_at_quantile(0.5)),
        p90: millis(tally.latency.0.value_at_quantile(0.9)),
        p99: millis(tally.latency.0.value_at_quantile(0.99)),
        p999: millis(tally.latency.0.value_at_quantile(0.999)),
        max: millis(tally.latency.0.max()),
    }
}

fn millis(micros: u64) -> f64 {
    micros as f64 / 1000.0
}

fn by_status(tally: &Tally) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for (status, count) in &tally.statuses {
        let name = status.map_or("none".to_owned(), |code| code.to_string());
        counts.insert(name, *count);
    }
    counts
}

/// Series of all tenants, including those that churn added until `age_ms`.
fn series_written(options: &WriteOptions, plan: &SeriesPlan, age_ms: i64) -> u64 {
    let targets = options.series.div_ceil(SERIES_PER_TARGET);
    (0..targets)
        .map(|target| {
            let places = (options.series - target * SERIES_PER_TARGET).min(SERIES_PER_TARGET);
            let generations = plan.generation(target, age_ms) - plan.generation(target, 0) + 1;
            u64::from(places) * generations
        })
        .sum::<u64>()
        * u64::from(options.tenants)
}
