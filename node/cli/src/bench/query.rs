//! `granary bench query`: measures PromQL on any server with Prometheus' HTTP API.
//!
//! ```text
//! options -> data (the same series for every server, written in order of time, then counted)
//!         -> set (the queries) -> measure (one after the other, alone) -> report
//!                                           reports of several servers -> compare
//! ```
//!
//! Data and queries depend only on the options and `--end`, so two servers with equal ones must
//! give equal answers.

mod compare;
mod data;
mod measure;
mod options;
mod report;
mod set;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use super::BenchError;
use super::usage::Snapshot;
use data::Data;
use measure::Api;
pub(super) use options::QueryOptions;
use report::{Measured, Report};
use set::queries;

/// Time limit for one answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Exits with 1 if a query fails or the data is not there.
pub(super) fn main(options: &QueryOptions, wall_clock_ms: fn() -> i64) -> ExitCode {
    let said = match options.compare.as_slice() {
        [] => {
            run(options, wall_clock_ms).map(|report| (report.render(options.output), report.ok()))
        }
        files => compare::table(files).map(|table| (table, true)),
    };
    match said {
        Ok((text, ok)) => {
            // This fails if the reader closed stdout, which is fine.
            let _ = writeln!(std::io::stdout(), "{text}");
            if ok { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "granary bench query: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &QueryOptions, wall_clock_ms: fn() -> i64) -> Result<Report, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(BenchError::Runtime)?;
    let end_ms = options.end_seconds.map_or_else(wall_clock_ms, |s| s.saturating_mul(1000));
    let data = Data::new(options, end_ms);
    runtime.block_on(async {
        if let Some(url) = &options.load {
            data.load(url, options).await?;
        }
        measure_all(options, &data).await
    })
}

async fn measure_all(options: &QueryOptions, data: &Data) -> Result<Report, BenchError> {
    let http = client::logged_in(REQUEST_TIMEOUT, options.login.as_deref())?;
    let api = Api { http, base: options.url.clone() };
    let held = api.wait_for(data).await?;
    let mut report = Report::new(options, data, held);
    for query in queries(data) {
        if !options.only.iter().all(|part| query.name.contains(part.as_str())) {
            continue;
        }
        let measured = measure_one(options, &api, &query).await?;
        // Shows the progress.
        let _ = writeln!(std::io::stderr(), "{}", measured.line());
        report.queries.push(measured);
    }
    Ok(report)
}

/// Sends a query once for the shape of its answer, and then `--repeats` times to measure it.
async fn measure_one(
    options: &QueryOptions,
    api: &Api,
    query: &set::Query,
) -> Result<Measured, BenchError> {
    let shape = match api.shape(query).await {
        Ok(shape) => shape,
        Err(error) => return Ok(Measured::failed(query, error.to_string())),
    };
    for pid in &options.server_pids {
        super::usage::forget_peak(*pid)?;
    }
    let before = Snapshot::take(&options.server_pids)?;
    let mut seconds = Vec::new();
    for _ in 0..options.repeats {
        match api.timed(query).await {
            Ok(time) => seconds.push(time.as_secs_f64()),
            Err(error) => return Ok(Measured::failed(query, error.to_string())),
        }
    }
    let after = Snapshot::take(&options.server_pids)?;
    Ok(Measured::new(query, shape, seconds, &before, &after))
}

#[cfg(test)]
mod tests;
