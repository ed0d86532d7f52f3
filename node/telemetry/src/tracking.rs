//! Knows the queries of this node: those that run, the most expensive ones of the last hour, and
//! the metrics that they read. It logs slow and failed ones. See ADR 0039.

mod active;
pub mod reads;
pub mod top;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use proto::TenantName;
use query::QueryTimes;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use active::{ActiveQuery, Metered, Tracked};
use active::{Entry, LogBudget};
use proto::scope::TenantScope;
use reads::{MetricReads, ReadsReport, TenantReads};
use top::{TopQueries, TopQuery};

/// Longer texts are cut off.
const TEXT_BYTES_MAX: usize = 8 << 10;
const HEADER_BYTES_MAX: usize = 128;
/// Most running queries in a report.
pub const ACTIVE_MAX: usize = 250;
/// The `api` of the queries of rules.
pub const RULE: &str = "rule";

/// Where a query comes from.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// As the label `handler` of metrics, or [`RULE`].
    pub api: &'static str,
    text: String,
    pub times: Option<QueryTimes>,
    /// For a rule, its group.
    pub user: String,
    pub client: Option<SocketAddr>,
    pub behind: Behind,
    dashboard: String,
    panel: String,
    /// Whether its selectors leave the statistics of metrics alone.
    pub is_uncounted: bool,
    /// Whether an administrator looks up series to maintain them, which no block prevents.
    pub is_unscreened: bool,
}

/// Who is behind the client, as far as its headers say. Anybody can set them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Behind {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grafana_user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_uid: Option<String>,
}

/// What the lists show of a query, and what they group by.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    pub query: String,
    pub api: String,
    /// `None` if it may read all tenants.
    pub tenants: Option<Vec<String>>,
    pub user: String,
    pub dashboard: String,
    pub panel: String,
}

/// Narrows a list to a Grafana dashboard or panel. An empty text matches all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    pub dashboard: String,
    pub panel: String,
}

/// What one node asks all others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Question {
    Active(Filter),
    Top {
        filter: Filter,
        age: Duration,
    },
    Cancel {
        id: String,
        user: String,
    },
    Reads,
    ReadsByTenant,
    /// `peer/resources.rs` responds to it.
    Resources,
}

/// A node's response to a [`Question`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The longest-running queries, or the one that was canceled.
    pub active: Vec<ActiveQuery>,
    pub active_total: usize,
    pub top: Vec<TopQuery>,
    pub reads: ReadsReport,
    pub tenant_reads: TenantReads,
    pub resources: Option<Resources>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Resources {
    pub memory_bytes: u64,
    pub memory_limit_bytes: Option<u64>,
    /// Of blocks, journal and head.
    pub disk_bytes: u64,
    pub disk_free_bytes: Option<u64>,
}

/// What the node's configuration decides.
#[derive(Debug, Default)]
pub struct Settings {
    pub node: String,
    /// Random, so that an ID names one query in the cluster, also after a restart.
    pub first_id: u64,
    pub started_ms: i64,
    /// Queries that take at least this long are logged.
    pub slow: Option<Duration>,
}

#[derive(Default)]
pub struct Tracker {
    settings: OnceLock<Settings>,
    state: Mutex<TrackerState>,
    pub reads: MetricReads,
    /// Wakes the task that keeps the running queries on disk.
    pub began: Notify,
}

#[derive(Default)]
struct TrackerState {
    count: u64,
    /// The oldest first.
    active: BTreeMap<u64, Arc<Entry>>,
    top: TopQueries,
    log: LogBudget,
}

fn shortened(text: &str, bytes_max: usize) -> String {
    match text.len() <= bytes_max {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(bytes_max)]),
    }
}

impl Origin {
    pub fn new(api: &'static str, text: &str, user: &str) -> Origin {
        let text = shortened(text, TEXT_BYTES_MAX);
        Origin { api, text, user: user.to_owned(), ..Origin::default() }
    }

    /// For one of the queries that a request runs.
    pub fn of_query(self, text: &str, times: QueryTimes) -> Origin {
        Origin { text: shortened(text, TEXT_BYTES_MAX), times: Some(times), ..self }
    }

    /// Adds what Grafana's headers say.
    pub fn set_panel(&mut self, dashboard: &str, panel: &str) {
        self.dashboard = shortened(dashboard, HEADER_BYTES_MAX);
        self.panel = shortened(panel, HEADER_BYTES_MAX);
    }

    /// The UID of its dashboard, and the ID of its panel.
    pub fn panel(&self) -> (&str, &str) {
        (&self.dashboard, &self.panel)
    }
}

impl Description {
    /// A query shows only to those who may see all of its tenants.
    pub fn is_within(&self, scope: &TenantScope) -> bool {
        let TenantScope::Only(seen) = scope else { return true };
        let is_seen = |name: &String| seen.iter().any(|tenant| tenant.as_str() == name);
        self.tenants.as_ref().is_some_and(|own| !own.is_empty() && own.iter().all(is_seen))
    }

    pub fn tenants_text(&self) -> String {
        self.tenants.as_ref().map_or_else(|| "*".to_owned(), |tenants| tenants.join("|"))
    }
}

impl Filter {
    fn matches(&self, query: &Description) -> bool {
        (self.dashboard.is_empty() || self.dashboard == query.dashboard)
            && (self.panel.is_empty() || self.panel == query.panel)
    }
}

impl Tracker {
    /// Only the first call counts.
    pub fn configure(&self, settings: Settings) {
        let _ = self.settings.set(settings);
    }

    fn settings(&self) -> &Settings {
        self.settings.get_or_init(Settings::default)
    }

    pub fn started_ms(&self) -> i64 {
        self.settings().started_ms
    }

    /// Responds to a question of somebody who may see these tenants.
    pub fn report(&self, scope: &TenantScope, question: &Question) -> Report {
        let mut report = Report::default();
        match question {
            Question::Active(filter) => {
                let all = self.entries().into_iter().map(|entry| entry.row(self.settings()));
                let mut all = all.filter(|it| it.of.is_within(scope) && filter.matches(&it.of));
                report.active = all.by_ref().take(ACTIVE_MAX).collect();
                report.active_total = report.active.len() + all.count();
            }
            Question::Top { filter, age } => {
                let recent = self.state.lock().top.since(*age);
                let wanted = recent.filter(|it| it.of.is_within(scope) && filter.matches(&it.of));
                report.top = top::leaders(top::summed(wanted));
            }
            Question::Cancel { id, user } => report.active.extend(self.cancel(scope, id, user)),
            Question::ReadsByTenant => {
                report.tenant_reads = self.reads.by_tenant(scope, self.settings().started_ms);
            }
            Question::Reads => report.reads = self.reads.report(scope, self.settings().started_ms),
            Question::Resources => {}
        }
        report
    }

    fn entries(&self) -> Vec<Arc<Entry>> {
        self.state.lock().active.values().cloned().collect()
    }

    fn cancel(&self, scope: &TenantScope, id: &str, user: &str) -> Option<ActiveQuery> {
        let number = u64::from_str_radix(id, 16).ok()?.wrapping_sub(self.settings().first_id);
        let entry = self.state.lock().active.get(&number)?.clone();
        let row = Some(entry.row(self.settings())).filter(|row| row.of.is_within(scope))?;
        entry.cancel(user);
        Some(row)
    }

    /// The queries that have had their slots for so long; `None` if none runs or waits.
    pub fn running_for(&self, time: Duration) -> Option<Vec<ActiveQuery>> {
        let entries = Some(self.entries()).filter(|entries| !entries.is_empty())?;
        let old = entries.iter().filter(|entry| entry.has_run_for(time)).take(ACTIVE_MAX);
        Some(old.map(|entry| entry.row(self.settings())).collect())
    }

    /// A new tenant with the name of a deleted one must not see its queries.
    pub fn forget(&self, tenant: &TenantName) {
        self.state.lock().top.forget(tenant);
        self.reads.forget(tenant);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only(names: &[&str]) -> TenantScope {
        TenantScope::Only(names.iter().map(|name| TenantName::new(name).unwrap()).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_shows_only_to_those_who_may_read_all_of_its_tenants() {
        let tracker = Arc::new(Tracker::default());
        let scopes = [("a", only(&["a"])), ("ab", only(&["a", "b"])), ("all", TenantScope::All)];
        let running = scopes.each_ref().map(|(text, scope)| {
            Tracked::begin(&tracker, Origin::new("query", text, ""), scope.clone())
        });
        let active = Question::Active(Filter::default());
        let all = tracker.report(&TenantScope::All, &active).active;
        for (seen, (_, scope)) in (1..).zip(&scopes) {
            assert_eq!(tracker.report(scope, &active).active_total, seen);
        }
        for query in &all {
            let cancel = Question::Cancel { id: query.id.clone(), user: "u".to_owned() };
            assert!(tracker.report(&only(&["b"]), &cancel).active.is_empty());
            let canceled = tracker.report(&only(&["a"]), &cancel).active;
            assert_eq!(canceled.len(), usize::from(query.of.query == "a"));
        }
        assert!(running[0].unless_canceled(std::future::pending::<()>()).await.is_err());
        assert_eq!(running[1].unless_canceled(async { 1 }).await, Ok(1));
        drop(running);
        assert_eq!(tracker.report(&TenantScope::All, &active).active_total, 0);
        let top = Question::Top { filter: Filter::default(), age: Duration::from_secs(60) };
        for (seen, (_, scope)) in (1..).zip(&scopes) {
            assert_eq!(tracker.report(scope, &top).top.len(), seen);
        }
        tracker.forget(&TenantName::new("a").unwrap());
        assert_eq!(tracker.report(&TenantScope::All, &top).top.len(), 1);
    }
}
