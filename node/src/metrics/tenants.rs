//! Counts the use and the refusals of tenants, for `/metrics` and for the admin API.

use std::collections::BTreeMap;

use prometheus_client::encoding::EncodeLabelSet;
use proto::TenantName;
use proto::rpc::TenantUsage;

use super::{Metrics, Reason, TenantLabels};

/// The limits of a tenant that have a gauge; `u64::MAX` for none.
pub(crate) struct ShownLimits {
    pub series_max: u64,
    pub rate_max: u64,
}

pub(super) type LimitsOf = Box<dyn Fn(&TenantName) -> ShownLimits + Send + Sync>;

/// Labels of a refusal.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct RefusalLabels {
    /// As in [`TenantLabels`].
    pub tenant: String,
    /// `rejected`, `dropped`, `retried`, `query`.
    pub kind: &'static str,
    /// The key of a limit, or a fixed word.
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
    pub(crate) fn count_refusal(&self, tenant: &TenantName, reason: Reason, count: u64, why: &str) {
        self.reasons.lock().insert(reason);
        let labels = RefusalLabels::of(self.tenant_labels(tenant).tenant, reason);
        self.tenant_refusals.get_or_create(&labels).inc_by(count);
        self.activity.lock().refuse(tenant, reason, count, why);
    }

    pub(crate) fn count_samples(&self, tenant: &TenantName, samples: u64) {
        self.tenant_samples.get_or_create(&self.tenant_labels(tenant)).inc_by(samples);
        self.activity.lock().add_samples(tenant, samples);
    }

    /// The query runs until [`Metrics::count_query`].
    pub(crate) fn begin_query(&self, payer: &Option<TenantName>) {
        if let Some(tenant) = payer {
            self.activity.lock().begin_query(tenant);
        }
    }

    /// The recent activity of the tenants that are `wanted`, without their series.
    pub(crate) fn usage(
        &self,
        wanted: impl Fn(&TenantName) -> bool,
    ) -> BTreeMap<TenantName, TenantUsage> {
        self.activity.lock().report(wanted)
    }

    /// From now on the page has the limits of the tenants that have a label.
    pub(crate) fn show_limits(&self, limits_of: LimitsOf) {
        self.limits.get_or_init(|| limits_of);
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
