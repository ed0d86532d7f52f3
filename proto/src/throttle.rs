//! Points at which a long read may be slowed down. Storage and engine name the points; the node
//! decides what happens there.

use std::cell::Cell;

thread_local! {
    static HOOK: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// The thread may sleep here, so it must hold no lock that other tenants need.
#[inline]
pub fn point() {
    if let Some(hook) = HOOK.get() {
        hook();
    }
}

/// Sets what this thread calls at each [`point`].
pub fn set_hook(hook: Option<fn()>) {
    HOOK.set(hook);
}
