//! The flags of a node, which come from the table of settings.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use config::sections::{SECTIONS, UNDOCUMENTED, settings};
use config::table::{Kind, Setting};
use config::{Given, Layer, Origin};

/// Width of explanations in the long help, which is indented by ten.
const HELP_COLUMNS: usize = 80;

/// The settings that were given on the command line.
pub(super) struct SettingFlags(pub Layer);

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingFlags::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, clap::Error> {
        let mut flags = SettingFlags(Layer::new());
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in settings() {
            if matches.value_source(setting.name) == Some(ValueSource::CommandLine) {
                let values = matches.get_many::<String>(setting.name).into_iter().flatten();
                let values = values.cloned().collect();
                self.0.insert(setting.name, Given { origin: Origin::Flag, values });
            }
        }
        Ok(())
    }
}

/// The flags of all settings, below their headings.
fn flags() -> impl Iterator<Item = Arg> {
    let documented = SECTIONS.iter().flat_map(|section| {
        section.settings.iter().map(|setting| flag(setting).help_heading(section.heading))
    });
    documented.chain(UNDOCUMENTED.iter().map(flag))
}

fn flag(setting: &'static Setting) -> Arg {
    let default =
        setting.default_words().map(|words| format!(" [default: {words}]")).unwrap_or_default();
    let short = format!("{}{default}", setting.help);
    let example = format!("[example: {}]", setting.example);
    let environment = format!("[environment: {}]", setting.env_name());
    let more = wrapped(setting.more);
    let long = format!("{}\n{more}{example}{default}\n{environment}", setting.help);
    let arg = Arg::new(setting.name)
        .long(setting.name)
        .value_name(setting.kind.placeholder())
        .help(short)
        .long_help(long)
        .hide(setting.hidden)
        .action(if setting.kind.is_list() { ArgAction::Append } else { ArgAction::Set });
    match setting.kind {
        Kind::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        Kind::Time => arg.allow_hyphen_values(true),
        _ => arg,
    }
}

/// Breaks the text into lines of at most [`HELP_COLUMNS`].
fn wrapped(text: &str) -> String {
    let mut lines = String::new();
    let mut column = 0;
    for word in text.split_whitespace() {
        if column > 0 && column + 1 + word.len() > HELP_COLUMNS {
            lines.push('\n');
            column = 0;
        }
        if column > 0 {
            lines.push(' ');
            column += 1;
        }
        lines.push_str(word);
        column += word.len();
    }
    if column > 0 {
        lines.push('\n');
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanations_are_wrapped_between_words() {
        assert_eq!(wrapped(""), "");
        assert_eq!(wrapped("a b"), "a b\n");
        let lines = wrapped(&"word ".repeat(40));
        assert!(
            lines.lines().all(|line| (75..=HELP_COLUMNS).contains(&line.len()) || line.len() < 50)
        );
        assert_eq!(lines.split_whitespace().count(), 40);
    }
}
