//! Runs many seeds, each in a process of its own.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;

use parking_lot::Mutex;

use crate::arguments::{Arguments, Profile};
use crate::coverage::Coverage;
use crate::error::SimulationError;

/// A run is short, so its allocator takes huge pages and keeps them. That saves page faults.
const ALLOCATOR_OPTIONS: &str = "thp:always,dirty_decay_ms:-1,oversize_threshold:0";

/// How many runs were green and how many were not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: u64,
    pub failed: u64,
}

impl Tally {
    fn add(&mut self, is_green: bool) {
        self.passed += u64::from(is_green);
        self.failed += u64::from(!is_green);
    }
}

/// Runs `seeds` with `program`. Writes a line for each green run and the whole output of each other
/// one, then the [`Coverage`], and at last `N passed, M failed`. In the default profile everything
/// that no run covered counts as a failure.
pub fn run(
    program: &Path,
    seeds: Range<u64>,
    arguments: &Arguments,
    out: &mut dyn Write,
) -> Result<Tally, SimulationError> {
    let mut tally = Tally::default();
    let mut coverage = Coverage::default();
    in_parallel(
        arguments.jobs,
        seeds,
        |seed| Ok((seed, output(program, seed, arguments)?)),
        |(seed, output)| {
            coverage.add(&String::from_utf8_lossy(&output.stdout));
            tally.add(output.status.success());
            write_output(seed, &output, out)
        },
    )?;
    coverage.write(out).map_err(SimulationError::Output)?;
    if arguments.profile == Profile::Default {
        tally.failed += coverage.missed().len() as u64;
    }
    writeln!(out, "{} passed, {} failed", tally.passed, tally.failed)
        .map_err(SimulationError::Output)?;
    Ok(tally)
}

/// Runs each seed in two processes and compares their outputs, which contain the trace hash.
pub fn compare(
    program: &Path,
    seeds: Range<u64>,
    arguments: &Arguments,
    out: &mut dyn Write,
) -> Result<Tally, SimulationError> {
    let mut tally = Tally::default();
    for seed in seeds {
        let first = start(program, seed, arguments)?;
        let second = start(program, seed, arguments)?;
        let first = wait(first, seed)?;
        let second = wait(second, seed)?;
        let same = first.stdout == second.stdout;
        tally.add(same);
        let text = String::from_utf8_lossy(&first.stdout);
        let hash = text.lines().last().unwrap_or_default();
        let result = if same { "twice the same" } else { "differs in another process" };
        writeln!(out, "seed {seed}: {result}, {hash}").map_err(SimulationError::Output)?;
        if !same {
            write_output(seed, &first, out).map_err(SimulationError::Output)?;
            write_output(seed, &second, out).map_err(SimulationError::Output)?;
        }
    }
    writeln!(out, "{} passed, {} failed", tally.passed, tally.failed)
        .map_err(SimulationError::Output)?;
    Ok(tally)
}

/// Works on `jobs` items at a time, and passes the results to `report` in the order of the items.
/// A long item holds up no other job. Ends at the first error.
pub fn in_parallel<I, T: Send>(
    jobs: u64,
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> Result<T, SimulationError> + Sync,
    mut report: impl FnMut(T) -> io::Result<()>,
) -> Result<(), SimulationError> {
    let items = &Mutex::new(items.enumerate());
    let work = &work;
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for sender in vec![sender; jobs as usize] {
            scope.spawn(move || {
                let mut taken = std::iter::from_fn(|| items.lock().next());
                taken.all(|(number, item)| sender.send((number, work(item))).is_ok())
            });
        }
        let mut early = BTreeMap::new();
        let mut next = 0;
        for (number, result) in results {
            early.insert(number, result?);
            while let Some(result) = early.remove(&next) {
                report(result).map_err(SimulationError::Output)?;
                next += 1;
            }
        }
        Ok(())
    })
}

/// Runs the process of a seed to its end.
pub fn output(program: &Path, seed: u64, arguments: &Arguments) -> Result<Output, SimulationError> {
    wait(start(program, seed, arguments)?, seed)
}

fn start(program: &Path, seed: u64, arguments: &Arguments) -> Result<Child, SimulationError> {
    let mut command = Command::new(program);
    command.args(arguments.of_seed(seed)).stdin(Stdio::null());
    command.env("_RJEM_MALLOC_CONF", ALLOCATOR_OPTIONS);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().map_err(|source| SimulationError::Process { seed, source })
}

fn wait(child: Child, seed: u64) -> Result<Output, SimulationError> {
    child.wait_with_output().map_err(|source| SimulationError::Process { seed, source })
}

fn write_output(seed: u64, output: &Output, out: &mut dyn Write) -> io::Result<()> {
    let text = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        let hash = text.lines().last().unwrap_or_default();
        return writeln!(out, "seed {seed} passed, {hash}");
    }
    writeln!(out, "seed {seed} failed, {}", output.status)?;
    write!(out, "{text}{}", String::from_utf8_lossy(&output.stderr))
}
