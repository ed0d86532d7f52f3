//! Tests with fixed steps on simulated hosts. They read like black-box tests, but waiting for a
//! lease, an upload or a rule takes no real time. They have no command line and no real files.

use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::process::Command;
use std::sync::Arc;
use std::{env, io};

use parking_lot::Mutex;

use crate::operator::site::Site;
use crate::random::Random;
use crate::takeover;

mod accidents;
mod late_senders;
mod nodes;
mod rules;

/// Decides latencies, elections and IDs. The default is 1.
const SEED_VARIABLE: &str = "SCENARIO_SEED";
/// Set in the process that runs one scenario.
const PROCESS_VARIABLE: &str = "SCENARIO_PROCESS";
const WAIT_MS_MAX: i64 = 90_000;
const LOG_LINES_SHOWN: usize = 60;

thread_local! {
    // Never dropped: its runtimes would need thread-local values that may be gone by then.
    static SITE: ManuallyDrop<RefCell<Site>> = {
        takeover::seed(seed());
        ManuallyDrop::new(Site::without_nodes(&mut Random::new(seed())).into())
    };
}

/// The log of all nodes. Each line names its host.
static LOG: Mutex<String> = Mutex::new(String::new());

fn seed() -> u64 {
    env::var(SEED_VARIABLE).map_or(1, |text| text.parse().expect("the seed is a whole number"))
}

/// Runs the steps of a test in a new process, because a simulation takes over the process's clock.
fn simulate(steps: fn()) {
    if env::var_os(PROCESS_VARIABLE).is_some() {
        let log = tracing_subscriber::fmt().with_env_filter("info,openraft=off");
        log.with_writer(Arc::new(Log)).with_ansi(false).init();
        let _log = Log;
        return steps();
    }
    let test = std::thread::current().name().expect("a test's thread has its name").to_owned();
    let output = Command::new(env::current_exe().expect("the tests have a path"))
        .args([&test, "--exact", "--nocapture"])
        .env(PROCESS_VARIABLE, "1")
        .env("RUST_MIN_STACK", (8 << 20).to_string())
        .output()
        .expect("the tests can be run");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.contains("test result: ok. 1 passed"), "{SEED_VARIABLE}={}:{text}", seed());
}

/// Writes to [`LOG`], and prints its end when a scenario fails.
struct Log;

impl io::Write for &Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = LOG.lock();
            let skipped = log.lines().count().saturating_sub(LOG_LINES_SHOWN);
            log.lines().skip(skipped).for_each(|line| println!("{line}"));
        }
    }
}

fn with_site<T>(act: impl FnOnce(&mut Site) -> T) -> T {
    SITE.with(|site| act(&mut site.borrow_mut()))
}

fn now_ms() -> i64 {
    with_site(|site| site.now_ms())
}

fn pause(length_ms: i64) {
    with_site(|site| site.pass(length_ms)).unwrap();
}

/// Calls `look` until it returns a value.
#[track_caller]
fn wait_for<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let until_ms = now_ms() + WAIT_MS_MAX;
    loop {
        match look() {
            Ok(found) => return found,
            Err(why) => assert!(now_ms() < until_ms, "waited in vain for {what}: {why}"),
        }
        pause(100);
    }
}
