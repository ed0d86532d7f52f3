//! The `granary` command.

use std::process::ExitCode;

use env::wall_clock_ms;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// By default jemalloc keeps freed pages for ten seconds, and longer on idle threads. That adds
/// half to the peak of a small node. `_RJEM_MALLOC_CONF` overrides this.
// SAFETY: jemalloc declares the symbol as a weak pointer to a C string.
#[cfg(target_env = "gnu")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &[u8; 43] = b"background_thread:true,dirty_decay_ms:1000\0";

fn main() -> ExitCode {
    cli::main(wall_clock_ms)
}
