//! `granary node`.

use std::error::Error;
use std::pin::Pin;

use clap::ArgMatches;

use super::{CliError, settings, zone};
use crate::config::{Config, NodeConfig};
use crate::telemetry;

/// A running node; ends with an error if the node cannot go on.
pub type RunFuture = Pin<Box<dyn Future<Output = Result<(), Box<dyn Error + Send + Sync>>>>>;

/// Runs a node until a signal stops it.
pub type RunNode = fn(NodeConfig) -> RunFuture;

/// Runs a node with the configuration that flags, environment and file give.
pub(super) fn run(
    arguments: &ArgMatches,
    run_node: &dyn Fn(Config) -> RunFuture,
) -> Result<(), CliError> {
    let mut config = settings::load(arguments)?;
    telemetry::start(&config.log);
    config.warnings().iter().for_each(|text| tracing::warn!("{text}"));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Failed(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(zone::resolve(&mut config)).map_err(CliError::Failed)?;
    runtime.block_on(run_node(config)).map_err(|error| CliError::Failed(chain(&*error)))
}

/// The error and its causes, on one line.
pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let words = error.to_string();
        // Some errors repeat the text of their cause.
        if !text.contains(&words) {
            text.push_str(": ");
            text.push_str(&words);
        }
        cause = error.source();
    }
    text.replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot open the journal")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn an_error_names_each_cause_once() {
        let error = Outer(std::io::Error::other("disk\nfull"));
        assert_eq!(chain(&error), "cannot open the journal: disk full");
        assert_eq!(chain(&std::io::Error::other(error)), "cannot open the journal: disk full");
    }
}
