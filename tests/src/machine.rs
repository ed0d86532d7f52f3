//! The cores and file descriptors that the tests of one process share.

use std::cell::RefCell;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

static MACHINE: RwLock<()> = RwLock::new(());

enum MachinePermit {
    Shared { _guard: RwLockReadGuard<'static, ()> },
    Exclusive { _guard: RwLockWriteGuard<'static, ()> },
}

thread_local! {
    // Each test has its own thread, so the permit outlasts all processes of the test.
    static PERMIT: RefCell<Option<MachinePermit>> = const { RefCell::new(None) };
}

/// Waits for the running tests to end, and keeps the others waiting until this test ends.
pub fn reserve() {
    // With `--test-threads=1` the thread may still have the permit of an earlier test.
    PERMIT.set(None);
    let _guard = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
    PERMIT.set(Some(MachinePermit::Exclusive { _guard }));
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
