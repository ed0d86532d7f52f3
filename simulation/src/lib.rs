//! Deterministic simulation: one seed decides everything that happens.
//!
//! A *run* is one cluster of the real node: it is founded, works under faults and load, recovers
//! and comes to rest. The nodes run unchanged on simulated hosts with a simulated network, disk,
//! clock and bucket, which they get through `env::Env`. Clients ([`workload`]) write and
//! query over HTTP. The [`history`] records what was sent, acknowledged and read, and
//! [`invariants`] check it. `docs/dev/simulation.md` says what is and what is not simulated.
//!
//! An *engine run* has only the storage engine of one node, and a *bucket run* only the jobs in
//! the bucket. Both are much faster.
//!
//! The same seed gives the same run, message by message and file operation by file operation. The
//! trace hash over all of them shows that. Nothing here reads a clock, asks the system for random
//! numbers or starts a thread.

mod arguments;
mod bucket;
mod campaign;
mod client;
pub mod command;
mod coverage;
mod engine;
mod error;
#[cfg(test)]
mod fakes;
mod fault;
mod fleet;
pub mod history;
mod host;
pub mod invariants;
mod minimise;
pub mod model;
mod nemesis;
mod operator;
mod pairs;
mod plan;
mod planted;
pub mod random;
mod refreshing;
mod report;
mod rules;
mod run;
#[cfg(test)]
mod scenarios;
mod senders;
mod strictness;
mod takeover;
mod trace;
mod violation;
pub mod workload;
mod world;

// It only turns on features, so that all builds share their dependencies.
use features as _;
pub use violation::Violation;
