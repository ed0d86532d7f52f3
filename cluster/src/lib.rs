//! Members of a cluster, owners of shards, and the lease that a node needs to act on them.
//!
//! All nodes of a cluster share one Raft group for the control plane: members, hashrings, shard
//! owners, tenant routes. Samples never pass through it.
//!
//! - [`Cluster`] is the handle. [`Cluster::open`] reads local files; mount [`Cluster::service`] on
//!   the node's gRPC server; then [`Cluster::start`] finds, founds or joins a cluster in the
//!   background.
//! - [`state::ClusterState`] is the agreed state, as an `Arc` snapshot.
//! - [`lease::Lease`] says whether this node may act on the agreed state, and has the cluster's
//!   time and the live nodes.
//! - [`placement`] is the pure function from nodes to shard tables.
//! - [`kv`] is the small store for metadata that can be rebuilt.
//!
//! Deliberately absent: samples, actors, HTTP, DNS. Only `raft` uses openraft, and only
//! `kv::sled_store` uses sled.

mod arrival;
mod balancer;
mod bootstrap;
mod channels;
mod domains;
pub mod error;
mod evaluators;
mod files;
mod handle;
mod health;
pub mod identity;
pub mod kv;
pub mod lease;
mod links;
mod load;
mod log_messages;
mod membership;
pub mod options;
mod pairs;
mod peers;
pub mod placement;
mod raft;
mod recover;
mod seed;
mod service;
pub mod state;
mod status;
mod steps;
mod stray;
mod tasks;
mod voters;
mod wire;

pub use domains::Domains;
pub use error::{ClusterError, Result};
pub use files::{FileHashes, MemberFiles};
pub use handle::Cluster;
pub use health::{Cover, Health, Shortages};
pub use lease::Lease;
pub use load::Load;
pub use options::{Channel, ClusterDeps, ClusterOptions, Dial, Keeping, Timings, WallClock};
pub use raft::{EntryId, LogOutline, LogPosition, Term};
pub use recover::Survivor;
pub use seed::Seed;
pub use service::RaftService;
pub use state::{Answer, ClusterState, Command, Hashring, Loss, Member, MemberState, Role, Times};
pub use status::{Phase, Status};
pub use voters::VOTERS_MAX;
