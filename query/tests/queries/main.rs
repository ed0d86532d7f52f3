//! Properties of the parser and the engine, mostly over generated queries.

mod damage;
mod differential_parser;
mod fuzz_parser;
mod generator;
mod pieces_agree;
mod random;
mod round_trip;
mod steps_agree;
mod store;
mod tree;
mod workers_agree;
#[path = "../common/workspace.rs"]
mod workspace;
