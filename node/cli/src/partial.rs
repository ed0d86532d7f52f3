//! `--allow-incomplete` of the commands that print the result of a query.

use clap::{Arg, ArgAction, ArgMatches};

use super::CliError;
use super::admin::Question;

const FLAG: &str = "allow-incomplete";

pub(super) fn argument() -> Arg {
    Arg::new(FLAG)
        .long(FLAG)
        .action(ArgAction::SetTrue)
        .help("Print an incomplete or wrong result with a warning, instead of failing")
}

/// Without the flag, the node's `--query.partial-response` decides.
pub(super) fn apply(arguments: &ArgMatches, question: Question) -> Question {
    match arguments.get_flag(FLAG) {
        true => question.with("partial_response", "true"),
        false => question,
    }
}

/// The node's error suggests a parameter, which the user of a command cannot set.
pub(super) fn naming_flag(error: CliError) -> CliError {
    let CliError::Failed(text) = error else { return error };
    CliError::Failed(text.replace("set partial_response=true", &format!("add --{FLAG}")))
}
