//! The summary of an engine run.

use std::collections::BTreeMap;
use std::fmt;

use crate::world::disk::CrashKind;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub seed: u64,
    pub operations: u64,
    pub file_operations: u64,
    /// Sent samples, each time that they were, without those of refused series.
    pub samples_attempted: u64,
    pub samples_acked: u64,
    /// All crashes, also those during recoveries.
    pub crashes: BTreeMap<CrashKind, u64>,
    /// Crashes at a file operation. The others came between two operations of the run.
    pub crashes_at_file_operations: u64,
    pub recovery_crashes: u64,
    /// Starts after a crash.
    pub reopens: u64,
    /// Checks of all samples.
    pub checks: u64,
    /// Checked answers to random queries.
    pub queries: u64,
    /// Samples in all checks.
    pub samples_checked: u64,
    /// Parts that were cut into blocks, each time that they were.
    pub cuts: u64,
    /// Parts that were dropped from the head.
    pub drops: u64,
    /// Finished checkpoints.
    pub checkpoints: u64,
    pub trace_hash: u64,
}

impl Summary {
    pub fn crashes(&self) -> u64 {
        self.crashes.values().sum()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed: {}", self.seed)?;
        writeln!(f, "operations: {} ({} on files)", self.operations, self.file_operations)?;
        let attempted = self.samples_attempted;
        let acked = self.samples_acked;
        writeln!(f, "samples: {attempted} attempted, {acked} acked")?;
        let counted = CrashKind::ALL.map(|kind| {
            let count = self.crashes.get(&kind).copied().unwrap_or(0);
            format!("{kind} {count}")
        });
        let at_files = self.crashes_at_file_operations;
        let within = self.recovery_crashes;
        writeln!(
            f,
            "crashes: {}; {at_files} at file operations, {within} in recoveries",
            counted.join(", ")
        )?;
        writeln!(f, "reopened: {}", self.reopens)?;
        let cuts = self.cuts;
        let drops = self.drops;
        let checkpoints = self.checkpoints;
        writeln!(f, "parts: {cuts} cut, {drops} dropped; checkpoints: {checkpoints}")?;
        let checks = self.checks;
        let queries = self.queries;
        let checked = self.samples_checked;
        writeln!(f, "checked: {checks} times everything, {queries} queries, {checked} samples")?;
        write!(f, "trace hash: {:016x}", self.trace_hash)
    }
}
