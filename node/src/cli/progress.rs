//! Shows how far a command has come: a bar on a terminal, and else a line now and then.

use std::io::{IsTerminal, Write};

use super::grid::printable;

/// Without a terminal, progress is a line after so many milliseconds.
const LOG_EVERY_MS: i64 = 10_000;
const BAR_CHARS: usize = 20;
/// A longer line may wrap, and could not be overwritten.
const LINE_CHARS: usize = 79;

pub(super) struct Bar {
    now_ms: fn() -> i64,
    is_terminal: bool,
    logged_ms: i64,
}

impl Bar {
    pub(super) fn new(now_ms: fn() -> i64) -> Bar {
        Bar { now_ms, is_terminal: std::io::stderr().is_terminal(), logged_ms: now_ms() }
    }

    /// `done` is from 0 to 1.
    pub(super) fn show(&mut self, done: f64, what: &str) {
        self.print(done, what, !self.is_terminal);
    }

    /// A bar would cut off the reason.
    pub(super) fn show_wait(&mut self, done: f64, what: &str) {
        self.print(done, what, true);
    }

    pub(super) fn clear(&self) {
        if self.is_terminal {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }

    fn print(&mut self, done: f64, what: &str, is_logged: bool) {
        let line = format!("{:3.0}% {}", (done * 100.0).floor(), printable(what));
        let now_ms = (self.now_ms)();
        // If nobody can see it, the work goes on.
        if now_ms >= self.logged_ms + LOG_EVERY_MS && is_logged {
            self.logged_ms = now_ms;
            self.clear();
            let _ = writeln!(std::io::stderr(), "{line}");
        } else if self.is_terminal {
            let bar = "#".repeat((done * BAR_CHARS as f64) as usize);
            let line = format!("[{bar:<BAR_CHARS$}] {line}");
            let _ = write!(std::io::stderr(), "\r\x1b[K{line:.LINE_CHARS$}");
        }
    }
}
