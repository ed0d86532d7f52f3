//! Shows how far a command has come: a bar on a terminal, and else a line now and then.

use std::cell::Cell;
use std::io::Write;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

use super::grid::printable;

/// Without a terminal, progress is a line after so long.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// A short pause is not worth a line.
const WAIT_LOGGED_AFTER: Duration = Duration::from_secs(1);
const REDRAW_EVERY: Duration = Duration::from_millis(500);
const STEPS: u64 = 1_000;
const WITH_BAR: &str = "[{bar:20}] {percent:>3}% {elapsed_precise} {wide_msg}";
const WITHOUT_BAR: &str = "{elapsed_precise} {wide_msg}";

/// It appears with the first progress, and disappears when it is cleared or dropped.
pub(super) struct Bar {
    shown: Cell<Option<ProgressBar>>,
    logged_at: Cell<Instant>,
    /// When the next reason for a wait gets a line. `None` while there is progress.
    wait_due_at: Cell<Option<Instant>>,
}

impl Default for Bar {
    fn default() -> Bar {
        Bar { shown: Cell::new(None), logged_at: Instant::now().into(), wait_due_at: None.into() }
    }
}

impl Bar {
    /// `done` is from 0 to 1.
    pub(super) fn show(&self, done: f64, what: &str) {
        self.wait_due_at.set(None);
        self.draw(Some(done), what);
    }

    /// For work whose length is unknown.
    pub(super) fn show_activity(&self, what: &str) {
        self.draw(None, what);
    }

    /// The reason gets a line of its own, because a bar would cut it off.
    pub(super) fn show_wait(&self, done: f64, what: &str) {
        let now = Instant::now();
        let mut due_at = self.wait_due_at.get().unwrap_or(now + WAIT_LOGGED_AFTER);
        if now >= due_at {
            self.line(&with_percent(Some(done), what));
            due_at = now + LOG_EVERY;
        }
        self.wait_due_at.set(Some(due_at));
        self.draw(Some(done), what);
    }

    /// Prints a line above the bar.
    pub(super) fn line(&self, text: &str) {
        let bar = self.shown.take();
        // If nobody can see it, the work goes on.
        let print = || drop(writeln!(std::io::stderr(), "{}", printable(text)));
        match &bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
        self.shown.set(bar);
        self.logged_at.set(Instant::now());
    }

    pub(super) fn clear(&self) {
        self.shown.take().iter().for_each(ProgressBar::finish_and_clear);
    }

    fn draw(&self, done: Option<f64>, what: &str) {
        let bar = self.shown.take().unwrap_or_else(|| {
            let bar = ProgressBar::new(STEPS).with_style(style_for(done));
            if !bar.is_hidden() {
                bar.enable_steady_tick(REDRAW_EVERY);
            }
            bar
        });
        let is_hidden = bar.is_hidden();
        if !is_hidden {
            bar.set_style(style_for(done));
            bar.set_position((done.unwrap_or(0.0) * STEPS as f64) as u64);
            bar.set_message(printable(what));
        }
        self.shown.set(Some(bar));
        if is_hidden && self.logged_at.get().elapsed() >= LOG_EVERY {
            self.line(&with_percent(done, what));
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.clear();
    }
}

fn style_for(done: Option<f64>) -> ProgressStyle {
    let style = ProgressStyle::with_template(if done.is_some() { WITH_BAR } else { WITHOUT_BAR });
    style.expect("both templates are valid").progress_chars("# ")
}

fn with_percent(done: Option<f64>, what: &str) -> String {
    done.map_or_else(|| what.to_owned(), |done| format!("{:3.0}% {what}", (done * 100.0).floor()))
}
