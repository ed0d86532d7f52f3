//! What the queries of each tenant cost.

use std::time::Duration;

use proto::TenantName;

use super::{Metrics, OTHER_TENANTS, TenantLabels};

impl Metrics {
    /// Counts a query that has ended. Those over several tenants count for the others.
    pub fn count_query(&self, payer: &Option<TenantName>, time: Duration) {
        let labels = self.payer_labels(payer);
        if let Some(tenant) = payer {
            self.activity.lock().end_query(tenant);
        }
        self.tenant_queries.get_or_create(&labels).inc();
        self.tenant_query_seconds.get_or_create(&labels).inc_by(time.as_secs_f64());
    }

    fn payer_labels(&self, payer: &Option<TenantName>) -> TenantLabels {
        match payer {
            Some(tenant) => self.visitor_labels(tenant),
            None => TenantLabels { tenant: OTHER_TENANTS.to_owned() },
        }
    }

    /// Counts CPU time of a read. That of one over several tenants counts for the others.
    pub fn count_read_cpu(&self, payer: &Option<TenantName>, time: Duration) {
        let labels = self.payer_labels(payer);
        self.tenant_query_cpu_seconds.get_or_create(&labels).inc_by(time.as_secs_f64());
    }

    /// Counts CPU time of a tenant that has `max_query_cores`.
    pub fn count_query_cpu(&self, tenant: &TenantName, time: Duration) {
        self.count_read_cpu(&Some(tenant.clone()), time);
    }
}
