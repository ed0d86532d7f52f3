//! Counts the outcomes of writes in the node's metrics.

use proto::TenantName;

use super::outcome::WriteOutcome;
use super::replica::{ReplicaError, ReplicaOutcome};
use crate::metrics::{Metrics, ResultLabels};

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
        }
    }
}
