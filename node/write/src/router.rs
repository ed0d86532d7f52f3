//! Drives one write request: sends it to the owners, asks fallbacks, and gives the one outcome.
//!
//! Three retries are nested here, the innermost first:
//! 1. **A replica lacks labels** (`node_request::introduce`). Samples go without labels, as
//!    replicas know nearly all series. Those that one does not know go again, with labels.
//! 2. **The tenant's nodes changed** ([`Router::route`]). Copies on replicas that take no writes
//!    any more do not count, so the whole request is routed anew. A request that finds too few
//!    nodes waits for this change if one of them is about to be replaced. One whose new series
//!    need larger shares of the tenant's limit is repeated with each lease.
//! 3. **The sender encodes labels in its own way** ([`Router::write`]). The hash of its bytes is no
//!    series id, and the real id may belong to other owners. That shows only when replicas do not
//!    know the series, so these are written last, as a request of their own.
//!
//! Within an attempt, series that a node has no room for go to other nodes: the next `Stage`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use journal::planted;
use proto::{KeyedMap, NodeId, SeriesId, TenantName};
use tenants::fair_budget::Held;
use tokio::time::{Instant, timeout_at};

use super::alias::Aliases;
use super::bodies::Bodies;
use super::newest::Owners;
use super::outcome::{Unavailable, WriteOutcome};
use super::recent_deltas::RecentDeltas;
use super::replica::Replicas;
use super::request::{Request, Sent};
use super::resources::RecentResources;
use super::slow::SlowNodes;
use super::split::RingView;

mod node_request;
mod progress;
mod stage;

use progress::Progress;

/// How often a request is routed anew because its hashring changed.
const REROUTES_MAX: usize = 8;

/// State of the cluster that a request is routed by.
#[derive(Clone, Debug)]
pub struct View {
    pub ring: Arc<RingView>,
    /// Nodes believed to be alive.
    pub live: Arc<BTreeSet<NodeId>>,
    /// Seed of the tenant's series ids.
    pub seed: u64,
    /// Shards that the tenant uses; 0 for all.
    pub width: u32,
}

/// What the router asks the cluster.
#[async_trait]
pub trait Routing: Send + Sync {
    /// The tenant's ring now. An error when this node may not acknowledge.
    async fn view(&self, tenant: &TenantName) -> Result<View, Unavailable>;
    /// Like [`Routing::view`], but it may wait until `deadline` for the ring to accept the tenant.
    async fn view_by(&self, tenant: &TenantName, deadline: Instant) -> Result<View, Unavailable>;
    /// Whether the ring still has this epoch, and the tenant these nodes. If not, some copies may
    /// be on replicas that are about to be removed.
    fn is_current(&self, tenant: &TenantName, ring: &RingView) -> bool;
    /// Waits until those of the tenant's nodes that are leaving have substitutes whose copies
    /// count. Returns `false` at once if none are on their way.
    async fn await_substitutes(&self, tenant: &TenantName) -> bool;
    /// Whether this node still holds its lease: asked once more right before an ack.
    fn may_acknowledge(&self) -> bool;
    /// Whether the cluster uses the tenant's whole limit on series. Else a node that refuses new
    /// ones gets a larger share.
    fn is_used_up(&self, tenant: &TenantName) -> bool;
    /// Waits until the nodes have their next shares of the limits.
    async fn await_shares(&self);
}

#[derive(Clone, Copy, Debug)]
pub struct RouterOptions {
    /// After this time without an answer a fallback is asked (`--receive.fallback-after`).
    pub fallback_after: Duration,
    /// A request's time (`--receive.request-timeout`).
    pub request_timeout: Duration,
    /// Memory for series (`--head.bytes-max`), for messages.
    pub head_bytes_max: u64,
}

/// Routes write requests. Cheap to share.
pub struct Router {
    routing: Arc<dyn Routing>,
    replicas: Arc<dyn Replicas>,
    aliases: Arc<Aliases>,
    slow: SlowNodes,
    recent_deltas: RecentDeltas,
    recent_resources: RecentResources,
    bodies: Bodies,
    options: RouterOptions,
    runtime: tokio::runtime::Handle,
}

/// A request with the view of the cluster that it is routed by. Each send holds it.
struct Attempt {
    request: Request,
    view: View,
    /// The request's share of the byte budget: freed when the last send has ended.
    _permit: Option<Arc<Held>>,
}

enum AttemptError {
    /// The hashring has another epoch by now.
    RingChanged,
    Unavailable(Unavailable),
}

impl Router {
    /// A router; sends run on `runtime`, so that they outlive the request that started them.
    pub fn new(
        routing: Arc<dyn Routing>,
        replicas: Arc<dyn Replicas>,
        aliases: Arc<Aliases>,
        options: RouterOptions,
        runtime: tokio::runtime::Handle,
    ) -> Router {
        let slow = SlowNodes::new(options.fallback_after);
        let recent_deltas = RecentDeltas::default();
        let recent_resources = RecentResources::default();
        Router {
            routing,
            replicas,
            aliases,
            slow,
            recent_deltas,
            recent_resources,
            bodies: Bodies::default(),
            options,
            runtime,
        }
    }

    pub fn recent_deltas(&self) -> &RecentDeltas {
        &self.recent_deltas
    }

    /// The OTLP resources whose points this node has routed lately.
    pub fn recent_resources(&self) -> &RecentResources {
        &self.recent_resources
    }

    /// The requests that have arrived only in part.
    pub(super) fn bodies(&self) -> &Bodies {
        &self.bodies
    }

    /// Makes a request durable. The permit is freed when the last send has ended.
    ///
    /// An error wins over rejections: the sender has to come back, and what was stored is not
    /// stored twice.
    pub async fn write(
        &self,
        mut request: Request,
        permit: Option<Held>,
    ) -> Result<WriteOutcome, Unavailable> {
        let deadline = Instant::now() + self.options.request_timeout;
        let permit = permit.map(Arc::new);
        self.check_starts(&mut request, deadline).await?;
        let Sent { samples, histograms } = request.sent();
        let mut outcome = WriteOutcome {
            copies: usize::MAX,
            epoch: 0,
            samples,
            histograms,
            exemplars: request.exemplars() as u64,
            rejections: std::mem::take(&mut request.rejections),
        };
        let mut next = Some(request);
        while let Some(request) = next {
            next = self.route(request, permit.clone(), deadline, &mut outcome).await?;
        }
        if !self.routing.may_acknowledge() {
            return Err(Unavailable::NoLease);
        }
        Ok(outcome)
    }

    async fn view(&self, tenant: &TenantName, deadline: Instant) -> Result<View, Unavailable> {
        match self.routing.view_by(tenant, deadline).await {
            Err(Unavailable::NotReady(_)) if self.gets_substitutes(tenant, deadline).await => {
                self.routing.view_by(tenant, deadline).await
            }
            view => view,
        }
    }

    /// While a node is drained, its tenants have no spare until they get a substitute. A restart of
    /// another node in these seconds should delay their writes, not fail them.
    async fn gets_substitutes(&self, tenant: &TenantName, deadline: Instant) -> bool {
        timeout_at(deadline, self.routing.await_substitutes(tenant)).await == Ok(true)
    }

    /// After a 503, all series of the sender would wait for its next retry, and vmagent doubles
    /// its pause each time. So the request waits here, as long as another attempt has time.
    async fn gets_shares(&self, deadline: Instant) -> bool {
        let last = deadline - self.options.request_timeout / 10;
        Instant::now() < last && timeout_at(last, self.routing.await_shares()).await.is_ok()
    }

    /// Removes the zeros of start timestamps that would lie before stored samples.
    async fn check_starts(
        &self,
        request: &mut Request,
        deadline: Instant,
    ) -> Result<(), Unavailable> {
        let started = request.started();
        if started.is_empty() {
            return Ok(());
        }
        let view = self.view(&request.tenant, deadline).await?;
        let routes = request.routes();
        let routes = started.into_iter().map(|series| (request.ids[series], routes[series]));
        let newest = self.newest(&view, &request.tenant, &routes.collect()).await;
        request.drop_late_starts(newest);
        Ok(())
    }

    /// Those of a tenant's series that one of their owners has, as far as the owners respond.
    /// Each comes as its ID and the hash that chooses its shard.
    pub async fn held_by_owners(
        &self,
        tenant: &TenantName,
        routes: &[(SeriesId, SeriesId)],
    ) -> Vec<SeriesId> {
        let Ok(view) = self.routing.view(tenant).await else { return Vec::new() };
        let newest = self.newest(&view, tenant, &routes.iter().copied().collect()).await;
        let is_held =
            |id: &SeriesId| newest.get(id).is_some_and(|t| ![i64::MIN, i64::MAX].contains(t));
        routes.iter().map(|(id, _)| *id).filter(is_held).collect()
    }

    async fn newest(
        &self,
        view: &View,
        tenant: &TenantName,
        routes: &BTreeMap<SeriesId, SeriesId>,
    ) -> KeyedMap<SeriesId, i64> {
        let slow = self.slow.passed_over();
        let time_limit = self.options.fallback_after;
        Owners { replicas: &*self.replicas, view, slow: &slow, time_limit }
            .newest(tenant, routes)
            .await
    }

    /// Routes a request, and again if its hashring changes meanwhile. Returns the series that must
    /// be written under their real ids.
    async fn route(
        &self,
        mut request: Request,
        permit: Option<Arc<Held>>,
        deadline: Instant,
        outcome: &mut WriteOutcome,
    ) -> Result<Option<Request>, Unavailable> {
        // Kept from attempt to attempt: where a greater value was stored, the next attempt finds an
        // equal one and no conflict.
        let mut conflicts = BTreeSet::new();
        let mut reroutes = 0;
        while reroutes < REROUTES_MAX {
            let view = self.view(&request.tenant, deadline).await?;
            let attempt = Arc::new(Attempt { request, view, _permit: permit.clone() });
            match self.try_once(&attempt, &mut conflicts, deadline, outcome).await {
                Ok(reencoded) => return Ok(reencoded),
                Err(AttemptError::RingChanged) => reroutes += 1,
                Err(AttemptError::Unavailable(
                    Unavailable::Exhausted { .. } | Unavailable::TooManyTenants { .. },
                )) if self.gets_substitutes(&attempt.request.tenant, deadline).await => {
                    reroutes += 1;
                }
                Err(AttemptError::Unavailable(Unavailable::ShareTooSmall(_)))
                    if self.gets_shares(deadline).await => {}
                Err(AttemptError::Unavailable(unavailable)) => return Err(unavailable),
            }
            request = attempt.request.clone();
        }
        Err(Unavailable::NotReady("the hashring keeps changing".to_owned()))
    }

    async fn try_once(
        &self,
        attempt: &Arc<Attempt>,
        conflicts: &mut BTreeSet<(u32, i64)>,
        deadline: Instant,
        outcome: &mut WriteOutcome,
    ) -> Result<Option<Request>, AttemptError> {
        let mut progress = Progress::start(self, attempt, conflicts);
        let copies = progress.until_durable(deadline).await;
        let mut is_current = self.routing.is_current(&attempt.request.tenant, &attempt.view.ring);
        if planted!("ack-by-old-ring") {
            is_current = true;
        }
        if !is_current {
            return Err(AttemptError::RingChanged);
        }
        let copies = copies.map_err(AttemptError::Unavailable)?;
        // An earlier part of the request may have had an older epoch. Its copies were durable
        // while that epoch held, so they are as safe as those of any write acknowledged then.
        outcome.epoch = attempt.view.ring.epoch.0;
        outcome.copies = outcome.copies.min(copies);
        Ok(progress.settle(outcome))
    }
}

#[cfg(test)]
mod tests;
