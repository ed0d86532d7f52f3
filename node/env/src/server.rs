//! The HTTP server without its routes: listeners, the check of callers, and the count of requests.

pub mod access;
pub mod apps;
mod cors;
pub mod endpoints;
pub mod guard;
mod http2;
pub mod long_urls;
pub(crate) mod mimir;
pub mod prefix;
pub mod request_metrics;
pub mod socket;
mod tcp;
pub mod tenancy;
mod urls;
