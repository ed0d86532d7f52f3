//! What a node serves: the routes of its two HTTP ports, the StoreAPI, and the calls of peers.
//!
//! A route is mounted in the `configure` function of its file. `env::server::endpoints` says who
//! may call it.

pub mod admin;
pub mod assets;
pub mod login;
pub mod otlp;
pub mod overview;
pub mod peer;
pub mod profile;
pub mod query_api;
pub mod receive;
pub mod responses;
pub mod startup;
pub mod tenant;
pub mod thanos;

#[cfg(test)]
#[path = "../../read/src/fakes.rs"]
mod fakes;
#[cfg(test)]
mod tests;
