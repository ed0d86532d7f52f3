//! Counts the series of each metric, and refuses new ones of a metric that is at its limit or
//! exploding. See ADR 0038.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use proto::labels::METRIC_NAME;
use proto::{KeyedMap, Labels, SeriesId, TenantName};

use super::Head;
use super::index::Index;
use super::partition::{Partition, Shared};
use super::symbols::{PairId, Symbols};

#[cfg(test)]
mod tests;

/// A tenant is near its limit from this percentage on.
const NEAR_PERCENT: u64 = 80;
/// Growth is forgotten after this time, unless many series of the metric were refused during it.
const GROWTH_PERIOD_MS: i64 = 3_600_000;
/// A metric is reported for this long after its last refusal.
const REPORTED_MS: i64 = 300_000;
/// Most refused metrics of a tenant whose label is remembered.
const REFUSED_MAX: usize = 256;
/// The label is chosen anew for the first refusals of a metric, and then for one in so many.
const VOTES_EVERY: u64 = 64;
/// More values of a label than this are not counted.
const VALUES_COUNTED_MAX: usize = 512;

/// Hashes that estimate the number of a metric's refused series, to about a fifth.
const HASHES_MAX: usize = 32;

/// This head's parts of a tenant's limits. `u64::MAX` means none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricLimits {
    per_metric: u64,
    series: u64,
}

impl MetricLimits {
    /// No metric is refused.
    pub const NONE: MetricLimits = MetricLimits::new(u64::MAX, u64::MAX);

    /// A metric may have `per_metric` series. Exploding metrics are refused when the tenant nears
    /// `series`.
    pub const fn new(per_metric: u64, series: u64) -> MetricLimits {
        MetricLimits { per_metric, series }
    }
}

/// Why a metric gets no new series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricLimit {
    /// It has as many as it may.
    Series,
    /// It grows fast, and its tenant is near the limit.
    Exploding,
}

impl MetricLimit {
    pub fn key(self) -> &'static str {
        match self {
            MetricLimit::Series => "max_global_series_per_metric",
            MetricLimit::Exploding => "limit_exploding_metrics",
        }
    }
}

/// Why a series in [`super::Appended::over_quota`] was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricRefusal {
    pub limit: MetricLimit,
    /// The position, among the labels of the series, of the one that causes the growth.
    pub label: Option<u8>,
}

impl MetricRefusal {
    /// A refusal because of `limit`. `label` is the position of the label that causes the growth.
    pub fn new(limit: MetricLimit, label: Option<u8>) -> MetricRefusal {
        MetricRefusal { limit, label }
    }
}

/// A metric whose new series were refused in the last minutes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitedMetric {
    pub tenant: TenantName,
    pub metric: String,
    /// The label that causes its growth; empty if it has none.
    pub label: String,
    /// Why it was refused.
    pub limit: MetricLimit,
    pub series: u64,
}

/// The counted series of one tenant, by the pair of their metric name.
#[derive(Debug, Default)]
pub(super) struct MetricCounts {
    total: u64,
    series: KeyedMap<PairId, u64>,
    /// While the tenant is near its limit: when the current period began.
    period_ms: Option<i64>,
    /// The series that each metric has gained in that period.
    growth: KeyedMap<PairId, u64>,
    refused: BTreeMap<PairId, Refused>,
}

#[derive(Debug)]
struct Refused {
    limit: MetricLimit,
    last_ms: i64,
    count: u64,
    /// The recent refusals that another node has not overruled.
    upheld: u64,
    is_of_rules: bool,
    label: Option<Arc<str>>,
    /// By how many votes `label` leads, as in the majority vote of Boyer and Moore.
    lead: u64,
    /// The smallest hashes of the series that were refused in this period.
    hashes: BTreeSet<u64>,
}

impl Refused {
    fn add(&mut self, hash: u64) {
        if self.hashes.len() < HASHES_MAX {
            self.hashes.insert(hash);
        } else if self.hashes.last() > Some(&hash) && self.hashes.insert(hash) {
            self.hashes.pop_last();
        }
    }

    /// About how many different series were refused. The more there are, the smaller the hashes.
    fn series(&self) -> u64 {
        match self.hashes.last().filter(|_| self.hashes.len() == HASHES_MAX) {
            Some(largest) => u64::MAX / (largest / HASHES_MAX as u64).max(1),
            None => self.hashes.len() as u64,
        }
    }

    fn vote(&mut self, label: Option<&str>) {
        if self.label.as_deref() == label {
            self.lead = (self.lead + 1).min(VOTES_EVERY / 4);
        } else if self.lead > 0 {
            self.lead -= 1;
        } else {
            self.label = label.map(Arc::from);
        }
    }
}

/// Whether a metric has grown by over a tenth, and by over half of the room that is left. A metric
/// that only takes part in a rollout stays below one of the two.
fn is_exploding(series: u64, growth: u64, room: u64, limit: u64) -> bool {
    growth > series.saturating_sub(growth) / 10 && growth > (room / 2).max(limit / 100)
}

impl MetricCounts {
    /// Records that one more series of a metric counts, or one fewer.
    pub fn change(&mut self, metric: PairId, is_counted: bool) {
        if is_counted {
            self.total += 1;
            *self.series.entry(metric).or_default() += 1;
            if self.period_ms.is_some() {
                *self.growth.entry(metric).or_default() += 1;
            }
            return;
        }
        self.total -= 1;
        decrease(&mut self.growth, metric);
        if decrease(&mut self.series, metric) {
            // The pair may be freed, and then stand for another metric.
            self.refused.remove(&metric);
        }
    }

    /// The limit that one more series of a metric would exceed.
    fn exceeded(
        &mut self,
        metric: PairId,
        limits: MetricLimits,
        now_ms: i64,
    ) -> Option<MetricLimit> {
        self.watch(limits.series, now_ms);
        let series = *self.series.get(&metric)?;
        if series >= limits.per_metric {
            return Some(MetricLimit::Series);
        }
        let room = limits.series.saturating_sub(self.total);
        is_exploding(series, *self.growth.get(&metric)?, room, limits.series)
            .then_some(MetricLimit::Exploding)
    }

    /// Whether a metric explodes if the series that rules make of it count as its own.
    fn explodes_with(
        &self,
        metric: PairId,
        limit: u64,
        results_of: impl Fn(PairId) -> Vec<PairId>,
    ) -> bool {
        let Some(own) = self.growth.get(&metric).filter(|growth| **growth > limit / 500) else {
            return false;
        };
        let mut family = results_of(metric);
        // The results of a join grow with the side that explodes.
        if !self.refused.contains_key(&metric) {
            for explained in self.explosions().map(|(other, _)| results_of(*other)) {
                family.retain(|result| !explained.contains(result));
            }
        }
        family.push(metric);
        let series = family.iter().filter_map(|metric| self.series.get(metric)).sum();
        // Results have other sources too, and all alerts share their metrics.
        let growth = family.iter().filter_map(|it| Some(self.growth.get(it)?.min(own))).sum();
        is_exploding(series, growth, limit.saturating_sub(self.total), limit)
    }

    /// Whether a metric that rules write explodes by itself. It may take three quarters of the
    /// room, since alerts come in storms and a new rule writes all of its series at once.
    fn outgrows_room(&self, metric: PairId, limit: u64) -> bool {
        let room = limit.saturating_sub(self.total).saturating_mul(6);
        let counts = self.series.get(&metric).zip(self.growth.get(&metric));
        counts.is_some_and(|(series, growth)| is_exploding(*series, *growth, room, limit))
    }

    /// The metrics of senders that were refused as exploding.
    fn explosions(&self) -> impl Iterator<Item = (&PairId, &Refused)> {
        self.refused.iter().filter(|(metric, refused)| {
            refused.limit == MetricLimit::Exploding
                && !refused.is_of_rules
                && self.growth.contains_key(metric)
        })
    }

    /// The exploding metrics that a new series may pass on, if a rule makes it from one of them:
    /// its metric grows fast, and it has the exploding label. Rules can rename that, so it is also
    /// enough that its metric has taken half of the room that the explosion has left.
    fn explosions_followed(&self, metric: PairId, labels: &Labels, limit: u64) -> Vec<PairId> {
        let growth = self.growth.get(&metric).copied().unwrap_or(0);
        let before = self.series.get(&metric).map_or(0, |series| series.saturating_sub(growth));
        if growth <= (before / 10).max(limit / 500) {
            return Vec::new();
        }
        let exploding = self.explosions().filter(|(_, refused)| {
            growth > limit.saturating_sub(self.total)
                || refused.label.as_ref().is_some_and(|name| labels.get(name).is_some())
        });
        exploding.map(|(other, _)| *other).collect()
    }

    /// Begins or ends a period of growth.
    fn watch(&mut self, limit: u64, now_ms: i64) {
        if self.total.saturating_mul(100) < limit.saturating_mul(NEAR_PERCENT) {
            self.period_ms = None;
            self.growth = KeyedMap::default();
            return;
        }
        // The head learns the time a moment after its start.
        self.period_ms.take_if(|began_ms| *began_ms == i64::MIN);
        let began_ms = *self.period_ms.get_or_insert(now_ms);
        if now_ms.saturating_sub(began_ms) >= GROWTH_PERIOD_MS {
            self.refused.retain(|_, it| now_ms.saturating_sub(it.last_ms) < GROWTH_PERIOD_MS);
            let room = limit.saturating_sub(self.total);
            let is_large = |refused: &Refused| refused.series() > room / 2;
            self.growth.retain(|metric, _| self.refused.get(metric).is_some_and(is_large));
            self.refused.values_mut().for_each(|refused| refused.hashes.clear());
            self.period_ms = Some(now_ms);
        }
    }

    /// Records a refusal, and returns the label that most votes have named.
    fn refuse<'l>(
        &mut self,
        metric: PairId,
        series: SeriesId,
        limit: MetricLimit,
        now_ms: i64,
        vote: impl FnOnce() -> Option<&'l str>,
    ) -> Option<Arc<str>> {
        if self.refused.len() >= REFUSED_MAX && !self.refused.contains_key(&metric) {
            let oldest = self.refused.iter().min_by_key(|(_, refused)| refused.last_ms);
            let oldest = *oldest?.0;
            self.refused.remove(&oldest);
        }
        let hashes = BTreeSet::new();
        let first = Refused {
            limit,
            last_ms: now_ms,
            count: 0,
            upheld: 0,
            is_of_rules: false,
            label: None,
            lead: 0,
            hashes,
        };
        let refused = self.refused.entry(metric).or_insert(first);
        let is_recent = now_ms.saturating_sub(refused.last_ms) <= REPORTED_MS;
        refused.upheld = if is_recent { refused.upheld + 1 } else { 1 };
        refused.add(series.0 as u64);
        if refused.count < VOTES_EVERY || refused.count.is_multiple_of(VOTES_EVERY) {
            refused.vote(vote());
        }
        refused.limit = limit;
        refused.last_ms = now_ms;
        refused.count += 1;
        refused.label.clone()
    }
}

/// Returns whether the count has reached zero.
fn decrease(counts: &mut KeyedMap<PairId, u64>, metric: PairId) -> bool {
    let Some(count) = counts.get_mut(&metric) else { return false };
    *count -= 1;
    *count == 0 && counts.remove(&metric).is_some()
}

/// The label of a new series whose value is the rarest, and of equals the one with the most values.
fn rarest_label<'l>(labels: &'l Labels, index: &Index, symbols: &Symbols) -> Option<&'l str> {
    let others = labels.iter().filter(|(name, _)| *name != METRIC_NAME);
    let rarest = others.min_by_key(|(name, value)| {
        let pair = symbols.lookup(name, value);
        let series = pair.map_or(0, |pair| index.series_with(symbols.name_of(pair), pair));
        let values = symbols.name(name).map(|name| index.pairs_of(name).take(VALUES_COUNTED_MAX));
        (series, std::cmp::Reverse(values.map_or(0, Iterator::count)))
    });
    rarest.map(|(name, _)| name)
}

impl Partition {
    /// Records that a series begins or ceases to count for its metric.
    pub(super) fn count_for_metric(&self, slot: u32, is_counted: bool, symbols: &Symbols) {
        if let Some(metric) = self.metric_of(slot, symbols).filter(|_| !self.foreign.has(slot)) {
            self.tenant(self.hot.at(slot).tenant).series.metrics.lock().change(metric, is_counted);
        }
    }

    /// Records that a series is stored because another node has it, even if it was refused here.
    pub(super) fn overrule_refusal(&self, slot: u32, symbols: &Symbols) {
        let mut counts = self.tenant(self.hot.at(slot).tenant).series.metrics.lock();
        let metric = self.metric_of(slot, symbols);
        if let Some(refused) = metric.and_then(|metric| counts.refused.get_mut(&metric)) {
            refused.upheld = refused.upheld.saturating_sub(1);
        }
    }

    fn metric_of(&self, slot: u32, symbols: &Symbols) -> Option<PairId> {
        self.pairs_of(slot).find(|pair| &**symbols.name_text(symbols.name_of(*pair)) == METRIC_NAME)
    }

    /// Why the tenant may not have a new series with these labels.
    pub(super) fn metric_refusal(
        &self,
        shared: &Shared,
        tenant: &TenantName,
        labels: &Labels,
        limits: MetricLimits,
    ) -> Option<MetricRefusal> {
        let symbols = shared.symbols.read();
        let all = shared.tenants.all.read();
        let series = all.get(tenant)?;
        let metric = symbols.lookup(METRIC_NAME, labels.metric_name())?;
        let now_ms = shared.now_ms.load(Ordering::Relaxed);
        let mut counts = series.metrics.lock();
        let own = counts.exceeded(metric, limits, now_ms).or_else(|| {
            let explodes = counts.explodes_with(metric, limits.series, |source| {
                let names = shared.tenants.results_of(tenant, symbols.value(source));
                names.iter().filter_map(|name| symbols.lookup(METRIC_NAME, name)).collect()
            });
            explodes.then_some(MetricLimit::Exploding)
        });
        let mut sources = counts.explosions_followed(metric, labels, limits.series).into_iter();
        let is_passed_on = sources
            .any(|source| shared.tenants.is_made_from(tenant, labels, symbols.value(source)));
        let of_rules = (is_passed_on || counts.outgrows_room(metric, limits.series))
            .then_some(MetricLimit::Exploding);
        own.or(of_rules)?;
        let is_of_rules = shared.tenants.is_exempt(tenant, labels.metric_name());
        let limit = if is_of_rules { of_rules } else { own }?;
        let id = SeriesId::of(labels.as_bytes(), 0);
        let label = counts.refuse(metric, id, limit, now_ms, || {
            let none = Index::default();
            let own = self.tenants_by_name.get(tenant).map(|own| &self.tenant(*own).index);
            rarest_label(labels, own.unwrap_or(&none), &symbols)
        });
        counts.refused.entry(metric).and_modify(|refused| refused.is_of_rules = is_of_rules);
        let label = label.and_then(|label| labels.iter().position(|(name, _)| name == &*label));
        Some(MetricRefusal { limit, label: label.and_then(|at| u8::try_from(at).ok()) })
    }
}

impl Head {
    /// The metrics whose new series were refused in the last five minutes.
    pub fn limited_metrics(&self) -> Vec<LimitedMetric> {
        let shared = self.shared();
        let since_ms = shared.now_ms.load(Ordering::Relaxed).saturating_sub(REPORTED_MS);
        // Refusals from before the head learned the time count as made at that moment.
        let started_ms = shared.started_ms.load(Ordering::Relaxed);
        let mut limited = Vec::new();
        for (tenant, _) in self.tenant_series() {
            let symbols = shared.symbols.read();
            let all = shared.tenants.all.read();
            let Some(series) = all.get(&tenant) else { continue };
            let counts = series.metrics.lock();
            let recent = counts
                .refused
                .iter()
                .filter(|(_, it)| it.upheld > 0 && it.last_ms.max(started_ms) >= since_ms);
            limited.extend(recent.map(|(metric, refused)| LimitedMetric {
                tenant: tenant.clone(),
                metric: symbols.value(*metric).to_owned(),
                label: refused.label.as_deref().unwrap_or_default().to_owned(),
                limit: refused.limit,
                series: counts.series.get(metric).copied().unwrap_or(0),
            }));
        }
        limited
    }
}
