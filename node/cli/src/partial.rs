//! `--allow-incomplete` of the commands that print the result of a query.

use clap::Args;

use super::CliError;
use super::admin::Question;

#[derive(Args)]
pub(super) struct PartialFlag {
    /// Print an incomplete or wrong result with a warning, instead of failing
    #[arg(long)]
    allow_incomplete: bool,
}

impl PartialFlag {
    /// Without the flag, the node's `--query.partial-response` decides.
    pub(super) fn apply(&self, question: Question) -> Question {
        question.with_all("partial_response", self.allow_incomplete.then_some("true"))
    }
}

/// The node's error suggests a parameter, which the user of a command cannot set.
pub(super) fn naming_flag(error: CliError) -> CliError {
    let CliError::Failed(text) = error else { return error };
    CliError::Failed(text.replace("set partial_response=true", "add --allow-incomplete"))
}
