//! `granary demo`: runs the whole system on one machine, as real processes of this executable.
//!
//! Three nodes in the hashring `default`, three in `hashring-0` with the hard tenants `a` and `b`,
//! RF 2, one bucket directory, and built-in targets that remote-write over HTTP. Once the
//! table is printed, they also write a day of history. All printed numbers come over HTTP from
//! nodes that took no writes.
//!
//! ```text
//! options -> plan (names, ports, flags) -> fleet (child processes) -> startup (ready, routes)
//!         -> targets (writes) + watch (queries, table, result) -> fleet stopped, data removed
//! ```

mod directory;
mod fleet;
mod metrics;
mod options;
mod plan;
mod ports;
mod process;
mod report;
mod startup;
mod table;
mod targets;
mod watch;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use client::ClientError;

pub use options::{DemoOptions, parse};

/// Time limit for one response of a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for nodes to end after SIGTERM.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// The same with `--once`, which takes at most 45 s in all.
const STOP_GRACE_ONCE: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
    /// Another program listens on an address.
    #[error("the address {address} is taken; choose another one with {flag}=HOST:PORT")]
    PortTaken {
        address: std::net::SocketAddr,
        /// The demo's flag for it.
        flag: &'static str,
    },
    /// The demo cannot listen on an address for another reason.
    #[error("cannot listen on {address} ({flag}): {error}")]
    Listen {
        address: std::net::SocketAddr,
        /// The demo's flag for it.
        flag: &'static str,
        /// What the system says.
        error: std::io::Error,
    },
    /// The user gave a flag that the demo sets for each node.
    #[error("the demo sets {0} for each node itself; leave it out")]
    FlagOfTheDemo(String),
    /// No range of free ports was found.
    #[error("no {0} free ports found on 127.0.0.1")]
    NoPorts(usize),
    /// A file or process could not be made.
    #[error("{what}: {error}")]
    Io {
        what: String,
        /// What the system says.
        error: std::io::Error,
    },
    /// A node ended before the system was up.
    #[error("{node} ended with {status} while starting; the end of its log:\n{log}")]
    NodeEnded { node: String, status: String, log: String },
    /// The system was not up in time.
    #[error("after {seconds} s still waiting for {missing}; the end of {node}'s log:\n{log}")]
    NotUp {
        seconds: u64,
        missing: String,
        /// The node whose log is shown.
        node: String,
        log: String,
    },
    /// A tenant could not be given to its hashring.
    #[error("tenant {tenant} cannot be routed to {hashring}: {error}")]
    Route { tenant: String, hashring: String, error: String },
    /// With `--once`: the table is not the expected one.
    #[error("the answer is not right: {0}")]
    Wrong(String),
    /// The HTTP client failed for good.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl DemoError {
    fn io(what: impl Into<String>, error: std::io::Error) -> DemoError {
        DemoError::Io { what: what.into(), error }
    }
}

/// How a run without an error ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// `--once` printed the right table.
    Right,
    /// Ctrl-C or SIGTERM.
    Interrupted,
}

/// Runs the command with the arguments that follow `granary demo`. `wall_clock_ms` gives
/// milliseconds since the Unix epoch for the targets' samples.
pub fn main(args: impl IntoIterator<Item = String>, wall_clock_ms: fn() -> i64) -> ExitCode {
    match parse(args) {
        Ok(options) => run(&options, wall_clock_ms),
        Err(message) => crate::explain(&message),
    }
}

/// Runs the demo on a single thread. The kernel kills the children when the *thread* that started
/// them ends, so that thread must live as long as the process.
pub fn run(options: &DemoOptions, wall_clock_ms: fn() -> i64) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(demonstrate(options, wall_clock_ms)),
        Err(error) => Err(DemoError::io("cannot start the runtime", error)),
    };
    match result {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            progress(&format!("granary demo: {error}"));
            ExitCode::FAILURE
        }
    }
}

async fn demonstrate(options: &DemoOptions, now_ms: fn() -> i64) -> Result<End, DemoError> {
    // Listen for signals first: from here on a signal must not end this process without a clean-up.
    let mut signals = process::Signals::listen()?;
    let directory = directory::DataDir::make(options.data_dir.as_deref())?;
    directory.write_secret()?;
    directory.write_rules()?;
    let plan = plan::Plan::make(options, directory.path())?;
    let http = client::http(REQUEST_TIMEOUT, None)?;
    let mut fleet = fleet::Fleet::default();
    let result = tokio::select! {
        end = watch::drive(options, &plan, &mut fleet, &http, now_ms) => end,
        () = signals.next() => Ok(End::Interrupted),
    };
    if result.as_ref().is_ok_and(|end| *end == End::Interrupted) {
        progress("stopping ...");
    }
    let grace = if options.once { STOP_GRACE_ONCE } else { STOP_GRACE };
    fleet.stop(&mut signals, grace).await;
    result
}

/// Prints a progress line to stderr, since stdout has only results.
fn progress(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints a line of the result. This fails if the reader closed stdout, which is fine.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
