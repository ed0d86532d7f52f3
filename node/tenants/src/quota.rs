//! What this node may use of the limits that hold over the whole cluster: a share of each, which
//! comes with the lease. `cluster/src/lease/shares.rs` says who gets which.
//!
//! A burst is over before a share could arrive. So any node may spend a tenant's whole burst, until
//! the leader reports that the nodes together have spent it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::lease::shares::{Need, Needs, Shares};
use cluster::{Cluster, ClusterState, Lease};
use parking_lot::Mutex;
use proto::{NodeId, TenantName};
use storage::head::Head;
use tokio::sync::watch;
use tokio::time::Instant;

use super::limits::TenantLimits;
use super::limits_file::Limits;

/// Series that a node wants beyond those that it has, at least.
const SERIES_RESERVE: u64 = 16;
/// Most tenants that are remembered because they had no room here.
const REFUSED_MAX: usize = 10_000;
/// A node that has run out of its share of series asks for all that it can get for so long.
const SHORTAGE_TIME: Duration = Duration::from_secs(5);
/// Time over which the speed of a tenant is measured.
const MEASURE: Duration = Duration::from_secs(1);
/// A node asks for a share of the rate that fills its bucket in this time.
const REFILL_SECONDS: u64 = 8;
/// Longest wait of a request whose tenant is over its rate.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The limits of tenants, and this node's shares of them.
#[derive(Debug)]
pub struct Quota {
    limits: Arc<Limits>,
    lease: Lease,
    state: watch::Receiver<Arc<ClusterState>>,
    node: NodeId,
    /// Of tenants that have an `ingestion_rate` and have sent something lately.
    buckets: Mutex<BTreeMap<TenantName, Bucket>>,
    /// When tenants last ran out of this node's share of their series.
    refused: Mutex<BTreeMap<TenantName, Instant>>,
}

/// The samples that a tenant may send now. The bucket fills with this node's share of the rate.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    /// Less than 0 after a request that was larger than the whole bucket.
    tokens: f64,
    /// The size of the bucket.
    burst: f64,
    /// Tokens that must stay in the bucket, because other nodes have spent the rest of the burst.
    withheld: Option<f64>,
    filled: Instant,
    /// Samples that the tenant wanted to send since `measured`.
    asked: u64,
    measured: Instant,
    /// Samples a second that it wanted to send lately.
    rate: u64,
    /// While the tenant is over its rate: the samples of its last request.
    over_rate: Option<usize>,
    /// The last turn that a request was given.
    last_turn: Instant,
}

/// How fast a bucket fills, and how much it holds.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Flow {
    rate: f64,
    burst: f64,
    /// Whether all nodes together have spent the burst.
    is_spent: bool,
}

impl Flow {
    /// The flow of a node with these shares. Without any, it may use the whole rate.
    fn of(tenant: &TenantName, limits: &TenantLimits, shares: Option<&Shares>) -> Flow {
        let rate = shares.map(|shares| shares.of(&samples_key(tenant), limits.rate_max));
        let burst = shares.and_then(|shares| shares.by_need.get(&burst_key(tenant)));
        Flow {
            rate: rate.unwrap_or(limits.rate_max) as f64,
            burst: limits.burst_samples() as f64,
            is_spent: burst.is_some_and(|share| share.is_used_up),
        }
    }
}

/// What a tenant asks of this node's bucket.
#[derive(Clone, Copy, Debug, Default)]
struct Demand {
    /// Samples a second.
    rate: u64,
    /// Samples that the bucket lacks.
    spent: u64,
}

impl Demand {
    fn needs(
        self,
        tenant: &TenantName,
        limits: &TenantLimits,
        held: &Shares,
    ) -> [(String, Need); 2] {
        // The bucket must fill up again even if the tenant has paused.
        let rate = self.rate.max(self.spent.div_ceil(REFILL_SECONDS));
        let mut wanted = with_reserve(rate, limits.rate_max, 1);
        if rate == 0 {
            wanted = wanted.min(held.even_part(limits.rate_max));
        }
        let used = self.spent;
        [
            (samples_key(tenant), Need { limit: limits.rate_max, copies: 1, used: 0, wanted }),
            (
                burst_key(tenant),
                Need { limit: limits.burst_samples(), copies: 1, used, wanted: used },
            ),
        ]
    }
}

impl Bucket {
    fn full(now: Instant, flow: Flow) -> Bucket {
        Bucket {
            tokens: flow.burst,
            burst: flow.burst,
            withheld: None,
            filled: now,
            asked: 0,
            measured: now,
            rate: 0,
            over_rate: None,
            last_turn: now,
        }
    }

    fn fill(&mut self, now: Instant, flow: Flow) {
        if self.burst != flow.burst {
            // Else a raised limit would look like a spent burst.
            *self = Bucket { rate: self.rate, ..Bucket::full(now, flow) };
        }
        let passed = now.saturating_duration_since(self.filled).as_secs_f64();
        self.tokens = (self.tokens + passed * flow.rate).min(flow.burst);
        self.filled = now;
        if flow.is_spent {
            self.withheld.get_or_insert(self.tokens.max(0.0));
        } else if self.tokens >= flow.burst {
            self.withheld = None;
        }
    }

    /// Tokens that are missing for so many samples.
    fn lacking(&self, samples: f64) -> f64 {
        (self.withheld.unwrap_or(0.0) + samples).min(self.burst) - self.tokens
    }

    /// Takes the samples of a request. A full bucket is enough for any request, else a large one
    /// could never pass; what it lacks is paid back.
    fn take(&mut self, now: Instant, flow: Flow, samples: usize) -> bool {
        self.fill(now, flow);
        self.asked += samples as u64;
        let may_pass = samples as f64 <= flow.burst || flow.rate > 0.0;
        let is_enough = may_pass && self.lacking(samples as f64) <= 0.0;
        if is_enough {
            self.tokens -= samples as f64;
        }
        if !is_enough || self.over_rate.is_some() {
            self.over_rate = Some(samples);
        }
        is_enough
    }

    /// When the bucket will have the samples of one more request; `None` if that takes too long.
    /// The request is not parsed yet, so this assumes the size of the last one.
    fn turn(&mut self, now: Instant, flow: Flow) -> Option<Instant> {
        let Some(samples) = self.over_rate.filter(|_| flow.rate > 0.0) else { return Some(now) };
        self.fill(now, flow);
        // One large request must not keep small ones out for longer than a wait.
        let needed = (samples as f64).min(flow.burst).min(flow.rate * TURN_WAIT_MAX.as_secs_f64());
        let ahead = self.last_turn.saturating_duration_since(now);
        let lacking = if ahead.is_zero() { self.lacking(needed) } else { needed };
        if lacking <= 0.0 {
            self.over_rate = None;
            return Some(now);
        }
        let wait_s = ahead.as_secs_f64() + lacking / flow.rate;
        if wait_s > TURN_WAIT_MAX.as_secs_f64() {
            self.asked += needed as u64;
            return None;
        }
        self.last_turn = now + Duration::from_secs_f64(wait_s);
        Some(self.last_turn)
    }

    /// Samples a second that the tenant wants to send. Goes down slowly, as many senders pause.
    fn measure(&mut self, now: Instant) -> u64 {
        let passed = now.saturating_duration_since(self.measured);
        if passed >= MEASURE {
            let rate = self.asked as f64 / passed.as_secs_f64();
            self.rate = (rate as u64).max(self.rate * 7 / 8);
            self.asked = 0;
            self.measured = now;
        }
        self.rate
    }

    fn demand(&self) -> Demand {
        Demand { rate: self.rate, spent: (self.burst - self.tokens) as u64 }
    }
}

impl Quota {
    pub fn new(limits: Arc<Limits>, cluster: &Cluster) -> Quota {
        let lease = cluster.lease();
        Quota {
            limits,
            lease,
            state: cluster.watch(),
            node: cluster.node_id(),
            buckets: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    pub fn limits_of(&self, tenant: &TenantName) -> TenantLimits {
        self.limits.of(tenant)
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// This node's share of a limit. While a build leads that shares none, each node may use the
    /// whole limit.
    fn share(&self, key: &str, limit: u64) -> u64 {
        self.lease.shares().map_or(limit, |shares| shares.of(key, limit))
    }

    fn flow(&self, tenant: &TenantName, limits: &TenantLimits) -> Flow {
        Flow::of(tenant, limits, self.lease.shares().as_deref())
    }

    /// Spreads the requests of a tenant that is over its rate evenly, before they cost the time to
    /// parse them. `false` if a request would wait too long. [`Quota::may_send`] has the last word.
    pub async fn wait_for_turn(&self, tenant: &TenantName, limits: &TenantLimits) -> bool {
        if limits.rate_max == u64::MAX {
            return true;
        }
        let flow = self.flow(tenant, limits);
        let now = Instant::now();
        let turn = self.buckets.lock().get_mut(tenant).map_or(Some(now), |b| b.turn(now, flow));
        if let Some(turn) = turn.filter(|turn| *turn > now) {
            tokio::time::sleep_until(turn).await;
        }
        turn.is_some()
    }

    /// Whether a tenant may send a request with so many samples now.
    pub fn may_send(&self, tenant: &TenantName, limits: &TenantLimits, samples: usize) -> bool {
        if limits.rate_max == u64::MAX {
            return true;
        }
        let flow = self.flow(tenant, limits);
        let now = Instant::now();
        let mut buckets = self.buckets.lock();
        let bucket = buckets.entry(tenant.clone()).or_insert_with(|| Bucket::full(now, flow));
        bucket.take(now, flow, samples)
    }

    /// What tenants want to send. Forgets those that have paused for long.
    fn demands(&self) -> BTreeMap<TenantName, Demand> {
        let now = Instant::now();
        let mut buckets = self.buckets.lock();
        buckets.retain(|tenant, bucket| {
            let limits = self.limits.of(tenant);
            let flow = self.flow(tenant, &limits);
            bucket.fill(now, flow);
            let is_in_use = bucket.measure(now) > 0 || bucket.asked > 0;
            limits.rate_max != u64::MAX && (is_in_use || bucket.tokens < flow.burst)
        });
        buckets.iter().map(|(tenant, bucket)| (tenant.clone(), bucket.demand())).collect()
    }

    /// Remembers a tenant for the next heartbeats. Otherwise the leader would never hear of one
    /// that has no series here, and cannot get any.
    fn note_refused(&self, tenant: &TenantName) {
        let mut refused = self.refused.lock();
        if refused.len() < REFUSED_MAX || refused.contains_key(tenant) {
            refused.insert(tenant.clone(), Instant::now());
        }
    }

    fn refused_lately(&self) -> BTreeSet<TenantName> {
        let mut refused = self.refused.lock();
        refused.retain(|_, at| at.elapsed() < SHORTAGE_TIME);
        refused.keys().cloned().collect()
    }

    /// Whether this node takes new series of a tenant. Older ones may be here all the same.
    fn is_in_ring_of(&self, tenant: &TenantName) -> bool {
        let state = self.state.borrow();
        state.ring_of(tenant).is_none_or(|ring| ring.nodes.contains(&self.node))
    }

    /// Whether this node is or becomes an owner of a tenant; `None` if the tenant is not placed.
    fn is_owner_of(&self, tenant: &TenantName) -> Option<bool> {
        let state = self.state.borrow();
        let ring = state.ring_of(tenant)?;
        Some(state.placement(&ring.name, tenant.as_str())?.is_or_will_be_owner(ring, self.node))
    }

    /// Whether series of a tenant may arrive here in a moment, because it moves.
    fn expects_series(&self, tenant: &TenantName) -> bool {
        let state = self.state.borrow().clone();
        // A spare would hold a share that the owners need.
        self.is_owner_of(tenant) == Some(true) && is_moving(&state, &self.lease, tenant)
    }

    /// Copies that the cluster keeps of a tenant's series.
    fn copies(&self, tenant: &TenantName) -> u64 {
        let state = self.state.borrow();
        state.ring_of(tenant).map_or(1, |ring| u64::from(ring.replication_factor))
    }

    pub fn is_deleted(&self, tenant: &TenantName) -> bool {
        let state = self.state.borrow();
        state.is_deleting(tenant.as_str()) || state.must_clear(self.node, tenant.as_str())
    }

    /// This node's share of `head_series_limit`.
    pub fn series_max(&self, tenant: &TenantName) -> u64 {
        match self.limits.of(tenant).series_max {
            u64::MAX => u64::MAX,
            limit => {
                let share = self.share(&series_key(tenant), limit);
                if share == 0 {
                    self.note_refused(tenant);
                }
                share
            }
        }
    }
}

/// Whether all nodes together have used up a tenant's limit on series. While a build leads that
/// shares no limits, nobody can tell, and a node that refuses a series has used up its whole limit.
pub fn is_used_up(lease: &Lease, tenant: &TenantName) -> bool {
    lease.shares().is_none_or(|shares| {
        shares.by_need.get(&series_key(tenant)).is_some_and(|share| share.is_used_up)
    })
}

/// Whether a tenant is about to get other nodes, or has just got them.
pub fn is_moving(state: &ClusterState, lease: &Lease, tenant: &TenantName) -> bool {
    let ring = state.ring_name_of(tenant);
    lease.cluster_time_ms().is_some_and(|now| state.is_changing_nodes(ring, tenant.as_str(), now))
}

pub fn series_key(tenant: &TenantName) -> String {
    format!("series/{tenant}")
}

pub fn samples_key(tenant: &TenantName) -> String {
    format!("samples/{tenant}")
}

fn burst_key(tenant: &TenantName) -> String {
    format!("burst/{tenant}")
}

/// Tells the leader what this node uses of the limits, and of which it needs more.
pub struct Usage {
    pub quota: Arc<Quota>,
    /// What counts for `head_series_limit`.
    pub head: Arc<Head>,
}

impl Needs for Usage {
    fn needs(&self, held: &Shares) -> BTreeMap<String, Need> {
        let series: BTreeMap<TenantName, u64> = self.head.counted_series().into_iter().collect();
        let demands = self.quota.demands();
        let shared = held.by_need.keys().filter_map(|key| key.split_once('/'));
        let shared = shared.filter_map(|(_, tenant)| TenantName::new(tenant).ok());
        let refused = self.quota.refused_lately();
        let tenants = series.keys().chain(demands.keys()).chain(&refused).cloned().chain(shared);
        let mut needs = BTreeMap::new();
        for tenant in tenants.collect::<BTreeSet<_>>() {
            let limits = self.quota.limits.of(&tenant);
            let TenantLimits { series_max, rate_max, .. } = limits;
            if series_max != u64::MAX {
                // After a move to another hashring, old copies must not keep new ones away.
                let is_here = self.quota.is_in_ring_of(&tenant);
                let used = series.get(&tenant).copied().filter(|_| is_here).unwrap_or(0);
                let copies = self.quota.copies(&tenant);
                let key = series_key(&tenant);
                let is_spent = used > 0 && used >= held.of(&key, series_max);
                if is_spent {
                    self.quota.note_refused(&tenant);
                }
                let mut wanted = with_reserve(used, series_max, SERIES_RESERVE);
                if is_spent || refused.contains(&tenant) || self.quota.expects_series(&tenant) {
                    // Writes wait for the next share, and nobody knows how many series follow.
                    wanted = wanted.max(series_max);
                } else if used == 0 && is_here && self.quota.is_owner_of(&tenant) != Some(false) {
                    // An idle node is content with its even part.
                    wanted = wanted.min(held.even_part(series_max));
                } else if used == 0 {
                    // In a large cluster, the parts of all other nodes would starve the owners.
                    wanted = 0;
                }
                let need = Need { limit: series_max, copies, used, wanted };
                add_need(&mut needs, held, key, need);
            }
            if rate_max != u64::MAX {
                let demand = demands.get(&tenant).copied().unwrap_or_default();
                for (key, need) in demand.needs(&tenant, &limits, held) {
                    add_need(&mut needs, held, key, need);
                }
            }
        }
        needs
    }
}

/// What a node should have if it uses so much, to grow until the next heartbeats: so much more, and
/// `least` beyond that.
fn with_reserve(used: u64, limit: u64, least: u64) -> u64 {
    used.saturating_add(used / 2).saturating_add(limit / 256 + least).min(limit.max(used))
}

/// Adds a need that the leader must know. Heartbeats stay small, as most tenants are far from their
/// limits.
fn add_need(needs: &mut BTreeMap<String, Need>, held: &Shares, key: String, need: Need) {
    if held.by_need.contains_key(&key) || need.wanted > held.of(&key, need.limit) {
        needs.insert(key, need);
    }
}

#[cfg(test)]
mod tests;
