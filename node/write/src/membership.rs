//! What the write path reads from the cluster: ring tables, liveness, lease and cluster time.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use cluster::lease::shares::Shares;
use cluster::state::{Effect, Placement};
use cluster::{Answer, Cluster, ClusterState, Hashring, MemberState};
use proto::ids::tenant_seed;
use proto::tombstones::Tombstones;
use proto::{NodeId, TenantName};
use tenants::quota;
use tokio::time::{Duration, Instant, sleep, timeout, timeout_at};

use super::outcome::{SUSPENDED, Unavailable};
use super::request::AcceptedTime;
use super::router::{Routing, View};
use super::split::RingView;
use super::tables::Tables;

const SHARES_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Longest wait for a tenant's new nodes, and for its ring if the caller has no deadline.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub struct ClusterRouting {
    cluster: Cluster,
    accept_age_ms: i64,
    accept_ahead_ms: i64,
    tables: Tables,
}

impl ClusterRouting {
    /// Ages are those of `--receive.accept-age` and `--receive.accept-ahead`.
    pub fn new(cluster: Cluster, accept_age_ms: i64, accept_ahead_ms: i64) -> ClusterRouting {
        ClusterRouting { cluster, accept_age_ms, accept_ahead_ms, tables: Tables::default() }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn seed(&self, tenant: &TenantName) -> u64 {
        tenant_seed(tenant, self.cluster.state().cluster_seed.0)
    }

    pub(super) fn final_tombstones(&self, tenant: &TenantName) -> Option<Arc<Tombstones>> {
        self.cluster.state().tombstones(tenant.as_str(), Effect::Erased)
    }

    /// Whether series may have different owners.
    pub(super) fn needs_keys(&self) -> bool {
        self.cluster.state().members.len() > 1
    }

    /// The time in which samples are accepted now; needs a lease.
    pub fn accepted(&self) -> Result<AcceptedTime, Unavailable> {
        let lease = self.cluster.lease();
        // Cluster time stands still without a lease.
        let now_ms = lease.cluster_time_ms().filter(|_| lease.valid());
        let now_ms = now_ms.ok_or_else(|| self.explained(Unavailable::NoLease))?;
        Ok(AcceptedTime {
            from_ms: now_ms.saturating_sub(self.accept_age_ms),
            to_ms: now_ms.saturating_add(self.accept_ahead_ms),
        })
    }

    /// Names the cause of a missing lease if that is not the leader.
    pub(super) fn explained(&self, error: Unavailable) -> Unavailable {
        match error {
            Unavailable::NoLease if self.cluster.lease().is_suspended() => {
                Unavailable::NotReady(SUSPENDED.to_owned())
            }
            Unavailable::NoLease => self.cluster.why_stray().map_or(error, Unavailable::NotReady),
            other => other,
        }
    }

    /// Why a sample that seems too old or too new may have the right time after all.
    pub(super) fn why_time_is_uncertain(&self) -> Option<String> {
        let own = "this node's clock is more than 30 s off cluster time";
        let of_all = self.cluster.health().why_time_is_uncertain();
        of_all.or_else(|| self.cluster.lease().is_clock_skewed().then(|| own.to_owned()))
    }

    /// Waits until the leader has replaced those of a tenant's nodes that are leaving. That takes a
    /// few heartbeats, so draining several nodes at once refuses no write.
    async fn await_enough_nodes(&self, tenant: &TenantName) -> Arc<ClusterState> {
        let mut states = self.cluster.watch();
        let replaced = states.wait_for(|state| !self.lacks_nodes(state, tenant));
        // If the time runs out, the caller's check names the cause.
        let _ = timeout(WAIT_MAX, replaced).await;
        self.cluster.state()
    }

    fn awaits_copies(&self, state: &ClusterState, tenant: &TenantName) -> bool {
        state.ring_of(tenant).is_some_and(|ring| self.cluster.awaits_copies(state, ring))
    }

    /// Waits until a hashring that has grown keeps the copies that its nodes ask for.
    async fn await_copies(
        &self,
        tenant: &TenantName,
        deadline: Instant,
    ) -> Result<Arc<ClusterState>, Unavailable> {
        let mut states = self.cluster.watch();
        let raised = states.wait_for(|state| !self.awaits_copies(state, tenant));
        match timeout_at(deadline, raised).await {
            Ok(Ok(state)) => Ok(state.clone()),
            Ok(Err(_)) | Err(_) => Err(Unavailable::NotReady(format!(
                "hashring {:?} has grown, and keeps the copies of --receive.replication-factor as \
                 soon as its new nodes have joined",
                self.cluster.state().ring_name_of(tenant)
            ))),
        }
    }

    fn lacks_nodes(&self, state: &ClusterState, tenant: &TenantName) -> bool {
        let Some(ring) = state.ring_of(tenant) else { return false };
        if state.placement(&ring.name, tenant.as_str()).is_none() {
            return false;
        }
        let table = self.tables.of(state, ring, tenant);
        table.domains.count(table.nodes.iter().copied()) < table.ack_copies
    }
}

#[async_trait]
impl Routing for ClusterRouting {
    async fn view(&self, tenant: &TenantName) -> Result<View, Unavailable> {
        self.view_by(tenant, Instant::now() + WAIT_MAX).await
    }

    async fn view_by(&self, tenant: &TenantName, deadline: Instant) -> Result<View, Unavailable> {
        let lease = self.cluster.lease();
        if !lease.valid() {
            return Err(Unavailable::NoLease);
        }
        let mut state = self.cluster.state();
        if self.awaits_copies(&state, tenant) {
            state = self.await_copies(tenant, deadline).await?;
        }
        if state.is_deleting(tenant.as_str()) {
            return Err(Unavailable::TenantDeleted(tenant.clone()));
        }
        if self.lacks_nodes(&state, tenant) {
            state = self.await_enough_nodes(tenant).await;
        }
        if !takes_writes(&state, tenant)? {
            state = open(&self.cluster, tenant, deadline).await?;
        }
        let hashring = ring_with_table(&state, state.ring_name_of(tenant))?;
        let ring = self.tables.of(&state, hashring, tenant);
        let live = lease.live();
        if let Err(unavailable) = check_live(&ring, &live) {
            // If the whole hashring has too few nodes, that is the cause.
            check_live(&self.tables.of_ring(&state, hashring), &live)?;
            return Err(why_unplaced(&state, &ring, tenant, &live).unwrap_or(unavailable));
        }
        // A write has few fallbacks, which it must not spend on broken links.
        let unreachable = self.cluster.unreachable();
        let reached = (!unreachable.is_empty()).then(|| Arc::new(&*live - &unreachable));
        let live = reached.filter(|reached| check_live(&ring, reached).is_ok()).unwrap_or(live);
        let seed = tenant_seed(tenant, state.cluster_seed.0);
        let width = ring.width(hashring, tenant);
        Ok(View { ring, live, seed, width })
    }

    fn is_current(&self, tenant: &TenantName, ring: &RingView) -> bool {
        let state = self.cluster.state();
        let placement = state.placement(&ring.name, tenant.as_str());
        state.hashrings.get(&ring.name).is_some_and(|now| now.epoch == ring.epoch)
            && placement.map(Placement::version) == ring.placement
    }

    async fn await_substitutes(&self, tenant: &TenantName) -> bool {
        gets_spare(&self.cluster.state(), tenant)
            && self.cluster.watch().wait_for(|state| !gets_spare(state, tenant)).await.is_ok()
    }

    fn may_acknowledge(&self) -> bool {
        self.cluster.lease().valid()
    }

    fn is_used_up(&self, tenant: &TenantName) -> bool {
        let lease = self.cluster.lease();
        // While series move, their copies may count twice, and shares have yet to follow them.
        !quota::is_moving(&self.cluster.state(), &lease, tenant)
            && quota::is_used_up(&lease, tenant)
    }

    async fn await_shares(&self) {
        let lease = self.cluster.lease();
        // Each lease brings its own allocation, even if this node's shares are the same.
        let before = lease.shares();
        while is_same(lease.shares().as_ref(), before.as_ref()) {
            sleep(SHARES_CHECK_INTERVAL).await;
        }
        // The owners get theirs with the same round of heartbeats.
        sleep(SHARES_CHECK_INTERVAL).await;
    }
}

fn is_same(a: Option<&Arc<Shares>>, b: Option<&Arc<Shares>>) -> bool {
    a.map(Arc::as_ptr) == b.map(Arc::as_ptr)
}

/// Whether the tenant is about to get another node for its copies. After the last node of a zone
/// is drained, a substitute in a zone that has a copy already counts only once writers count nodes.
fn gets_spare(state: &ClusterState, tenant: &TenantName) -> bool {
    has_leaving_node(state, tenant)
        || state.ring_of(tenant).is_some_and(|ring| state.is_leaving_zones(ring))
}

fn has_leaving_node(state: &ClusterState, tenant: &TenantName) -> bool {
    let placement = state.placement(state.ring_name_of(tenant), tenant.as_str());
    let nodes = placement.into_iter().flat_map(Placement::nodes);
    nodes.filter_map(|id| state.members.get(id)).any(|member| member.state == MemberState::Leaving)
}

fn check_live(ring: &RingView, live: &BTreeSet<NodeId>) -> Result<(), Unavailable> {
    let name = &ring.name;
    let needed = ring.ack_copies;
    let live = ring.nodes.intersection(live).copied();
    let zones = ring.domains.count(live.clone());
    if zones >= needed {
        return Ok(());
    }
    let nodes = live.count();
    if nodes < needed {
        return Err(Unavailable::TooFewNodes { ring: name.clone(), live: nodes, needed });
    }
    Err(Unavailable::NotReady(format!(
        "hashring {name:?} needs copies in {needed} zones, and has live nodes in {zones}"
    )))
}

/// The error for a placed tenant with too few live nodes.
fn why_unplaced(
    state: &ClusterState,
    ring: &RingView,
    tenant: &TenantName,
    live: &BTreeSet<NodeId>,
) -> Option<Unavailable> {
    let nodes = state.placement(&ring.name, tenant.as_str())?.nodes().iter().filter_map(|id| {
        let member = state.members.get(id)?;
        let condition = if live.contains(id) { member.state.as_str() } else { "down" };
        Some(format!("{} is {condition}", member.name))
    });
    Some(Unavailable::NotReady(format!(
        "tenant {tenant} has too few nodes for {} copies ({}); it gets other nodes within 30 s \
         if at least half of hashring {:?} accepts writes",
        ring.ack_copies,
        nodes.collect::<Vec<_>>().join(", "),
        ring.name
    )))
}

fn ring_with_table<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Hashring, Unavailable> {
    let ring = state.hashrings.get(name).filter(|ring| ring.has_table());
    ring.ok_or_else(|| Unavailable::NotReady(format!("hashring {name:?} has no table yet")))
}

fn takes_writes(state: &ClusterState, tenant: &TenantName) -> Result<bool, Unavailable> {
    let ring = ring_with_table(state, state.ring_name_of(tenant))?;
    Ok(ring.is_open() && !state.is_moving(tenant.as_str()))
}

/// Opens a tenant's ring for its first write, and waits until all nodes know the tenant's route.
/// That includes a node that has just stopped, until it is back or its lease has ended.
async fn open(
    cluster: &Cluster,
    tenant: &TenantName,
    deadline: Instant,
) -> Result<Arc<ClusterState>, Unavailable> {
    let ring = cluster.state().ring_name_of(tenant).to_owned();
    let opening = async {
        let answer = cluster.open_ring(&ring).await;
        if matches!(answer, Ok(Answer::Done)) {
            // An error means that the node is shutting down.
            let _ = cluster.watch().wait_for(|state| !state.is_moving(tenant.as_str())).await;
        }
        answer
    };
    let reason = match timeout_at(deadline, opening).await {
        Ok(Ok(Answer::Done)) => {
            let state = cluster.state();
            if takes_writes(&state, tenant)? {
                return Ok(state);
            }
            "the tenant's route has just changed".to_owned()
        }
        Ok(Ok(Answer::Refused(text))) => text,
        Ok(Err(error)) => error.to_string(),
        Err(_) => why_not_open(&cluster.state(), &cluster.lease().live()),
    };
    Err(Unavailable::NotReady(format!("hashring {ring:?}: {reason}")))
}

fn why_not_open(state: &ClusterState, live: &BTreeSet<NodeId>) -> String {
    let down = state.members.iter().filter(|(id, _)| !live.contains(id));
    let names = Vec::from_iter(down.map(|(_, member)| member.name.as_str()));
    let cause = match names.is_empty() {
        true => String::new(),
        false => format!(
            ", and waits for nodes that are down to lose their leases: {}",
            names.join(", ")
        ),
    };
    format!("the cluster did not agree in time to use it (--receive.request-timeout){cause}")
}
