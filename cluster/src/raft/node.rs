//! The Raft node, with an interface free of openraft's types.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use journal::Blocking;
use journal::files::Files;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::raft::VoteRequest;
use proto::NodeId;
use serde::Serialize;
use tokio::sync::watch;
use tonic::Status;

use super::log::{LogOptions, RaftLog};
use super::log_position::{EntryId, LogOutline, LogPosition, term_of};
use super::machine::Machine;
use super::network::{AppendResponse, Network, SnapshotMessage};
use super::snapshot::SnapshotFile;
use super::types::{Peer, Rt, Snapshot, TypeConfig, config};
use crate::error::{ClusterError, Result};
use crate::kv::KeyValue;
use crate::options::ClusterOptions;
use crate::peers::{Method, Peers};
use crate::state::{Answer, Change, ClusterState};
use crate::voters::Voters;
use crate::wire;

type Raft = openraft::Raft<TypeConfig, Arc<Machine>>;

/// A node that lacks at most this many entries of the leader's log may become a voter: it gets them
/// within a round trip.
const MISSING_MAX: u64 = 8;
/// Longest time that a shutdown waits for Raft.
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);

pub struct RaftDeps {
    pub files: Arc<dyn Files>,
    /// Cache of the applied state.
    pub kv: Arc<dyn KeyValue>,
    pub blocking: Blocking,
    pub peers: Arc<Peers>,
    /// Seed of all randomness, a new one at each start.
    pub seed: u64,
}

/// Outcome of a command that was written on this node.
#[derive(Debug)]
pub enum Written {
    /// Applied as entry `index`.
    Applied { answer: Answer, index: u64 },
    /// Not written, because this node does not lead. Has the leader, if known.
    NotLeader(Option<NodeId>),
    /// The command may or may not be applied.
    Unknown(String),
}

/// Raft with its log and state machine.
pub struct RaftNode {
    raft: Raft,
    log: RaftLog,
    machine: Arc<Machine>,
    fatal: watch::Sender<Option<String>>,
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("log", &self.log).finish_non_exhaustive()
    }
}

impl RaftNode {
    /// Opens `log/` and `snapshot` in `dir` and starts Raft. A node that is in no cluster yet does
    /// nothing until it is initialised or a leader calls it.
    pub async fn open(
        id: NodeId,
        dir: &Path,
        options: &ClusterOptions,
        deps: RaftDeps,
    ) -> Result<RaftNode> {
        let fatal = watch::Sender::new(None);
        deps.files.create_dir_durable(dir)?;
        let files = deps.files.clone();
        let blocking = deps.blocking.clone();
        let log_options = LogOptions { salt_seed: deps.seed, ..LogOptions::default() };
        let log = RaftLog::open(files, &dir.join("log"), log_options, blocking, fatal.clone())?;
        let file = SnapshotFile::new(deps.files, dir.join("snapshot"));
        let machine = Arc::new(Machine::open(deps.kv, file, &log, deps.blocking)?);
        let network = Network { peers: deps.peers };
        let may_elect = log.lost_through().is_none();
        let config = config(&options.timings, options.snapshot_entries, may_elect)?;
        let started = Raft::new(id.0, config, network, log.clone(), machine.clone());
        let raft = Rt::scope(deps.seed ^ id.0, started).await;
        let raft = raft.map_err(|e| ClusterError::Raft(e.to_string()))?;
        let node = RaftNode { raft, log, machine, fatal };
        node.update_election_eligibility();
        Ok(node)
    }

    /// Whether the log lost acknowledged entries that no leader has sent again yet.
    pub fn is_log_recovering(&self) -> bool {
        self.log.lost_through().is_some()
    }

    /// A node whose log is recovering must not ask for votes.
    fn update_election_eligibility(&self) {
        self.raft.runtime_config().elect(!self.is_log_recovering());
    }

    /// A node whose log is recovering votes only for candidates that have the lost entries.
    fn check_candidate(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> std::result::Result<VoteRequest<TypeConfig>, Status> {
        match self.log.lost_through() {
            Some(lost_through) if request.last_log_id < Some(lost_through) => {
                Err(Status::unavailable(
                    "the Raft log here is damaged and lost entries that the candidate does not have",
                ))
            }
            _ => Ok(request),
        }
    }

    pub fn state(&self) -> Arc<ClusterState> {
        self.machine.state()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.machine.watch()
    }

    /// Changes of the index of the last applied entry; 0 before the first.
    pub(crate) fn watch_index(&self) -> watch::Receiver<u64> {
        self.machine.watch_index()
    }

    /// Whether nothing was ever written to the log.
    pub(crate) fn is_pristine(&self) -> bool {
        self.log.is_pristine()
    }

    /// The term this node leads, as far as it knows. A partitioned leader still thinks so: check
    /// for a quorum before acting.
    pub(crate) fn leading(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then(|| metrics.vote.leader_id().term)
    }

    /// The latest term in which this node voted or which it follows, as it is on disk.
    pub(crate) fn stored_term(&self) -> u64 {
        self.log.standing().vote.0
    }

    pub(crate) fn term_and_leader(&self) -> (u64, Option<NodeId>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.vote.leader_id().term, metrics.current_leader.map(NodeId))
    }

    /// The voters of the last membership in the log, committed or not.
    pub fn voters(&self) -> Voters {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config().iter();
        Voters::new(sets.map(|set| set.iter().copied().map(NodeId).collect()).collect())
    }

    pub(crate) fn applied_voters(&self) -> BTreeSet<NodeId> {
        self.machine.membership().voter_ids().map(NodeId).collect()
    }

    /// The nodes that have all of the log, or nearly all. Only the leader knows them.
    pub(crate) fn up_to_date(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let mut nodes = BTreeSet::new();
        for (id, matching) in metrics.replication.iter().flatten() {
            if matching.is_some_and(|matching| matching.index + MISSING_MAX >= last) {
                nodes.insert(NodeId(*id));
            }
        }
        nodes
    }

    /// Voters and learners, with their addresses at the time when they were added.
    pub fn nodes(&self) -> BTreeMap<NodeId, String> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.nodes();
        nodes.map(|(id, peer)| (NodeId(*id), peer.address.clone())).collect()
    }

    pub fn standing(&self) -> LogPosition {
        let standing = self.log.standing();
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state.is_leader() && term_of(Some(&metrics.vote)) == standing.vote;
        let applied = Some(*self.machine.watch_index().borrow()).filter(|index| *index > 0);
        LogPosition { leads, applied, ..standing }
    }

    /// Summary of the log, made by a walk over all entries in memory.
    pub(crate) fn outline(&self) -> LogOutline {
        let applied = self.machine.membership();
        self.log.with_image(|image| {
            let last = image.entries.values().rev().find_map(|entry| entry.get_membership());
            let membership = last.unwrap_or_else(|| applied.membership().clone());
            LogOutline {
                entries: image.entries.values().map(|e| EntryId::from(e.log_id())).collect(),
                voters: membership.voter_ids().map(NodeId).collect(),
                is_joint: membership.get_joint_config().len() > 1,
            }
        })
    }

    /// Hash of an entry with its content; `None` if the log does not have the entry (any more).
    pub(crate) fn entry_hash(&self, index: u64) -> Option<u64> {
        self.log.entry_hash(index)
    }

    /// Makes these nodes the first voters. A repetition has no effect.
    pub(crate) async fn initialise(&self, voters: &BTreeMap<NodeId, String>) -> Result<()> {
        let peers: BTreeMap<u64, Peer> =
            voters.iter().map(|(id, a)| (id.0, Peer { address: a.clone() })).collect();
        match self.raft.initialize(peers).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(ClusterError::Raft(error.to_string())),
        }
    }

    /// Writes a command, if this node leads.
    pub async fn write(&self, change: impl Into<Change>) -> Written {
        match self.raft.client_write(change.into()).await {
            Ok(done) => Written::Applied { answer: done.data, index: done.log_id.index },
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Written::NotLeader(to.leader_id.map(NodeId))
            }
            Err(error) => Written::Unknown(error.to_string()),
        }
    }

    /// Adds a node that follows the log and does not vote.
    pub(crate) async fn add_learner(&self, id: NodeId, address: &str) -> Result<()> {
        let peer = Peer { address: address.to_owned() };
        let added = self.raft.add_learner(id.0, peer, false).await;
        added.map(|_| ()).map_err(|e| ClusterError::Unavailable(e.to_string()))
    }

    /// Makes these nodes the voters; they must follow the log already. Former voters become
    /// learners.
    pub(crate) async fn set_voters(&self, ids: &BTreeSet<NodeId>) -> Result<()> {
        self.change(ChangeMembers::ReplaceAllVoters(ids.iter().map(|id| id.0).collect())).await
    }

    /// Stops sending the log to these nodes. None of them may be a voter.
    pub(crate) async fn remove_learners(&self, ids: &BTreeSet<NodeId>) -> Result<()> {
        self.change(ChangeMembers::RemoveNodes(ids.iter().map(|id| id.0).collect())).await
    }

    async fn change(&self, change: ChangeMembers<u64, Peer>) -> Result<()> {
        let changed = self.raft.change_membership(change, true).await;
        changed.map(|_| ()).map_err(|e| ClusterError::Unavailable(e.to_string()))
    }

    pub async fn handle(
        &self,
        method: Method,
        payload: &[u8],
    ) -> std::result::Result<Bytes, Status> {
        match method {
            Method::AppendEntries => {
                let answer = self.raft.append_entries(wire::decode(payload)?).await;
                self.update_election_eligibility();
                reply(answer.map(AppendResponse::from))
            }
            Method::Vote => {
                reply(self.raft.vote(self.check_candidate(wire::decode(payload)?)?).await)
            }
            Method::PreVote => {
                reply(self.raft.pre_vote(self.check_candidate(wire::decode(payload)?)?).await)
            }
            Method::InstallSnapshot => {
                let (sent, image): (SnapshotMessage, _) = wire::decode_with(payload)?;
                let data = std::io::Cursor::new(image.to_vec());
                let snapshot = Snapshot { meta: sent.meta, snapshot: data };
                let answer = self.raft.install_full_snapshot(sent.vote, snapshot).await;
                self.update_election_eligibility();
                reply(answer)
            }
            other => Err(Status::internal(format!("{other:?} is not Raft's call"))),
        }
    }

    /// Returns the reason when the Raft log or the state machine failed. The process must then end.
    pub async fn fatal(&self) -> String {
        let mut disk = self.fatal.subscribe();
        tokio::select! {
            biased;
            failed = disk.wait_for(Option::is_some) => match failed {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(_) => std::future::pending().await,
            },
            reason = self.stopped() => reason,
        }
    }

    async fn stopped(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            match metrics.borrow_watched().running_state.clone() {
                Ok(()) | Err(Fatal::Stopped) => {}
                Err(fatal) => return fatal.to_string(),
            }
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Stops Raft and makes the cache durable.
    pub async fn shutdown(&self) {
        // Raft may be waiting for disk space that never comes.
        match tokio::time::timeout(SHUTDOWN_MAX, self.raft.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "Raft did not stop cleanly"),
            Err(_) => tracing::warn!("Raft still waited for the disk when the node stopped"),
        }
        if let Err(error) = self.machine.flush() {
            tracing::warn!(%error, "the cache of the applied state is not flushed");
        }
    }
}

fn reply<T: Serialize, E: std::fmt::Display>(
    answer: std::result::Result<T, E>,
) -> std::result::Result<Bytes, Status> {
    let answer = answer.map_err(|e| Status::unavailable(e.to_string()))?;
    wire::encode(&answer)
}
