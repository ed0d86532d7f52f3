//! VictoriaMetrics accepts samples before they are on disk, so a crash loses the newest ones.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::silent::gauge;

/// By default it writes them within seven seconds.
const UNFLUSHED: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Restarts {
    /// When the receiver has started, if it says so.
    started: Option<f64>,
    /// When the last rounds ended, and how many samples they have stored.
    rounds: VecDeque<(Instant, u64)>,
}

impl Restarts {
    pub(super) fn add_round(&mut self, began: Instant, ended: Instant, samples: u64) {
        while self.rounds.pop_front_if(|(ended, _)| *ended + UNFLUSHED < began).is_some() {}
        self.rounds.push_back((ended, samples));
    }

    /// How many samples a crash since the last call may have lost. A receiver that is down has no
    /// metrics.
    pub(super) fn observe(&mut self, metrics: &str) -> u64 {
        let started = gauge(metrics, "vm_app_start_timestamp");
        let has_restarted = self.started.is_some() && started != self.started;
        self.started = started.or(self.started);
        if has_restarted { self.rounds.drain(..).map(|(_, samples)| samples).sum() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_makes_the_last_rounds_uncertain_once() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let mut restarts = Restarts::default();
        assert_eq!(restarts.observe("vm_app_start_timestamp 1"), 0);
        for (began, ended, samples) in [(0, 1, 100), (1, 15, 20), (15, 60, 3)] {
            restarts.add_round(at(began), at(ended), samples);
        }
        let metrics = ["vm_app_start_timestamp 1", "", "vm_app_start_timestamp 2"];
        assert_eq!(metrics.map(|it| restarts.observe(it)), [0, 23, 0]);
    }
}
