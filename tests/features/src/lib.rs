//! This crate has no code. Cargo picks the features of a dependency from the packages on its
//! command line, so `cargo build`, `cargo test --workspace` and `cargo test -p storage` would each
//! compile a hundred dependencies again. This crate is a default member and a dependency of all
//! tests, and its manifest asks for the union of those features. A test in `tests/tests/tidy` says
//! what is missing there. `cargo install` and `-p node` build the product without it.
