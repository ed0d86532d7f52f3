//! `granary bucket check`.

use std::cell::Cell;

use clap::Args;
use config::value::size;
use config::{PART_BYTES_MAX, PART_BYTES_MIN};
use storage::bucket::check::{Check, Outcome};
use storage::objstore::Provider;
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

use super::{BucketFlag, warn};
use crate::arguments::example;
use crate::grid::printable;
use crate::{CliError, print, runtime};

/// Try everything that nodes need of a bucket, and name what is missing; needs no node
#[derive(Args)]
#[command(long_about = "\
    Try everything that nodes need of a bucket, and name what is missing; needs no node.\n\n\
    It writes about a thousand small objects and two large ones into a new folder, and\n\
    deletes them again. A cluster may use the bucket meanwhile.")]
#[command(after_long_help = example("  granary bucket check --objstore.config-file=bucket.yml"))]
pub(crate) struct BucketCheckFlags {
    #[command(flatten)]
    bucket: BucketFlag,
    /// Part size that the nodes use for uploads
    #[arg(long = "objstore.part-size", env = "GRANARY_OBJSTORE_PART_SIZE")]
    #[arg(value_name = "SIZE", default_value = "16MiB")]
    part_size: String,
}

pub(super) fn text_of(flags: &BucketCheckFlags, now_ms: fn() -> i64) -> Result<String, CliError> {
    let part_bytes = size(&flags.part_size).ok();
    let part_bytes = part_bytes.filter(|bytes| (PART_BYTES_MIN..=PART_BYTES_MAX).contains(bytes));
    let why = "--objstore.part-size must be from 5MiB to 128MiB";
    let part_bytes = part_bytes.ok_or_else(|| CliError::Usage(why.to_owned()))?;
    let (config, origin) = flags.bucket.config()?;
    config.warnings().iter().for_each(|text| eprintln!("warning: {}", printable(text)));
    let missing = match &config.provider {
        Provider::Filesystem { directory } => Vec::from_iter(
            directory.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.exists()),
        ),
        _ => Vec::new(),
    };
    if !missing.is_empty() {
        eprintln!("warning: the directory does not exist. A node would create it: is it mounted?");
    }
    // As a node does, this creates a missing directory or Azure container.
    let bucket = config.open().map_err(|error| CliError::Usage(format!("{origin}: {error}")))?;
    let id = format!("{:x}-{:x}", now_ms(), std::process::id());
    let check = Check::new(&bucket, &config.provider, &id, part_bytes as usize, now_ms);
    let folder = check.folder();
    print(&format!("checking {}, in {folder}/\n", printable(bucket.name())))?;
    let failures = Cell::new(0);
    let tell = |step: &str, outcome: Outcome| {
        failures.update(|count| count + usize::from(matches!(outcome, Outcome::Failed(..))));
        // If nobody reads the steps, the exit status still has the result.
        let _ = print(&lines_of(step, &outcome));
    };
    let is_finished = runtime()?.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).ok()?;
        let finished = tokio::select! {
            () = check.run(&tell) => Some(()),
            _ = ctrl_c() => None,
            _ = terminate.recv() => None,
        };
        let cleaned = check.clean_up().await;
        if cleaned != Outcome::Passed {
            eprintln!("warning: {folder}/ is left in the bucket, and can be deleted");
        }
        tell("clean up", cleaned);
        finished
    });
    // This removes only empty directories.
    let _ = missing.iter().try_for_each(std::fs::remove_dir);
    warn(&bucket);
    match (is_finished, failures.get()) {
        (None, _) => Err(CliError::Failed("the check was interrupted".to_owned())),
        (_, 0) => Ok("the bucket has all that granary needs\n".to_owned()),
        (_, count) => Err(CliError::Failed(format!("{count} of the steps failed; see above"))),
    }
}

fn lines_of(step: &str, outcome: &Outcome) -> String {
    let (word, fault) = match outcome {
        Outcome::Passed => ("ok", None),
        Outcome::Warning(what, remedy) => ("warning", Some((what, remedy))),
        Outcome::Failed(what, remedy) => ("FAILED", Some((what, remedy))),
        _ => ("skipped", None),
    };
    let fault =
        fault.map(|(what, remedy)| format!(": {}\n{:8} to fix it: {remedy}", printable(what), ""));
    format!("{word:8} {step}{}\n", fault.unwrap_or_default())
}
