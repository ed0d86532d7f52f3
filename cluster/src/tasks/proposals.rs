//! Commands on their way to the leader.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::join_all;
use proto::NodeId;
use tokio::time::Instant;

use crate::channels::io_error;
use crate::error::{ClusterError, Result};
use crate::membership::Membership;
use crate::peers::Method;
use crate::raft::Written;
use crate::state::{Answer, Change};
use crate::wire::{Contact, Proposal, Proposed};

/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The deadline has time for at least this many attempts.
const ATTEMPTS_MIN: u32 = 3;

/// Refusal of a command that some nodes cannot read.
const EARLIER_BUILD: &str = "some nodes run an earlier build: update them first";

/// State of a proposal after failed attempts.
#[derive(Debug, Default)]
struct Attempt {
    may_be_applied: bool,
    last_error: String,
    hint: Option<Contact>,
}

impl Membership {
    /// Proposes a command to the leader, repeats that until the deadline, and waits until this node
    /// has applied the command.
    ///
    /// # Errors
    /// `Unavailable`: nothing was done. `OutcomeUnknown`: the command may be applied, now or later;
    /// it may be proposed again.
    pub async fn propose(&self, command: impl Into<Change>) -> Result<Answer> {
        let command = command.into();
        let deadline = Instant::now() + self.options.timings.propose_deadline;
        let mut attempt = Attempt::default();
        let mut turn = 0;
        while Instant::now() < deadline {
            if let Some((answer, index)) = self.attempt(&command, &mut attempt, turn).await {
                self.wait_applied(index, deadline).await;
                return Ok(answer);
            }
            turn += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        match attempt.may_be_applied {
            true => Err(ClusterError::OutcomeUnknown(attempt.last_error)),
            false => Err(ClusterError::Unavailable(attempt.last_error)),
        }
    }

    /// One attempt: at this node, at the leader, or at a node that may know the leader.
    async fn attempt(
        &self,
        command: &Change,
        attempt: &mut Attempt,
        turn: usize,
    ) -> Option<(Answer, u64)> {
        let proposed = match self.target(attempt, turn) {
            None => self.propose_here(command.clone()).await,
            Some(to) => self.propose_at(&to, command, attempt).await?,
        };
        match proposed {
            Proposed::Applied { answer, index } => return Some((answer, index)),
            Proposed::NotLeader(leader) => {
                attempt.hint = leader;
                if !attempt.may_be_applied {
                    attempt.last_error = "the cluster has no leader".to_owned();
                }
            }
            Proposed::Unknown(why) => {
                attempt.may_be_applied = true;
                attempt.last_error = why;
            }
        }
        None
    }

    /// The node to ask: the leader if it is known, else each known node in turn. `None` is this
    /// node.
    fn target(&self, attempt: &mut Attempt, turn: usize) -> Option<Contact> {
        if self.raft.leading().is_some() {
            return None;
        }
        if let Some(hint) = attempt.hint.take().filter(|h| h.id != self.node_id()) {
            return Some(hint);
        }
        let (_, leader) = self.raft.term_and_leader();
        let known = leader.and_then(|id| self.known(id));
        if turn.is_multiple_of(2) && known.is_some() {
            return known;
        }
        let contacts = self.peers.contacts();
        contacts.get((turn / 2) % contacts.len().max(1)).cloned()
    }

    fn known(&self, id: NodeId) -> Option<Contact> {
        self.peers.contact(id).filter(|_| id != self.node_id())
    }

    /// `None` if there was no answer.
    async fn propose_at(
        &self,
        to: &Contact,
        command: &Change,
        attempt: &mut Attempt,
    ) -> Option<Proposed> {
        let proposal = Proposal { command: command.clone() };
        let limit = self.options.timings.propose_deadline / ATTEMPTS_MIN;
        let call = self.peers.call(Method::Propose, to.id, &to.address, &proposal, limit);
        match call.await {
            Ok(proposed) => Some(proposed),
            Err(status) => {
                attempt.may_be_applied |= may_have_arrived(&status);
                attempt.last_error = status.message().to_owned();
                None
            }
        }
    }

    /// Appends a command to the Raft log, if this node leads.
    pub(crate) async fn propose_here(&self, command: Change) -> Proposed {
        let limit = self.options.timings.propose_deadline / ATTEMPTS_MIN;
        if self.raft.leading().is_some() && !self.is_readable(&command, limit).await {
            let answer = Answer::Refused(EARLIER_BUILD.to_owned());
            return Proposed::Applied { answer, index: 0 };
        }
        match tokio::time::timeout(limit, self.raft.write(command)).await {
            Ok(Written::Applied { answer, index }) => Proposed::Applied { answer, index },
            Ok(Written::NotLeader(leader)) => {
                Proposed::NotLeader(leader.and_then(|id| self.known(id)))
            }
            Ok(Written::Unknown(why)) => Proposed::Unknown(why),
            Err(_) => Proposed::Unknown("the leader heard no quorum in time".to_owned()),
        }
    }

    /// Whether all nodes can read a command. In a new cluster that takes a moment.
    async fn is_readable(&self, command: &Change, limit: Duration) -> bool {
        let mut states = self.raft.watch();
        let raised = states.wait_for(|state| state.version >= command.version());
        tokio::time::timeout(limit, raised).await.is_ok()
    }

    /// Waits until this node has applied the command, so that the caller reads its own write. A
    /// node that does not follow the log yet does not wait.
    async fn wait_applied(&self, index: u64, deadline: Instant) {
        if !self.raft.nodes().contains_key(&self.node_id()) {
            return;
        }
        let mut applied = self.raft.watch_index();
        let reached = applied.wait_for(|at| *at >= index);
        tokio::time::timeout_at(deadline, reached).await.ok();
    }

    /// Waits until each other node has applied what this one has, or is left without a lease.
    pub async fn wait_for_others(&self) {
        let index = *self.raft.watch_index().borrow();
        let state = self.raft.state();
        let others =
            state.members.iter().filter(|(id, _)| **id != self.node_id() && !state.is_lost(**id));
        let waits = others.map(|(id, member)| async move {
            loop {
                match self.ask(*id, &member.address).await {
                    Ok(answer) if answer.applied >= index => return,
                    // Its process has ended, and the next one begins without a lease.
                    Err(status) if is_unsent(&status) => return,
                    _ => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        });
        tokio::time::timeout(self.options.timings.lease, join_all(waits)).await.ok();
    }
}

/// Whether a failed call may have had an effect.
fn may_have_arrived(status: &tonic::Status) -> bool {
    use tonic::Code;
    let refused = [Code::FailedPrecondition, Code::PermissionDenied, Code::InvalidArgument];
    !refused.contains(&status.code()) && !is_unsent(status)
}

/// Whether there was no connection, so that nothing was sent.
fn is_unsent(status: &tonic::Status) -> bool {
    let kind = io_error(status).map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::ConnectionRefused | ErrorKind::PermissionDenied))
}
