//! The command line of the simulator's binaries. They exit with 0 if every run was green, with 1 if
//! one was not, and with 2 if the arguments are wrong.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;

use crate::arguments::{Arguments, Profile};
use crate::error::SimulationError;
use crate::report::Failure;
use crate::{bucket, campaign, engine, minimise, planted, run};

/// Runs what the command line asks for.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(filter) = &arguments.log {
        start_log(filter);
    }
    match run_all(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Returns whether every run was green.
fn run_all(arguments: &Arguments) -> Result<bool, SimulationError> {
    planted::plant(arguments)?;
    let program = std::env::current_exe().map_err(SimulationError::Program)?;
    if let Some(seed) = arguments.seed {
        if arguments.minimise {
            let tally = minimise::run(&program, seed, arguments, &mut io::stdout().lock())?;
            return Ok(tally.failed == 0);
        }
        return Ok(run_one(seed, arguments));
    }
    let mut out = io::stdout().lock();
    let tally = match (&arguments.seeds, &arguments.determinism, &arguments.planted) {
        (Some(seeds), _, _) => campaign::run(&program, seeds.clone(), arguments, &mut out)?,
        (_, Some(seeds), _) => campaign::compare(&program, seeds.clone(), arguments, &mut out)?,
        (_, _, Some(ids)) => planted::run(&program, ids, arguments, &mut out)?,
        (None, None, None) => return Ok(false),
    };
    Ok(tally.failed == 0)
}

fn start_log(filter: &str) {
    let filter = tracing_subscriber::EnvFilter::new(filter);
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
    log.without_time().with_ansi(false).init();
}

/// Runs a seed in this process and prints how it ended; returns whether it was green.
fn run_one(seed: u64, arguments: &Arguments) -> bool {
    let ending = match arguments.profile {
        Profile::Engine => engine::run(seed, arguments.operations, !arguments.without_syncs),
        Profile::Bucket => bucket::run(seed),
        Profile::Rules => crate::rules::run(seed),
        Profile::Senders => crate::senders::run(seed),
        Profile::Pairs => crate::pairs::run(seed),
        Profile::Operator => crate::operator::run(seed),
        Profile::Default
        | Profile::Race
        | Profile::LongHaul
        | Profile::Changes
        | Profile::Zones
        | Profile::BeyondBudget => run::run(seed, arguments),
    };
    match ending.outcome {
        Ok(()) => say(&ending.summary),
        Err(_) => {
            let replay = arguments.replay(seed);
            say(&Failure { seed, ending: &ending, replay }.to_string());
        }
    }
    ending.outcome.is_ok()
}

/// Prints a text. An error means that the reader has closed the pipe.
fn say(text: &str) {
    let _ = writeln!(io::stdout().lock(), "{text}");
}
