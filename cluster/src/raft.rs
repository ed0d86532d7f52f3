//! Raft: its log in a journal, the state machine and the network. No other code uses openraft.

mod cache;
mod frames;
mod log;
mod log_position;
mod machine;
mod mark;
mod network;
mod node;
mod offline;
mod snapshot;
mod types;

pub use log_position::{EntryId, LogOutline, LogPosition, Term};
pub use node::{RaftDeps, RaftNode, Written};
pub use offline::Stored;
pub(crate) use offline::cluster_of_snapshot;

#[cfg(test)]
mod tests;
