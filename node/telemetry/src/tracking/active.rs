//! One query from its arrival to its end, and its line in the log.

use std::hash::{BuildHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{Either, select};
use proto::maps::HashKey;
use query::QueryTimes;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::top::Cost;
use super::{Behind, Description, Origin, RULE, Settings, TEXT_BYTES_MAX, Tracker, shortened};
use proto::scope::TenantScope;

/// Most lines a second about queries that failed without being slow.
const FAILURES_PER_SECOND: u32 = 10;
const ERROR_BYTES_MAX: usize = 1 << 10;

/// A query that runs or waits, with the keys of VictoriaMetrics where it has some.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActiveQuery {
    pub id: String,
    #[serde(flatten)]
    pub of: Description,
    pub node: String,
    pub remote_addr: String,
    #[serde(flatten)]
    pub behind: Behind,
    /// In milliseconds, like `end` and `step`.
    pub start: Option<i64>,
    pub end: Option<i64>,
    pub step: Option<i64>,
    pub duration: String,
    /// `queued` or `running`.
    pub state: String,
    #[serde(rename = "durationSeconds")]
    pub seconds: f64,
    #[serde(rename = "cpuSeconds")]
    pub cpu_seconds: f64,
    #[serde(rename = "memoryBytes")]
    pub memory_bytes: u64,
}

pub(super) struct Entry {
    number: u64,
    origin: Origin,
    scope: TenantScope,
    arrived: Instant,
    /// The selectors of a reader that sends no text.
    selectors: OnceLock<String>,
    admitted: OnceLock<Admitted>,
    /// The error of a query that somebody has canceled.
    canceled: SetOnce<String>,
}

/// The slot of a query, which knows what the query has cost so far.
pub trait Metered: Send + Sync {
    /// Here and on other nodes.
    fn cpu_time(&self) -> Duration;
    fn peak_bytes(&self) -> u64;
}

struct Admitted {
    at: Instant,
    slot: Arc<dyn Metered>,
    /// The queries of a rule group share a slot.
    cpu_before: Duration,
}

/// Keeps a query in the list of active ones until it is dropped.
pub struct Tracked {
    tracker: Arc<Tracker>,
    entry: Arc<Entry>,
    error: OnceLock<String>,
    /// Stays set if the caller stops waiting for a step.
    is_waiting: AtomicBool,
}

/// Limits the lines about failed queries, which a client can cause at any rate.
#[derive(Default)]
pub(super) struct LogBudget {
    since: Option<Instant>,
    lines: u32,
    skipped: u64,
}

impl LogBudget {
    /// If there is room for a line, how many were left out before it.
    fn take(&mut self, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now - since >= Duration::from_secs(1)) {
            self.since = Some(now);
            self.lines = 0;
        }
        if self.lines == FAILURES_PER_SECOND {
            self.skipped += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

impl Entry {
    fn text(&self) -> &str {
        self.selectors.get().unwrap_or(&self.origin.text)
    }

    fn description(&self) -> Description {
        let Origin { api, user, dashboard, panel, .. } = &self.origin;
        let named = self.scope.named().map(ToString::to_string);
        Description {
            query: self.text().to_owned(),
            api: (*api).to_owned(),
            tenants: (self.scope != TenantScope::All).then(|| named.collect()),
            user: user.clone(),
            dashboard: dashboard.clone(),
            panel: panel.clone(),
        }
    }

    /// Equal for queries with equal descriptions and ranges.
    fn key(&self, range_seconds: u64) -> u64 {
        let Origin { api, user, dashboard, panel, .. } = &self.origin;
        let key = HashKey::default();
        let mut hasher = key.build_hasher();
        (key.hash_bytes(self.text().as_bytes()), range_seconds).hash(&mut hasher);
        (api, user, dashboard, panel, self.scope == TenantScope::All).hash(&mut hasher);
        self.scope.named().for_each(|tenant| tenant.as_str().hash(&mut hasher));
        hasher.finish()
    }

    /// To the minute, because the ranges of one panel differ slightly from refresh to refresh.
    fn range_seconds(&self) -> u64 {
        match self.origin.times {
            Some(QueryTimes::Range { start_ms, end_ms, .. }) => {
                end_ms.abs_diff(start_ms).saturating_add(30_000) / 60_000 * 60
            }
            _ => 0,
        }
    }

    fn cost(&self, now: Instant) -> Cost {
        let admitted = self.admitted.get();
        Cost {
            time: now - self.arrived,
            cpu: admitted
                .map_or(Duration::ZERO, |it| it.slot.cpu_time().saturating_sub(it.cpu_before)),
            memory_bytes: admitted.map_or(0, |it| it.slot.peak_bytes()),
        }
    }

    pub(super) fn has_run_for(&self, time: Duration) -> bool {
        self.admitted.get().is_some_and(|admitted| admitted.at.elapsed() >= time)
    }

    pub(super) fn row(&self, settings: &Settings) -> ActiveQuery {
        let Cost { time, cpu, memory_bytes } = self.cost(Instant::now());
        let [start, end, step] = match self.origin.times {
            Some(QueryTimes::Range { start_ms, end_ms, step_ms }) => {
                [start_ms, end_ms, step_ms].map(Some)
            }
            Some(QueryTimes::Instant(time_ms)) => [Some(time_ms), Some(time_ms), None],
            None => [None; 3],
        };
        ActiveQuery {
            id: format!("{:016x}", settings.first_id.wrapping_add(self.number)),
            of: self.description(),
            node: settings.node.clone(),
            remote_addr: self.origin.client.map_or_else(String::new, |it| it.to_string()),
            behind: self.origin.behind.clone(),
            start,
            end,
            step,
            duration: format!("{:.3}s", time.as_secs_f64()),
            state: if self.admitted.get().is_some() { "running" } else { "queued" }.to_owned(),
            seconds: time.as_secs_f64(),
            cpu_seconds: cpu.as_secs_f64(),
            memory_bytes,
        }
    }

    /// This has no effect on a rule, which never asks.
    pub(super) fn cancel(&self, user: &str) {
        let by = if user.is_empty() { "an operator" } else { user };
        // An error means that somebody else was first.
        let _ = self.canceled.set(format!("the query was canceled by {by}"));
    }
}

impl Tracked {
    pub fn begin(tracker: &Arc<Tracker>, origin: Origin, scope: TenantScope) -> Tracked {
        let arrived = Instant::now();
        let mut state = tracker.state.lock();
        state.count += 1;
        let entry = Arc::new(Entry {
            number: state.count,
            origin,
            scope,
            arrived,
            selectors: OnceLock::new(),
            admitted: OnceLock::new(),
            canceled: SetOnce::new(),
        });
        state.active.insert(entry.number, entry.clone());
        drop(state);
        tracker.began.notify_one();
        let is_waiting = AtomicBool::new(false);
        Tracked { tracker: tracker.clone(), entry, error: OnceLock::new(), is_waiting }
    }

    pub fn origin(&self) -> &Origin {
        &self.entry.origin
    }

    /// Records that the query has got its slot.
    pub fn admit(&self, slot: Arc<dyn Metered>, at: Instant) {
        let admitted = Admitted { at, cpu_before: slot.cpu_time(), slot };
        self.entry.admitted.get_or_init(|| admitted);
    }

    /// Shows this text for the query. Only the first call counts.
    pub fn describe(&self, selectors: &str) {
        self.entry.selectors.get_or_init(|| shortened(selectors, TEXT_BYTES_MAX));
    }

    /// Only the first error counts.
    pub fn fail(&self, error: &impl ToString) {
        self.error.get_or_init(|| shortened(&error.to_string(), ERROR_BYTES_MAX));
    }

    /// Runs a step of the query. The error says who has canceled it.
    pub async fn unless_canceled<T>(&self, step: impl Future<Output = T>) -> Result<T, String> {
        self.is_waiting.store(true, Ordering::Relaxed);
        let ended = match select(pin!(step), pin!(self.entry.canceled.wait())).await {
            Either::Left((value, _)) => Ok(value),
            Either::Right((error, _)) => Err(error.clone()),
        };
        self.is_waiting.store(false, Ordering::Relaxed);
        ended
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if *self.is_waiting.get_mut() {
            self.fail(&"the client stopped waiting");
        }
        let Tracked { tracker, entry, error, .. } = self;
        let now = Instant::now();
        let cost = entry.cost(now);
        let range_seconds = entry.range_seconds();
        let key = entry.key(range_seconds);
        let is_slow = tracker.settings().slow.is_some_and(|slow| cost.time >= slow);
        let error = error.get();
        let mut state = tracker.state.lock();
        state.active.remove(&entry.number);
        state.top.add(now, key, cost, error.is_some(), || (entry.description(), range_seconds));
        let skipped = match error {
            _ if is_slow => Some(0),
            // The ruler logs the errors of rules.
            Some(_) if entry.origin.api != RULE => state.log.take(now),
            _ => None,
        };
        drop(state);
        if let Some(skipped) = skipped {
            let queued = entry.admitted.get().map_or(now, |it| it.at) - entry.arrived;
            let message = if error.is_some() { "a query failed" } else { "a query was slow" };
            let ending = Ending { queued, error, skipped };
            entry.row(tracker.settings()).log(message, Some(ending));
        }
    }
}

/// What only the end of a query shows.
pub struct Ending<'e> {
    queued: Duration,
    error: Option<&'e String>,
    skipped: u64,
}

impl ActiveQuery {
    pub fn log(&self, message: &str, ending: Option<Ending<'_>>) {
        let ending = ending.as_ref();
        let [user, client, dashboard, panel] =
            [&self.of.user, &self.remote_addr, &self.of.dashboard, &self.of.panel]
                .map(|text| Some(text.as_str()).filter(|text| !text.is_empty()));
        let rounded = |seconds: f64| (seconds * 1000.0).round() / 1000.0;
        tracing::info!(
            id = self.id,
            api = self.of.api,
            tenant = self.of.tenants_text(),
            user,
            client,
            dashboard,
            panel,
            forwarded_for = self.behind.forwarded_for,
            grafana_user = self.behind.grafana_user,
            rule_uid = self.behind.rule_uid,
            start_ms = self.start,
            end_ms = self.end,
            step_ms = self.step,
            seconds = ending.map(|_| rounded(self.seconds)),
            queue_seconds = ending.map(|it| rounded(it.queued.as_secs_f64())),
            cpu_seconds = ending.map(|_| rounded(self.cpu_seconds)),
            memory_bytes = ending.map(|_| self.memory_bytes),
            error = ending.and_then(|it| it.error),
            lines_skipped = ending.map(|it| it.skipped).filter(|lines| *lines > 0),
            query = self.of.query,
            "{message}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_line_counts_those_that_were_left_out() {
        let mut budget = LogBudget::default();
        let now = Instant::now();
        assert_eq!((0..25).filter_map(|_| budget.take(now)).count(), 10);
        assert_eq!(budget.take(now + Duration::from_secs(1)), Some(15));
    }
}
