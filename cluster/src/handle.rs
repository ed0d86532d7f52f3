//! The handle of a node's cluster part.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::NodeId;
use proto::rpc::Header;
use proto::rpc::raft_server::RaftServer;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::error::Result;
use crate::files::{FileHashes, MemberFiles};
use crate::health::{Health, Shortages};
use crate::lease::Lease;
use crate::lease::shares::Needs;
use crate::load::Load;
use crate::membership::Membership;
use crate::options::{Channel, ClusterDeps, ClusterOptions, Keeping};
use crate::raft::{LogOutline, LogPosition};
use crate::service::RaftService;
use crate::state::{ClusterState, PairKey};
use crate::status::Status;
use crate::tasks::{
    discovery, incarnation, leader, placer, probes, reconciler, registration, verification,
};
use crate::wire::RPC_BYTES_MAX;

mod arrival;
mod flags;
mod proposals;

/// A node's part in its cluster. Clones share it.
///
/// Life cycle: [`open`](Cluster::open) reads the disk; the node mounts
/// [`service`](Cluster::service);
/// [`start`](Cluster::start) finds, founds or joins a cluster in the background; the node watches
/// [`fatal`](Cluster::fatal) and ends with [`shutdown`](Cluster::shutdown).
#[derive(Clone, Debug)]
pub struct Cluster {
    membership: Arc<Membership>,
    tasks: Arc<Mutex<Vec<JoinHandle<()>>>>,
    failed: watch::Sender<Option<String>>,
    is_new: bool,
}

impl Cluster {
    /// Reads what is on the disk and starts Raft. Other nodes' calls can be served from here on.
    ///
    /// # Errors
    /// `Options`: fix the configuration. `Damaged`: the node must be replaced by an empty one.
    pub async fn open(options: ClusterOptions, deps: ClusterDeps) -> Result<Cluster> {
        Cluster::open_boxed(options, deps).await
    }

    /// An `async fn` is compiled in each crate that polls it. Behind a box, Raft is compiled once.
    fn open_boxed(
        options: ClusterOptions,
        deps: ClusterDeps,
    ) -> BoxFuture<'static, Result<Cluster>> {
        Box::pin(async move {
            let membership = Arc::new(Membership::open(options, deps).await?);
            let failed = watch::Sender::new(None);
            let is_new = membership.raft.is_pristine();
            Ok(Cluster { membership, tasks: Arc::default(), failed, is_new })
        })
    }

    /// Whether this node had never been in a cluster when it was opened.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The control plane's service, to be mounted on the node's gRPC server.
    pub fn service(&self) -> RaftServer<RaftService> {
        let server = RaftServer::new(RaftService::new(self.membership.clone()));
        let server = server.max_decoding_message_size(RPC_BYTES_MAX);
        server.max_encoding_message_size(RPC_BYTES_MAX)
    }

    /// Finds, founds or joins a cluster in the background. The gRPC server must serve already.
    pub fn start(&self) {
        let membership = self.membership.clone();
        let failed = self.failed.clone();
        let discovery = async move {
            if let Err(error) = discovery::run(membership).await {
                failed.send_replace(Some(error.to_string()));
            }
        };
        let mut tasks = self.tasks.lock();
        tasks.push(tokio::spawn(discovery));
        let membership = self.membership.clone();
        let failed = self.failed.clone();
        let incarnation = async move {
            let error = incarnation::run(membership).await;
            failed.send_replace(Some(format!("the node's identity cannot be kept: {error}")));
        };
        tasks.push(tokio::spawn(incarnation));
        tasks.push(tokio::spawn(verification::run(self.membership.clone())));
        tasks.push(tokio::spawn(registration::run(self.membership.clone())));
        tasks.push(tokio::spawn(probes::run(self.membership.clone())));
        tasks.push(tokio::spawn(leader::run(self.membership.clone())));
        tasks.push(tokio::spawn(reconciler::run(self.membership.clone())));
        tasks.push(tokio::spawn(placer::run(self.membership.clone())));
    }

    /// The HA pairs among whose servers a node of 0.7 still elects.
    pub fn elected_pairs(&self) -> Vec<PairKey> {
        self.membership.sightings.lock().keys().cloned().collect()
    }

    /// The agreed state, as far as this node has applied it.
    pub fn state(&self) -> Arc<ClusterState> {
        self.membership.raft.state()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<ClusterState>> {
        self.membership.raft.watch()
    }

    /// Whether this node may act on the agreed state.
    pub fn lease(&self) -> Lease {
        self.membership.lease.clone()
    }

    /// From now on this node takes part when limits are shared: see [`Lease::shares`]. Only the
    /// first call counts.
    pub fn share_limits(&self, needs: Arc<dyn Needs>) {
        // An error means that it takes part already.
        let _ = self.membership.needs.set(needs);
    }

    pub fn node_id(&self) -> NodeId {
        self.membership.node_id()
    }

    pub fn voters(&self) -> std::collections::BTreeSet<NodeId> {
        self.membership.raft.voters().all()
    }

    /// The sets of voters, for audits of a cluster: two while they change.
    pub fn voter_sets(&self) -> Vec<std::collections::BTreeSet<NodeId>> {
        self.membership.raft.voters().into_sets()
    }

    /// Whether the nodes upload blocks to a bucket.
    pub fn has_bucket(&self) -> bool {
        self.keeping().has_bucket
    }

    /// How long samples are kept where, by the settings of all nodes.
    pub fn keeping(&self) -> Keeping {
        self.membership.keeping()
    }

    /// As the leader, this node takes no later time than this to decide that the samples of a
    /// member have expired. The clocks may be wrong.
    pub fn limit_expiry(&self, time_ms: i64) {
        self.membership.expiry_ms_max.store(time_ms, Ordering::Relaxed);
    }

    /// Whether this node was drained, and the cluster has removed it.
    pub fn has_left(&self) -> bool {
        let drain = *self.membership.drain.lock();
        // The state may show the removal before the task that follows it has run.
        drain.is_asked && (drain.is_removed || !self.state().members.contains_key(&self.node_id()))
    }

    /// Whether fewer nodes vote than could, so that the cluster may not lose the next one yet.
    pub fn lacks_voters(&self) -> bool {
        self.membership.lacks_voters()
    }

    /// A voter that does not answer while this node does not vote. The leader replaces it soon;
    /// until then the cluster may lose no other voter.
    pub fn silent_voter(&self) -> Option<NodeId> {
        self.membership.silent_voter()
    }

    pub fn raft_standing(&self) -> LogPosition {
        self.membership.raft.standing()
    }

    /// Summary of this node's Raft log, made by a walk over all entries in memory.
    pub fn raft_outline(&self) -> LogOutline {
        self.membership.raft.outline()
    }

    /// Hash of an entry of this node's Raft log; equal entries have equal hashes. `None` if the log
    /// does not have the entry (any more).
    pub fn raft_entry_hash(&self, index: u64) -> Option<u64> {
        self.membership.raft.entry_hash(index)
    }

    /// Header of a call that any node may answer.
    pub fn header(&self) -> Header {
        self.membership.identity.header()
    }

    /// The channel to a member for samples and queries, or `None` if there is no such member.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        let state = self.state();
        self.membership.peers.data_channel(state.address_of(node)?).ok()
    }

    /// Calls a member; `send` gets the header of the call. Another node that has the member's
    /// address refuses the call, and so does an old copy of the member's disk.
    ///
    /// # Errors
    /// The error of `send`. A call is repeated once if it is refused because this node's
    /// incarnation has just advanced, or if it may have failed with an earlier attempt to connect.
    pub async fn call<A, F>(
        &self,
        node: NodeId,
        send: impl Fn(Header) -> F,
    ) -> std::result::Result<A, tonic::Status>
    where
        F: Future<Output = std::result::Result<A, tonic::Status>>,
    {
        self.membership.identity.call(node, send).await
    }

    /// Checks that a call is for this node and comes from the latest incarnation of a node of this
    /// cluster.
    ///
    /// # Errors
    /// The status to answer with.
    pub fn check_header(
        &self,
        header: Option<&Header>,
    ) -> std::result::Result<NodeId, tonic::Status> {
        self.membership.check_header(header)
    }

    /// This node's view of itself.
    pub fn status(&self) -> Status {
        Status::of(&self.membership)
    }

    /// The faults of all nodes, as far as this one knows them.
    pub fn health(&self) -> Health {
        self.membership.health()
    }

    /// The nodes to which this one's links are broken.
    pub fn unreachable(&self) -> std::collections::BTreeSet<NodeId> {
        self.membership.reports.lock().unreachable()
    }

    /// Records what this node has run out of. All nodes learn it with the next heartbeats.
    pub fn report_shortages(&self, shortages: Shortages) {
        self.membership.reports.lock().shortages = shortages;
    }

    /// Records the files that this node runs with. The leader learns them with its next heartbeat.
    pub fn report_files(&self, own: FileHashes) {
        self.membership.files.lock().own = own;
    }

    /// The files that the members run with, as the leader reported them last.
    pub fn files(&self) -> MemberFiles {
        self.membership.files.lock().reported.clone()
    }

    /// Records what this node holds. The leader learns it with its next heartbeat.
    pub fn report_load(&self, load: Load) {
        *self.membership.own_load.lock() = Some(Arc::new(load));
    }

    /// Whether this node leads.
    pub fn leads(&self) -> bool {
        self.membership.raft.leading().is_some()
    }

    /// Index of the last log entry that this node has applied.
    pub fn applied(&self) -> u64 {
        *self.membership.raft.watch_index().borrow()
    }

    /// Records that this node knows all blocks of the bucket. `applied` is the last entry that the
    /// node had applied that listed them, when it began. The leader waits for this before it
    /// removes a replica.
    pub fn record_listing(&self, applied: u64) {
        self.membership.record_listing(applied);
    }

    /// Whether the leader waits for this node to list the bucket.
    pub fn is_listing_wanted(&self) -> bool {
        let ended = self.state().last_flush_ended();
        ended.is_some_and(|ended| ended > self.membership.listed())
    }

    /// Returns the reason when the Raft log, the snapshot or the identity file failed, or when the
    /// node runs on an old copy of its disk. The process must then end.
    pub async fn fatal(&self) -> String {
        let mut failed = self.failed.subscribe();
        tokio::select! {
            biased;
            reason = self.membership.raft.fatal() => reason,
            reason = self.membership.identity.outdated() => reason,
            found = failed.wait_for(Option::is_some) => match found {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Stops the background tasks and Raft. The node stays a member that is down.
    pub async fn shutdown(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in &tasks {
            task.abort();
        }
        for task in tasks {
            // The only errors are the abort above and a panic, which was reported when it was.
            task.await.ok();
        }
        self.membership.close();
        self.membership.raft.shutdown().await;
    }
}
