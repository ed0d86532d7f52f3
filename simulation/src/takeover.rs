//! Replaces the operating system's random numbers and clocks in this process. Dependencies use them
//! directly (keys of hashers, the `Date` header), and not through `env::Env`. The product
//! never links this; `tests/tests/black_box/restart.rs` checks that.

#![allow(unsafe_code, reason = "these two symbols replace libc's")]

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use crate::world::clock::EPOCH_MS;

static STATE: AtomicU64 = AtomicU64::new(0x5eed);
static NOW_MS: AtomicI64 = AtomicI64::new(EPOCH_MS);

thread_local! {
    /// Where the monotonic clock stands for the thread of a run.
    static STOPPED_AT: Cell<Option<libc::timespec>> = const { Cell::new(None) };
}

/// Restarts the sequence of random numbers, and stops this thread's monotonic clock. Else the speed
/// of the machine would decide the order of tasks. Tokio's clock goes on in simulated time.
pub fn seed(seed: u64) {
    STATE.store(seed, Ordering::Relaxed);
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for the write.
    unsafe { system_clock()(libc::CLOCK_MONOTONIC, &raw mut now) };
    STOPPED_AT.set(Some(now));
}

/// Sets the wall clock, in milliseconds since 1970.
pub fn set_wall_clock_ms(now_ms: i64) {
    NOW_MS.store(now_ms, Ordering::Relaxed);
}

/// The wall clock, for code that runs on no host.
pub fn wall_clock_ms() -> i64 {
    NOW_MS.load(Ordering::Relaxed)
}

fn bits() -> u64 {
    let state = STATE.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
    crate::random::Random::new(state).bits()
}

/// Fills a buffer as `getrandom(2)` does.
///
/// # Safety
/// `buffer` is writable for `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(
    buffer: *mut libc::c_void,
    length: libc::size_t,
    _flags: libc::c_uint,
) -> libc::ssize_t {
    // SAFETY: by the contract of getrandom(2) the buffer is the caller's and has this length.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for piece in bytes.chunks_mut(8) {
        piece.copy_from_slice(&bits().to_le_bytes()[..piece.len()]);
    }
    length.cast_signed()
}

/// Fills a buffer as `getentropy(3)` does.
///
/// # Safety
/// As [`getrandom`].
#[unsafe(no_mangle)]
unsafe extern "C" fn getentropy(buffer: *mut libc::c_void, length: libc::size_t) -> libc::c_int {
    // SAFETY: the contract is the same.
    unsafe { getrandom(buffer, length, 0) };
    0
}

type ClockGettime = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> libc::c_int;

/// libc's own `clock_gettime`. It needs no system call, which matters because tokio calls it at
/// every turn.
fn system_clock() -> ClockGettime {
    static FOUND: OnceLock<ClockGettime> = OnceLock::new();
    *FOUND.get_or_init(|| {
        // SAFETY: the name ends with a zero byte.
        let found = unsafe { libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr()) };
        assert!(!found.is_null(), "libc has clock_gettime");
        // SAFETY: the symbol of this name is a function of this type.
        unsafe { std::mem::transmute::<*mut libc::c_void, ClockGettime>(found) }
    })
}

/// Reads the simulated wall clock. The monotonic clock and the CPU clocks of threads stand still.
///
/// # Safety
/// `time` is writable.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(
    clock: libc::clockid_t,
    time: *mut libc::timespec,
) -> libc::c_int {
    // Nodes tell each other their CPU time. The clocks of other threads have negative numbers.
    let is_stopped =
        clock < 0 || [libc::CLOCK_MONOTONIC, libc::CLOCK_THREAD_CPUTIME_ID].contains(&clock);
    if let Some(stopped_at) = STOPPED_AT.get().filter(|_| is_stopped) {
        // SAFETY: by the contract of clock_gettime(2) `time` is the caller's to be written.
        unsafe { time.write(stopped_at) };
        return 0;
    }
    if clock != libc::CLOCK_REALTIME {
        // SAFETY: passes the caller's arguments on to libc's function of this name.
        return unsafe { system_clock()(clock, time) };
    }
    let now_ms = NOW_MS.load(Ordering::Relaxed);
    // SAFETY: by the contract of clock_gettime(2) `time` is the caller's to be written.
    unsafe {
        (*time).tv_sec = now_ms / 1000;
        (*time).tv_nsec = now_ms % 1000 * 1_000_000;
    }
    0
}

#[cfg(test)]
mod tests {
    #[test]
    #[allow(clippy::disallowed_methods, reason = "it reads the clock as dependencies do")]
    fn no_real_time_passes_for_a_run() {
        super::seed(1);
        let began = std::time::Instant::now();
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert_eq!(std::time::Instant::now(), began);
    }
}
