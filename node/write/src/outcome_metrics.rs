//! Counts the outcomes of writes in the node's metrics, and logs some of what was not stored.

use proto::TenantName;
use telemetry::metrics::{KindLabels, Metrics, Reason};

use super::WriteError;
use super::outcome::{LeftOut, Rejected, WriteOutcome};

pub(super) fn count_written(metrics: &Metrics, tenant: &TenantName, written: &WriteOutcome) {
    metrics.samples_rejected.inc_by(written.rejections.count);
    metrics.samples_conflicting.inc_by(written.rejections.conflicts);
    metrics.samples_discarded.inc_by(written.rejections.count - written.rejections.conflicts);
    metrics.samples_acknowledged.inc_by(written.samples);
    if written.copies == 1 {
        metrics.single_copy_acks.inc();
    }
    metrics.count_samples(tenant, written.samples);
    for Rejected { reason, count, text } in written.rejections.by_reason() {
        metrics.count_refusal(tenant, Reason::Rejected(reason), *count, text);
    }
    if written.rejections.count > 0 {
        metrics.count_refused(tenant, written.rejections.count as usize);
    }
    count_left_out(metrics, tenant, "exemplar", &written.rejections.exemplars);
    count_left_out(metrics, tenant, "metadata", &written.rejections.metadata);
}

pub(super) fn count_dropped(metrics: &Metrics, tenant: &TenantName, samples: u64) {
    if samples > 0 {
        metrics
            .tenant_dropped_samples
            .get_or_create(&metrics.tenant_labels(tenant))
            .inc_by(samples);
    }
}

/// Counts a write request of which nothing was acknowledged.
pub(super) fn count_failed_write(metrics: &Metrics, tenant: &TenantName, error: &WriteError) {
    metrics.count_refusal(tenant, reason_of(error), 1, &error.to_string());
}

fn count_left_out(metrics: &Metrics, tenant: &TenantName, kind: &'static str, left_out: &LeftOut) {
    let LeftOut { count, reason: Some(reason) } = left_out else { return };
    metrics.left_out.get_or_create(&KindLabels { kind }).inc_by(*count);
    if metrics.take_log_turn(kind) {
        tracing::warn!(%tenant, kind, count, reason, "a part of a write was left out");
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
