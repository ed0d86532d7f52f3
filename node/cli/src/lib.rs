//! The command line of `granary`: what is typed, which command it is, what is printed, how it ends.
//!
//! ```text
//! arguments -> command (the tree of commands)
//!           -> the module of that command, with its flags; `admin` asks a node
//!           -> text on stdout, a line on stderr for each error, exit status
//! ```

mod admin;
mod arguments;
mod bench;
mod bucket;
mod check;
mod cluster;
mod command;
mod compare;
mod completions;
mod correction;
pub mod demo;
mod error;
mod export;
mod flags;
mod grid;
mod import;
mod login;
mod memory;
mod node;
mod notation;
mod partial;
mod pre_stop;
mod preview;
mod progress;
mod queries;
mod query;
mod remote;
mod restore;
mod retention;
mod ring;
mod rules;
mod scratch;
mod series;
mod sessions;
mod setting_flags;
mod settings;
mod snapshot;
mod status;
mod tenant;
mod times;
mod translate;
mod usage;
mod vmalert;
mod zone;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;

use command::Command;
pub(crate) use error::CliError;

/// Runs the command that the arguments of the process ask for.
pub fn main(wall_clock_ms: fn() -> i64) -> ExitCode {
    client::tls::install_provider();
    run(std::env::args_os(), wall_clock_ms)
}

fn run(arguments: impl IntoIterator<Item = OsString>, wall_clock_ms: fn() -> i64) -> ExitCode {
    let mut arguments = Vec::from_iter(arguments);
    if arguments.get(1).is_some_and(|first| first == "help") {
        arguments.remove(1);
        arguments.push("--help".into());
    }
    let arguments = match flags::prepare(arguments) {
        Ok(arguments) => arguments,
        Err(error) => return finish(Err(error)),
    };
    let command = match Command::try_parse_from(arguments) {
        Ok(command) => command,
        Err(message) => return explain(&message),
    };
    let silent = |()| String::new();
    let text = match command {
        Command::Demo { flags } => return demo::main(flags, wall_clock_ms),
        Command::Bench(command) => return bench::main(command, wall_clock_ms),
        Command::Rules(command) => return rules::run(command, wall_clock_ms),
        Command::Node(flags) => node::run(flags).map(silent),
        Command::Ring(command) => ring::text_of(command),
        Command::Tenant(command) => tenant::text_of(command),
        Command::Bucket(command) => bucket::text_of(command, wall_clock_ms),
        Command::Status(admin) => status::show(&admin),
        Command::Cluster(command) => cluster::text_of(command),
        Command::Series(command) => series::text_of(command, wall_clock_ms()),
        Command::Queries(command) => queries::text_of(command),
        Command::Import(flags) => import::run(&flags, wall_clock_ms).map(silent),
        Command::Compare(flags) => compare::run(&flags, wall_clock_ms()).map(silent),
        Command::Export(flags) => export::run(&flags, wall_clock_ms).map(silent),
        Command::Query(flags) => query::run(&flags, wall_clock_ms()).map(silent),
        Command::Usage(flags) => usage::run(&flags, wall_clock_ms()).map(silent),
        Command::Retention(command) => retention::text_of(command),
        Command::Snapshot(admin) => snapshot::text_of(&admin),
        Command::Login(flags) => login::login(&flags.node),
        Command::Logout(flags) => login::logout(&flags.node),
        Command::Whoami(admin) => login::whoami(&admin, admin.output),
        Command::PreStop(flags) => pre_stop::run(&flags),
        Command::Config(command) => settings::text_of(command, wall_clock_ms()),
        Command::Completions { shell } => Ok(completions::script(shell)),
        Command::Version => Ok(format!("granary {}\n", env!("CARGO_PKG_VERSION"))),
    };
    finish(text.and_then(|text| print(&text)))
}

/// Help goes to stdout with status 0, and a wrong argument to stderr with status 2.
fn explain(message: &clap::Error) -> ExitCode {
    // If the stream is closed, nobody reads it.
    let _ = message.print();
    ExitCode::from(u8::try_from(message.exit_code()).unwrap_or(2))
}

/// For a command that sends requests.
fn runtime() -> Result<tokio::runtime::Runtime, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CliError::Failed(format!("cannot start the runtime: {error}")))
}

/// Tenants choose much of what commands print, so no control character reaches the terminal.
fn print(text: &str) -> Result<(), CliError> {
    match std::io::stdout().write_all(notation::escaped_lines(text).as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(CliError::Failed(format!("cannot write to stdout: {error}")))
        }
        // The reader of a pipe may stop early, as `head` does.
        _ => Ok(()),
    }
}

fn finish(result: Result<(), CliError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // If stderr is closed, nobody reads it.
            let _ = writeln!(
                std::io::stderr(),
                "error: {}",
                notation::escaped_lines(&error.to_string())
            );
            error.exit_code()
        }
    }
}

#[cfg(test)]
mod tests;
