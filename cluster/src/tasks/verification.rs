//! Asks other nodes about what calls say: whoever has the cluster's secret can send a call in any
//! node's name. The most urgent question is whether this node runs on an old copy of its disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use proto::NodeId;
use proto::rpc::Header;
use tonic::Status;

use crate::identity::Question;
use crate::membership::Membership;
use crate::peers::Method;
use crate::tasks::discovery;
use crate::wire::{Contact, Discover, Discovered};

/// Runs until the node shuts down. If a node confirms the claim, `Cluster::fatal` returns.
pub async fn run(membership: Arc<Membership>) {
    loop {
        match membership.identity.question() {
            Some(question) => {
                ask(&membership, question).await;
                tokio::time::sleep(membership.options.timings.discover).await;
            }
            None => membership.identity.questioned().await,
        }
    }
}

/// Asks the node that is said to know, all voters, and the seeds: an old disk may know only voters
/// that have left since. A node that knows a later incarnation of this one refuses the call. The
/// question ends when the named node denies it. That node may be down, or may not exist; then a
/// majority of the voters is enough.
async fn ask(membership: &Membership, question: Question) {
    let me = membership.node_id();
    let hello = Discover::Hello { me: membership.contact() };
    let (seeds, _) = discovery::resolve_seeds(membership).await;
    let seeds = seeds.iter().map(|seed| discovery::ask(membership, seed, &hello));
    for refusal in join_all(seeds).await.into_iter().filter_map(Result::err) {
        membership.identity.confirm(&refusal);
    }
    let voters = membership.raft.voters();
    let mut asked = voters.all();
    asked.insert(question.by);
    asked.remove(&me);
    let answers = join_all(asked.into_iter().map(|node| denies(membership, node))).await;
    let denied: BTreeSet<NodeId> = answers.into_iter().flatten().collect();
    let is_denied = denied.contains(&question.by)
        || voters.is_quorum(|voter| *voter == me || denied.contains(voter));
    if !is_denied {
        return membership.note(&format!(
            "this node waits for node {} or a majority of the voters to say whether its disk is an \
             old copy",
            question.by
        ));
    }
    match membership.identity.dismiss(question) {
        Ok(()) => {
            membership.note("");
            tracing::warn!(by = %question.by, "a call said wrongly that this disk is an old copy");
        }
        Err(error) => tracing::error!(%error, "the answer about this disk could not be kept"),
    }
}

/// The node, if it answers that it knows no later incarnation of this one.
async fn denies(membership: &Membership, node: NodeId) -> Option<NodeId> {
    let address = membership.address_of(node)?;
    membership.ask(node, &address).await.ok().map(|_| node)
}

impl Membership {
    /// Checks the header of a member's call. While it is a question whether this node runs on an
    /// old copy of its disk, the node has no lease.
    pub fn check_header(&self, header: Option<&Header>) -> Result<NodeId, Status> {
        let checked = self.identity.check_header(header);
        if checked.is_err() && self.identity.question().is_some() {
            self.lease.suspend();
        }
        checked
    }

    /// Asks a node for its address and incarnation, and for the incarnations that it knows.
    pub async fn ask(&self, node: NodeId, address: &str) -> Result<Discovered, Status> {
        let question = Discover::Hello { me: Contact { address: String::new(), ..self.contact() } };
        let deadline = self.options.timings.discover_deadline;
        let call = self.peers.call(Method::Discover, node, address, &question, deadline);
        let answer: Discovered = call.await?;
        if answer.me.id == node {
            self.peers.learn(answer.me.clone());
        }
        if answer.cluster.is_some() && answer.cluster == self.identity.cluster_id() {
            for (other, incarnation) in &answer.incarnations {
                self.identity.observe(*other, *incarnation);
            }
        }
        Ok(answer)
    }

    /// Asks a caller in the background, because its call brought news about members: anyone with
    /// the cluster's secret may have sent it in the caller's name.
    pub(crate) fn ask_back(self: &Arc<Self>, caller: NodeId, address: Option<String>) {
        let Some(address) = address.or_else(|| self.address_of(caller)) else { return };
        if !self.asked.lock().insert(caller) {
            return;
        }
        let membership = self.clone();
        tokio::spawn(async move {
            if let Err(status) = membership.ask(caller, &address).await {
                tracing::debug!(node = %caller, error = status.message(), "no answer");
            }
            membership.asked.lock().remove(&caller);
        });
    }
}
