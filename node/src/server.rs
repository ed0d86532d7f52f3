//! The HTTP server without its routes: listeners, and the check of callers.

pub mod guard;
pub mod serving;
