//! An engine run: random operations, crashes and recoveries, with checks after each recovery and at
//! the end.

use std::collections::BTreeSet;

use storage::StorageError;
use storage::head::PartId;
use ulid::Ulid;

use crate::engine::disk::Disk;
use crate::engine::knobs::Knobs;
use crate::engine::node::Node;
use crate::engine::oracle::Oracle;
use crate::engine::reading;
use crate::engine::report::Summary;
use crate::engine::workload::Workload;
use crate::error::SimulationError;
use crate::random::Random;
use crate::report::Ending;
use crate::trace::Trace;
use crate::world::disk::CrashKind;

mod ending;
mod recovery;
mod sending;
mod steps;

type Result<T> = std::result::Result<T, SimulationError>;

/// Most changing file operations before a planned crash. A commit takes about two, a cut a dozen,
/// and a new segment one.
const CRASH_OPERATIONS_MAX: u64 = 60;

struct Run {
    knobs: Knobs,
    random: Random,
    disk: Disk,
    node: Node,
    workload: Workload,
    oracle: Oracle,
    trace: Trace,
    summary: Summary,
    now_ms: i64,
    /// Parts that were cut into blocks since the last start.
    cut: BTreeSet<PartId>,
    /// Blocks whose contents were checked.
    known_blocks: BTreeSet<Ulid>,
    /// Whether a crash has ever torn writes, so that the journal may have holes.
    torn: bool,
}

/// Runs a seed.
pub fn run(seed: u64, operations: u64, syncs: bool) -> Ending {
    let mut random = Random::new(seed);
    let knobs = Knobs::draw(&mut random, syncs);
    let first = Summary { seed, ..Summary::default() };
    let mut run = match Run::new(first.clone(), knobs, random) {
        Ok(run) => run,
        Err(error) => {
            return Ending { outcome: Err(error), summary: first.to_string(), events: Vec::new() };
        }
    };
    let outcome = run.execute(operations);
    run.finish_summary();
    let events = run.trace.last_events().map(str::to_owned).collect();
    Ending { outcome, summary: run.summary.to_string(), events }
}

impl Run {
    fn new(summary: Summary, knobs: Knobs, mut random: Random) -> Result<Run> {
        let disk = Disk::default();
        let node = Node::open(disk.files(), &knobs, &mut random)
            .map_err(|source| SimulationError::Refused { operation: "the first start", source })?;
        let mut trace = Trace::default();
        trace.event(format!("{knobs:?}"));
        Ok(Run {
            workload: Workload::new(&knobs),
            now_ms: knobs.start_ms,
            knobs,
            random,
            disk,
            node,
            oracle: Oracle::default(),
            trace,
            summary,
            cut: BTreeSet::new(),
            known_blocks: BTreeSet::new(),
            torn: false,
        })
    }

    fn execute(&mut self, operations: u64) -> Result<()> {
        for number in 0..operations {
            self.summary.operations += 1;
            self.now_ms += self.random.between(0, self.knobs.step_ms_max);
            self.node.head.observe_time(self.now_ms);
            let overdue = number * 2 == operations && self.summary.crashes() == 0;
            if overdue || self.random.percent(self.knobs.crash_percent) {
                self.plan_crash();
            }
            self.step()?;
            if self.disk.is_down() {
                self.recover()?;
            }
            self.disk.trace(&mut self.trace);
        }
        self.end()
    }

    fn finish_summary(&mut self) {
        self.summary.file_operations = self.disk.operations();
        self.summary.samples_attempted = self.oracle.samples_attempted;
        self.summary.samples_acked = self.oracle.samples_acked;
        self.summary.samples_checked = self.oracle.samples_checked;
        self.summary.trace_hash = self.trace.hash();
    }

    fn plan_crash(&mut self) {
        if self.disk.is_crash_planned() {
            return;
        }
        let kind = self.random.pick(CrashKind::ALL);
        let operations = self.random.below(CRASH_OPERATIONS_MAX);
        self.disk.plan_crash(operations, kind);
        self.trace.event(format!("a {kind} comes after {operations} file operations"));
    }

    /// The result of an operation; `None` if it failed because the disk is down. On a working disk
    /// no operation may fail.
    fn answer<T>(
        &mut self,
        operation: &'static str,
        answer: std::result::Result<T, StorageError>,
    ) -> Result<Option<T>> {
        match answer {
            Ok(answer) => Ok(Some(answer)),
            Err(error) if self.disk.is_down() => {
                self.trace.event(format!("{operation}: {error}"));
                Ok(None)
            }
            Err(source) => Err(SimulationError::Refused { operation, source }),
        }
    }

    /// Checks that a reader sees exactly the samples that the node accepted.
    fn check_everything(&mut self) -> Result<()> {
        let everything = reading::everything();
        let Some(found) = self.answer("reading", reading::select(&self.node, &everything))? else {
            return Ok(());
        };
        let answer = reading::merge(found, &everything)?;
        reading::trace(&answer, &mut self.trace);
        self.oracle.check(&answer, &everything)?;
        reading::check_blocks(&self.node, &mut self.known_blocks)?;
        self.summary.checks += 1;
        Ok(())
    }
}
