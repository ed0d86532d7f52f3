//! The arguments and help texts that many commands have.

use clap::{Arg, Command};

pub(super) const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure: the node is unreachable, refused the request or exited with an error
  2  invalid arguments or configuration";

/// Default address of the node that the admin commands ask.
pub(crate) const NODE_DEFAULT: &str = "http://127.0.0.1:10902";

pub(super) fn example(lines: &str) -> String {
    format!("Example:\n{lines}\n\n{EXIT_STATUS}")
}

pub(super) fn group(name: &'static str, about: &'static str, lines: &str) -> Command {
    Command::new(name)
        .about(about)
        .after_long_help(example(lines))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
}

/// Adds the flags that all commands have which ask a running node.
pub(super) fn asks_a_node(command: Command) -> Command {
    command.args(node_arguments()).arg(output(&["table", "json"]))
}

pub(super) fn node_arguments() -> [Arg; 2] {
    let node = Arg::new("node")
        .long("node")
        .value_name("URL")
        .default_value(NODE_DEFAULT)
        .help("HTTP address of any node of the cluster");
    let login = Arg::new("http.config.file")
        .long("http.config.file")
        .env(config::LOGIN_VARIABLE)
        .value_name("PATH")
        .help("Credentials file in promtool's format, with basic_auth or authorization");
    [node, login]
}

/// `-o`, with the first format as the default.
pub(super) fn output(formats: &'static [&'static str]) -> Arg {
    Arg::new("output")
        .short('o')
        .long("output")
        .value_name("FORMAT")
        .value_parser(clap::builder::PossibleValuesParser::new(formats))
        .default_value(formats[0])
        .help("Output format")
}
