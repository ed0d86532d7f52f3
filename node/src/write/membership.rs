//! What the write path reads from the cluster: ring tables, liveness, lease and cluster time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use cluster::{Answer, Cluster, ClusterState, Hashring};
use parking_lot::Mutex;
use proto::ids::tenant_seed;
use proto::{NodeId, TenantName};
use tokio::time::{Duration, timeout};

use super::outcome::Unavailable;
use super::request::AcceptedTime;
use super::router::{Routing, View};
use super::split::RingView;
use crate::tenants::quota;

/// The first write into a ring, or after a change of its route, waits at most this long.
const OPEN_DEADLINE: Duration = Duration::from_secs(5);

/// [`Routing`] over the node's cluster handle.
pub struct ClusterRouting {
    cluster: Cluster,
    accept_age_ms: i64,
    accept_ahead_ms: i64,
    rings: Mutex<BTreeMap<String, Arc<RingView>>>,
}

impl ClusterRouting {
    /// Ages are those of `--receive.accept-age` and `--receive.accept-ahead`.
    pub fn new(cluster: Cluster, accept_age_ms: i64, accept_ahead_ms: i64) -> ClusterRouting {
        let rings = Mutex::new(BTreeMap::new());
        ClusterRouting { cluster, accept_age_ms, accept_ahead_ms, rings }
    }

    /// Seed of a tenant's series ids.
    pub fn seed(&self, tenant: &TenantName) -> u64 {
        tenant_seed(tenant, self.cluster.state().cluster_seed.0)
    }

    /// Whether all nodes can store native histograms and exemplars.
    pub(super) fn stores_histograms(&self) -> bool {
        self.cluster.state().stores_histograms()
    }

    /// The time in which samples are accepted now; needs a lease.
    pub fn accepted(&self) -> Result<AcceptedTime, Unavailable> {
        let now_ms = self.cluster.lease().cluster_time_ms().ok_or(Unavailable::NoLease)?;
        Ok(AcceptedTime {
            from_ms: now_ms.saturating_sub(self.accept_age_ms),
            to_ms: now_ms.saturating_add(self.accept_ahead_ms),
        })
    }

    /// The folded shard table of a ring, made once per epoch.
    fn ring_view(&self, state: &ClusterState, ring: &Hashring) -> Arc<RingView> {
        let mut rings = self.rings.lock();
        if let Some(view) = rings.get(&ring.name)
            && view.epoch == ring.epoch
        {
            return view.clone();
        }
        let copies = ring.write_copies() as usize;
        let nodes = state.writable(ring);
        let mut view = RingView::new(&ring.name, ring.epoch, copies, &ring.shards, &nodes);
        view.domains = state.write_domains(ring);
        let view = Arc::new(view);
        rings.insert(ring.name.clone(), view.clone());
        view
    }
}

#[async_trait]
impl Routing for ClusterRouting {
    async fn view(&self, tenant: &TenantName) -> Result<View, Unavailable> {
        let lease = self.cluster.lease();
        if !lease.valid() {
            return Err(Unavailable::NoLease);
        }
        let mut state = self.cluster.state();
        if state.is_deleting(tenant.as_str()) {
            return Err(Unavailable::NotReady(format!(
                "the tenant {tenant} is being deleted; `granary tenant ls` shows what is left"
            )));
        }
        if !takes_writes(&state, tenant)? {
            state = open(&self.cluster, tenant).await?;
        }
        let name = state.ring_name_of(tenant).to_owned();
        let ring = self.ring_view(&state, ring_with_table(&state, &name)?);
        let live = lease.live();
        check_live(&ring, &live)?;
        let seed = tenant_seed(tenant, state.cluster_seed.0);
        let width = ring_with_table(&state, &name)?.width_of(tenant);
        Ok(View { ring, live, seed, width })
    }

    fn is_current(&self, ring: &RingView) -> bool {
        let state = self.cluster.state();
        state.hashrings.get(&ring.name).is_some_and(|now| now.epoch == ring.epoch)
    }

    fn may_acknowledge(&self) -> bool {
        self.cluster.lease().valid()
    }

    fn is_used_up(&self, tenant: &TenantName) -> bool {
        quota::is_used_up(&self.cluster.lease(), tenant)
    }
}

fn check_live(ring: &RingView, live: &BTreeSet<NodeId>) -> Result<(), Unavailable> {
    let (name, needed) = (&ring.name, ring.ack_copies);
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

fn ring_with_table<'a>(state: &'a ClusterState, name: &str) -> Result<&'a Hashring, Unavailable> {
    let ring = state.hashrings.get(name).filter(|ring| ring.has_table());
    ring.ok_or_else(|| Unavailable::NotReady(format!("hashring {name:?} has no table yet")))
}

fn takes_writes(state: &ClusterState, tenant: &TenantName) -> Result<bool, Unavailable> {
    let ring = ring_with_table(state, state.ring_name_of(tenant))?;
    Ok(ring.is_open() && !state.is_moving(tenant.as_str()))
}

/// Opens a tenant's ring for its first write, and waits until all nodes know the tenant's route.
async fn open(cluster: &Cluster, tenant: &TenantName) -> Result<Arc<ClusterState>, Unavailable> {
    let ring = cluster.state().ring_name_of(tenant).to_owned();
    let opening = async {
        let answer = cluster.open_ring(&ring).await;
        if matches!(answer, Ok(Answer::Done)) {
            // An error means that the node is shutting down.
            let _ = cluster.watch().wait_for(|state| !state.is_moving(tenant.as_str())).await;
        }
        answer
    };
    let reason = match timeout(OPEN_DEADLINE, opening).await {
        Ok(Ok(Answer::Done)) => {
            let state = cluster.state();
            if takes_writes(&state, tenant)? {
                return Ok(state);
            }
            "the tenant's route has just changed".to_owned()
        }
        Ok(Ok(Answer::Refused(text))) => text,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the cluster did not agree in time to use it".to_owned(),
    };
    Err(Unavailable::NotReady(format!("hashring {ring:?}: {reason}")))
}
