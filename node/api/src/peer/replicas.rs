//! The sending side of a write: to this node's own lanes, or to a peer as one columnar record.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use client::peers::writes_client_of;
use cluster::Cluster;
use prost::Message;
use proto::record::Record;
use proto::rpc::{AppendRequest, Header};
use proto::rpc::{NewestRequest, StoreRequest, StoreResponse};
use proto::{NodeId, SeriesId, TenantName};
use telemetry::metrics::Metrics;
use tokio::time::timeout;
use tonic::{Response, Status};
use write::lanes::Lanes;
use write::replica::{ReplicaError, ReplicaReport, Replicas};

use super::short;
use super::writes::{encode_ids, report_of};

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
    async fn store(&self, node: NodeId, record: Record) -> Result<ReplicaReport, ReplicaError> {
        let result = if node != self.cluster.node_id() {
            // One deadline for all attempts.
            let stored = timeout(self.deadline, self.store_there(node, record)).await;
            stored.unwrap_or_else(|_| Err(self.timed_out()))
        } else if let Some(lanes) = &self.lanes {
            lanes.store(record).await
        } else {
            Err(ReplicaError::Unavailable("this node has no role receive".to_owned()))
        };
        self.metrics.count_copy(result.is_ok());
        result
    }

    async fn newest(
        &self,
        node: NodeId,
        tenant: &TenantName,
        ids: &[SeriesId],
    ) -> Result<Vec<(u32, i64)>, ReplicaError> {
        if node == self.cluster.node_id()
            && let Some(lanes) = &self.lanes
        {
            return Ok(lanes.newest(tenant, ids));
        }
        let ids = Bytes::from(encode_ids(ids));
        let client = writes_client_of(&self.cluster, node).ok_or_else(no_member)?;
        let call = self.call(node, ids.len(), |header| {
            let header = Some(header);
            let request = NewestRequest { header, tenant: tenant.to_string(), ids: ids.clone() };
            let mut client = client.clone();
            async move { client.newest(request).await }
        });
        Ok(call.await?.samples.iter().map(|one| (one.series, one.timestamp_ms)).collect())
    }
}

impl ClusterReplicas {
    async fn store_there(
        &self,
        node: NodeId,
        record: Record,
    ) -> Result<ReplicaReport, ReplicaError> {
        let (tenant, _) = record.origin();
        let mut append = AppendRequest {
            header: None,
            record: Bytes::new(),
            beyond_quota: matches!(&record, Record::Samples(batch) if batch.beyond_quota),
            tenant: tenant.to_string(),
        };
        if let Record::Samples(batch) = &record
            && let Some((short_record, ids)) = short::shorten(batch)
        {
            let append = Some(append.clone());
            let mut request = StoreRequest { append, short_record, short_ids: Some(ids) };
            while let Some(sent) = request.short_ids.clone() {
                let response = self.call_store(node, &request).await?;
                let Some(unresolved) = &response.unresolved else { return report_of(response) };
                request.short_record = Bytes::new();
                request.short_ids = short::amended(sent, unresolved, &batch.ids);
            }
        }
        let mut encoded = Vec::new();
        record.encode(&mut encoded);
        append.record = encoded.into();
        let request = StoreRequest { append: Some(append), ..StoreRequest::default() };
        report_of(self.call_store(node, &request).await?)
    }

    async fn call_store(
        &self,
        node: NodeId,
        request: &StoreRequest,
    ) -> Result<StoreResponse, ReplicaError> {
        let client = writes_client_of(&self.cluster, node).ok_or_else(no_member)?;
        let call = self.call(node, request.encoded_len(), |header| {
            let mut request = request.clone();
            request.append.get_or_insert_default().header = Some(header);
            let mut client = client.clone();
            async move { client.store(request).await }
        });
        call.await
    }

    /// Makes a call within the deadline, and counts the `bytes` of each attempt as forwarded.
    async fn call<T, F>(
        &self,
        node: NodeId,
        bytes: usize,
        send: impl Fn(Header) -> F,
    ) -> Result<T, ReplicaError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let call = self.cluster.call(node, |header| {
            self.metrics.forwarded_bytes.inc_by(bytes as u64);
            send(header)
        });
        match timeout(self.deadline, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(ReplicaError::Unavailable(status.message().to_owned())),
            Err(_) => Err(self.timed_out()),
        }
    }

    fn timed_out(&self) -> ReplicaError {
        ReplicaError::Unavailable(format!("no answer in {:?}", self.deadline))
    }
}

fn no_member() -> ReplicaError {
    ReplicaError::Unavailable("it is no member of the cluster".to_owned())
}
