//! The control plane's gRPC service: checks the caller, then passes the call on.

use std::sync::Arc;

use proto::rpc::RaftMessage;
use proto::rpc::raft_server::Raft;
use proto::{Incarnation, NodeId};
use serde::Serialize;
use tonic::{Request, Response, Status};

use crate::identity::{Promise, cluster_of};
use crate::membership::Membership;
use crate::peers::Method;
use crate::raft::RaftNode;
use crate::state::{Answer, Change, Command, Registration};
use crate::wire::{self, Contact, Discover, Heartbeat, Proposal, Proposed};

/// Mounted by the node on its gRPC server as soon as the cluster part is open.
#[derive(Clone, Debug)]
pub struct RaftService {
    membership: Arc<Membership>,
}

type Answered = Result<Response<RaftMessage>, Status>;

impl RaftService {
    pub(crate) fn new(membership: Arc<Membership>) -> RaftService {
        RaftService { membership }
    }

    fn raft(&self) -> &RaftNode {
        &self.membership.raft
    }

    /// Checks the header. The first call from the cluster that this node promised to found makes
    /// the node belong to that cluster.
    fn admit(&self, message: &RaftMessage) -> Result<NodeId, Status> {
        self.check_open()?;
        let identity = &self.membership.identity;
        let header = message.header.as_ref();
        let theirs = header.map(cluster_of).transpose()?.flatten();
        let promised = identity.promise().map(|p| p.cluster);
        let is_candidate = identity.founding().is_some();
        if identity.cluster_id().is_none()
            && !is_candidate
            && theirs.is_some()
            && theirs == promised
            && let Some(cluster) = theirs
        {
            identity.adopt(cluster).map_err(|e| Status::unavailable(e.to_string()))?;
        }
        let caller = self.membership.check_header(header)?;
        let incarnation = header.map_or(Incarnation(0), |header| Incarnation(header.incarnation));
        if identity.is_news(caller, incarnation) {
            self.membership.ask_back(caller, None);
        }
        Ok(caller)
    }

    fn check_may_vote(&self) -> Result<(), Status> {
        let may_vote = self.membership.identity.check_may_vote();
        may_vote.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn check_open(&self) -> Result<(), Status> {
        match self.membership.is_closed() {
            true => Err(Status::unavailable("this node is shutting down")),
            false => Ok(()),
        }
    }

    async fn raft_call(&self, method: Method, request: Request<RaftMessage>) -> Answered {
        let message = request.into_inner();
        self.admit(&message)?;
        let payload = self.raft().handle(method, &message.payload).await?;
        self.answer_bytes(payload)
    }

    fn answer<T: Serialize>(&self, answer: &T) -> Answered {
        self.answer_bytes(wire::encode(answer)?)
    }

    fn answer_bytes(&self, payload: bytes::Bytes) -> Answered {
        let header = Some(self.membership.identity.header());
        Ok(Response::new(RaftMessage { header, payload }))
    }

    /// Answers a node that looks for a cluster. Refuses a node of another cluster, unless this one
    /// is its successor.
    async fn discover_call(&self, message: &RaftMessage) -> Answered {
        self.check_open()?;
        let identity = &self.membership.identity;
        let header = message.header.as_ref();
        let header = header.ok_or(Status::invalid_argument("the call has no header"))?;
        if let (Some(theirs), Some(ours)) = (cluster_of(header)?, identity.cluster_id())
            && theirs != ours
            && !identity.was_in(theirs)
        {
            let text = format!("this node belongs to cluster {ours}, the caller to {theirs}");
            return Err(Status::failed_precondition(text));
        }
        let caller = identity.check_caller(header)?;
        let question = wire::decode(&message.payload)?;
        if let Discover::Probe(padding) = &question {
            if !padding.is_empty() && self.raft().state().members.contains_key(&caller) {
                self.membership.reports.lock().arrival.reached_by.insert(caller);
            }
            return self.answer(padding);
        }
        let promised = self.answer_discover(caller, question).await?;
        self.answer(&self.membership.discovered(caller, promised))
    }

    /// Carries out a question of discovery; whether this node gives the promise that it asks for.
    async fn answer_discover(&self, caller: NodeId, question: Discover) -> Result<bool, Status> {
        match question {
            Discover::Hello { me } if me.id == caller && self.membership.peers.is_news(&me) => {
                self.membership.ask_back(caller, Some(me.address));
                Ok(false)
            }
            Discover::Promise(promise)
                if promise.candidate == caller
                    && promise.founders.contains(&self.membership.node_id())
                    && self.raft().is_pristine() =>
            {
                if !self.is_founding(&promise).await {
                    return Ok(false);
                }
                let promised = self.membership.identity.promise_to(promise);
                promised.map_err(|e| Status::unavailable(e.to_string()))
            }
            Discover::Hello { .. } | Discover::Promise(_) | Discover::Probe(_) => Ok(false),
        }
    }

    /// Whether the candidate itself says that it founds this cluster. A node that promised itself
    /// to a candidate that does not exist would join no cluster any more.
    async fn is_founding(&self, promise: &Promise) -> bool {
        let candidate = promise.candidate;
        let Some(address) = self.membership.address_of(candidate) else { return false };
        let answer = self.membership.ask(candidate, &address).await;
        answer.is_ok_and(|answer| answer.candidacy == Some(promise.cluster))
    }

    /// Checks that a command may come from another node. Only the leader decides on some commands,
    /// and a node can register only itself: it must confirm its address and incarnation. Returns a
    /// refusal that the node reports instead of repeating its call.
    async fn check_proposal(
        &self,
        caller: NodeId,
        command: &Command,
    ) -> Result<Option<Answer>, Status> {
        if command.is_of_leader() {
            let text = format!("only the leader decides on this, not node {caller}: {command}");
            return Err(Status::permission_denied(text));
        }
        let Command::RegisterMember(node) = command else { return Ok(None) };
        let Registration { id, address, incarnation, .. } = node;
        if *id != caller {
            let text = format!("node {caller} cannot register node {id}");
            return Err(Status::permission_denied(text));
        }
        if self.raft().leading().is_none() {
            return Ok(None);
        }
        let answer = self.membership.ask(*id, address).await.map_err(|error| {
            let text =
                format!("the leader cannot reach node {id} at {address}: {}", error.message());
            Status::failed_precondition(text)
        })?;
        // It would exit at its first entry, and stay a member that queries miss.
        if answer.version < self.raft().state().version.max(crate::state::VERSION_MIN) {
            let text = "the other nodes run a later build of granary: update this one";
            return Ok(Some(Answer::Refused(text.to_owned())));
        }
        if answer.me == (Contact { id: *id, address: address.clone(), incarnation: *incarnation }) {
            return Ok(None);
        }
        let text = format!("node {id} at {address} does not confirm that it registers");
        Err(Status::permission_denied(text))
    }
}

#[tonic::async_trait]
impl Raft for RaftService {
    async fn append_entries(&self, request: Request<RaftMessage>) -> Answered {
        self.raft_call(Method::AppendEntries, request).await
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Answered {
        self.admit(request.get_ref())?;
        self.check_may_vote()?;
        // An old copy of the disk does not know of this vote. The vote's incarnation makes the copy
        // recognisable.
        let advanced = self.membership.advance_incarnation().await;
        advanced.map_err(|error| Status::unavailable(error.to_string()))?;
        self.raft_call(Method::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Answered {
        self.check_may_vote()?;
        self.raft_call(Method::PreVote, request).await
    }

    async fn install_snapshot(&self, request: Request<RaftMessage>) -> Answered {
        self.raft_call(Method::InstallSnapshot, request).await
    }

    async fn heartbeat(&self, request: Request<RaftMessage>) -> Answered {
        let caller = self.admit(request.get_ref())?;
        let heartbeat: Heartbeat = wire::decode(&request.get_ref().payload)?;
        let identity = &self.membership.identity;
        if heartbeat.incarnations.iter().any(|(node, at)| identity.is_news(*node, *at)) {
            self.membership.ask_back(caller, None);
        }
        self.answer(&self.membership.take_heartbeat(caller, &heartbeat))
    }

    async fn propose(&self, request: Request<RaftMessage>) -> Answered {
        let caller = self.admit(request.get_ref())?;
        let proposal: Proposal = wire::decode(&request.get_ref().payload)?;
        if let Change::Command(command) = &proposal.command
            && let Some(answer) = self.check_proposal(caller, command).await?
        {
            return self.answer(&Proposed::Applied { answer, index: 0 });
        }
        let proposed = self.membership.propose_here(proposal.command).await;
        self.answer(&proposed)
    }

    async fn discover(&self, request: Request<RaftMessage>) -> Answered {
        self.discover_call(request.get_ref()).await
    }
}
