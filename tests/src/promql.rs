//! Random PromQL over random data, and the comparison of two answers to it.
//!
//! Prometheus 2.42 and granary, which follows 3.17, treat a sample exactly on the edge of a window
//! differently. The tests avoid such samples: samples lie 300 to 700 milliseconds after a whole
//! second, queries are evaluated 250 milliseconds after one, and subqueries step on whole seconds.
//! [`generator`] lists what else it leaves out. A comparison with 3.17 adds what 2.42 lacks.

pub mod both;
pub mod compare;
pub mod data;
pub mod generator;
#[path = "../../query/tests/queries/random.rs"]
pub mod random;
pub mod run;
