//! Node to node: the clients, the sending side of a write, and the gRPC service.

pub mod links;
pub mod replicas;
pub mod reports;
mod resources;
pub mod service;
mod short;
mod usage;
mod writes;
