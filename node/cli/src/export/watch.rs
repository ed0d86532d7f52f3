//! What VictoriaMetrics loses after it has accepted it, as far as its metrics show that.
//!
//! It accepts samples before they are on disk, and before it applies its limits of new series.

use serde::{Deserialize, Serialize};

use super::silent::{duration_ms, gauge, over_series_limit};

/// The default of `-inmemoryDataFlushInterval`. A sample can wait for two of them.
const FLUSH_INTERVAL_MS: i64 = 5_000;
/// Before that, it is in a buffer.
const BUFFERED_MS: i64 = 5_000;
/// Rounds that end so close together are kept as one.
const MERGED_MS: i64 = 1_000;

/// It is part of the state, because the receiver may crash between two runs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Watch {
    /// When the receiver has started, if it says so.
    started: Option<f64>,
    /// Its count of the samples beyond its limits of new series.
    dropped: u64,
    /// For how long a crash can lose a sample.
    unflushed_ms: i64,
    /// The rounds that it may have only in memory, each with the time of its end.
    rounds: Vec<(i64, Span)>,
}

/// A number of samples, and the first and last of their times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Span {
    pub samples: u64,
    pub first_ms: i64,
    pub last_ms: i64,
}

/// What the receiver may have lost since the last look at its metrics.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Lost {
    pub in_crash: Option<Span>,
    pub over_series_limit: u64,
}

impl Span {
    pub(super) fn and(self, other: Span) -> Span {
        Span {
            samples: self.samples + other.samples,
            first_ms: self.first_ms.min(other.first_ms),
            last_ms: self.last_ms.max(other.last_ms),
        }
    }
}

impl Watch {
    pub(super) fn is_active(&self) -> bool {
        self.started.is_some()
    }

    /// From when on a crash loses none of the rounds, if it could lose any.
    pub(super) fn safe_at_ms(&self) -> Option<i64> {
        self.rounds.last().map(|(ended_ms, _)| ended_ms.saturating_add(self.unflushed_ms))
    }

    pub(super) fn add_round(&mut self, now_ms: i64, span: Span) {
        match self.rounds.last_mut() {
            Some((ended_ms, last)) if now_ms - *ended_ms < MERGED_MS => *last = last.and(span),
            _ => self.rounds.extend(self.started.map(|_| (now_ms, span))),
        }
    }

    /// Metrics without a start time say that the receiver is down.
    pub(super) fn observe(&mut self, metrics: &str, now_ms: i64) -> Lost {
        let started = gauge(metrics, "vm_app_start_timestamp");
        let dropped = over_series_limit(metrics).unwrap_or(0);
        let interval_ms = duration_ms(metrics, "inmemoryDataFlushInterval");
        let interval_ms = interval_ms.unwrap_or(FLUSH_INTERVAL_MS);
        self.unflushed_ms = interval_ms.saturating_mul(2).saturating_add(BUFFERED_MS);
        let mut lost = Lost::default();
        if self.is_active() && started == self.started {
            self.rounds.retain(|(ended_ms, _)| now_ms - ended_ms < self.unflushed_ms);
            lost.over_series_limit = dropped.saturating_sub(self.dropped);
        } else if self.is_active() {
            lost.in_crash = self.rounds.drain(..).map(|(_, span)| span).reduce(Span::and);
            lost.over_series_limit = dropped;
        }
        self.started = started;
        self.dropped = dropped;
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics(started: u64, dropped: u64) -> String {
        format!(
            "vm_app_start_timestamp {started}\nflag{{name=\"storage.maxDailySeries\", value=\"5\"}} 1\n\
             vm_daily_series_limit_rows_dropped_total {dropped}\n"
        )
    }

    #[test]
    fn a_restart_makes_the_rounds_uncertain_that_no_later_look_has_confirmed() {
        let mut watch = Watch::default();
        assert_eq!(watch.observe(&metrics(1, 7), 0), Lost::default());
        for (now_ms, samples) in [(1_000, 100), (9_000, 20), (9_100, 3)] {
            watch.add_round(now_ms, Span { samples, first_ms: now_ms, last_ms: now_ms });
        }
        assert_eq!(watch.safe_at_ms(), Some(24_000));
        let lost = watch.observe(&metrics(1, 9), 17_000);
        assert_eq!(lost, Lost { in_crash: None, over_series_limit: 2 });
        let mut watch: Watch = serde_json::from_value(serde_json::json!(watch)).unwrap();
        let in_crash = Some(Span { samples: 23, first_ms: 9_000, last_ms: 9_100 });
        assert_eq!(watch.observe(&metrics(2, 1), 99_000), Lost { in_crash, over_series_limit: 1 });
        assert_eq!(watch.observe(&metrics(2, 1), 99_000), Lost::default());
    }
}
