//! Counts the outcomes of writes in the node's metrics, and logs some of what was not stored.

use proto::TenantName;

use super::WriteError;
use super::outcome::{LeftOut, Rejected, WriteOutcome};
use crate::metrics::{KindLabels, Metrics, Reason, ResultLabels};

impl Metrics {
    /// Counts a record that was sent to a replica.
    pub(crate) fn count_copy(&self, is_durable: bool) {
        let result = if is_durable { "durable" } else { "unavailable" };
        self.replications.get_or_create(&ResultLabels { result }).inc();
    }

    /// Counts the samples of a write request.
    pub fn count_written(&self, tenant: &TenantName, written: &WriteOutcome) {
        self.samples_rejected.inc_by(written.rejections.count);
        self.samples_conflicting.inc_by(written.rejections.conflicts);
        self.samples_discarded.inc_by(written.rejections.count - written.rejections.conflicts);
        self.samples_acknowledged.inc_by(written.samples);
        if written.copies == 1 {
            self.single_copy_acks.inc();
        }
        self.count_samples(tenant, written.samples);
        for Rejected { reason, count, text } in written.rejections.by_reason() {
            self.count_refusal(tenant, Reason::Rejected(reason), *count, text);
        }
        if written.rejections.count > 0 {
            self.count_refused(tenant, written.rejections.count as usize);
        }
        self.count_left_out(tenant, "exemplar", &written.rejections.exemplars);
        self.count_left_out(tenant, "metadata", &written.rejections.metadata);
    }

    /// Counts samples that relabel rules have dropped.
    pub(super) fn count_dropped(&self, tenant: &TenantName, samples: u64) {
        if samples > 0 {
            self.tenant_dropped_samples.get_or_create(&self.tenant_labels(tenant)).inc_by(samples);
        }
    }

    /// Counts a write request of which nothing was acknowledged.
    pub(super) fn count_failed_write(&self, tenant: &TenantName, error: &WriteError) {
        self.count_refusal(tenant, reason_of(error), 1, &error.to_string());
    }

    fn count_left_out(&self, tenant: &TenantName, kind: &'static str, left_out: &LeftOut) {
        let LeftOut { count, reason: Some(reason) } = left_out else { return };
        self.left_out.get_or_create(&KindLabels { kind }).inc_by(*count);
        if self.take_log_turn(kind) {
            tracing::warn!(%tenant, kind, count, reason, "a part of a write was left out");
        }
    }
}

pub(super) fn reason_of(error: &WriteError) -> Reason {
    match error {
        WriteError::Invalid(_) => Reason::Dropped("invalid_request"),
        WriteError::TooLarge { key, .. } => Reason::Dropped(key.unwrap_or("too_large")),
        WriteError::SlowBody => Reason::Retried("slow_body"),
        WriteError::BrokenBody(_) => Reason::Retried("broken_body"),
        WriteError::Unavailable(why) => Reason::Retried(why.reason()),
    }
}
