//! Flags of `granary bench query`.

use std::path::PathBuf;

use clap::Parser;
use client::remote_write::TENANT_HEADER;

use crate::bench::Output;

/// Run queries against a Prometheus HTTP API and report their cost
#[derive(Clone, Debug, Parser)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct QueryOptions {
    /// Server whose /api/v1/query and /api/v1/query_range are queried.
    #[arg(long, default_value = "http://127.0.0.1:10902", value_name = "URL")]
    pub url: String,
    /// Remote-write endpoint to which the data is written first; without it the data is there.
    #[arg(long, value_name = "URL")]
    pub load: Option<String>,
    /// Last time of the data and of the queries, Unix seconds; now if it is not given. A run that
    /// does not load needs that of the run that did.
    #[arg(long = "end", value_name = "SECONDS")]
    pub end_seconds: Option<i64>,
    /// Pods: each has 3 counters, 1 gauge and a histogram of 12 buckets over --minutes.
    #[arg(long, default_value_t = 1000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(10..=100_000))]
    pub pods: u32,
    /// Further series over --wide-minutes.
    #[arg(long, default_value_t = 100_000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(0..=10_000_000))]
    pub wide_series: u32,
    /// Range of the queries over the pods' series.
    #[arg(long, default_value_t = 360, value_name = "N",
          value_parser = clap::value_parser!(i64).range(1..=10_080))]
    pub minutes: i64,
    /// Range of the queries over the further series.
    #[arg(long, default_value_t = 60, value_name = "N",
          value_parser = clap::value_parser!(i64).range(1..=1_440))]
    pub wide_minutes: i64,
    /// Interval between the samples of a series.
    #[arg(long, default_value_t = 60, value_name = "N",
          value_parser = clap::value_parser!(i64).range(1..=300))]
    pub interval_seconds: i64,
    /// Number of measurements per query.
    #[arg(long, default_value_t = 5, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub repeats: u32,
    /// Only queries with this in their name; may be repeated, then all must be.
    #[arg(long, value_name = "TEXT")]
    pub only: Vec<String>,
    /// Header that names the tenant when data is written.
    #[arg(long, default_value = TENANT_HEADER, value_name = "NAME")]
    pub tenant_header: String,
    /// Credentials file in promtool's format, with basic_auth or authorization.
    #[arg(long = "http.config.file", env = config::LOGIN_VARIABLE, value_name = "PATH")]
    pub login: Option<PathBuf>,
    /// Process whose CPU time and memory are reported; may be repeated.
    #[arg(long = "server-pid", value_name = "PID")]
    pub server_pids: Vec<u32>,
    /// Name of the server in the report.
    #[arg(long, default_value = "server", value_name = "NAME")]
    pub name: String,
    /// Output format.
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Table, value_name = "FORMAT")]
    pub output: Output,
    /// Instead of querying, compare these reports (-o json) with the first one.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub compare: Vec<PathBuf>,
}

const AFTER_HELP: &str = "\
Examples:
  granary bench query --load=http://127.0.0.1:19291/api/v1/receive --server-pid=$(pidof granary)
  granary bench query --compare granary.json prometheus.json";
