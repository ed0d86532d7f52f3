//! The cores and file descriptors that the tests of one process share.

use std::cell::RefCell;
use std::io::Write;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::clock::now_ms;

/// Names a file to which each test appends its seconds and its name.
const TIMES_FILE: &str = "TEST_TIMES_FILE";

static MACHINE: RwLock<()> = RwLock::new(());

enum MachinePermit {
    Shared { _guard: RwLockReadGuard<'static, ()> },
    Exclusive { _guard: RwLockWriteGuard<'static, ()> },
}

thread_local! {
    // Each test has its own thread, so the permit outlasts all processes of the test.
    static PERMIT: RefCell<Option<MachinePermit>> = const { RefCell::new(None) };
    static STOPWATCH: Stopwatch = Stopwatch::start();
}

/// Measures a test from its first permit to the end of its thread.
struct Stopwatch {
    test: String,
    began_ms: i64,
}

impl Stopwatch {
    fn start() -> Stopwatch {
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        Stopwatch { test, began_ms: now_ms() }
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let Some(path) = std::env::var_os(TIMES_FILE) else { return };
        let line = format!("{} {}\n", (now_ms() - self.began_ms) / 1000, self.test);
        // A missing time must not fail a test.
        if let Ok(mut file) = std::fs::File::options().create(true).append(true).open(path) {
            let _ = file.write_all(line.as_bytes());
        }
    }
}

/// Waits for the running tests to end, and keeps the others waiting until this test ends.
pub fn reserve() {
    // With `--test-threads=1` the thread may still have the permit of an earlier test.
    PERMIT.set(None);
    let _guard = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
    PERMIT.set(Some(MachinePermit::Exclusive { _guard }));
    STOPWATCH.with(|_| ());
}

/// Waits while another test has reserved the machine. The harness calls this when a test asks for a
/// program or a port.
pub(crate) fn share() {
    // A thread that a test has spawned has no name. It would deadlock on the permit of its test.
    if std::thread::current().name().is_none() || PERMIT.with_borrow(Option::is_some) {
        return;
    }
    let _guard = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    PERMIT.set(Some(MachinePermit::Shared { _guard }));
    STOPWATCH.with(|_| ());
}

/// Raises this process's soft limit of open files to the hard limit, and returns it.
pub fn raise_open_files_max() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid during the call.
    assert_eq!(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) }, 0);
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the pointer is valid during the call.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) }, 0);
    limit.rlim_cur
}
