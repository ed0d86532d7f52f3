//! Whole requests through `otlp::decode`.

mod answers;
mod bad_input;
mod deltas;
mod json;
mod properties;
mod recorder;
mod translation;
