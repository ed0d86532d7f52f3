//! Counts the use and the refusals of tenants, for `/metrics` and for the admin API.

use std::collections::BTreeMap;

use prometheus_client::encoding::EncodeLabelSet;
use proto::TenantName;
use proto::rpc::TenantUsage;
use storage::head::LimitedMetric;

use super::{Metrics, OTHER_TENANTS, Reason, TENANTS_MAX, TenantLabels};

/// Most limited metrics that the page names, for one tenant and for all.
const LIMITED_OF_TENANT_MAX: usize = 10;
const LIMITED_MAX: usize = 200;

/// The limits of a tenant that have a gauge; `u64::MAX` for none.
pub struct ShownLimits {
    pub series_max: u64,
    pub rate_max: u64,
}

pub(super) type LimitsOf = Box<dyn Fn(&TenantName) -> ShownLimits + Send + Sync>;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct RefusalLabels {
    /// As in [`TenantLabels`].
    pub tenant: String,
    /// `rejected`, `dropped`, `retried`, `merged`, `query`.
    pub kind: &'static str,
    /// The key of a limit, or a fixed word.
    pub reason: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct StoredLabels {
    /// As in [`TenantLabels`].
    pub tenant: String,
    /// `disk`, `bucket`.
    pub place: &'static str,
}

/// Labels of a metric whose new series are refused.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct LimitedMetricLabels {
    pub tenant: String,
    pub metric: String,
    /// The label that causes its growth.
    pub label: String,
    /// The key of the limit.
    pub reason: &'static str,
}

impl RefusalLabels {
    fn of(tenant: String, reason: Reason) -> RefusalLabels {
        let (kind, reason) = reason.words();
        RefusalLabels { tenant, kind, reason }
    }
}

impl Metrics {
    /// Counts so many refused samples, or requests.
    pub fn count_refusal(&self, tenant: &TenantName, reason: Reason, count: u64, why: &str) {
        self.reasons.lock().insert(reason);
        let labels = RefusalLabels::of(self.visitor_labels(tenant).tenant, reason);
        self.tenant_refusals.get_or_create(&labels).inc_by(count);
        self.activity.lock().refuse(tenant, reason, count, why);
    }

    /// Counts a write that was refused before anybody checked the tenant that it names. A stranger
    /// can name any, so it counts only for one that has series.
    pub fn count_unchecked_write(&self, tenant: &TenantName, code: u16) {
        if self.tenants.lock().is_resident(tenant) {
            let reason = if code == 404 { "wrong_path" } else { "not_allowed" };
            let why = format!("a write that named this tenant got the status {code}");
            self.count_refusal(tenant, Reason::Dropped(reason), 1, &why);
        }
    }

    pub fn count_samples(&self, tenant: &TenantName, samples: u64) {
        let labels =
            if samples > 0 { self.tenant_labels(tenant) } else { self.visitor_labels(tenant) };
        self.tenant_samples.get_or_create(&labels).inc_by(samples);
        self.activity.lock().add_samples(tenant, samples);
    }

    /// The query runs until [`Metrics::count_query`].
    pub fn begin_query(&self, payer: &Option<TenantName>) {
        if let Some(tenant) = payer {
            self.activity.lock().begin_query(tenant);
        }
    }

    /// The recent activity of the tenants that are `wanted`, without their series.
    pub fn usage(&self, wanted: impl Fn(&TenantName) -> bool) -> BTreeMap<TenantName, TenantUsage> {
        self.activity.lock().report(wanted)
    }

    /// From now on the page has the limits of the tenants that have a label.
    pub fn show_limits(&self, limits_of: LimitsOf) {
        self.limits.get_or_init(|| limits_of);
    }

    /// Sets the bytes of each tenant in each place. The smallest of very many count as others.
    pub fn set_stored_bytes(&self, places: [(&'static str, Vec<(TenantName, u64)>); 3]) {
        let mut all: BTreeMap<(String, &str), i64> = BTreeMap::new();
        for (place, mut tenants) in places {
            tenants.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
            for (rank, (tenant, bytes)) in tenants.into_iter().enumerate() {
                let tenant = if rank < TENANTS_MAX { tenant.as_str() } else { OTHER_TENANTS };
                *all.entry((tenant.to_owned(), place)).or_default() += bytes as i64;
            }
        }
        self.tenant_stored_bytes.clear();
        for ((tenant, place), bytes) in all {
            self.tenant_stored_bytes.get_or_create(&StoredLabels { tenant, place }).set(bytes);
        }
    }

    /// Shows the first of these metrics.
    pub fn set_limited_metrics(&self, mut all: Vec<LimitedMetric>) {
        let mut counts: BTreeMap<TenantName, usize> = BTreeMap::new();
        all.retain(|limited| {
            let count = counts.entry(limited.tenant.clone()).or_default();
            *count += 1;
            *count <= LIMITED_OF_TENANT_MAX
        });
        all.truncate(LIMITED_MAX);
        self.tenant_limited_metrics.clear();
        for LimitedMetric { tenant, metric, label, limit, series, .. } in all {
            let tenant = tenant.to_string();
            let labels = LimitedMetricLabels { tenant, metric, label, reason: limit.key() };
            self.tenant_limited_metrics.get_or_create(&labels).set(series as i64);
        }
    }

    pub(super) fn refresh_limits(&self) {
        let Some(limits_of) = self.limits.get() else { return };
        for tenant in self.tenants.lock().iter() {
            let limits = limits_of(tenant);
            let labels = TenantLabels { tenant: tenant.to_string() };
            for (family, limit) in [
                (&self.tenant_series_limit, limits.series_max),
                (&self.tenant_rate_limit, limits.rate_max),
            ] {
                match i64::try_from(limit) {
                    Ok(limit) => _ = family.get_or_create(&labels).set(limit),
                    Err(_) => _ = family.remove(&labels),
                }
            }
        }
    }

    /// Drops the messages of a tenant's refusals, which may quote a deleted series.
    pub fn forget_messages(&self, tenant: &TenantName) {
        self.activity.lock().forget_messages(tenant);
    }

    pub(super) fn forget_refusals(&self, tenant: &TenantName) {
        self.activity.lock().forget(tenant);
        for reason in self.reasons.lock().iter() {
            self.tenant_refusals.remove(&RefusalLabels::of(tenant.to_string(), *reason));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_queries_and_other_tenants_leave_room_for_a_tenant_with_a_limit() {
        let metrics = Metrics::default();
        metrics.show_limits(Box::new(|tenant| {
            let series_max = if tenant.as_str() == "limited" { 7 } else { u64::MAX };
            ShownLimits { series_max, rate_max: u64::MAX }
        }));
        let names = |prefix: &'static str| {
            (0..1_100).map(move |number| TenantName::new(&format!("{prefix}{number}")).unwrap())
        };
        names("typo").for_each(|name| metrics.count_query(&Some(name), Default::default()));
        names("real").for_each(|name| metrics.count_samples(&name, 1));
        metrics.count_samples(&TenantName::new("limited").unwrap(), 1);
        let page = metrics.page().unwrap();
        assert!(page.contains("granary_tenant_series_limit{tenant=\"limited\"} 7"));
        assert_eq!(page.matches("granary_tenant_samples_total{tenant=\"real").count(), 1_000);
        assert!(page.contains("granary_tenant_samples_total{tenant=\"<other>\"} 100\n"));
    }

    #[test]
    fn limits_and_refusals_show_until_their_tenant_is_deleted() {
        let metrics = Metrics::default();
        metrics.show_limits(Box::new(|_| ShownLimits { series_max: 7, rate_max: u64::MAX }));
        let tenant = TenantName::new("a").unwrap();
        metrics.count_refusal(&tenant, Reason::Rejected("too_old"), 3, "why");
        let page = metrics.page().unwrap();
        assert!(page.contains("granary_tenant_series_limit{tenant=\"a\"} 7"), "{page}");
        assert!(page.contains("{tenant=\"a\",kind=\"rejected\",reason=\"too_old\"} 3"), "{page}");
        assert!(!page.contains("granary_tenant_ingestion_rate_limit{"), "{page}");
        metrics.forget_tenant(&tenant);
        assert!(!metrics.page().unwrap().contains("tenant=\"a\""));
        assert!(metrics.usage(|_| true).is_empty());
    }
}
