//! `granary completions`.

use clap::{ArgMatches, Args, Command};
use clap_complete::Shell;

use super::command;
use crate::bench::WriteOptions;
use crate::demo::DemoOptions;

/// The script for the shell that the arguments name.
pub(super) fn text_of(arguments: &ArgMatches) -> String {
    script(*arguments.get_one::<Shell>("SHELL").expect("clap requires it"))
}

fn script(shell: Shell) -> String {
    let mut tree = command::granary()
        .mut_subcommand("demo", with_flags::<DemoOptions>)
        .mut_subcommand("bench", |bench| bench.mut_subcommand("write", with_flags::<WriteOptions>));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut tree, "granary", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Adds the flags of a command that has a parser of its own.
fn with_flags<Options: Args>(command: Command) -> Command {
    // `augment_args` replaces the description with the doc comment of the options.
    let about = command.get_about().cloned().unwrap_or_default();
    Options::augment_args(command).about(about)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shell_completes_commands_and_flags() {
        for (shell, dashes) in [(Shell::Bash, "--"), (Shell::Zsh, "--"), (Shell::Fish, "-l ")] {
            let script = script(shell);
            assert!(script.contains("accept-loss"), "{shell}");
            for flag in ["tsdb.path", "once", "series"] {
                assert!(script.contains(&format!("{dashes}{flag}")), "{shell}: {flag}");
            }
        }
    }
}
