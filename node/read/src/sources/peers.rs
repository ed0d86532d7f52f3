//! Reads from the other nodes of the cluster over gRPC.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use client::peers::{client_of, reads_client_of};
use cluster::{Channel, Cluster};
use journal::Blocking;
use proto::rpc::peer_client::PeerClient;
use proto::rpc::{
    HeadPosition, HeadSeriesRequest, LabelsRequest, MetadataRequest, SelectAllRequest,
    SelectRequest,
};
use proto::{Matcher, NodeId};
use storage::packed::PackedGroup;
use storage::{PackedSeries, Selection, StorageError};
use ulid::Ulid;

use super::convert::{completeness_in, matchers_out, metadata_in};
use super::restarts::Restarts;
use super::versioned::versioned;
use super::wire;
use crate::context::calls::PeerSeries;
use crate::context::{
    Budget, ChangeToken, Completeness, MetadataPage, MetadataSelection, NodeChanges, QuerySlot,
    ReadError, RemoteReplicas,
};

/// Larger messages are decoded on the pool, or they would hold up this thread's other requests.
const DECODED_AT_ONCE_BYTES_MAX: usize = 32 << 10;

/// [`RemoteReplicas`] over gRPC.
pub struct PeerReplicas {
    pub restarts: Arc<Restarts>,
    pub cluster: Cluster,
    pub blocking: Blocking,
}

impl PeerReplicas {
    fn client(&self, node: NodeId) -> Result<PeerClient<Channel>, ReadError> {
        client_of(&self.cluster, node).ok_or_else(no_address)
    }

    /// Sends these selects in one call. Returns only the responses that arrived in full.
    async fn send(
        &self,
        node: NodeId,
        selects: Vec<SelectRequest>,
        budget: &Option<Arc<Budget>>,
        slot: &Arc<QuerySlot>,
    ) -> Result<Vec<PeerSeries>, ReadError> {
        let shards = slot.sharded.as_ref().map(|sharded| versioned(sharded.filter.wanted()));
        let called = if let ([only], None) = (&selects[..], &shards) {
            let client = self.client(node)?;
            let call = self.cluster.call(node, |header| {
                let mut client = client.clone();
                let request = SelectRequest { header: Some(header), ..only.clone() };
                async move { client.select(request).await }
            });
            call.await
        } else {
            let client = reads_client_of(&self.cluster, node).ok_or_else(no_address)?;
            let call = self.cluster.call(node, |header| {
                let mut client = client.clone();
                let request = SelectAllRequest {
                    header: Some(header),
                    selects: selects.clone(),
                    shards: shards.clone(),
                };
                async move { client.select_all(request).await }
            });
            call.await
        };
        let called = called.map_err(|status| select_error(status, budget.as_deref()));
        let mut messages = self.restarts.learn(node, called?);
        let (mut responses, mut series) = (Vec::new(), Vec::new());
        while let Some(message) = messages.message().await? {
            series.push(decode(message.series, budget.clone(), slot, &self.blocking).await?);
            if message.completeness.is_some() {
                responses
                    .push((std::mem::take(&mut series), completeness_in(message.completeness)));
            }
        }
        Ok(responses)
    }
}

#[async_trait]
impl RemoteReplicas for PeerReplicas {
    async fn select(
        &self,
        node: NodeId,
        selection: &Selection,
        slot: &Arc<QuerySlot>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        let request = request_of(selection, slot);
        let send = |requests| self.send(node, requests, &selection.budget, slot);
        slot.calls.select(node, request, send).await
    }

    async fn labels(
        &self,
        node: NodeId,
        name: &str,
        selection: &Selection,
        slot: &QuerySlot,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError> {
        let budget = &*slot.budget;
        let request = LabelsRequest {
            header: None,
            matchers: matchers_out(&selection.matchers),
            tenants: matchers_out(&selection.tenants),
            start_ms: selection.start_ms,
            end_ms: selection.end_ms,
            name: name.to_owned(),
            bytes_max: budget.left().max(1),
            cpu_payer: slot.cpu_payer(),
        };
        let client = self.client(node)?;
        let call = self.cluster.call(node, |header| {
            let mut client = client.clone();
            let request = LabelsRequest { header: Some(header), ..request.clone() };
            async move { client.labels(request).await }
        });
        let answer = call.await.map_err(|status| select_error(status, Some(budget)))?;
        let answer = self.restarts.learn(node, answer);
        budget.take(answer.values.iter().map(|value| value.len() as u64).sum())?;
        Ok((answer.values.into_iter().collect(), completeness_in(answer.completeness)))
    }

    async fn metadata_page(
        &self,
        node: NodeId,
        selection: &MetadataSelection,
    ) -> Result<(MetadataPage, Completeness), ReadError> {
        let (after_tenant, after_family) = selection.after.clone().unwrap_or_default();
        let request = MetadataRequest {
            header: None,
            tenants: matchers_out(&selection.tenants),
            family: selection.family.clone(),
            page_bytes: selection.page_bytes,
            after_tenant,
            after_family,
        };
        let client = self.client(node)?;
        let call = self.cluster.call(node, |header| {
            let mut client = client.clone();
            let request = MetadataRequest { header: Some(header), ..request.clone() };
            async move { client.metadata(request).await }
        });
        let answer = call.await?.into_inner();
        let families = answer.tenants.into_iter().map(metadata_in).collect::<Result<_, _>>()?;
        let page = MetadataPage { families, has_more: answer.has_more };
        Ok((page, completeness_in(answer.completeness)))
    }

    async fn changes(
        &self,
        node: NodeId,
        selection: &Selection,
        since: Option<ChangeToken>,
    ) -> Result<(Option<NodeChanges>, Completeness), ReadError> {
        let Selection { start_ms, end_ms, .. } = *selection;
        let tenants = matchers_out(&selection.tenants);
        let request = SelectRequest { tenants, start_ms, end_ms, ..SelectRequest::default() };
        Ok(self
            .restarts
            .learn(node, super::changes::ask(&self.cluster, node, request, since).await?))
    }

    fn restarted_ms(&self, node: NodeId) -> i64 {
        self.restarts.last_ms(node)
    }

    async fn head_page(
        &self,
        node: NodeId,
        tenants: &[Matcher],
        from: HeadPosition,
        slot: &QuerySlot,
    ) -> Result<(Bytes, Completeness), ReadError> {
        let request = HeadSeriesRequest {
            header: None,
            tenants: matchers_out(tenants),
            from: Some(from),
            cpu_payer: slot.cpu_payer(),
        };
        let client = self.client(node)?;
        let call = self.cluster.call(node, |header| {
            let mut client = client.clone();
            let request = HeadSeriesRequest { header: Some(header), ..request.clone() };
            async move { client.head_series(request).await }
        });
        let answer = call.await?.into_inner();
        Ok((answer.page, completeness_in(answer.completeness)))
    }
}

pub(crate) fn request_of(selection: &Selection, slot: &QuerySlot) -> SelectRequest {
    SelectRequest {
        header: None,
        matchers: matchers_out(&selection.matchers),
        tenants: matchers_out(&selection.tenants),
        start_ms: selection.start_ms,
        end_ms: selection.end_ms,
        labels_only: selection.labels_only,
        latest_only: selection.latest_only,
        exemplars: selection.exemplars,
        bytes_max: selection.budget.as_ref().map_or(0, |budget| budget.left().max(1)),
        cpu_payer: slot.cpu_payer(),
        except_blocks: selection.except_blocks.iter().flat_map(Ulid::to_bytes).collect(),
    }
}

fn no_address() -> ReadError {
    ReadError::Unavailable("it has no address".to_owned())
}

/// A peer knows only what is left of the budget, so its message would name the wrong limit.
fn select_error(status: tonic::Status, budget: Option<&Budget>) -> ReadError {
    match (status.code(), budget) {
        (tonic::Code::ResourceExhausted, Some(budget)) => {
            StorageError::OverBudget { limit: budget.limit() }.into()
        }
        _ => ReadError::from(status),
    }
}

/// Decodes the series of a message, on the pool if they are many.
pub async fn decode(
    encoded: Vec<Bytes>,
    budget: Option<Arc<Budget>>,
    slot: &Arc<QuerySlot>,
    blocking: &Blocking,
) -> Result<PackedSeries, ReadError> {
    let bytes: usize = encoded.iter().map(Bytes::len).sum();
    if bytes <= DECODED_AT_ONCE_BYTES_MAX && slot.cpu.is_none() {
        return pack(encoded, budget.as_deref());
    }
    let packed = slot.run(blocking, move || pack(encoded, budget.as_deref())).await;
    packed.ok_or_else(|| ReadError::Damaged("its answer was not decoded".to_owned()))?
}

fn pack(encoded: Vec<Bytes>, budget: Option<&Budget>) -> Result<PackedSeries, ReadError> {
    let packed = wire::pack(&encoded)?;
    if let Some(budget) = budget {
        let groups = packed.groups().iter().map(PackedGroup::bytes);
        budget.take((packed.pairs().bytes() + groups.sum::<usize>()) as u64)?;
    }
    Ok(packed)
}
