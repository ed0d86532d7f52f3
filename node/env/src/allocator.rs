//! Makes the allocator return freed memory at once while the process is near `--memory.limit`.
//!
//! jemalloc keeps freed pages for a second, each for the threads of one arena. Budgets count
//! them as free, so a burst of queries on many threads could take several times its budget. To
//! return them at once at all times would cost writes and queries their page faults.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::ptr::null_mut;
use std::time::Duration;

use tikv_jemalloc_sys::mallctl;

/// From here on memory is tight, in percent of the limit.
const TIGHT_PERCENT: u64 = 70;
/// How long it stays so at least: what took it there may come again.
const TIGHT_MIN: Duration = Duration::from_secs(10);
/// From here on the log warns, in percent of the limit. The kernel kills a process without a word.
const CRITICAL_PERCENT: u64 = 90;
/// Least time with tight memory between two warnings.
const WARNING_PAUSE: Duration = Duration::from_secs(600);
/// The pause between two looks assumes that memory grows by at most this in a millisecond.
const GROWTH_BYTES_MAX: u64 = 8 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Starts a thread that watches the memory of this process, whose allocator is jemalloc. The thread
/// ends with a warning on a system without `/proc`.
pub fn watch_memory(limit_bytes: u64) -> io::Result<()> {
    let thread = std::thread::Builder::new().name("memory".to_owned());
    let work = move || {
        watch(limit_bytes);
        tracing::warn!(
            "cannot watch /proc/self/statm: freed memory may take the node past --memory.limit"
        );
    };
    thread.spawn(work).map(drop)
}

/// Returns only if it cannot go on.
fn watch(limit_bytes: u64) -> Option<()> {
    let tight_bytes = limit_bytes / 100 * TIGHT_PERCENT;
    let mut quiet_for = Duration::ZERO;
    // The file stays open, because a node may run out of descriptors.
    let statm = File::open("/proc/self/statm").ok()?;
    let usual_ms = setting::<isize>(c"arenas.dirty_decay_ms")?;
    loop {
        while let Some(room_bytes) = tight_bytes.checked_sub(resident_bytes_in(&statm)?) {
            let pause = Duration::from_millis(room_bytes / GROWTH_BYTES_MAX);
            std::thread::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX));
        }
        keep_freed_pages(0);
        // If it was only freed memory, the node goes on at full speed.
        while resident_bytes_in(&statm)? > tight_bytes {
            for _ in 0..TIGHT_MIN.as_millis() / PAUSE_MIN.as_millis() {
                if quiet_for.is_zero() && warn_if_critical(resident_bytes_in(&statm)?, limit_bytes)
                {
                    quiet_for = WARNING_PAUSE;
                }
                std::thread::sleep(PAUSE_MIN);
                quiet_for = quiet_for.saturating_sub(PAUSE_MIN);
            }
        }
        keep_freed_pages(usual_ms);
    }
}

fn warn_if_critical(resident_bytes: u64, limit_bytes: u64) -> bool {
    let is_critical = resident_bytes > limit_bytes / 100 * CRITICAL_PERCENT;
    if is_critical {
        tracing::warn!(
            "the node uses {} MiB of its memory limit of {} MiB, and may be killed for lack of \
             memory: raise the limit",
            resident_bytes >> 20,
            limit_bytes >> 20
        );
    }
    is_critical
}

pub fn resident_bytes() -> Option<u64> {
    resident_bytes_in(&File::open("/proc/self/statm").ok()?)
}

/// The second number of `statm` is the count of resident pages.
fn resident_bytes_in(statm: &File) -> Option<u64> {
    let mut buffer = [0; 256];
    let length = statm.read_at(&mut buffer, 0).ok()?;
    let pages: u64 = str::from_utf8(&buffer[..length]).ok()?.split(' ').nth(1)?.parse().ok()?;
    // SAFETY: the call takes no pointer.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    pages.checked_mul(u64::try_from(page_bytes).ok()?)
}

/// Sets the time for all arenas, and for those to come. With 0 they return what they keep now.
fn keep_freed_pages(mut time_ms: isize) {
    // This leaves out the arena for huge allocations, which never keeps any.
    let count = setting::<u32>(c"opt.narenas").unwrap_or(0);
    let arenas = (0..count).map(|arena| format!("arena.{arena}"));
    for owner in ["arenas".to_owned()].into_iter().chain(arenas) {
        let Ok(name) = CString::new(format!("{owner}.dirty_decay_ms")) else { continue };
        let value = (&raw mut time_ms).cast();
        // SAFETY: the value has the size that the call is told. It fails for an unused arena.
        unsafe { mallctl(name.as_ptr(), null_mut(), null_mut(), value, size_of::<isize>()) };
    }
}

/// Reads a setting of jemalloc; `T` is its type of integer.
fn setting<T: Default>(name: &CStr) -> Option<T> {
    let mut value = T::default();
    let mut size = size_of::<T>();
    // SAFETY: the call writes at most `size` bytes, and any bytes are a number.
    let status =
        unsafe { mallctl(name.as_ptr(), (&raw mut value).cast(), &mut size, null_mut(), 0) };
    (status == 0).then_some(value)
}
