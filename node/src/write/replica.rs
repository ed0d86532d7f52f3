//! What a replica is asked for and what it answers, be it this node or a peer.

use std::ops::Range;

use async_trait::async_trait;
use proto::record::Record;
use proto::{NodeId, SeriesId, TenantName};
use storage::StorageError;
use storage::head::Appended;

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
            let text = "it named a series that was not sent";
            return Err(ReplicaError(text.to_owned()));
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
    pub(super) fn part(&self, series: Range<u32>) -> ReplicaOutcome {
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
