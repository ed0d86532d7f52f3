//! Whole clusters in one process: real Raft and gRPC with the product's timeouts. The clock is
//! paused, and files and network are in memory, so a slow machine cannot end a lease.

// The lint lets tests unwrap, but does not know what only tests call.
#![allow(clippy::unwrap_used)]

mod nodes {
    pub mod bootstrap;
    pub mod failures;
    pub mod growth;
    pub mod harness;
    pub mod lies;
    pub mod network;
    pub mod voters;
}
