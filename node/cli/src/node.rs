//! `granary node`.

use std::time::Duration;

use run::process::run_node;
use tokio::runtime::Runtime;

use super::error::chain;
use super::setting_flags::SettingFlags;
use super::{CliError, settings, zone};

/// How long the process waits for work on the disk after the node has stopped.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Runs a node with the configuration that flags, environment and file give.
pub(super) fn run(flags: SettingFlags) -> Result<(), CliError> {
    let mut config = settings::load(flags)?;
    telemetry::logs::start(&config.log);
    config.warnings().iter().for_each(|text| tracing::warn!("{text}"));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Failed(format!("cannot start the runtime: {error}")))?;
    runtime.block_on(zone::resolve(&mut config)).map_err(CliError::Failed)?;
    run_and_end(runtime, Box::pin(run_node(config)))
        .map_err(|error| CliError::Failed(chain(&error)))
}

/// Dropping the runtime would wait for a cut or merge, which takes minutes for millions of series.
/// The next start does such work again, as it does after a crash.
fn run_and_end<T>(runtime: Runtime, node: impl Future<Output = T>) -> T {
    let outcome = runtime.block_on(node);
    runtime.shutdown_timeout(EXIT_WAIT_MAX);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot open the journal")]
    struct Outer(#[source] std::io::Error);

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
