//! Which series of a tenant this node owns. Only those count against `head_series_limit`, as long
//! as an owner has the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{Cluster, ClusterState};
use parking_lot::Mutex;
use proto::ids::{SeriesHasher, tenant_seed, tenant_start};
use proto::{Labels, NodeId, SeriesId, TenantName};
use storage::head::MetricLimits;
use tenants::pair_settings::PairSettings;
use tenants::quota::Quota;
use tokio::sync::watch;

use super::pair_counts::PairCounts;
use super::recorded::RecordedMetrics;
use super::split::RingView;
use super::tables::Tables;

/// The head's quota: this node's shares of the limits, and the series that they apply to.
#[derive(Debug)]
pub struct OwnedQuota {
    quota: Arc<Quota>,
    state: watch::Receiver<Arc<ClusterState>>,
    node: NodeId,
    tables: Tables,
    recorded: RecordedMetrics,
    /// Of the tenants that have series limits and `accept_ha_samples`.
    pair_counts: Mutex<BTreeMap<TenantName, PairCounts>>,
}

/// The series of one tenant that this node owns at one moment.
#[derive(Clone, Debug)]
pub struct Ownership {
    node: NodeId,
    table: Arc<RingView>,
    hasher: SeriesHasher,
    width: u32,
}

impl OwnedQuota {
    pub fn new(quota: Arc<Quota>, cluster: &Cluster) -> OwnedQuota {
        OwnedQuota {
            quota,
            state: cluster.watch(),
            node: cluster.node_id(),
            tables: Tables::default(),
            recorded: RecordedMetrics::default(),
            pair_counts: Mutex::default(),
        }
    }

    /// How a tenant's HA pairs are named, if series limits apply to each of their servers.
    pub fn pairs(&self, tenant: &TenantName) -> Option<PairSettings> {
        let pairs = self.quota.limits().of_pairs(tenant);
        pairs.filter(|_| self.limits_series(tenant) && !journal::planted!("both-servers-count"))
    }

    /// New series only add to the counts, so each walk over a tenant's series replaces them.
    pub fn set_pair_counts(&self, tenant: &TenantName, counts: PairCounts) {
        self.pair_counts.lock().insert(tenant.clone(), counts);
    }

    pub fn retain_pair_counts(&self, has_series: impl Fn(&TenantName) -> bool) {
        self.pair_counts.lock().retain(|tenant, _| has_series(tenant));
    }

    fn limits_series(&self, tenant: &TenantName) -> bool {
        let limits = self.quota.limits_of(tenant);
        limits.series_max < u64::MAX || limits.metric_series_max.is_some()
    }

    /// `None` if it does not matter, because the tenant has no limit on series.
    pub fn ownership(&self, tenant: &TenantName) -> Option<Ownership> {
        if !self.limits_series(tenant) {
            return None;
        }
        let state = self.state.borrow().clone();
        let ring = state.ring_of(tenant).filter(|ring| ring.has_table())?;
        let table = self.tables.of(&state, ring, tenant);
        let hasher = SeriesHasher::new(tenant_seed(tenant, state.cluster_seed.0));
        Some(Ownership { node: self.node, width: table.width(ring, tenant), table, hasher })
    }
}

impl Ownership {
    /// The hash that chooses the shard of a series. `scratch` is any buffer.
    pub fn route_of(&self, id: SeriesId, labels: &[u8], scratch: &mut Vec<u8>) -> SeriesId {
        self.hasher.key_of(id, labels, scratch)
    }

    pub fn owns(&self, route: SeriesId) -> bool {
        let group = self.table.group_of(route, tenant_start(self.hasher.seed()), self.width);
        self.table.groups.get(group).is_some_and(|group| group.owners.contains(&self.node))
    }

    fn owns_labels(&self, labels: &[u8]) -> bool {
        self.owns(self.route_of(self.hasher.id_of(labels), labels, &mut Vec::new()))
    }

    /// The part of the tenant's series that this node owns, and the number of their copies.
    fn part(&self) -> (f64, f64) {
        self.table.owned_part(self.node, tenant_start(self.hasher.seed()), self.width)
    }

    pub fn is_same(&self, other: &Ownership) -> bool {
        Arc::ptr_eq(&self.table, &other.table)
    }
}

/// A node's part of a limit, with two standard deviations on top. Hashes spread few series
/// unevenly, and a metric below its limit must not be refused for that.
fn generous_part(limit: u64, part: f64) -> u64 {
    let mean = limit as f64 * part;
    (mean + 2.0 * (mean * (1.0 - part)).max(0.0).sqrt()).ceil() as u64
}

impl storage::head::Quota for OwnedQuota {
    fn series_max(&self, tenant: &TenantName) -> u64 {
        self.quota.series_max(tenant)
    }

    fn is_paid_for(&self, tenant: &TenantName, labels: &Labels) -> bool {
        let server = self.pairs(tenant).and_then(|pairs| pairs.server_of(labels.as_bytes()));
        let Some(server) = server else { return false };
        self.pair_counts.lock().get(tenant).is_some_and(|counts| counts.has_spare(server))
    }

    fn note_series(&self, tenant: &TenantName, labels: &Labels) {
        if let Some(server) = self.pairs(tenant).and_then(|it| it.server_of(labels.as_bytes())) {
            self.pair_counts.lock().entry(tenant.clone()).or_default().add(server);
        }
    }

    /// Series are spread by their hashes, so each node enforces its part of a limit by itself.
    fn metric_limits(&self, tenant: &TenantName) -> MetricLimits {
        let limits = self.quota.limits_of(tenant);
        let series_max = Some(limits.series_max)
            .filter(|limit| limits.limits_exploding_metrics && *limit < u64::MAX);
        let is_limited = series_max.is_some() || limits.metric_series_max.is_some();
        let Some(ownership) = is_limited.then(|| self.ownership(tenant)).flatten() else {
            return MetricLimits::NONE;
        };
        let (mut own, copies) = ownership.part();
        if own == 0.0 {
            // A fallback stands in for any owner.
            own = 1.0;
        }
        // `head_series_limit` counts copies, and the limit of a metric does not.
        MetricLimits::new(
            limits.metric_series_max.map_or(u64::MAX, |limit| generous_part(limit, own)),
            series_max.map_or(u64::MAX, |limit| (limit as f64 * own / copies).ceil() as u64),
        )
    }

    fn is_foreign(&self, tenant: &TenantName, labels: &[u8]) -> bool {
        self.ownership(tenant).is_some_and(|it| !it.owns_labels(labels) && it.part().0 > 0.0)
    }

    /// A new rule grows as an explosion does, and one noisy alert must not cost others their state.
    fn is_exempt(&self, tenant: &TenantName, metric: &str) -> bool {
        let state = self.state.borrow().clone();
        self.recorded.has(&state.rules, tenant, metric)
    }

    fn results_of(&self, tenant: &TenantName, source: &str) -> Vec<String> {
        let state = self.state.borrow().clone();
        self.recorded.results_of(&state.rules, tenant, source)
    }

    fn is_made_from(&self, tenant: &TenantName, series: &Labels, source: &str) -> bool {
        let state = self.state.borrow().clone();
        self.recorded.is_made_from(&state.rules, tenant, series, source)
    }

    fn counts_copy(&self, tenant: &TenantName, labels: &Labels) -> bool {
        self.ownership(tenant).is_none_or(|ownership| ownership.owns_labels(labels.as_bytes()))
    }

    fn is_deleted(&self, tenant: &TenantName) -> bool {
        self.quota.is_deleted(tenant)
    }
}
