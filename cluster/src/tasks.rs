//! The background tasks. Each runs until the node shuts down:
//!
//! - `discovery` finds a cluster or founds one, and tells the seeds this node's address;
//! - `registration` registers this node and updates its registration;
//! - `incarnation` advances this node's incarnation and persists those of the others;
//! - `asking` asks other nodes about what calls say;
//! - `probing` checks this node's links to the others;
//! - `leading` sends heartbeats with leases while this node leads;
//! - `reconciling` chooses the voters while this node leads;
//! - `placing` gives tenants their nodes while this node leads.
//!
//! `proposing` is no task: it brings a command to the leader.

pub mod discovery;
pub(crate) mod incarnation;
pub mod leader;
pub(crate) mod placer;
pub(crate) mod probes;
pub(crate) mod proposals;
pub(crate) mod reconciler;
pub(crate) mod registration;
pub(crate) mod verification;
