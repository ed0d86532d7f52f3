//! This node's part in the cluster, shared by the service and the background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use journal::Blocking;
use parking_lot::Mutex;
use proto::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::error::{ClusterError, Result};
use crate::files::Files;
use crate::health::{Health, Reports};
use crate::identity::Identity;
use crate::lease::Lease;
use crate::lease::heartbeats::Progress;
use crate::lease::shares::{Claims, Needs};
use crate::load::{Load, Loads};
use crate::options::{ClusterDeps, ClusterOptions, Keeping, WallClock};
use crate::pairs::{self, PairReport, Sightings};
use crate::peers::Peers;
use crate::raft::{RaftDeps, RaftNode};
use crate::recover;
use crate::state::{self, ClusterState, MemberState, Registration, Role};
use crate::steps;
use crate::stray::{SeedCheck, Size};
use crate::voters;
use crate::wire::{Contact, Discovered, Heartbeat, HeartbeatReply, Reached};

/// Fewest voters of which one may be lost.
const VOTERS_MIN: usize = 3;

/// Bits of a round number below the leader's incarnation. The incarnation advances long before a
/// leader has sent so many heartbeats.
const ROUNDS_BITS: u32 = 24;

/// Identity, connections, Raft and lease of this node.
pub struct Membership {
    pub options: ClusterOptions,
    /// Id, incarnation and cluster, on disk.
    pub identity: Arc<Identity>,
    /// Connections to other nodes.
    pub peers: Arc<Peers>,
    /// The Raft log and the agreed state.
    pub raft: RaftNode,
    /// Whether the node may act on the agreed state.
    pub lease: Lease,
    clock: Arc<dyn WallClock>,
    blocking: Blocking,
    opened_at: Instant,
    random: Mutex<StdRng>,
    notes: Mutex<Notes>,
    listed: AtomicU64,
    /// See [`crate::Cluster::limit_expiry`].
    pub expiry_ms_max: AtomicI64,
    /// Where this node stands in a drain.
    pub drain: Mutex<Drain>,
    progress: Mutex<Arc<Progress>>,
    /// What the node needs of the limits of the cluster. Not set if it uses none.
    pub needs: OnceLock<Arc<dyn Needs>>,
    /// The files that the nodes run with.
    pub files: Mutex<Files>,
    /// What is wrong with the nodes.
    pub(crate) reports: Mutex<Reports>,
    /// What this node holds.
    pub own_load: Mutex<Option<Arc<Load>>>,
    /// What all nodes hold, while this one leads.
    pub heard_loads: Mutex<Loads>,
    /// The HA pairs among whose servers nodes of 0.7 elect.
    pub(crate) sightings: Mutex<Sightings>,
    /// Callers that this node asks at the moment, because a call of theirs brought news.
    pub asked: Mutex<BTreeSet<NodeId>>,
    pub(crate) seed_check: Mutex<SeedCheck>,
}

impl std::fmt::Debug for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Membership").field("node", &self.node_id()).finish_non_exhaustive()
    }
}

/// Where a node stands in a drain.
#[derive(Clone, Copy, Debug, Default)]
pub struct Drain {
    /// Whether this process has seen its drain begin. Then it does not join again.
    pub is_asked: bool,
    /// Whether the cluster has removed the node since.
    pub is_removed: bool,
}

/// State of the background tasks.
#[derive(Debug, Default)]
struct Notes {
    /// What the node waits for, or why the cluster refused it.
    message: String,
    /// Why a seed refused the node in the last round of discovery.
    refusal: String,
    /// Whether the node was shut down and answers no calls any more.
    is_closed: bool,
    /// The last round of heartbeats that this node began.
    last_round: u64,
    /// Nodes without a cluster that answered the last round of discovery.
    sees: BTreeSet<NodeId>,
    /// When another node last sent a heartbeat as the leader.
    led_at: Option<Instant>,
}

impl Membership {
    /// Reads what is on the disk and starts Raft.
    pub async fn open(options: ClusterOptions, deps: ClusterDeps) -> Result<Membership> {
        options.check()?;
        let mut random = StdRng::seed_from_u64(deps.seed);
        let identity = Identity::open(deps.files.clone(), &options.data_dir, || random.random())?;
        let identity = Arc::new(identity);
        recover::finish(&deps.files, &options.data_dir, &identity)?;
        let peers = Arc::new(Peers::new(identity.clone(), deps.dial));
        let raft_deps = RaftDeps {
            files: deps.files,
            kv: deps.kv,
            blocking: deps.blocking.clone(),
            peers: peers.clone(),
            seed: random.random(),
        };
        let dir = options.data_dir.join(recover::RAFT);
        let raft = RaftNode::open(identity.node_id(), &dir, &options, raft_deps).await?;
        check_agreement(&identity, &raft)?;
        peers.learn_members(&raft.state());
        let lease = Lease::new(options.timings.lease, deps.clock.clone(), raft.watch());
        Ok(Membership {
            seed_check: Mutex::new(SeedCheck::new(&options.seeds, options.bootstrap_expect)),
            options,
            identity,
            peers,
            raft,
            lease,
            clock: deps.clock,
            blocking: deps.blocking,
            opened_at: Instant::now(),
            random: Mutex::new(random),
            notes: Mutex::default(),
            listed: AtomicU64::new(0),
            expiry_ms_max: AtomicI64::new(i64::MAX),
            drain: Mutex::default(),
            progress: Mutex::default(),
            needs: OnceLock::new(),
            files: Mutex::default(),
            reports: Mutex::default(),
            own_load: Mutex::default(),
            heard_loads: Mutex::default(),
            sightings: Mutex::default(),
            asked: Mutex::default(),
        })
    }

    pub fn node_id(&self) -> NodeId {
        self.identity.node_id()
    }

    /// At least as high as all rounds that this node began, in this incarnation and before.
    pub fn last_round(&self) -> u64 {
        let of_incarnation = self.identity.header().incarnation << ROUNDS_BITS;
        of_incarnation.max(self.notes.lock().last_round)
    }

    /// Records a round that this node begins as the leader.
    pub(crate) fn record_round(&self, round: u64) {
        self.notes.lock().last_round = round;
    }

    pub(crate) async fn advance_incarnation(&self) -> Result<()> {
        self.write_identity(Identity::advance).await
    }

    /// Persists the known incarnations of other nodes.
    pub(crate) async fn keep_incarnations(&self) -> Result<()> {
        self.write_identity(Identity::keep_incarnations).await
    }

    async fn write_identity(&self, write: fn(&Identity) -> Result<()>) -> Result<()> {
        let identity = self.identity.clone();
        // Without a result the node is shutting down.
        self.blocking.run(move || write(&identity)).await.unwrap_or(Ok(()))
    }

    /// Id and address of this node.
    pub(crate) fn contact(&self) -> Contact {
        let id = self.node_id();
        let incarnation = self.identity.incarnation();
        Contact { id, address: self.options.address.clone(), incarnation }
    }

    /// The registration of this node as it should be.
    pub(crate) fn registration(&self) -> Registration {
        let options = &self.options;
        Registration {
            id: self.node_id(),
            name: options.name.clone(),
            address: options.address.clone(),
            http_address: options.http_address.clone(),
            zone: options.zone.clone(),
            roles: options.roles.clone(),
            hashring: options.spec(),
            incarnation: self.identity.incarnation(),
        }
    }

    /// Whether the agreed state has this node's registration as it should be.
    pub(crate) fn is_registered(&self, state: &ClusterState) -> bool {
        let wanted = self.registration();
        state.cluster_id.is_some()
            && state.members.get(&wanted.id).is_some_and(|m| {
                m.incarnation == wanted.incarnation
                    && m.address == wanted.address
                    && m.http_address == wanted.http_address
                    && m.name == wanted.name
                    && m.zone == wanted.zone
                    && m.roles == wanted.roles
            })
    }

    /// A voter that does not answer while this node does not vote.
    pub fn silent_voter(&self) -> Option<NodeId> {
        let voters = self.raft.applied_voters();
        let live = self.lease.live();
        let silent = voters.iter().copied().find(|voter| !live.contains(voter));
        silent.filter(|_| !voters.contains(&self.node_id()))
    }

    /// Whether one node votes although three could: after another one has left, the next ones that
    /// join still have to get votes.
    pub fn lacks_voters(&self) -> bool {
        let live = self.lease.live();
        let state = self.raft.state();
        let able = state.members.iter().filter(|(id, member)| {
            matches!(member.state, MemberState::Joining | MemberState::Active) && live.contains(id)
        });
        let receivers = able.clone().filter(|(_, member)| member.roles.contains(&Role::Receive));
        let receivers = receivers.count();
        let has_absent =
            state.members.keys().any(|id| !live.contains(id) && state.has_lasting_disk(*id));
        // Nodes that take no writes never outvote a single one that does.
        let could_vote =
            able.count() >= VOTERS_MIN && receivers != 1 || receivers > 1 && has_absent;
        could_vote && self.raft.applied_voters().len() < VOTERS_MIN
    }

    /// A number from the node's one source of randomness.
    pub fn draw<T>(&self) -> T
    where
        rand::distr::StandardUniform: rand::distr::Distribution<T>,
    {
        self.random.lock().random()
    }

    pub(crate) fn wall_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    /// Whether the node has been without a lease for so long that the others may have removed it.
    pub(crate) fn is_forgotten(&self) -> bool {
        let since = self.lease.until().or(self.notes.lock().led_at).unwrap_or(self.opened_at);
        since.elapsed() >= self.options.timings.voter_silent_max && !self.votes_alone()
    }

    pub(crate) fn votes_alone(&self) -> bool {
        self.raft.voters().are(&[self.node_id()].into())
    }

    /// Sets what the node waits for, and logs it if it is new.
    pub fn note(&self, message: &str) {
        let mut notes = self.notes.lock();
        if notes.message != message {
            if !message.is_empty() {
                tracing::info!(node = %self.node_id(), "{message}");
            }
            notes.message = message.to_owned();
        }
    }

    /// Sets why a seed refused the node; empty if none did.
    pub fn note_refusal(&self, refusal: String) {
        let mut notes = self.notes.lock();
        if notes.refusal != refusal {
            if !refusal.is_empty() {
                tracing::warn!(node = %self.node_id(), "{refusal}");
            }
            notes.refusal = refusal;
        }
    }

    /// What the node waits for, or why it was refused; empty if all is well.
    pub fn message(&self) -> String {
        let notes = self.notes.lock();
        let texts = [notes.message.as_str(), &notes.refusal];
        Vec::from_iter(texts.into_iter().filter(|text| !text.is_empty())).join("; ")
    }

    /// Refuses all calls from now on.
    pub fn close(&self) {
        self.notes.lock().is_closed = true;
    }

    /// Whether the node was shut down.
    pub fn is_closed(&self) -> bool {
        self.notes.lock().is_closed
    }

    /// Sets the nodes without a cluster that answered the last round of discovery.
    pub(crate) fn set_sees(&self, sees: BTreeSet<NodeId>) {
        self.notes.lock().sees = sees;
    }

    pub(crate) fn may_be_stray(&self) -> bool {
        !self.seed_check.lock().may_take_lease(Size::of(&self.raft.state()))
    }

    /// Answers a heartbeat. A node whose applied state is old, or that may be a stray or run on an
    /// old copy of its disk, takes no lease. A heartbeat of a node that Raft does not know as the
    /// leader changes nothing: Raft may hear of a new leader a moment later, or never.
    pub(crate) fn take_heartbeat(&self, from: NodeId, heartbeat: &Heartbeat) -> HeartbeatReply {
        let wall_ms = self.wall_ms();
        let applied = *self.raft.watch_index().borrow();
        let reached = Reached { version: state::VERSION, applied, listed: self.listed() };
        let files = self.files.lock().own.clone();
        let load = self.own_load.lock().clone();
        let stored_term = self.raft.stored_term();
        if self.raft.term_and_leader() != (heartbeat.term, Some(from)) {
            let term = heartbeat.term.max(stored_term);
            return HeartbeatReply {
                term,
                wall_ms,
                known: self.lease.known(),
                reached,
                files,
                claims: None,
                is_unaware: true,
                load,
                faults: self.reports.lock().own(&self.lease),
                pairs: PairReport::default(),
            };
        }
        if from != self.node_id() {
            self.notes.lock().led_at = Some(Instant::now());
        }
        self.files.lock().reported.clone_from(&heartbeat.files);
        let pairs = self.add_sightings(&heartbeat.pairs);
        let mut heartbeat = heartbeat.clone();
        if self.may_be_stray() || applied < heartbeat.applied || self.identity.question().is_some()
        {
            heartbeat.grant = None;
        }
        // A restarted node knows the latest term only from its Raft log.
        self.lease.ignore_terms_before(stored_term);
        let reply = self.lease.take(&heartbeat, Instant::now(), wall_ms);
        self.reports.lock().reported = heartbeat.faults;
        let faults = self.reports.lock().own(&self.lease);
        HeartbeatReply { reached, files, claims: self.claims(), load, faults, pairs, ..reply }
    }

    pub(crate) fn add_sightings(&self, news: &Sightings) -> PairReport {
        let now_ms = self.lease.cluster_time_ms().unwrap_or_else(|| self.wall_ms());
        let state = self.raft.state();
        let mut known = self.sightings.lock();
        pairs::update(&mut known, news, &state, now_ms);
        PairReport::of(&known)
    }

    /// The faults of all nodes, as far as this one knows them.
    pub fn health(&self) -> Health {
        let (_, leader) = self.raft.term_and_leader();
        self.reports.lock().health(self.node_id(), leader, self.raft.state(), &self.lease)
    }

    /// The node's shares of limits, and what it needs now.
    fn claims(&self) -> Option<Claims> {
        let needs = self.needs.get()?;
        let held = self.lease.held();
        Some(Claims { needs: needs.needs(&held), held })
    }

    /// The address of a node, or the one under which it was added to the Raft group.
    pub fn address_of(&self, id: NodeId) -> Option<String> {
        let known = self.peers.contact(id).map(|contact| contact.address);
        known.or_else(|| self.raft.nodes().remove(&id))
    }

    /// Records that the node has listed the bucket. `applied` is the last entry that it had applied
    /// when it began.
    pub fn record_listing(&self, applied: u64) {
        self.listed.fetch_max(applied, Ordering::Relaxed);
    }

    /// The last entry that the node had applied when it last listed the bucket.
    pub fn listed(&self) -> u64 {
        self.listed.load(Ordering::Relaxed)
    }

    /// Members that are about to be removed: see [`steps::withheld`].
    pub fn withheld(&self, state: &ClusterState, progress: &Progress) -> BTreeSet<NodeId> {
        let Some(now_ms) = self.lease.cluster_time_ms() else { return BTreeSet::new() };
        steps::withheld(state, progress, self.expiring(state, now_ms), now_ms)
    }

    /// How long samples are kept where, by the settings of all nodes.
    pub fn keeping(&self) -> Keeping {
        self.raft.state().keeping(self.options.keeping)
    }

    /// The same for decisions that samples have expired. Time that this node does not trust yet
    /// lengthens the retention.
    pub fn expiring(&self, state: &ClusterState, now_ms: i64) -> Keeping {
        let keeping = state.keeping(self.options.keeping);
        let untrusted_ms = now_ms.saturating_sub(self.expiry_ms_max.load(Ordering::Relaxed)).max(0);
        Keeping { retention_ms: keeping.retention_ms.saturating_add(untrusted_ms), ..keeping }
    }

    /// What the leader knows of all nodes; of use only while this node leads.
    pub fn progress(&self) -> Arc<Progress> {
        self.progress.lock().clone()
    }

    /// Records what this node knows as the leader.
    pub(crate) fn record_progress(&self, progress: Progress) {
        *self.progress.lock() = Arc::new(progress);
    }

    /// This node's answer to a node that looks for a cluster.
    pub(crate) fn discovered(&self, caller: NodeId, promised: bool) -> Discovered {
        let cluster = self.identity.cluster_id();
        let candidacy = self.identity.founding().map(|f| f.cluster);
        let mut members = if cluster.is_some() { self.peers.contacts() } else { Vec::new() };
        members.retain(|c| c.id != self.node_id());
        Discovered {
            me: self.contact(),
            cluster,
            members,
            sees: self.notes.lock().sees.clone(),
            candidacy: candidacy.filter(|_| cluster.is_none()),
            promised,
            is_member: self
                .lease
                .is_granted()
                .then(|| self.raft.state().members.contains_key(&caller)),
            version: state::VERSION,
            applied: *self.raft.watch_index().borrow(),
            incarnations: match cluster {
                Some(_) => self.identity.incarnations(),
                None => BTreeMap::new(),
            },
        }
    }

    /// Initialises Raft, if this node founded its cluster and has not done so yet.
    pub(crate) async fn finish_initialising(&self) -> Result<()> {
        let Some(founding) = self.identity.founding() else { return Ok(()) };
        if founding.initialised || self.identity.cluster_id() != Some(founding.cluster) {
            return Ok(());
        }
        let number = voters::largest_odd(founding.founders.len());
        let voters = founding.founders.into_iter().take(number).collect();
        self.raft.initialise(&voters).await?;
        self.identity.mark_initialised()
    }
}

/// Checks that identity and Raft log belong together. Without its log, a founder could vote twice.
fn check_agreement(identity: &Identity, raft: &RaftNode) -> Result<()> {
    if identity.founding().is_some_and(|f| f.initialised) && raft.is_pristine() {
        return Err(ClusterError::Damaged(
            "the node founded a cluster, but its Raft log is gone: replace it by an empty node"
                .to_owned(),
        ));
    }
    match (identity.cluster_id(), raft.state().cluster_id) {
        (Some(ours), Some(agreed)) if ours != agreed => Err(ClusterError::Damaged(format!(
            "the node belongs to cluster {ours}, its Raft log to {agreed}"
        ))),
        _ => Ok(()),
    }
}
