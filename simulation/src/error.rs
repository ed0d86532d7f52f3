//! The one error of this crate: why a run, or a campaign of runs, is not green.

use std::io;

use storage::StorageError;

use crate::violation::Violation;

/// Why a run failed. Every one of them makes the process exit with 1.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// A task of a host panicked.
    #[error("a task panicked: {0}")]
    Panicked(String),
    /// A bug in the product (or in the oracle). Replay the seed.
    #[error(transparent)]
    Violation(#[from] Violation),
    /// The cluster did not get ready for the run. Replay the seed.
    #[error("{0}")]
    Stuck(String),
    /// The product refused an operation although the disk worked. Replay the seed.
    #[error("{operation} failed on a working disk: {source}")]
    Refused {
        /// What was being done.
        operation: &'static str,
        /// The product's error.
        source: StorageError,
    },
    /// The run did too little to prove anything; raise `--operations` or `--minutes`.
    #[error("the run proves nothing: {0}")]
    Idle(String),
    /// The process of a seed could not be started or waited for. Try again.
    #[error("the process of seed {seed}: {source}")]
    Process {
        seed: u64,
        /// The system's error.
        source: io::Error,
    },
    /// This program does not know where it is. Start it by its path.
    #[error("cannot find this program: {0}")]
    Program(io::Error),
    /// No planted bug has this id. Take one of the table in `simulation::planted`.
    #[error("there is no planted bug {0:?}")]
    UnknownBug(String),
    /// The arguments name planted bugs, and this program has none.
    #[error("this program has no planted bugs; use simulation-planted")]
    NotPlanted,
    /// The report could not be written. Free space, or write it elsewhere.
    #[error("cannot write the report: {0}")]
    Output(io::Error),
}

impl SimulationError {
    /// A violation of an invariant.
    pub fn violation(invariant: &'static str, evidence: impl Into<String>) -> SimulationError {
        Violation::new(invariant, evidence).into()
    }
}
