//! The gauges of which tenants live on this node.

use prometheus_client::encoding::EncodeLabelSet;
use proto::TenantName;

use super::Metrics;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct RoleLabels {
    /// As in [`super::TenantLabels`].
    tenant: String,
    /// `owner`, `spare`, `next`, `former`.
    role: &'static str,
}

/// A tenant that lives on this node.
pub struct Resident {
    pub tenant: TenantName,
    pub role: &'static str,
    /// Its series that count against its limit.
    pub counted: u64,
}

impl Metrics {
    pub fn set_residents(&self, residents: Vec<Resident>) {
        self.tenant_role.clear();
        self.tenant_counted_series.clear();
        for Resident { tenant, role, counted } in residents {
            let labels = self.tenant_labels(&tenant);
            self.tenant_counted_series.get_or_create(&labels).inc_by(counted as i64);
            self.tenant_role.get_or_create(&RoleLabels { tenant: labels.tenant, role }).inc();
        }
    }
}
