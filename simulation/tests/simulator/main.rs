//! The simulator from its command line, and its model against the query engine.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod oracle;
mod runs;
