//! Raft: its log in a journal, the state machine and the network. No other code uses openraft.

mod cache;
mod frames;
mod log;
mod machine;
mod mark;
mod network;
mod node;
mod offline;
mod snapshot;
mod standing;
mod types;

pub use node::{RaftDeps, RaftNode, Written};
pub use offline::{Stored, cluster_of_snapshot};
pub use standing::{EntryId, LogOutline, Standing, Term};

#[cfg(test)]
mod tests;
