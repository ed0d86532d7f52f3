//! Calls to other nodes: address book, channels, deadlines, and the check that the right node
//! answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::NodeId;
use proto::rpc::RaftMessage;
use proto::rpc::raft_client::RaftClient;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use crate::channels::{Channels, may_be_of_wrong_node};
use crate::identity::Identity;
use crate::options::{Channel, Dial};
use crate::state::{ClusterState, MEMBERS_MAX};
use crate::wire::{self, ANYONE, Contact, RPC_BYTES_MAX};

/// The calls of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Raft's log replication.
    AppendEntries,
    Vote,
    /// Raft's question whether a node would vote.
    PreVote,
    InstallSnapshot,
    Heartbeat,
    Propose,
    /// Discovery and promises of founders.
    Discover,
    /// The check of a link. It takes the connection for samples and queries.
    Probe,
}

/// The other nodes' addresses and connections.
#[derive(Debug)]
pub struct Peers {
    identity: Arc<Identity>,
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
    /// Control plane: connections of its own, so that no heartbeat waits behind samples.
    control: Channels,
    /// Samples and queries.
    data: Channels,
    /// Resolves seeds.
    pub dial: Arc<dyn Dial>,
}

impl Peers {
    /// Knows no node yet.
    pub fn new(identity: Arc<Identity>, dial: Arc<dyn Dial>) -> Peers {
        Peers {
            identity,
            contacts: Mutex::default(),
            control: Channels::new(dial.clone()),
            data: Channels::new(dial.clone()),
            dial,
        }
    }

    /// Advances this node's incarnation, which is on disk when this returns.
    pub(crate) fn advance_incarnation(&self) -> crate::Result<()> {
        self.identity.advance()
    }

    pub(crate) fn check_may_vote(&self) -> crate::Result<()> {
        self.identity.check_may_vote()
    }

    /// Whether a node says that it has another address than this node knows.
    pub(crate) fn is_news(&self, contact: &Contact) -> bool {
        !contact.address.is_empty()
            && contact.id != self.identity.node_id()
            && self.contact(contact.id).is_none_or(|known| known.address != contact.address)
    }

    /// Records a node's address. It must come from an answer or from the agreed state. The address
    /// of a later incarnation replaces that of an earlier one.
    pub fn learn(&self, contact: Contact) {
        let mut contacts = self.contacts.lock();
        if contact.id == self.identity.node_id() || contact.address.is_empty() {
            return;
        }
        let known = contacts.get(&contact.id).map(|c| c.incarnation);
        let has_room = known.is_some() || contacts.len() < MEMBERS_MAX;
        if has_room && known.is_none_or(|incarnation| incarnation <= contact.incarnation) {
            contacts.insert(contact.id, contact);
        }
    }

    /// Records the addresses and incarnations of all members.
    pub(crate) fn learn_members(&self, state: &ClusterState) {
        for (id, member) in &state.members {
            self.identity.observe(*id, member.incarnation);
            self.learn(Contact {
                id: *id,
                address: member.address.clone(),
                incarnation: member.incarnation,
            });
        }
    }

    pub(crate) fn contacts(&self) -> Vec<Contact> {
        self.contacts.lock().values().cloned().collect()
    }

    pub(crate) fn contact(&self, id: NodeId) -> Option<Contact> {
        self.contacts.lock().get(&id).cloned()
    }

    /// The address of a node, or `added_at` if it is not known.
    pub(crate) fn address_or(&self, id: NodeId, added_at: &str) -> String {
        self.contact(id).map_or_else(|| added_at.to_owned(), |c| c.address)
    }

    /// The channel to an address for samples and queries.
    pub(crate) fn data_channel(&self, address: &str) -> crate::Result<Channel> {
        self.data.get(address)
    }

    /// Calls a node and checks that this node answers.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        method: Method,
        to: NodeId,
        address: &str,
        request: &Q,
        deadline: Duration,
    ) -> Result<A, Status> {
        let payload = wire::encode(request)?;
        self.call_with(method, to, address, payload, deadline).await
    }

    /// As [`Peers::call`], with an encoded request.
    pub(crate) async fn call_with<A: DeserializeOwned>(
        &self,
        method: Method,
        to: NodeId,
        address: &str,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<A, Status> {
        let call = self.identity.call(to, |header| {
            let request = RaftMessage { header: Some(header), payload: payload.clone() };
            self.send(method, address, request)
        });
        let answer = tokio::time::timeout(deadline, call).await;
        let answer = answer
            .map_err(|_| Status::deadline_exceeded(format!("{address} did not answer in time")))?;
        let answer = answer.inspect_err(|status| self.identity.refused_by(to, status));
        let answer = answer.and_then(|answer| self.check_answer(to, &answer).map(|()| answer));
        if answer.as_ref().is_err_and(may_be_of_wrong_node) {
            self.channels_for(method).forget(address);
        }
        wire::decode(&answer?.payload)
    }

    fn channels_for(&self, method: Method) -> &Channels {
        if method == Method::Probe { &self.data } else { &self.control }
    }

    async fn send(
        &self,
        method: Method,
        address: &str,
        request: RaftMessage,
    ) -> Result<RaftMessage, Status> {
        let channel = self.channels_for(method).get(address);
        let channel = channel.map_err(|e| Status::unavailable(e.to_string()))?;
        let client = RaftClient::new(channel);
        let client = client.max_decoding_message_size(RPC_BYTES_MAX);
        let mut client = client.max_encoding_message_size(RPC_BYTES_MAX);
        let answer = match method {
            Method::AppendEntries => client.append_entries(request).await,
            Method::Vote => client.vote(request).await,
            Method::PreVote => client.pre_vote(request).await,
            Method::InstallSnapshot => client.install_snapshot(request).await,
            Method::Heartbeat => client.heartbeat(request).await,
            Method::Propose => client.propose(request).await,
            Method::Discover | Method::Probe => client.discover(request).await,
        };
        Ok(answer?.into_inner())
    }

    fn check_answer(&self, to: NodeId, answer: &RaftMessage) -> Result<(), Status> {
        let header = answer.header.as_ref();
        let header = header.ok_or(Status::internal("the answer has no header"))?;
        let node = NodeId(header.node_id);
        if to != ANYONE && node != to {
            return Err(Status::unavailable(format!("node {node} answered in place of {to}")));
        }
        self.identity.check_answer(header).map(|_| ())
    }
}
