//! Wall clock, bounded waits and threads of the harness: the one file that uses them.
#![allow(clippy::disallowed_methods, reason = "the harness stands outside of the product's seams")]

use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Pause between two calls of `look`.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970");
    i64::try_from(since.as_millis()).expect("milliseconds fit for millions of years")
}

/// Calls `look` until it returns a value. Panics after `limit` with `what` and the last error.
pub fn wait_for<T>(what: &str, limit: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let started = Instant::now();
    loop {
        match look() {
            Ok(value) => return value,
            Err(_) if started.elapsed() < limit => std::thread::sleep(LOOK_EVERY),
            Err(last) => panic!("waited {limit:?} for {what}; last answer: {last}"),
        }
    }
}

/// Sleeps.
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Runs `work` on a thread of its own.
pub fn beside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    std::thread::spawn(work)
}
