//! Finds the queries and rules that read each metric of a report.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher, TenantName};
use query::{Engine, Plan, QueryTimes};
use read::TenantScope;
use ruler::OF_GROUPS;
use serde::{Deserialize, Serialize};
use telemetry::tracking::reads::{ReadsReport, TenantReads};
use tenants::source_tenants::SourceTenants;
use tenants::stored_group::{spec_of, unpack};

use super::Row;
use crate::peer::reports::Reporter;

/// Most rules that are named for a metric, or for a preview.
const RULES_MAX: usize = 20;
const OF_ALERTS: [&str; 3] = [rules::ALERTS, rules::ALERTS_FOR_STATE, rules::ALERTS_KEPT_SINCE];
const FOREIGN_RULE: &str = "a rule of another tenant";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Readers {
    pub last_query_ms: Option<i64>,
    pub last_rule_ms: Option<i64>,
    /// As `group/rule`.
    pub rules: BTreeSet<Arc<str>>,
    pub more_rules: bool,
    pub unused: bool,
}

impl Readers {
    /// 0 for never.
    pub(super) fn last_ms(&self) -> i64 {
        self.last_query_ms.max(self.last_rule_ms).unwrap_or(0)
    }

    fn add_rule(&mut self, rule: &Arc<str>) {
        self.unused = false;
        self.rules.insert(rule.clone());
        if self.rules.len() > RULES_MAX {
            self.rules.pop_last();
            self.more_rules = true;
        }
    }

    pub(super) fn of_all(rows: &[Row]) -> Readers {
        let mut all = Readers { unused: true, ..Readers::default() };
        for one in rows.iter().filter_map(|row| row.readers.as_ref()) {
            all.last_query_ms = all.last_query_ms.max(one.last_query_ms);
            all.last_rule_ms = all.last_rule_ms.max(one.last_rule_ms);
            all.more_rules |= one.more_rules;
            all.unused &= one.unused;
            one.rules.iter().for_each(|rule| all.add_rule(rule));
        }
        all
    }
}

struct Group {
    owner: String,
    sources: Option<SourceTenants>,
    /// For each selector, its rule and its matchers on the metric name.
    selectors: Vec<(Arc<str>, Vec<Matcher>)>,
}

pub(super) struct Evidence {
    /// Those of each node.
    reads: Vec<TenantReads>,
    lost_until_ms: i64,
    groups: Vec<Group>,
}

impl Evidence {
    /// A selector for all metrics would leave none unused, so it counts only in a preview.
    pub(super) fn new(
        reporter: &Reporter,
        scope: &TenantScope,
        reads: Vec<TenantReads>,
        is_preview: bool,
    ) -> Evidence {
        let mut groups = Vec::new();
        for (key, stored) in reporter.cluster.state().rules.all() {
            proto::throttle::point();
            let is_seen = TenantName::new(&key.tenant).is_ok_and(|owner| scope.has(&owner));
            if !is_seen && spec_of(&stored.packed).is_ok_and(|it| it.source_tenants().is_empty()) {
                continue;
            }
            let Ok(group) = unpack(&stored.packed) else { continue };
            let mut selectors = Vec::new();
            for rule in &group.rules {
                let name: Arc<str> = match is_seen {
                    true => format!("{}/{}", key.name, rule.name).into(),
                    false => FOREIGN_RULE.into(),
                };
                let plan = Engine::default().prepare(&rule.expr, QueryTimes::Instant(0));
                for request in plan.iter().flat_map(Plan::requests) {
                    let mut matchers = request.matchers.clone();
                    matchers.retain(|matcher| matcher.name() == METRIC_NAME);
                    if is_preview || matchers.iter().any(names_metrics) {
                        selectors.push((name.clone(), matchers));
                    }
                }
            }
            let sources = SourceTenants::of(&group, &reporter.tenant_label).ok().flatten();
            groups.push(Group { owner: key.tenant, sources, selectors });
        }
        Evidence { reads, lost_until_ms: reporter.reads_lost_until_ms(), groups }
    }

    /// Sets the readers of rows that are sorted by tenant and metric. Returns the time before which
    /// reads may be missing.
    pub(super) fn fill(&self, rows: &mut [Row], unused_since_ms: i64) -> i64 {
        let mut since_ms =
            self.reads.iter().map(|node| node.since_ms).fold(self.lost_until_ms, i64::max);
        for rows in rows.chunk_by_mut(|a, b| a.tenant == b.tenant) {
            let tenant = rows[0].tenant.clone();
            let mut all = ReadsReport::default();
            self.reads.iter().flat_map(|node| node.of(&tenant)).for_each(|reads| all.add(reads));
            let found = all.of_metrics(rows.iter().map(|row| row.value.clone()).collect());
            since_ms = since_ms.max(all.since_ms);
            for (row, (_, reads)) in rows.iter_mut().zip(found) {
                row.readers = Some(Readers {
                    last_query_ms: Some(reads.query_ms).filter(|ms| *ms > 0),
                    last_rule_ms: Some(reads.rule_ms).filter(|ms| *ms > 0),
                    unused: reads.last_ms() <= unused_since_ms,
                    ..Readers::default()
                });
            }
            let groups = self.groups.iter().filter(|group| {
                group.sources.as_ref().map_or(group.owner == tenant, |it| it.includes(&tenant))
            });
            for (rule, matchers) in groups.flat_map(|group| &group.selectors) {
                proto::throttle::point();
                for row in candidates(rows, matchers) {
                    if matchers.iter().all(|matcher| matcher.matches(&row.value)) {
                        row.readers.get_or_insert_default().add_rule(rule);
                    }
                }
            }
        }
        since_ms
    }
}

/// The metrics that the rules of a tenant write.
pub(super) fn recorded_by(reporter: &Reporter, tenant: &str) -> BTreeSet<String> {
    let mut recorded = BTreeSet::new();
    for (_, stored) in reporter.cluster.state().rules.all().filter(|(key, _)| key.tenant == tenant)
    {
        proto::throttle::point();
        for rule in unpack(&stored.packed).iter().flat_map(|group| &group.rules) {
            match rule.alerting {
                Some(_) => recorded.extend(OF_ALERTS.map(str::to_owned)),
                None => drop(recorded.insert(rule.name.clone())),
            }
        }
        recorded.extend(OF_GROUPS.map(str::to_owned));
    }
    recorded
}

fn names_metrics(matcher: &Matcher) -> bool {
    !matcher.is_negative() && !matches!(matcher.value(), ".+" | ".*")
}

fn candidates<'r>(rows: &'r mut [Row], matchers: &[Matcher]) -> &'r mut [Row] {
    let Some(name) = matchers.iter().find(|it| it.op() == MatchOp::Equal) else { return rows };
    match rows.binary_search_by(|row| row.value.as_str().cmp(name.value())) {
        Ok(at) => &mut rows[at..=at],
        Err(_) => &mut [],
    }
}
