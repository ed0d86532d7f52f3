//! The `granary` command.

use std::process::ExitCode;

use node::cli::{self, RunFuture};
use node::config::Config;
use node::env::wall_clock_ms;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cli::main_with(&run_node, wall_clock_ms)
}

fn run_node(config: Config) -> RunFuture {
    Box::pin(async { Ok(node::run_node_with(config).await?) })
}
