//! Node to node: the clients, the sending side of a write, and the gRPC service.

pub(crate) mod changes;
pub mod client;
pub(crate) mod links;
pub mod replicas;
pub(crate) mod reports;
mod resources;
#[allow(clippy::all)]
mod rpc;
pub mod service;
mod short;
mod usage;
mod writes;
