//! What a replica is asked for and what it answers, be it this node or a peer.

use std::ops::Range;

use async_trait::async_trait;
use proto::record::Record;
use proto::{NodeId, SeriesId, TenantName};
use storage::StorageError;
use storage::head::{AppendReport, Appended, MetricRefusal};

/// Sends records to the nodes of the cluster, this one included.
#[async_trait]
pub trait Replicas: Send + Sync {
    /// Makes a record durable on a node. Never hangs: answers within its own deadline.
    async fn append(
        &self,
        node: NodeId,
        ring: &str,
        record: Record,
    ) -> Result<ReplicaOutcome, ReplicaError>;

    /// Like [`Replicas::append`], but with the whole report. The router calls this one.
    async fn store(
        &self,
        node: NodeId,
        ring: &str,
        record: Record,
    ) -> Result<ReplicaReport, ReplicaError> {
        self.append(node, ring, record).await.map(ReplicaReport::from)
    }

    /// For each of these series that a node has, its index and the time of its newest sample.
    async fn newest(
        &self,
        _node: NodeId,
        _ring: &str,
        _tenant: &TenantName,
        _ids: &[SeriesId],
    ) -> Result<Vec<(u32, i64)>, ReplicaError> {
        Err(ReplicaError("it cannot look up samples".to_owned()))
    }
}

/// What became of a record on a replica: all of it is durable there except for what is named here.
/// Series are indexes of the record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaOutcome {
    /// Series that the replica does not know: it needs their labels.
    pub unknown: Vec<u32>,
    /// Series with samples that the replica's head has no room for.
    pub over_limit: Vec<u32>,
    /// New series beyond the node's share of the tenant's limit.
    pub over_quota: Vec<u32>,
    /// Whether some of these were refused because the head is nearly full.
    pub over_share: bool,
    /// Samples whose timestamp has another value: series and timestamp.
    pub conflicts: Vec<(u32, i64)>,
    /// Metric families whose metadata was not stored because of a limit.
    pub refused: u64,
}

/// All that a replica reports about a record. [`ReplicaOutcome`] is released, so new facts go here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// What was stored, and what was not. Its conflicts are real ones.
    pub outcome: ReplicaOutcome,
    /// The series of [`ReplicaOutcome::over_quota`] that were refused because of their metric.
    pub metric_refusals: Vec<(u32, MetricRefusal)>,
}

/// Why nothing of a record counts as durable on a replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReplicaError(pub String);

impl ReplicaOutcome {
    /// Adds the outcome of a record with some of this one's series: series `i` there is
    /// `series[i]` here.
    pub fn add(&mut self, part: &ReplicaOutcome, series: &[u32]) -> Result<(), ReplicaError> {
        let in_conflict = part.conflicts.iter().map(|(index, _)| index);
        let refused = part.over_limit.iter().chain(&part.over_quota);
        let last = part.unknown.iter().chain(refused).chain(in_conflict).max();
        if last.is_some_and(|last| *last as usize >= series.len()) {
            return Err(not_sent());
        }
        self.unknown.extend(part.unknown.iter().map(|index| series[*index as usize]));
        self.over_limit.extend(part.over_limit.iter().map(|index| series[*index as usize]));
        self.over_quota.extend(part.over_quota.iter().map(|index| series[*index as usize]));
        self.conflicts
            .extend(part.conflicts.iter().map(|(index, t)| (series[*index as usize], *t)));
        self.over_share |= part.over_share;
        self.refused += part.refused;
        Ok(())
    }

    /// The outcome of some consecutive series, as if they had been a record of their own.
    fn part(&self, series: Range<u32>) -> ReplicaOutcome {
        let conflicts = self.conflicts.iter().filter(|(index, _)| series.contains(index));
        let [unknown, over_limit, over_quota] = [&self.unknown, &self.over_limit, &self.over_quota]
            .map(|all| {
                let own = all.iter().filter(|index| series.contains(index));
                own.map(|index| index - series.start).collect()
            });
        ReplicaOutcome {
            unknown,
            over_limit,
            over_quota,
            over_share: self.over_share,
            conflicts: conflicts.map(|(index, time_ms)| (index - series.start, *time_ms)).collect(),
            refused: self.refused,
        }
    }
}

impl ReplicaReport {
    /// See [`ReplicaOutcome::add`].
    pub(super) fn add(&mut self, part: &ReplicaReport, series: &[u32]) -> Result<(), ReplicaError> {
        self.outcome.add(&part.outcome, series)?;
        for (index, refusal) in &part.metric_refusals {
            let index = series.get(*index as usize).ok_or_else(not_sent)?;
            self.metric_refusals.push((*index, *refusal));
        }
        Ok(())
    }

    /// The report on some consecutive series, as if they had been a record of their own.
    pub(super) fn part(&self, series: Range<u32>) -> ReplicaReport {
        let refusals = self.metric_refusals.iter().filter(|(index, _)| series.contains(index));
        let metric_refusals = refusals.map(|(index, why)| (index - series.start, *why)).collect();
        ReplicaReport { outcome: self.outcome.part(series), metric_refusals }
    }
}

fn not_sent() -> ReplicaError {
    ReplicaError("it named a series that was not sent".to_owned())
}

/// Reads the form of 0.4, which lists refused metrics as conflicts.
impl From<ReplicaOutcome> for ReplicaReport {
    fn from(mut outcome: ReplicaOutcome) -> ReplicaReport {
        let mut metric_refusals = Vec::new();
        outcome.conflicts.retain(|(series, time_ms)| {
            let refusal = MetricRefusal::of_timestamp(*time_ms);
            metric_refusals.extend(refusal.map(|refusal| (*series, refusal)));
            refusal.is_none()
        });
        ReplicaReport { outcome, metric_refusals }
    }
}

/// Writes the form of 0.4.
impl From<ReplicaReport> for ReplicaOutcome {
    fn from(report: ReplicaReport) -> ReplicaOutcome {
        let ReplicaReport { mut outcome, metric_refusals } = report;
        let refusals = metric_refusals.into_iter().map(|(series, why)| (series, why.timestamp()));
        outcome.conflicts.extend(refusals);
        outcome
    }
}

impl From<AppendReport> for ReplicaReport {
    fn from(report: AppendReport) -> ReplicaReport {
        ReplicaReport { outcome: report.appended.into(), metric_refusals: report.metric_refusals }
    }
}

impl From<Appended> for ReplicaOutcome {
    fn from(appended: Appended) -> ReplicaOutcome {
        ReplicaOutcome {
            unknown: appended.unknown,
            over_limit: appended.over_limit,
            over_quota: appended.over_quota,
            over_share: appended.over_share,
            conflicts: appended.conflicts,
            refused: 0,
        }
    }
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> ReplicaError {
        ReplicaError(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use storage::head::MetricLimit;

    use super::*;

    fn report(refused: u32, in_conflict: u32) -> ReplicaReport {
        let outcome = ReplicaOutcome {
            over_quota: vec![refused],
            conflicts: vec![(in_conflict, 1_000)],
            ..ReplicaOutcome::default()
        };
        let refusal = MetricRefusal::new(MetricLimit::Exploding, Some(2));
        ReplicaReport { outcome, metric_refusals: vec![(refused, refusal)] }
    }

    #[test]
    fn the_released_form_lists_a_refused_metric_as_a_conflict() {
        let released = ReplicaOutcome::from(report(3, 1));
        assert_eq!(released.conflicts, [(1, 1_000), (3, i64::MIN + 0x702)]);
        assert_eq!(ReplicaReport::from(released), report(3, 1));
    }

    #[test]
    fn a_refusal_follows_its_series_between_records() {
        let mut whole = ReplicaReport::default();
        whole.add(&report(1, 0), &[5, 7]).unwrap();
        assert_eq!(whole, report(7, 5));
        assert_eq!(whole.part(4..8), report(3, 1));
        assert_eq!(whole.part(0..4), ReplicaReport::default());
        let stray = ReplicaReport { outcome: ReplicaOutcome::default(), ..report(2, 0) };
        assert_eq!(whole.add(&stray, &[5, 7]), Err(not_sent()));
    }
}
