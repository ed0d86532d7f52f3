//! The command line of `granary`: what is typed, which command it is, what is printed, how it ends.
//!
//! ```text
//! arguments -> command (the tree of commands; its flags come from the table of settings)
//!           -> node | demo | bench | import | settings (config ...) | admin (ring, tenant, status)
//!           -> text on stdout, a line on stderr for each error, exit status
//! ```

mod admin;
mod arguments;
mod bench;
mod bucket;
mod check;
mod cluster;
mod command;
mod compact;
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

use clap::ArgMatches;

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
    let matches = match command::granary().try_get_matches_from(arguments) {
        Ok(matches) => matches,
        Err(said) => {
            // Help goes to stdout with status 0, a wrong argument to stderr with status 2. If they
            // are closed, nobody reads it.
            let _ = said.print();
            return ExitCode::from(u8::try_from(said.exit_code()).unwrap_or(2));
        }
    };
    let (name, arguments) = chosen(&matches);
    match (name, arguments) {
        ("demo", arguments) => demo::main(passed_on(arguments), wall_clock_ms),
        ("bench", arguments) => match chosen(arguments) {
            ("query", rest) => bench::query::main(passed_on(rest), wall_clock_ms),
            (_, rest) => bench::main(passed_on(rest), wall_clock_ms),
        },
        ("node", arguments) => finish(node::run(arguments)),
        ("rules", arguments) => rules::run(arguments, wall_clock_ms),
        ("config", arguments) => {
            finish(settings::text_of(arguments, wall_clock_ms()).and_then(|text| print(&text)))
        }
        ("compare", arguments) => finish(compare::run(arguments, wall_clock_ms())),
        ("export", arguments) => finish(export::run(arguments, wall_clock_ms)),
        ("usage", arguments) => finish(usage::run(arguments, wall_clock_ms())),
        ("query", arguments) => finish(query::run(arguments, wall_clock_ms())),
        ("import", arguments) => finish(import::run(arguments, wall_clock_ms)),
        (name, arguments) => {
            finish(text_of(name, arguments, wall_clock_ms).and_then(|text| print(&text)))
        }
    }
}

/// The command that was typed.
fn chosen(matches: &ArgMatches) -> (&str, &ArgMatches) {
    matches.subcommand().expect("every command with commands below it requires one of them")
}

/// The arguments of `demo` and `bench`, which have parsers of their own.
fn passed_on(matches: &ArgMatches) -> Vec<String> {
    matches.get_many::<String>("arguments").into_iter().flatten().cloned().collect()
}

/// The output of a command that only prints.
fn text_of(name: &str, arguments: &ArgMatches, now_ms: fn() -> i64) -> Result<String, CliError> {
    match name {
        "version" => Ok(format!("granary {}\n", env!("CARGO_PKG_VERSION"))),
        "completions" => Ok(completions::text_of(arguments)),
        "status" => status::show(arguments),
        "login" => login::login(arguments),
        "logout" => login::logout(arguments),
        "whoami" => login::whoami(arguments),
        "series" => series::text_of(arguments, now_ms()),
        "queries" => queries::text_of(arguments),
        "cluster" => match chosen(arguments) {
            ("restore", arguments) => restore::text_of(arguments),
            (_, arguments) => cluster::recover(arguments),
        },
        "pre-stop" => pre_stop::run(arguments),
        "retention" => retention::text_of(arguments),
        "snapshot" => snapshot::text_of(arguments),
        "ring" => ring::text_of(arguments),
        "bucket" => bucket::text_of(arguments, now_ms),
        "tenant" => tenant::text_of(arguments),
        other => Err(CliError::Usage(format!("the command {other} does nothing"))),
    }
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
