//! The report on one server, as a table or as JSON.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::data::Data;
use super::measure::{Held, Shape};
use super::options::QueryOptions;
use super::set::Query;
use crate::bench::Output;
use crate::bench::usage::Snapshot;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Measured {
    pub name: String,
    pub query: String,
    /// Median of the times from the request to the last byte of the answer.
    pub median_ms: f64,
    /// The shortest of these times.
    pub min_ms: f64,
    /// CPU time of the server for one query.
    pub cpu_ms: f64,
    /// Greatest growth of the server's resident memory.
    pub memory_bytes: u64,
    pub series: u64,
    pub points: u64,
    pub sum: f64,
    pub failure: Option<String>,
}

/// All queries at one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub server: String,
    /// End of data and queries, Unix seconds: `--end` of further runs over the same data.
    pub end_seconds: i64,
    pub series: u64,
    pub samples: u64,
    /// Times that each query was measured.
    pub repeats: u32,
    /// The queries in order.
    pub queries: Vec<Measured>,
}

impl Measured {
    pub(super) fn new(
        query: &Query,
        shape: Shape,
        mut seconds: Vec<f64>,
        before: &Snapshot,
        after: &Snapshot,
    ) -> Measured {
        seconds.sort_by(f64::total_cmp);
        let repeats = seconds.len().max(1);
        let servers = before.servers.iter().zip(&after.servers);
        let cpu: f64 = servers.clone().map(|(b, a)| a.cpu_seconds - b.cpu_seconds).sum();
        let growth = servers.map(|(b, a)| a.resident_bytes_max.saturating_sub(b.resident_bytes));
        Measured {
            name: query.name.clone(),
            query: query.text.to_string(),
            median_ms: seconds.get(repeats / 2).copied().unwrap_or(f64::NAN) * 1000.0,
            min_ms: seconds.first().copied().unwrap_or(f64::NAN) * 1000.0,
            cpu_ms: cpu * 1000.0 / repeats as f64,
            memory_bytes: growth.sum(),
            series: shape.series,
            points: shape.points,
            sum: shape.sum,
            failure: None,
        }
    }

    pub(super) fn failed(query: &Query, failure: String) -> Measured {
        Measured {
            name: query.name.clone(),
            query: query.text.to_string(),
            median_ms: 0.0,
            min_ms: 0.0,
            cpu_ms: 0.0,
            memory_bytes: 0,
            series: 0,
            points: 0,
            sum: 0.0,
            failure: Some(failure),
        }
    }

    pub(super) fn line(&self) -> String {
        let name = &self.name;
        if let Some(failure) = &self.failure {
            return format!("{name:<22} {failure}");
        }
        let mib = self.memory_bytes as f64 / f64::from(1 << 20);
        format!(
            "{name:<22} {:>9.1} ms  CPU {:>8.1} ms  memory +{mib:>5.0} MiB  {:>6} series {:>8} points",
            self.median_ms, self.cpu_ms, self.series, self.points
        )
    }
}

impl Report {
    pub(super) fn new(options: &QueryOptions, data: &Data, held: Held) -> Report {
        Report {
            server: options.name.clone(),
            end_seconds: data.end_ms / 1000,
            series: held.series,
            samples: held.samples,
            repeats: options.repeats,
            queries: Vec::new(),
        }
    }

    /// Whether every query was answered.
    pub(super) fn ok(&self) -> bool {
        self.queries.iter().all(|query| query.failure.is_none())
    }

    /// The report as text, without a final newline.
    pub(super) fn render(&self, output: Output) -> String {
        match output {
            // This cannot fail: the report has only numbers and strings.
            Output::Json => serde_json::to_string_pretty(self).unwrap_or_default(),
            Output::Table => self.table(),
        }
    }

    fn table(&self) -> String {
        let Report { server, series, samples, end_seconds, repeats, .. } = self;
        // Writing to a String cannot fail.
        let mut text = String::new();
        let _ = write!(text, "{server}: {series} series, {samples} samples, --end={end_seconds}; ");
        let _ = write!(text, "medians of {repeats}, CPU of one query");
        self.queries.iter().for_each(|query| {
            let _ = write!(text, "\n{}", query.line());
        });
        text
    }
}
