//! What a replica is asked for and what it answers, be it this node or a peer.

use std::ops::Range;

use async_trait::async_trait;
use proto::record::Record;
use proto::{NodeId, SeriesId, TenantName};
use storage::StorageError;
use storage::head::{Appended, MetricRefusal};

/// Sends records to the nodes of the cluster, this one included.
#[async_trait]
pub trait Replicas: Send + Sync {
    /// Makes a record durable on a node. Never hangs: answers within its own deadline.
    async fn store(&self, node: NodeId, record: Record) -> Result<ReplicaReport, ReplicaError>;

    /// For each of these series that a node has, its index and the time of its newest sample.
    async fn newest(
        &self,
        node: NodeId,
        tenant: &TenantName,
        ids: &[SeriesId],
    ) -> Result<Vec<(u32, i64)>, ReplicaError>;
}

/// What became of a record on a replica: all of it is durable there except for what is named here.
/// Series are indexes of the record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Series that the replica does not know: it needs their labels.
    pub unknown: Vec<u32>,
    /// Series with samples that the replica's head has no room for.
    pub over_limit: Vec<u32>,
    /// New series beyond the node's share of the tenant's limit.
    pub over_quota: Vec<u32>,
    /// Those of them that were refused because of their metric.
    pub metric_refusals: Vec<(u32, MetricRefusal)>,
    /// Whether some of them were refused because the head is nearly full.
    pub over_share: bool,
    /// Samples whose timestamp has another value: series and timestamp.
    pub conflicts: Vec<(u32, i64)>,
    /// Metric families whose metadata was not stored because of a limit.
    pub refused: u64,
}

/// Why nothing of a record counts as durable on a replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// The replica has `max_tenants` others, so a retry does not help soon.
    #[error("{0}")]
    TooManyTenants(String),
    #[error("{0}")]
    Unavailable(String),
}

impl ReplicaReport {
    /// Adds the outcome of a record with some of this one's series: series `i` there is
    /// `series[i]` here.
    pub fn add(&mut self, part: &ReplicaReport, series: &[u32]) -> Result<(), ReplicaError> {
        let in_conflict = part.conflicts.iter().map(|(index, _)| index);
        let of_metric = part.metric_refusals.iter().map(|(index, _)| index);
        let refused = part.over_limit.iter().chain(&part.over_quota).chain(of_metric);
        let last = part.unknown.iter().chain(refused).chain(in_conflict).max();
        if last.is_some_and(|last| *last as usize >= series.len()) {
            return Err(not_sent());
        }
        self.unknown.extend(part.unknown.iter().map(|index| series[*index as usize]));
        self.over_limit.extend(part.over_limit.iter().map(|index| series[*index as usize]));
        self.over_quota.extend(part.over_quota.iter().map(|index| series[*index as usize]));
        self.conflicts
            .extend(part.conflicts.iter().map(|(index, t)| (series[*index as usize], *t)));
        self.metric_refusals.extend(
            part.metric_refusals.iter().map(|(index, why)| (series[*index as usize], *why)),
        );
        self.over_share |= part.over_share;
        self.refused += part.refused;
        Ok(())
    }

    /// The outcome of some consecutive series, as if they had been a record of their own.
    pub(super) fn part(&self, series: Range<u32>) -> ReplicaReport {
        let conflicts = self.conflicts.iter().filter(|(index, _)| series.contains(index));
        let refusals = self.metric_refusals.iter().filter(|(index, _)| series.contains(index));
        let [unknown, over_limit, over_quota] = [&self.unknown, &self.over_limit, &self.over_quota]
            .map(|all| {
                let own = all.iter().filter(|index| series.contains(index));
                own.map(|index| index - series.start).collect()
            });
        ReplicaReport {
            unknown,
            over_limit,
            over_quota,
            metric_refusals: refusals.map(|(index, why)| (index - series.start, *why)).collect(),
            over_share: self.over_share,
            conflicts: conflicts.map(|(index, time_ms)| (index - series.start, *time_ms)).collect(),
            refused: self.refused,
        }
    }
}

fn not_sent() -> ReplicaError {
    ReplicaError::Unavailable("it named a series that was not sent".to_owned())
}

impl From<Appended> for ReplicaReport {
    fn from(appended: Appended) -> ReplicaReport {
        ReplicaReport {
            unknown: appended.unknown,
            over_limit: appended.over_limit,
            over_quota: appended.over_quota,
            metric_refusals: appended.metric_refusals,
            over_share: appended.over_share,
            conflicts: appended.conflicts,
            refused: 0,
        }
    }
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> ReplicaError {
        ReplicaError::Unavailable(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use storage::head::MetricLimit;

    use super::*;

    fn report(refused: u32, in_conflict: u32) -> ReplicaReport {
        let refusal = MetricRefusal::new(MetricLimit::Exploding, Some(2));
        ReplicaReport {
            over_quota: vec![refused],
            metric_refusals: vec![(refused, refusal)],
            conflicts: vec![(in_conflict, 1_000)],
            ..ReplicaReport::default()
        }
    }

    #[test]
    fn a_refusal_follows_its_series_between_records() {
        let mut whole = ReplicaReport::default();
        whole.add(&report(1, 0), &[5, 7]).unwrap();
        assert_eq!(whole, report(7, 5));
        assert_eq!(whole.part(4..8), report(3, 1));
        assert_eq!(whole.part(0..4), ReplicaReport::default());
        let stray = ReplicaReport { over_quota: Vec::new(), ..report(2, 0) };
        assert_eq!(whole.add(&stray, &[5, 7]), Err(not_sent()));
    }
}
