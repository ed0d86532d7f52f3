//! The HTTP server without its routes: listeners, the check of callers, and the count of requests.

pub(crate) mod access;
pub mod apps;
mod cors;
pub(crate) mod endpoints;
pub mod guard;
mod http2;
pub(crate) mod long_urls;
pub(crate) mod mimir;
pub(crate) mod prefix;
pub(crate) mod request_metrics;
pub(crate) mod socket;
mod tcp;
pub(crate) mod tenancy;
mod urls;
