//! The flags and help texts that many commands have.

use std::ops::Deref;

use clap::{Args, ValueEnum};

pub(super) const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure: the node is unreachable, refused the request or exited with an error
  2  invalid arguments or configuration";

pub(super) fn example(lines: &str) -> String {
    format!("Example:\n{lines}\n\n{EXIT_STATUS}")
}

/// The name of the first of these flags that was given.
pub(super) fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    flags.iter().find_map(|(name, is_given)| is_given.then_some(*name))
}

/// The node that a command asks.
#[derive(Args, Clone)]
pub(super) struct NodeFlags {
    /// HTTP address of any node of the cluster
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:10902")]
    pub node: String,
    #[command(flatten)]
    pub login: LoginFlag,
}

#[derive(Args, Clone)]
pub(super) struct LoginFlag {
    /// Credentials file in promtool's format, with basic_auth or authorization
    #[arg(long = "http.config.file", env = config::LOGIN_VARIABLE, value_name = "PATH")]
    pub login_file: Option<String>,
}

/// The flags of a command that prints a node's response.
#[derive(Args)]
pub(super) struct AdminFlags {
    #[command(flatten)]
    node: NodeFlags,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    pub output: Output,
}

impl Deref for AdminFlags {
    type Target = NodeFlags;

    fn deref(&self) -> &NodeFlags {
        &self.node
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    Table,
    Json,
}

/// The formats of commands that print rows of figures.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum RowOutput {
    Table,
    Json,
    Csv,
}
