//! Checks calls and answers by their headers, and recognises an old copy of a disk.
//!
//! Whoever has the cluster's secret can name any node in a call. So a call changes nothing for
//! good: a node learns incarnations only from answers to its own calls, and when a call says that
//! its disk is an old copy, it asks.

use journal::planted;
use proto::rpc::Header;
use proto::{Incarnation, NodeId};
use tonic::Status;

use super::record::Question;
use super::{Identity, KNOWN_INCARNATION, REFUSING_NODE, cluster_of, known_incarnation, number_in};
use crate::error::{ClusterError, Result};

const OUTDATED: &str = "this node runs on an old copy of its disk: start it again, and it joins under \
                        a new id with the samples that it has";

impl Identity {
    /// Checks that a call is for this node and does not come from an old copy of a member's disk.
    /// If the caller knows a later incarnation of this node than this node has reached, that
    /// becomes the [question](Identity::question).
    pub fn check_header(&self, header: Option<&Header>) -> std::result::Result<NodeId, Status> {
        let header = header.ok_or(Status::invalid_argument("the call has no header"))?;
        let Some(ours) = self.cluster_id() else {
            return Err(Status::unavailable("this node is not in a cluster yet"));
        };
        let own = self.node_id();
        if header.target != 0 && NodeId(header.target) != own {
            let text = format!("this is node {own}, the call is for {}", NodeId(header.target));
            return Err(Status::failed_precondition(text));
        }
        let theirs = cluster_of(header)?;
        if theirs != Some(ours) {
            let theirs = theirs.map_or("no cluster".to_owned(), |c| format!("cluster {c}"));
            let text = format!("this node belongs to cluster {ours}, the caller to {theirs}");
            return Err(Status::failed_precondition(text));
        }
        let seen = Incarnation(header.target_incarnation);
        let mut is_claimed = NodeId(header.target) == own && seen > self.last_incarnation();
        if planted!("trust-old-disk") {
            is_claimed = false;
        }
        if is_claimed {
            return Err(self.raise(Question { by: NodeId(header.node_id), incarnation: seen }));
        }
        self.check_caller(header)
    }

    /// Refuses a caller that runs on an old copy of its disk.
    pub(crate) fn check_caller(&self, header: &Header) -> std::result::Result<NodeId, Status> {
        let node = NodeId(header.node_id);
        let known = self.incarnations.of(node);
        if known > Incarnation(header.incarnation) && !planted!("trust-old-disk") {
            return Err(self.refusal(header, known));
        }
        Ok(node)
    }

    /// Records the incarnation of a node that answered this one, and refuses the answer of an old
    /// copy of its disk. Incarnations of nodes in other clusters are not recorded.
    pub fn check_answer(&self, header: &Header) -> std::result::Result<NodeId, Status> {
        let theirs = cluster_of(header)?;
        if self.cluster_id().is_none_or(|ours| theirs == Some(ours)) {
            self.observe(NodeId(header.node_id), Incarnation(header.incarnation));
        }
        self.check_caller(header)
    }

    /// Whether a node says that it has a later incarnation than this node knows.
    pub(crate) fn is_news(&self, node: NodeId, incarnation: Incarnation) -> bool {
        node != self.node_id() && incarnation > self.incarnations.of(node)
    }

    /// The refusal of a call from an earlier incarnation than the known one.
    fn refusal(&self, header: &Header, known: Incarnation) -> Status {
        let node = NodeId(header.node_id);
        let incarnation = header.incarnation;
        let mut refused = Status::permission_denied(format!(
            "node {node} runs on an old copy of its disk: its incarnation is {incarnation}, this node \
             knows {}",
            known.0
        ));
        for (name, number) in [(KNOWN_INCARNATION, known.0), (REFUSING_NODE, self.node_id().0)] {
            if let Ok(number) = number.to_string().parse() {
                refused.metadata_mut().insert(name, number);
            }
        }
        refused
    }

    /// The claim that this disk is an old copy, until other nodes confirm or deny it. Meanwhile the
    /// node neither votes nor acknowledges.
    pub fn question(&self) -> Option<Question> {
        self.record.lock().question
    }

    /// Waits until a call raises a question. Only one task may wait.
    pub(crate) async fn questioned(&self) {
        self.questioned.notified().await;
    }

    fn raise(&self, question: Question) -> Status {
        let Question { by, incarnation } = question;
        // Each start advances the incarnation: without the question on disk, restarts would catch
        // up.
        if let Err(error) = self.change(|r| r.question = r.question.or(Some(question))) {
            tracing::error!(%error, "the question whether this disk is an old copy is not kept");
        }
        self.questioned.notify_one();
        Status::permission_denied(format!(
            "this node asks whether its disk is an old copy: node {by} is said to know its \
             incarnation {}",
            incarnation.0
        ))
    }

    /// Ends the question, because other nodes denied it.
    pub(crate) fn dismiss(&self, question: Question) -> Result<()> {
        self.change(|r| {
            if r.question == Some(question) {
                r.question = None;
            }
        })
    }

    /// Checks that no question is open: an old copy of a disk lacks the latest votes.
    pub(crate) fn check_may_vote(&self) -> Result<()> {
        let Some(Question { by, .. }) = self.question() else { return Ok(()) };
        Err(ClusterError::Unavailable(format!(
            "this node does not vote before it knows whether its disk is an old copy, as node {by} \
             is said to know"
        )))
    }

    /// Checks whether `node` refused a call because it knows a later incarnation of this node than
    /// this node has reached. A refusal by another node, which may have the address now, does not
    /// count.
    pub(crate) fn refused_by(&self, node: NodeId, status: &Status) {
        if number_in(status, REFUSING_NODE) != Some(node.0) {
            return;
        }
        self.confirm(status);
    }

    /// Takes the refusal of a node that this one has chosen to ask whether its disk is an old copy.
    pub fn confirm(&self, status: &Status) {
        let reached = self.last_incarnation();
        if let Some(known) = known_incarnation(status).filter(|known| *known > reached) {
            self.note_outdated(reached, known);
        }
    }

    fn last_incarnation(&self) -> Incarnation {
        self.record.lock().incarnation
    }

    fn note_outdated(&self, reached: Incarnation, known: Incarnation) {
        // Each start advances the incarnation: without this mark, restarts would catch up.
        if let Err(error) = self.change(|r| r.is_outdated = true) {
            tracing::error!(%error, "the old copy could not be marked");
        }
        self.outdated.send_replace(Some(format!(
            "{OUTDATED} (it is at incarnation {}, others saw incarnation {})",
            reached.0, known.0
        )));
    }
}
