//! The sending side of a write: to this node's own lanes, or to a peer as one columnar record.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster::Cluster;
use proto::record::Record;
use proto::rpc::{AppendOutcome, AppendRequest, AppendResponse};
use proto::{NodeId, SeriesId, TenantName};
use tokio::time::timeout;

use super::client::client_of;
use crate::metrics::Metrics;
use crate::write::lanes::Lanes;
use crate::write::newest;
use crate::write::replica::{ReplicaError, ReplicaOutcome, Replicas};

/// All replicas of the cluster, this node included.
pub struct ClusterReplicas {
    /// Source of this node's id and of the headers of calls.
    pub cluster: Cluster,
    /// This node's lanes; `None` when it does not take writes.
    pub lanes: Option<Lanes>,
    /// Time limit of one call.
    pub deadline: Duration,
    /// Counters of results and sent bytes.
    pub metrics: Arc<Metrics>,
}

#[async_trait]
impl Replicas for ClusterReplicas {
    async fn append(
        &self,
        node: NodeId,
        ring: &str,
        record: Record,
    ) -> Result<ReplicaOutcome, ReplicaError> {
        let result = if node != self.cluster.node_id() {
            self.append_there(node, ring, record).await
        } else if let Some(lanes) = &self.lanes {
            lanes.append(record).await
        } else {
            Err(ReplicaError("this node has no role receive".to_owned()))
        };
        self.metrics.count_replication(&result);
        result
    }

    async fn newest(
        &self,
        node: NodeId,
        ring: &str,
        tenant: &TenantName,
        ids: &[SeriesId],
    ) -> Result<Vec<(u32, i64)>, ReplicaError> {
        if node == self.cluster.node_id()
            && let Some(lanes) = &self.lanes
        {
            return Ok(lanes.newest(tenant, ids));
        }
        let request = AppendRequest {
            hashring: ring.to_owned(),
            record: newest::encode(ids).into(),
            tenant: tenant.to_string(),
            ..AppendRequest::default()
        };
        Ok(self.call(node, request).await?.conflicts)
    }
}

impl ClusterReplicas {
    async fn append_there(
        &self,
        node: NodeId,
        ring: &str,
        record: Record,
    ) -> Result<ReplicaOutcome, ReplicaError> {
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        let (tenant, epoch) = record.origin();
        let request = AppendRequest {
            header: None,
            hashring: ring.to_owned(),
            epoch: epoch.0,
            record: Bytes::from(encoded),
            beyond_quota: matches!(&record, Record::Samples(batch) if batch.beyond_quota),
            tenant: tenant.to_string(),
        };
        self.call(node, request).await
    }

    async fn call(
        &self,
        node: NodeId,
        request: AppendRequest,
    ) -> Result<ReplicaOutcome, ReplicaError> {
        let Some(client) = client_of(&self.cluster, node) else {
            let text = "it is no member of the cluster";
            return Err(ReplicaError(text.to_owned()));
        };
        let call = self.cluster.call(node, |header| {
            let request = AppendRequest { header: Some(header), ..request.clone() };
            self.metrics.forwarded_bytes.inc_by(request.record.len() as u64);
            let mut client = client.clone();
            async move { client.append(request).await }
        });
        match timeout(self.deadline, call).await {
            Ok(Ok(response)) => result_of(response.into_inner()),
            Ok(Err(status)) => Err(ReplicaError(status.message().to_owned())),
            Err(_) => Err(ReplicaError(format!("no answer in {:?}", self.deadline))),
        }
    }
}

fn result_of(mut response: AppendResponse) -> Result<ReplicaOutcome, ReplicaError> {
    let over_limit = response.over_limit.len().saturating_sub(response.over_quota.len());
    response.over_limit.truncate(over_limit);
    match AppendOutcome::try_from(response.outcome) {
        Ok(AppendOutcome::Durable) => Ok(ReplicaOutcome {
            unknown: response.unknown,
            over_limit: response.over_limit,
            over_quota: response.over_quota,
            over_share: response.over_share,
            conflicts: response.conflicts.iter().map(|c| (c.series, c.timestamp_ms)).collect(),
            refused: response.refused,
        }),
        // Only builds before version 1 of the agreed state compare epochs.
        Ok(AppendOutcome::StaleEpoch) => {
            Err(ReplicaError(format!("its hashring is at epoch {}", response.epoch)))
        }
        Ok(AppendOutcome::Unavailable) => Err(ReplicaError(response.message)),
        Err(_) => {
            let text = "it gave an outcome unknown to this node";
            Err(ReplicaError(text.to_owned()))
        }
    }
}
