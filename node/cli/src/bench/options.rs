//! Flags of `granary bench write`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use client::remote_write::TENANT_HEADER;

/// Most series of one tenant; a template takes some 300 bytes of memory for each.
const SERIES_MAX: i64 = 20_000_000;

/// How the report is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// For people.
    Table,
    /// For programs.
    Json,
}

/// How samples are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// Remote write 1.0.
    #[value(name = "1.0")]
    RemoteWrite1,
    /// Remote write 2.0, with metadata.
    #[value(name = "2.0")]
    RemoteWrite2,
    /// OTLP as plain protobuf; give its path in --url.
    Otlp,
}

/// Generate load on a remote write endpoint and report its cost
#[derive(Clone, Debug, Parser)]
#[command(after_help = AFTER_HELP)]
pub struct WriteOptions {
    /// Remote-write endpoint; several are used in turn.
    #[arg(
        long = "url",
        value_name = "URL",
        default_value = "http://127.0.0.1:19291/api/v1/receive"
    )]
    pub urls: Vec<String>,
    /// Protocol to use.
    #[arg(long, value_enum, default_value_t = Protocol::RemoteWrite1, conflicts_with = "verify")]
    pub protocol: Protocol,
    /// Send native histograms with this many buckets instead of floats.
    #[arg(long, value_name = "N", conflicts_with = "verify",
          value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub histogram_buckets: Option<u32>,
    /// Active series per tenant.
    #[arg(long, default_value_t = 100_000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=SERIES_MAX))]
    pub series: u32,
    /// Labels per series, not counting its name.
    #[arg(long, default_value_t = 10, value_name = "N",
          value_parser = clap::value_parser!(u32).range(3..=64))]
    pub labels: u32,
    /// Percent of the series that are replaced by new ones in a minute of sample time.
    #[arg(long, default_value_t = 0.0, value_name = "PERCENT", value_parser = percent)]
    pub churn: f64,
    /// Tenants, named bench-0, bench-1, ...
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub tenants: u32,
    /// Header that names the tenant.
    #[arg(long, default_value = TENANT_HEADER, value_name = "NAME")]
    pub tenant_header: String,
    /// Credentials file in promtool's format, with basic_auth or authorization.
    #[arg(long = "http.config.file", env = config::LOGIN_VARIABLE, value_name = "PATH")]
    pub login: Option<PathBuf>,
    /// Concurrent requests.
    #[arg(long, default_value = "4", value_name = "N", value_parser = concurrency)]
    pub concurrency: usize,
    /// Samples per request.
    #[arg(long, default_value_t = 2000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub samples_per_request: u32,
    /// Maximum duration of the run.
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = duration)]
    pub duration: Duration,
    /// Seed for the generated series and values.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub seed: u64,
    /// Sample time between two rounds over all series.
    #[arg(long, default_value_t = 15_000, value_name = "MS",
          value_parser = clap::value_parser!(i64).range(1..=3_600_000))]
    pub interval_ms: i64,
    /// Send each round when its time has come, from now on; without it sample time begins an hour
    /// ago and advances as fast as acks allow, at most until five minutes from now.
    #[arg(long)]
    pub real_time: bool,
    /// Node whose responses are checked: while the load runs they must be complete, and afterwards
    /// have every acked sample once; may be repeated. Needs --real-time.
    #[arg(long = "verify", value_name = "URL", requires = "real_time")]
    pub verify: Vec<String>,
    /// Process whose CPU time and memory are reported; may be repeated.
    #[arg(long = "server-pid", value_name = "PID")]
    pub server_pids: Vec<u32>,
    /// Output format.
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Table, value_name = "FORMAT")]
    pub output: Output,
}

const AFTER_HELP: &str = "\
Examples:
  granary bench write --series=100000 --duration=30s --server-pid=$(pidof granary)
  granary bench write --url=http://127.0.0.1:9090/api/v1/write -o json
  granary bench write --real-time --verify=http://127.0.0.1:10902 --duration=10m";

fn percent(text: &str) -> Result<f64, String> {
    let value: f64 = text.parse().map_err(|_| format!("{text:?} is no number"))?;
    if (0.0..=100.0).contains(&value) { Ok(value) } else { Err("it must be 0 to 100".to_owned()) }
}

fn concurrency(text: &str) -> Result<usize, String> {
    let value: usize = text.parse().map_err(|_| format!("{text:?} is no number"))?;
    if (1..=1024).contains(&value) { Ok(value) } else { Err("it must be 1 to 1024".to_owned()) }
}

fn duration(text: &str) -> Result<Duration, String> {
    match proto::duration::parse_ms(text).map_err(|why| format!("it {why}"))? {
        ms @ 1..=86_400_000 => Ok(Duration::from_millis(ms.unsigned_abs())),
        _ => Err("it must be 1ms to 24h".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &[&str]) -> Result<WriteOptions, i32> {
        WriteOptions::try_parse_from([&["write"], args].concat()).map_err(|error| error.exit_code())
    }

    #[test]
    fn flags_are_read() {
        let options = parsed(&["--url=http://a", "--url=http://b", "--churn=2.5", "-o", "json"]);
        let options = options.unwrap();
        assert_eq!(options.urls, ["http://a", "http://b"]);
        assert_eq!((options.churn, options.output), (2.5, Output::Json));
        assert_eq!(options.login, None);
        let options = parsed(&["--http.config.file=login.yml"]).unwrap();
        assert_eq!(options.login, Some(PathBuf::from("login.yml")));
        assert_eq!((options.samples_per_request, options.interval_ms), (2000, 15_000));
        assert_eq!(parsed(&["--duration=2m"]).unwrap().duration, Duration::from_secs(120));
    }

    #[test]
    fn what_is_out_of_range_is_refused() {
        for wrong in
            ["--churn=101", "--churn=NaN", "--duration=5", "--duration=s", "--duration=99999999h"]
        {
            assert_eq!(parsed(&[wrong]).unwrap_err(), 2, "{wrong}");
        }
        for wrong in ["--series=0", "--labels=2", "--concurrency=0", "--interval-ms=0"] {
            assert_eq!(parsed(&[wrong]).unwrap_err(), 2, "{wrong}");
        }
    }
}
