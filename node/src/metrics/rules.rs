//! The metrics of each tenant's rules.

use std::collections::BTreeMap;

use proto::TenantName;

use super::{EvaluationLabels, Metrics, TenantLabels};

const RESULTS: [&str; 4] = ["ok", "late", "failed", "skipped"];

impl Metrics {
    /// All results of the tenant show from now on, so that the first of a kind is an increase.
    pub(crate) fn count_evaluations(&self, tenant: &TenantName, result: &'static str, count: u64) {
        let TenantLabels { tenant } = self.tenant_labels(tenant);
        for kind in RESULTS {
            let labels = EvaluationLabels { tenant: tenant.clone(), result: kind };
            self.rule_evaluations.get_or_create(&labels).inc_by(if kind == result {
                count
            } else {
                0
            });
        }
    }

    pub(crate) fn count_template_failures(&self, tenant: &TenantName, count: u64) {
        self.rule_template_failures.get_or_create(&self.tenant_labels(tenant)).inc_by(count);
    }

    pub(crate) fn show_groups_behind(&self, counts: BTreeMap<String, i64>) {
        self.rule_groups_behind.clear();
        for (tenant, count) in counts {
            let Ok(tenant) = TenantName::new(&tenant) else { continue };
            self.rule_groups_behind.get_or_create(&self.tenant_labels(&tenant)).inc_by(count);
        }
    }

    pub(super) fn forget_evaluations(&self, tenant: &TenantName) {
        self.rule_template_failures.remove(&TenantLabels { tenant: tenant.to_string() });
        for result in RESULTS {
            self.rule_evaluations.remove(&EvaluationLabels { tenant: tenant.to_string(), result });
        }
    }
}
