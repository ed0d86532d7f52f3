//! `granary bench write`: a load generator for remote write and OTLP, for granary and any other
//! receiver (Prometheus with `--web.enable-remote-write-receiver`, VictoriaMetrics). `granary bench
//! query` is in [`query`].
//!
//! ```text
//! options -> plan (labels by seed) -> templates (requests encoded before the clock runs)
//!         -> workers (patch time and value, compress, send, count) -> report
//! ```
//!
//! Equal options and seeds make equal series and values, whatever the concurrency. During the
//! measurement the generator only patches a few bytes for each sample and compresses the request,
//! if it sends floats by remote write 1.0.

mod encoding;
mod options;
pub mod query;
mod report;
mod series;
mod template;
mod usage;
mod verify;
mod worker;

use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Subcommand;
use client::ClientError;
use client::remote_write::RemoteWriter;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::arguments::example;
use series::SeriesPlan;
use template::Template;
use verify::{Reader, Verified};
use worker::{Pace, Tally, Worker};

pub use options::{Output, WriteOptions};
pub use report::Report;

/// Time limit for the response to one attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The same with `--verify`, where nodes go and the next address is tried.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Exit status after a second signal, as shells have it for SIGINT.
const EXIT_SIGNAL: i32 = 130;
/// Most threads of the generator: the server needs the others.
const THREADS_MAX: usize = 2;

/// Benchmark a running node
#[derive(Subcommand)]
#[command(after_long_help = example("  granary bench write --series=10000 --duration=30s"))]
pub(super) enum BenchCommand {
    Write(WriteOptions),
    Query(query::QueryOptions),
}

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The HTTP client or the tenant header cannot be set up.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A generated label set or tenant is not a valid one: the options are too large.
    #[error("the series cannot be made: {0}")]
    Series(String),
    /// `/proc/<pid>` cannot be read.
    #[error("--server-pid {pid}: {error}")]
    Usage {
        /// The process.
        pid: u32,
        /// What the system says.
        error: String,
    },
    /// A report cannot be read.
    #[error("{file}: {why}")]
    Report {
        file: String,
        /// What is wrong.
        why: String,
    },
    /// The runtime cannot be started.
    #[error("cannot start the runtime: {0}")]
    Runtime(std::io::Error),
}

/// `bench write` exits with 1 if a request or the verification fails.
pub(super) fn main(command: BenchCommand, wall_clock_ms: fn() -> i64) -> ExitCode {
    let options = match command {
        BenchCommand::Write(options) => options,
        BenchCommand::Query(options) => return query::main(&options, wall_clock_ms),
    };
    match run(&options, wall_clock_ms) {
        Ok(report) => {
            // This fails if the reader closed stdout, which is fine.
            let _ = writeln!(std::io::stdout(), "{}", report.render(options.output));
            if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "granary bench write: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Generates the load and measures.
pub fn run(options: &WriteOptions, wall_clock_ms: fn() -> i64) -> Result<Report, BenchError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(options.concurrency.clamp(1, THREADS_MAX))
        .enable_all()
        .build()
        .map_err(BenchError::Runtime)?;
    runtime.block_on(measure(options, wall_clock_ms))
}

async fn measure(options: &WriteOptions, now_ms: fn() -> i64) -> Result<Report, BenchError> {
    let plan = SeriesPlan::new(options);
    let (over, is_over) = watch::channel(false);
    let pace = Pace::new(options, now_ms, is_over.clone());
    let shares = shares(options, &plan, pace.first_ms)?;
    let is_verified = !options.verify.is_empty();
    let timeout = if is_verified { SILENCE_MAX } else { REQUEST_TIMEOUT };
    let http = client::logged_in(timeout, options.login.as_deref())?;
    let writer = RemoteWriter::over(http.clone(), &options.tenant_header, worker::retry_limits())?;
    let writer = writer.with_headers(options.protocol.headers());
    let urls: Arc<[String]> = options.urls.clone().into();
    let queries = is_verified
        .then(|| tokio::spawn(verify::watch(options.clone(), plan.clone(), http.clone(), is_over)));
    let told = over.clone();
    let signals = tokio::spawn(async move {
        run::process::stop_signal().await;
        told.send_replace(true);
        // The second one ends the process, whatever it still reads back.
        run::process::stop_signal().await;
        std::process::exit(EXIT_SIGNAL);
    });

    let before = usage::Snapshot::take(&options.server_pids)?;
    let started = Instant::now();
    let workers: Vec<_> = shares
        .into_iter()
        .enumerate()
        .map(|(number, templates)| {
            let writer = writer.clone();
            let urls = Arc::clone(&urls);
            let pace = pace.clone();
            tokio::spawn(Worker { number, templates, writer, urls, pace, started }.run())
        })
        .collect();
    let mut tally = Tally::default();
    for worker in workers {
        // A worker that panicked has no tally, so the whole run fails.
        let done = worker.await.map_err(|error| BenchError::Series(error.to_string()))?;
        tally.merge(done);
    }
    let elapsed = started.elapsed();
    let after = usage::Snapshot::take(&options.server_pids)?;
    let mut report = Report::new(options, &plan, &tally, elapsed, &before, &after);
    over.send_replace(true);
    if let Some(queries) = queries {
        let queries = queries.await.map_err(|error| BenchError::Series(error.to_string()))??;
        let reader = Reader { options, plan: &plan, http, first_ms: pace.first_ms };
        let samples = reader.check(&tally.acked, now_ms).await?;
        report.verified = Some(Verified { queries, samples });
    }
    signals.abort();
    Ok(report)
}

/// Distributes the templates of all tenants to the workers.
fn shares(
    options: &WriteOptions,
    plan: &SeriesPlan,
    first_ms: i64,
) -> Result<Vec<Vec<Template>>, BenchError> {
    let templates = Template::all(options, plan, first_ms)?;
    let workers = options.concurrency.clamp(1, templates.len().max(1));
    let mut shares: Vec<Vec<Template>> = Vec::new();
    shares.resize_with(workers, Vec::new);
    for (i, template) in templates.into_iter().enumerate() {
        shares[i % workers].push(template);
    }
    Ok(shares)
}

#[cfg(test)]
mod tests;
