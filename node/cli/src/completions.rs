//! `granary completions`.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use crate::command::Command;
use crate::demo::DemoOptions;

pub(super) fn script(shell: Shell) -> String {
    let mut tree = Command::command().mut_subcommand("demo", |demo| {
        // `augment_args` replaces the description with the doc comment of the options.
        let about = demo.get_about().cloned().unwrap_or_default();
        DemoOptions::augment_args(demo).about(about)
    });
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut tree, "granary", &mut script);
    String::from_utf8_lossy(&script).into_owned()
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
