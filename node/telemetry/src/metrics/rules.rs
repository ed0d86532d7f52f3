//! The metrics of each tenant's rules.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::TenantName;

use super::{EvaluationLabels, Metrics, TenantLabels};

const RESULTS: [&str; 4] = ["ok", "late", "failed", "skipped"];
/// GranaryRecordedIncomplete fires for so long, and names all incomplete times since it began.
const INCIDENT_SECONDS: i64 = 3_600;

impl Metrics {
    /// All results of the tenant show from now on, so that the first of a kind is an increase.
    pub fn count_evaluations(&self, tenant: &TenantName, result: &'static str, count: u64) {
        let labels = self.tenant_labels(tenant);
        self.rule_incomplete_start.get_or_create(&labels).inc_by(0);
        self.rule_incomplete_end.get_or_create(&labels).inc_by(0);
        let TenantLabels { tenant } = labels;
        for kind in RESULTS {
            let labels = EvaluationLabels { tenant: tenant.clone(), result: kind };
            self.rule_evaluations.get_or_create(&labels).inc_by(if kind == result {
                count
            } else {
                0
            });
        }
    }

    pub fn count_template_failures(&self, tenant: &TenantName, count: u64) {
        self.rule_template_failures.get_or_create(&self.tenant_labels(tenant)).inc_by(count);
    }

    pub fn show_incomplete(&self, tenant: &TenantName, first_ms: i64, last_ms: i64) {
        let labels = self.tenant_labels(tenant);
        let start = self.rule_incomplete_start.get_or_create(&labels);
        let end = self.rule_incomplete_end.get_or_create(&labels);
        if !(start.get()..=end.get() + INCIDENT_SECONDS).contains(&(first_ms / 1000)) {
            start.set(first_ms / 1000);
        }
        end.set(end.get().max(last_ms / 1000));
    }

    pub fn show_groups_behind(&self, counts: BTreeMap<String, i64>) {
        self.rule_groups_behind.clear();
        for (tenant, count) in counts {
            let Ok(tenant) = TenantName::new(&tenant) else { continue };
            self.rule_groups_behind.get_or_create(&self.tenant_labels(&tenant)).inc_by(count);
        }
    }

    pub fn show_rule_objects(&self, refused: BTreeMap<TenantName, i64>, failing: Duration) {
        self.rule_objects_failing_seconds.set(failing.as_secs() as i64);
        self.rule_objects_refused.clear();
        for (tenant, count) in refused {
            self.rule_objects_refused.get_or_create(&self.tenant_labels(&tenant)).inc_by(count);
        }
    }

    pub(super) fn forget_evaluations(&self, tenant: &TenantName) {
        let labels = TenantLabels { tenant: tenant.to_string() };
        self.rule_template_failures.remove(&labels);
        self.rule_incomplete_start.remove(&labels);
        self.rule_incomplete_end.remove(&labels);
        for result in RESULTS {
            self.rule_evaluations.remove(&EvaluationLabels { tenant: tenant.to_string(), result });
        }
    }
}
