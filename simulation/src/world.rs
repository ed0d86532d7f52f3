//! The simulated parts that nodes get through `env::Env`.

pub mod clock;
pub mod disk;
pub mod duplication;
pub mod http;
pub mod kubernetes;
pub mod kv;
pub mod links;
pub mod net;
pub mod socket;
pub mod store;
pub mod store_api;
pub mod threads;
