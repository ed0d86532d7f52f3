//! Raft's calls over gRPC, each with a deadline. Raft sees every failure as "unreachable" and backs
//! off.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use proto::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::types::{LogId, Peer, Snapshot, SnapshotData, SnapshotMeta, TypeConfig, Vote};
use crate::peers::{Method, Peers};
use crate::wire;

/// The slowest link that Raft copes with: 1 Mbit/s for each follower.
const LINK_BYTES_PER_S_MIN: u32 = 125_000;

/// A snapshot on the wire; its image follows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotMessage {
    pub vote: Vote,
    /// The last entry and the membership of the image.
    pub meta: SnapshotMeta,
}

/// A follower's response to entries. All releases read this form, which has no conflict hint.
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponse {
    /// It has all of them.
    Success,
    /// It lacks the entry before them.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> AppendResponse {
        match result {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// `None` for a conflict with entries that have none before them, which no follower reports.
    pub fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            AppendResponse::Success => Ok(last),
            AppendResponse::Conflict => {
                Err(AppendError::Conflict { log_id: previous?, hint: None })
            }
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Makes connections to members.
#[derive(Clone, Debug)]
pub struct Network {
    pub peers: Arc<Peers>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, peer: &Peer) -> Connection {
        let added_at = peer.address.clone();
        Connection { peers: self.peers.clone(), target: NodeId(target), added_at }
    }
}

#[derive(Debug)]
pub struct Connection {
    peers: Arc<Peers>,
    target: NodeId,
    added_at: String,
}

impl Connection {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        method: Method,
        request: &Q,
        deadline: Duration,
    ) -> Result<A, Unreachable<TypeConfig>> {
        let payload = wire::encode(request).map_err(|status| unreachable(&status))?;
        self.call_with(method, payload, deadline).await
    }

    async fn call_with<A: DeserializeOwned>(
        &self,
        method: Method,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<A, Unreachable<TypeConfig>> {
        let address = self.peers.address_or(self.target, &self.added_at);
        // Raft's deadlines cover only a round trip and an fsync. A large entry or snapshot that
        // misses its deadline is sent again, and holds up the log for good.
        let deadline = deadline + Duration::from_secs(payload.len() as u64) / LINK_BYTES_PER_S_MIN;
        let answer = self.peers.call_with(method, self.target, &address, payload, deadline).await;
        answer.map_err(|status| unreachable(&status))
    }
}

fn unreachable(status: &Status) -> Unreachable<TypeConfig> {
    Unreachable::from_string(status.message())
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let response: AppendResponse =
            self.call(Method::AppendEntries, &request, option.soft_ttl()).await?;
        let result = response.into_result(request.prev_log_id, request.last_log_id());
        Ok(result.ok_or_else(|| Unreachable::from_string("a conflict before the first entry"))?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // An old copy of the disk does not know that this node voted for itself. The incarnation of
        // this call makes the copy recognisable. A node that cannot persist its incarnation does
        // not ask for votes.
        let may_vote = self.peers.check_may_vote();
        let advanced = may_vote.and_then(|()| self.peers.advance_incarnation());
        advanced.map_err(Unreachable::<TypeConfig>::from_string)?;
        Ok(self.call(Method::Vote, &request, option.soft_ttl()).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.peers.check_may_vote().map_err(Unreachable::<TypeConfig>::from_string)?;
        Ok(self.call(Method::PreVote, &request, option.soft_ttl()).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let image = snapshot.snapshot.into_inner();
        let message = SnapshotMessage { vote, meta: snapshot.meta };
        let payload = wire::encode_with(&message, &image);
        let payload = payload.map_err(|status| unreachable(&status))?;
        let sent = self.call_with(Method::InstallSnapshot, payload, option.soft_ttl());
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            answer = sent => Ok(answer?),
        }
    }
}
