//! Counts the outcomes of writes in the node's metrics, and logs some of what was not stored.

use proto::TenantName;

use super::outcome::{LeftOut, WriteOutcome};
use super::replica::{ReplicaError, ReplicaOutcome};
use crate::metrics::{KindLabels, Metrics, ResultLabels};

impl Metrics {
    /// Counts what a replica answered.
    pub fn count_replication(&self, answer: &Result<ReplicaOutcome, ReplicaError>) {
        let result = match answer {
            Ok(_) => "durable",
            Err(ReplicaError(_)) => "unavailable",
        };
        self.replications.get_or_create(&ResultLabels { result }).inc();
    }

    /// Counts the samples of a write request.
    pub fn count_written(&self, tenant: &TenantName, written: &WriteOutcome) {
        self.samples_rejected.inc_by(written.rejections.count);
        self.samples_acknowledged.inc_by(written.samples);
        if written.copies == 1 {
            self.single_copy_acks.inc();
        }
        let labels = self.tenant_labels(tenant);
        self.tenant_samples.get_or_create(&labels).inc_by(written.samples);
        if written.rejections.count > 0 {
            self.tenant_rejected_samples.get_or_create(&labels).inc_by(written.rejections.count);
            if self.is_log_due("rejected samples") {
                let count = written.rejections.count;
                let reason = written.rejections.named.first();
                tracing::warn!(%tenant, count, reason, "samples of a write were rejected");
            }
        }
        self.count_left_out(tenant, "exemplar", &written.rejections.exemplars);
        self.count_left_out(tenant, "metadata", &written.rejections.metadata);
    }

    fn count_left_out(&self, tenant: &TenantName, kind: &'static str, left_out: &LeftOut) {
        let LeftOut { count, reason: Some(reason) } = left_out else { return };
        self.left_out.get_or_create(&KindLabels { kind }).inc_by(*count);
        if self.is_log_due(kind) {
            tracing::warn!(%tenant, kind, count, reason, "a part of a write was left out");
        }
    }
}
