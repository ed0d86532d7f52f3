//! The HTTP ports: one for remote write; one for queries, administration and the page.

pub mod admin;
pub mod assets;
pub(crate) mod login;
pub(crate) mod otlp;
pub(crate) mod overview;
pub(crate) mod profile;
pub mod query_api;
pub mod receive;
pub mod responses;
pub mod startup;
pub(crate) mod tenant;

pub use crate::server::{apps, guard};
