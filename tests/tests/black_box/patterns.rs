//! Regular expressions and the memory of queries.

mod like_prometheus;
mod memory;
mod random_patterns;
