//! A whole node in the process of the test, and the command line.

mod bucket;
mod cli;
mod entries;
mod fsync;
