//! When queries and rules last selected each metric. A selector counts even if it finds no series,
//! so the metric of a quiet alert does not look unused.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use proto::labels::METRIC_NAME;
use proto::{KeyedMap, MatchOp, Matcher, TenantName};
use serde::{Deserialize, Serialize};

use proto::scope::TenantScope;

mod file;

/// Beyond this, the tenant with the most entries forgets its older half.
const BYTES_MAX: usize = 8 << 20;
const ENTRY_BYTES: usize = 96;
/// Longer names and patterns are not recorded.
const TEXT_BYTES_MAX: usize = 4 << 10;
/// Of more patterns, only the latest ones are compared with the names.
const PATTERNS_MAX: usize = 1_000;

/// Grafana's Metrics Drilldown adds a matcher on this label to the queries that only browse.
const IGNORE_USAGE: &str = "__ignore_usage__";

/// The metrics that a selector counts as a read of.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CountsFor<'m> {
    Named(&'m Matcher),
    /// Those whose series or names it returns.
    Returned,
    /// A selector for all series says nothing about any metric.
    Nothing,
}

impl CountsFor<'_> {
    pub fn of<'m>(all: impl IntoIterator<Item = &'m Matcher>) -> CountsFor<'m> {
        let mut found = CountsFor::Nothing;
        for matcher in all {
            let is_named = matches!(found, CountsFor::Named(_));
            match (matcher.name(), matcher.op(), matcher.value()) {
                (IGNORE_USAGE, ..) => return CountsFor::Nothing,
                _ if selects_everything(matcher) => {}
                _ if is_named => {}
                (METRIC_NAME, MatchOp::Equal | MatchOp::Regex, _) => {
                    found = CountsFor::Named(matcher)
                }
                // Federation and other clusters add such matchers themselves.
                (name, MatchOp::NotEqual, _) if name != METRIC_NAME && name.starts_with("__") => {}
                _ => found = CountsFor::Returned,
            }
        }
        found
    }
}

/// Whether a matcher holds for any series, or for any series that was scraped.
fn selects_everything(matcher: &Matcher) -> bool {
    let pattern = matcher.value().trim_matches(['^', '$', '(', ')']);
    let is_always_there = [METRIC_NAME, "job", "instance"].contains(&matcher.name());
    match (matcher.op(), pattern) {
        (MatchOp::Regex, ".*") => true,
        (MatchOp::Regex, ".+") | (MatchOp::NotEqual | MatchOp::NotRegex, "") => is_always_there,
        _ => false,
    }
}

/// The reads of one metric, or of one pattern of names. Times are 0 for never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reads {
    pub count: u64,
    pub query_ms: i64,
    pub rule_ms: i64,
}

/// All that is known of the reads of some tenants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadsReport {
    /// Reads before this time may be missing.
    pub since_ms: i64,
    names: KeyedMap<String, Reads>,
    patterns: KeyedMap<String, Reads>,
}

/// The same with the tenants apart.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantReads {
    pub since_ms: i64,
    /// The empty name has the selectors that read all tenants.
    tenants: BTreeMap<String, ReadsReport>,
}

#[derive(Default)]
pub struct MetricReads {
    state: Mutex<ReadsState>,
    file: Mutex<Option<file::ReadsFile>>,
}

#[derive(Default)]
struct ReadsState {
    /// `None` has the selectors that read all tenants.
    tenants: BTreeMap<Option<TenantName>, ReadsReport>,
    bytes: usize,
    /// When the first run began whose reads are here.
    since_ms: Option<i64>,
    is_saved: bool,
}

impl TenantReads {
    pub fn of(&self, tenant: &str) -> impl Iterator<Item = &ReadsReport> {
        [self.tenants.get(tenant), self.tenants.get("")].into_iter().flatten()
    }
}

impl Reads {
    pub fn by_query(now_ms: i64) -> Reads {
        Reads { count: 1, query_ms: now_ms, rule_ms: 0 }
    }

    pub fn by_rule(now_ms: i64) -> Reads {
        Reads { count: 1, query_ms: 0, rule_ms: now_ms }
    }

    pub fn last_ms(&self) -> i64 {
        self.query_ms.max(self.rule_ms)
    }

    fn add(&mut self, other: Reads) {
        self.count += other.count;
        self.query_ms = self.query_ms.max(other.query_ms);
        self.rule_ms = self.rule_ms.max(other.rule_ms);
    }
}

/// Returns the bytes by which the map has grown.
fn add_to(map: &mut KeyedMap<String, Reads>, text: &str, reads: Reads) -> usize {
    match map.get_mut(text) {
        Some(known) => known.add(reads),
        None if text.len() > TEXT_BYTES_MAX => {}
        None => {
            map.insert(text.to_owned(), reads);
            return ENTRY_BYTES + text.len();
        }
    }
    0
}

impl ReadsReport {
    fn record(&mut self, name: &Matcher, reads: Reads) -> usize {
        if name.op() == MatchOp::Equal {
            return add_to(&mut self.names, name.value(), reads);
        }
        match name.set_matches() {
            Some(names) => names.iter().map(|name| add_to(&mut self.names, name, reads)).sum(),
            None => add_to(&mut self.patterns, name.value(), reads),
        }
    }

    fn entries(&self) -> impl Iterator<Item = (&String, &Reads)> {
        self.names.iter().chain(&self.patterns)
    }

    fn bytes(&self) -> usize {
        self.entries().map(|(text, _)| ENTRY_BYTES + text.len()).sum()
    }

    fn forget_older_half(&mut self) {
        let mut times = Vec::from_iter(self.entries().map(|(_, reads)| reads.last_ms()));
        times.sort_unstable();
        let Some(&middle_ms) = times.get(times.len() / 2) else { return };
        self.since_ms = self.since_ms.max(middle_ms + 1);
        for map in [&mut self.names, &mut self.patterns] {
            map.retain(|_, reads| reads.last_ms() > middle_ms);
            map.shrink_to_fit();
        }
    }

    pub fn add(&mut self, other: &ReadsReport) {
        self.since_ms = self.since_ms.max(other.since_ms);
        for (own, more) in [(&mut self.names, &other.names), (&mut self.patterns, &other.patterns)]
        {
            more.iter().for_each(|(text, reads)| _ = add_to(own, text, *reads));
        }
    }

    /// The reads of each of these metrics, by name or through a pattern.
    pub fn of_metrics(&mut self, names: Vec<String>) -> Vec<(String, Reads)> {
        let known = |name: String| {
            let reads = self.names.get(&name).copied().unwrap_or_default();
            (name, reads)
        };
        let mut all = Vec::from_iter(names.into_iter().map(known));
        let mut patterns = Vec::from_iter(&self.patterns);
        patterns.sort_by_key(|(_, reads)| std::cmp::Reverse(reads.last_ms()));
        if let Some((_, reads)) = patterns.get(PATTERNS_MAX) {
            self.since_ms = self.since_ms.max(reads.last_ms() + 1);
        }
        for (pattern, reads) in patterns.into_iter().take(PATTERNS_MAX) {
            proto::throttle::point();
            let Ok(matcher) = Matcher::new(METRIC_NAME, MatchOp::Regex, pattern) else { continue };
            let matching = all.iter_mut().filter(|(name, _)| matcher.matches(name));
            matching.for_each(|(_, own)| own.add(*reads));
        }
        all
    }
}

impl MetricReads {
    /// Records one selector of a reader who may see these tenants, if it names metrics.
    pub fn record<'m>(
        &self,
        scope: &TenantScope,
        label: &str,
        all: &'m [Matcher],
        reads: Reads,
    ) -> CountsFor<'m> {
        // All series of a tenant are still all series.
        let counts_for = CountsFor::of(all.iter().filter(|matcher| matcher.name() != label));
        let CountsFor::Named(name) = counts_for else { return counts_for };
        let mut state = self.state.lock();
        state.is_saved = false;
        let ReadsState { tenants, bytes, .. } = &mut *state;
        let mut record = |tenant| {
            let of_tenant = tenants.entry(tenant).or_insert_with(|| {
                *bytes += ENTRY_BYTES;
                ReadsReport::default()
            });
            *bytes += of_tenant.record(name, reads);
        };
        match scope {
            TenantScope::Only(own) => own.iter().cloned().map(Some).for_each(record),
            TenantScope::All => {
                let named = all.iter().find(|it| it.name() == label && it.op() == MatchOp::Equal);
                record(named.and_then(|matcher| TenantName::new(matcher.value()).ok()));
            }
        }
        if state.bytes > BYTES_MAX {
            state.shrink();
        }
        counts_for
    }

    pub(super) fn report(&self, scope: &TenantScope, started_ms: i64) -> ReadsReport {
        let TenantReads { since_ms, tenants } = self.by_tenant(scope, started_ms);
        let mut report = ReadsReport { since_ms, ..ReadsReport::default() };
        tenants.values().for_each(|reads| report.add(reads));
        report
    }

    pub(super) fn by_tenant(&self, scope: &TenantScope, started_ms: i64) -> TenantReads {
        let state = self.state.lock();
        let seen =
            state.tenants.iter().filter(|(of, _)| of.as_ref().is_none_or(|it| scope.has(it)));
        let named = seen.map(|(of, reads)| {
            (of.as_ref().map(TenantName::to_string).unwrap_or_default(), reads.clone())
        });
        TenantReads { since_ms: state.since_ms.unwrap_or(started_ms), tenants: named.collect() }
    }

    pub(super) fn forget(&self, tenant: &TenantName) {
        let mut state = self.state.lock();
        state.is_saved = false;
        state.tenants.remove(&Some(tenant.clone()));
    }
}

impl ReadsState {
    fn shrink(&mut self) {
        let mut sizes = Vec::from_iter(self.tenants.values_mut().map(|it| (it.bytes(), it)));
        sizes.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        self.bytes = sizes.iter().map(|(bytes, _)| ENTRY_BYTES + bytes).sum();
        for (before, reads) in sizes {
            if self.bytes <= BYTES_MAX / 4 * 3 {
                return;
            }
            reads.forget_older_half();
            self.bytes -= before - reads.bytes();
        }
        if self.bytes > BYTES_MAX / 8 * 7 {
            // Very many tenant names with few entries each: begin anew for all of them.
            let all = self.tenants.values();
            let times = all.flat_map(|it| {
                it.entries().map(|(_, reads)| reads.last_ms() + 1).chain([it.since_ms])
            });
            let none = ReadsReport { since_ms: times.max().unwrap_or(0), ..ReadsReport::default() };
            *self = ReadsState { tenants: [(None, none)].into(), bytes: 0, ..*self };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matchers_of(selector: &str) -> Vec<Matcher> {
        match query::syntax::parse(selector).unwrap().kind {
            query::syntax::ExprKind::Selector(selector) => selector.matchers,
            _ => panic!("{selector} is no selector"),
        }
    }

    fn only(name: &str) -> TenantScope {
        TenantScope::Only([TenantName::new(name).unwrap()].into())
    }

    fn read(all: &MetricReads, scope: &TenantScope, pattern: &str, now_ms: i64) {
        let name = Matcher::new(METRIC_NAME, MatchOp::Regex, pattern).unwrap();
        all.record(scope, "tenant_id", &[name], Reads::by_query(now_ms));
    }

    fn last_reads(all: &MetricReads, tenant: &str, names: &[&str]) -> (i64, Vec<i64>) {
        let mut report = all.report(&only(tenant), 1);
        let found = report.of_metrics(names.iter().map(|name| (*name).to_owned()).collect());
        (report.since_ms, found.iter().map(|(_, reads)| reads.last_ms()).collect())
    }

    #[test]
    fn a_selector_counts_for_what_it_names_or_returns_unless_it_selects_everything() {
        for (selector, expected) in [
            ("up", "up"),
            (r#"{job="x", __name__=~"a|b"}"#, "a|b"),
            (r#"{__name__=~".+", __name__="up"}"#, "up"),
            (r#"{job="x"}"#, "returned"),
            (r#"{le!=""}"#, "returned"),
            (r#"{job!="", instance=~".+"}"#, ""),
            (r#"{__name__=~"^(.+)$"}"#, ""),
            (r#"{__name__=~".+", job="x"}"#, "returned"),
            (r#"{__name__=~".+", __name__!="up"}"#, "returned"),
            (r#"{__name__=~".+"}"#, ""),
            (r#"{__name__!="", job=~".*", __temporality__!="delta"}"#, ""),
            (r#"{tenant_id="a"}"#, ""),
            (r#"up{__ignore_usage__=""}"#, ""),
            (r#"{__ignore_usage__="", job="x"}"#, ""),
        ] {
            let all = matchers_of(selector);
            let reads = MetricReads::default();
            let found = match reads.record(&only("a"), "tenant_id", &all, Reads::by_query(1)) {
                CountsFor::Named(matcher) => matcher.value(),
                CountsFor::Returned => "returned",
                CountsFor::Nothing => "",
            };
            assert_eq!(found, expected, "{selector}");
        }
    }

    #[test]
    fn a_tenant_sees_its_own_reads_and_those_over_all_tenants() {
        let all = MetricReads::default();
        read(&all, &only("a"), "x|y", 10);
        read(&all, &only("a"), ".+", 20);
        read(&all, &only("b"), "z", 30);
        read(&all, &TenantScope::All, "go_.*", 40);
        assert_eq!(last_reads(&all, "a", &["x", "y", "z", "go_a"]), (1, vec![10, 10, 0, 40]));
    }

    #[test]
    fn a_tenant_that_names_very_many_metrics_forgets_only_its_own_and_says_so() {
        let all = MetricReads::default();
        read(&all, &only("quiet"), "x", 10);
        for number in 0..100_000 {
            let name = [Matcher::equal(METRIC_NAME, &format!("m{number}"))];
            all.record(&only("busy"), "tenant_id", &name, Reads::by_query(100 + number));
        }
        assert!(all.state.lock().bytes <= BYTES_MAX);
        assert_eq!(last_reads(&all, "quiet", &["x"]), (1, vec![10]));
        let (since_ms, reads) = last_reads(&all, "busy", &["m0", "m99999"]);
        assert!(since_ms > 100 && reads == [0, 100_099], "{since_ms} {reads:?}");
    }
}
