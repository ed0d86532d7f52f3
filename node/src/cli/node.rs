//! `granary node`.

use std::error::Error;
use std::pin::Pin;
use std::time::Duration;

use clap::ArgMatches;
use tokio::runtime::Runtime;

use super::{CliError, settings, zone};
use crate::config::{Config, NodeConfig};
use crate::telemetry;

/// How long the process waits for work on the disk after the node has stopped.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(2);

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
    config.all_warnings().iter().for_each(|text| tracing::warn!("{text}"));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Failed(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(zone::resolve(&mut config)).map_err(CliError::Failed)?;
    run_and_end(runtime, run_node(config)).map_err(|error| match error.downcast() {
        Ok(refusal) => *refusal,
        Err(error) => CliError::Failed(chain(&*error)),
    })
}

/// Dropping the runtime would wait for a cut or merge, which takes minutes for millions of series.
/// The next start does such work again, as it does after a crash.
fn run_and_end<T>(runtime: Runtime, node: impl Future<Output = T>) -> T {
    let outcome = runtime.block_on(node);
    runtime.shutdown_timeout(EXIT_WAIT_MAX);
    outcome
}

/// Runs a node that gets only a [`NodeConfig`], unless it would then ignore a setting.
pub(super) fn run_released(config: Config, run_node: RunNode) -> RunFuture {
    let flags = Vec::from_iter(config.beyond_node_config().iter().map(|name| format!("--{name}")));
    if flags.is_empty() {
        return run_node(config.node);
    }
    let refusal = CliError::Usage(format!(
        "this program would ignore {}, because it calls node::cli::main. Leave out these \
         settings, or change it to call node::cli::main_with",
        flags.join(", ")
    ));
    Box::pin(std::future::ready(Err(refusal.into())))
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

    #[tokio::test]
    async fn a_node_that_would_ignore_a_setting_does_not_start() {
        fn run_node(_: NodeConfig) -> RunFuture {
            Box::pin(async { Err("it ran".into()) })
        }
        let mut config = Config::default();
        assert_eq!(run_released(config.clone(), run_node).await.unwrap_err().to_string(), "it ran");
        config.relabel_file = "relabel.yml".into();
        config.has_admin_api = true;
        let error = run_released(config, run_node).await.unwrap_err();
        let CliError::Usage(text) = *error.downcast().unwrap() else { panic!("no usage error") };
        let flags = "--receive.relabel-config-file, --web.enable-admin-api";
        assert!(text.contains(flags) && text.contains("main_with"), "{text}");
    }

    #[test]
    fn the_process_does_not_wait_for_a_long_cut() {
        let (began, has_begun) = tokio::sync::oneshot::channel();
        let (end, may_end) = std::sync::mpsc::channel();
        run_and_end(Runtime::new().unwrap(), async {
            tokio::task::spawn_blocking(move || {
                began.send(()).unwrap();
                may_end.recv_timeout(30 * EXIT_WAIT_MAX)
            });
            has_begun.await.unwrap();
        });
        assert_eq!(end.send(()), Ok(()), "the cut must still be running");
    }

    #[test]
    fn an_error_names_each_cause_once() {
        let error = Outer(std::io::Error::other("disk\nfull"));
        assert_eq!(chain(&error), "cannot open the journal: disk full");
        assert_eq!(chain(&std::io::Error::other(error)), "cannot open the journal: disk full");
    }
}
