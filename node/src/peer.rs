//! Node to node: the clients, the sending side of a write, and the gRPC service.

pub(crate) mod links;
pub mod replicas;
pub(crate) mod reports;
mod resources;
pub mod service;
mod short;
mod usage;
mod writes;
