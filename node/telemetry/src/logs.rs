//! Writes logs to stderr, one line for each event, as logfmt or JSON.
//!
//! ```text
//! ts=2026-01-31T12:30:15.250Z level=info msg="the node is ready" address=127.0.0.1:10902
//! {"ts":"2026-01-31T12:30:15.250Z","level":"info","msg":"the node is ready","address":"..."}
//! ```
//!
//! The fields of the spans around an event come before its own.

mod line;
mod value;

use std::fmt::Debug;

use config::{LogConfig, LogLevel};
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::time::SystemTime;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use line::{Fields, Line};

/// The crates of this workspace. Other crates log only from `warn` on, unless the level is `debug`
/// or `trace`.
const OWN_TARGETS: &str = "granary cluster storage journal query proto config client telemetry \
    tenants env write read blocks ruler api actors run cli";

/// openraft logs only from `debug` on. It warns at every heartbeat to a dead member, and logs an
/// error for each call that a stop or an election interrupts. The node reports real failures.
const RAFT_TARGET: &str = "openraft";

/// Drops the error that actix logs if a client connects just as a server stops. A worker that dies
/// has a message of its own.
struct QuietStop;

impl<S: Subscriber> Layer<S> for QuietStop {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let mut is_harmless = false;
        if event.metadata().target() == "actix_server::accept" {
            event.record(&mut |_: &Field, value: &dyn Debug| {
                is_harmless |= format!("{value:?}") == "No workers";
            });
        }
        !is_harmless
    }
}

/// Starts logging for the whole process. A second call does nothing and returns false.
pub fn start(config: &LogConfig) -> bool {
    start_with(config, std::io::stderr)
}

/// Like [`start`], but writes somewhere else.
pub fn start_with(
    config: &LogConfig,
    writer: impl for<'w> MakeWriter<'w> + Send + Sync + 'static,
) -> bool {
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_ansi(false)
        .fmt_fields(Fields(config.format))
        .event_format(Line { format: config.format, clock: SystemTime });
    tracing_subscriber::registry()
        .with(filter(config.level))
        .with(QuietStop)
        .with(layer)
        .try_init()
        .is_ok()
}

fn filter(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    let others = if level == LevelFilter::INFO { LevelFilter::WARN } else { level };
    let raft = if level <= LevelFilter::INFO { LevelFilter::OFF } else { level };
    let own = OWN_TARGETS.split_whitespace().map(|target| (target, level));
    Targets::new().with_default(others).with_target(RAFT_TARGET, raft).with_targets(own)
}

#[cfg(test)]
mod tests;
