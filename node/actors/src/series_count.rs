//! Replication's worker that decides which series count against `head_series_limit`.
//!
//! A series counts on its owners. On any other node it counts only while no owner has it, so
//! neither fallback copies nor the copies that a move leaves behind use up the limit. Of an HA
//! pair, only the server with the most series of a metric counts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::state::Effect;
use env::error::NodeError;
use env::run_blocking;
use proto::tombstones::Tombstones;
use proto::{SeriesId, TenantName};
use tenants::pair_settings::PairSettings;
use tokio::time::Instant;
use write::Ingester;
use write::ownership::{OwnedQuota, Ownership};
use write::pair_counts::PairCounts;

use super::Services;
use super::periodic::{Passed, Periodic};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause between two walks over a tenant grows by [`CHECK_EVERY`] for so many series.
const SERIES_PER_CHECK: u64 = 50_000;
/// Most series in one question to their owners.
const QUESTION_MAX: usize = 20_000;

#[derive(Clone)]
pub(super) struct RecountingActor {
    pub services: Services,
    pub ingester: Arc<Ingester>,
    pub owned: Arc<OwnedQuota>,
}

/// The last walk over a tenant's series.
pub(super) struct Walk {
    ownership: Ownership,
    pairs: Option<PairSettings>,
    tombstones: Option<Arc<Tombstones>>,
    series: u64,
    /// Whether some series count that this node does not own, or are deleted and do not count.
    may_change: bool,
    at: Instant,
}

impl Periodic for RecountingActor {
    type State = BTreeMap<TenantName, Walk>;

    async fn pass(&self, walks: &mut Self::State) -> Passed {
        let mut last_walks = std::mem::take(walks);
        let present = BTreeMap::from_iter(self.services.head.tenant_series());
        self.owned.retain_pair_counts(|tenant| present.contains_key(tenant));
        for (tenant, series) in present {
            let Some(ownership) = self.owned.ownership(&tenant) else { continue };
            let pairs = self.owned.pairs(&tenant);
            let last = last_walks.remove(&tenant).filter(|last| last.ownership.is_same(&ownership));
            let tombstones = self.tombstones(&tenant);
            let may_change = match last {
                Some(last)
                    if !last.is_due(series) && last.has(tombstones.as_ref(), pairs.as_ref()) =>
                {
                    walks.insert(tenant, last);
                    continue;
                }
                Some(_) => self.release_copies(&tenant, &ownership).await?,
                // The new owners cannot accept the series before their former ones release them.
                None => self.recount(&tenant, &ownership, |_| false).await?.may_change(),
            };
            walks.insert(
                tenant,
                Walk { ownership, pairs, tombstones, series, may_change, at: Instant::now() },
            );
        }
        Ok(CHECK_EVERY)
    }
}

/// What a walk has found.
struct Recounted {
    strays: Vec<(SeriesId, SeriesId)>,
    /// A new sample makes such a series count again.
    has_deleted: bool,
}

impl Recounted {
    fn may_change(&self) -> bool {
        self.has_deleted || !self.strays.is_empty()
    }
}

impl Walk {
    fn has(&self, tombstones: Option<&Arc<Tombstones>>, pairs: Option<&PairSettings>) -> bool {
        self.tombstones.as_ref().map(Arc::as_ptr) == tombstones.map(Arc::as_ptr)
            && self.pairs.as_ref() == pairs
    }

    fn is_due(&self, series: u64) -> bool {
        let pause = CHECK_EVERY * u32::try_from(series / SERIES_PER_CHECK).unwrap_or(u32::MAX);
        (self.may_change || self.series != series) && self.at.elapsed() >= pause
    }
}

impl RecountingActor {
    fn tombstones(&self, tenant: &TenantName) -> Option<Arc<Tombstones>> {
        self.services.cluster.state().tombstones(tenant.as_str(), Effect::Hidden)
    }

    /// Stops counting the series that their owners have. Returns [`Recounted::may_change`].
    async fn release_copies(
        &self,
        tenant: &TenantName,
        ownership: &Ownership,
    ) -> Result<bool, NodeError> {
        let found = self.recount(tenant, ownership, |_| true).await?;
        let mut copies = BTreeSet::new();
        for routes in found.strays.chunks(QUESTION_MAX) {
            copies.extend(self.ingester.router.held_by_owners(tenant, routes).await);
        }
        if copies.is_empty() {
            return Ok(found.may_change());
        }
        Ok(self.recount(tenant, ownership, move |id| !copies.contains(&id)).await?.may_change())
    }

    /// Counts the series that this node owns. Of the others, those that have counted so far go on
    /// counting if they `stay`, and are returned with the hashes that choose their shards.
    async fn recount(
        &self,
        tenant: &TenantName,
        ownership: &Ownership,
        stay: impl Fn(SeriesId) -> bool + Send + 'static,
    ) -> Result<Recounted, NodeError> {
        let tombstones = self.tombstones(tenant);
        let head = self.services.head.clone();
        let tenant = tenant.clone();
        let ownership = ownership.clone();
        let owned = self.owned.clone();
        run_blocking(&*self.services.threads, move || {
            let pairs = owned.pairs(&tenant);
            let mut counts = PairCounts::default();
            if let Some(pairs) = &pairs {
                head.recount(&tenant, tombstones.as_deref(), |_, labels, is_counted| {
                    pairs.server_of(labels).inspect(|server| counts.add(*server));
                    is_counted
                });
                owned.set_pair_counts(&tenant, counts.clone());
            }
            let mut strays = Vec::new();
            let mut scratch = Vec::new();
            let has_deleted =
                head.recount(&tenant, tombstones.as_deref(), |id, labels, is_counted| {
                    let server = pairs.as_ref().and_then(|pairs| pairs.server_of(labels));
                    if server.is_some_and(|server| !counts.is_counted(server)) {
                        return false;
                    }
                    let route = ownership.route_of(id, labels, &mut scratch);
                    if ownership.owns(route) {
                        return true;
                    }
                    let is_stray = is_counted && stay(id);
                    strays.extend(is_stray.then_some((id, route)));
                    is_stray
                });
            Recounted { strays, has_deleted }
        })
        .await
    }
}
