//! The gauges of HA pairs. Every node shows those of the whole cluster.

use proto::TenantName;

use super::Metrics;

/// The pairs of a tenant that stores them once.
pub(crate) struct PairCounts {
    pub tenant: TenantName,
    pub pairs: usize,
    pub differing_servers: usize,
    /// Of one pair, in the last hour.
    pub switches_max: usize,
}

impl Metrics {
    pub(crate) fn set_pairs(&self, all: impl Iterator<Item = PairCounts>) {
        self.tenant_pairs.clear();
        self.tenant_pair_differing.clear();
        self.tenant_pair_switches.clear();
        // Several tenants may share the label of the others.
        for PairCounts { tenant, pairs, differing_servers, switches_max } in all {
            let labels = self.tenant_labels(&tenant);
            self.tenant_pairs.get_or_create(&labels).inc_by(pairs as i64);
            self.tenant_pair_differing.get_or_create(&labels).inc_by(differing_servers as i64);
            let switches = self.tenant_pair_switches.get_or_create(&labels);
            switches.set(switches.get().max(switches_max as i64));
        }
    }
}
