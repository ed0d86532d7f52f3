//! What this node may use of the limits that hold over the whole cluster: a share of each, which
//! comes with the lease. `cluster/src/lease/shares.rs` says who gets which.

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

use super::limits::{TenantLimits, WriteSettings};
use super::limits_file::Limits;

/// Series that a node wants beyond those that it has, at least.
const SERIES_RESERVE: u64 = 16;
/// Most tenants that are remembered because they had no room here.
const REFUSED_MAX: usize = 10_000;
/// Time over which the speed of a tenant is measured.
const MEASURE: Duration = Duration::from_secs(1);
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
    /// Tenants that wanted a series since the last heartbeat although this node's share is 0.
    refused: Mutex<BTreeSet<TenantName>>,
}

/// The samples that a tenant may send now. The bucket fills with this node's share of the rate.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    /// Less than 0 after a request that was larger than the whole bucket.
    tokens: f64,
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
}

impl Flow {
    /// The flow of a node whose share of the tenant's rate is `share`.
    fn of(limits: &TenantLimits, share: u64) -> Flow {
        let rate = share as f64;
        Flow { rate, burst: limits.burst_samples() as f64 * rate / limits.rate_max as f64 }
    }
}

impl Bucket {
    fn full(now: Instant, flow: Flow) -> Bucket {
        Bucket {
            tokens: flow.burst,
            filled: now,
            asked: 0,
            measured: now,
            rate: 0,
            over_rate: None,
            last_turn: now,
        }
    }

    fn fill(&mut self, now: Instant, flow: Flow) {
        let passed = now.saturating_duration_since(self.filled).as_secs_f64();
        self.tokens = (self.tokens + passed * flow.rate).min(flow.burst);
        self.filled = now;
    }

    /// Takes the samples of a request. A full bucket is enough for any request, else a large one
    /// could never pass; what it lacks is paid back.
    fn take(&mut self, now: Instant, flow: Flow, samples: usize) -> bool {
        self.fill(now, flow);
        self.asked += samples as u64;
        let is_enough = flow.rate > 0.0 && self.tokens >= (samples as f64).min(flow.burst);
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
        let lacking = if ahead.is_zero() { needed - self.tokens } else { needed };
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
}

impl Quota {
    /// Limits and shares of a node.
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

    /// The limits of a tenant.
    pub fn limits_of(&self, tenant: &TenantName) -> TenantLimits {
        self.limits.of(tenant)
    }

    /// The limits of all tenants.
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The limits of a tenant, and its other settings for writes.
    pub(crate) fn settings_of(&self, tenant: &TenantName) -> WriteSettings {
        self.limits.of_writes(tenant)
    }

    /// This node's share of a limit. While a build leads that shares none, each node may use the
    /// whole limit.
    fn share(&self, key: &str, limit: u64) -> u64 {
        self.lease.shares().map_or(limit, |shares| shares.of(key, limit))
    }

    /// Spreads the requests of a tenant that is over its rate evenly, before they cost the time to
    /// parse them. `false` if a request would wait too long. [`Quota::may_send`] has the last word.
    pub async fn wait_for_turn(&self, tenant: &TenantName, limits: &TenantLimits) -> bool {
        if limits.rate_max == u64::MAX {
            return true;
        }
        let flow = Flow::of(limits, self.share(&samples_key(tenant), limits.rate_max));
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
        let flow = Flow::of(limits, self.share(&samples_key(tenant), limits.rate_max));
        let now = Instant::now();
        let mut buckets = self.buckets.lock();
        let bucket = buckets.entry(tenant.clone()).or_insert_with(|| Bucket::full(now, flow));
        bucket.take(now, flow, samples)
    }

    /// Samples a second that tenants want to send. Forgets those that have paused for long.
    fn rates(&self) -> BTreeMap<TenantName, u64> {
        let now = Instant::now();
        let mut buckets = self.buckets.lock();
        buckets.retain(|tenant, bucket| {
            let limits = self.limits.of(tenant);
            let flow = Flow::of(&limits, self.share(&samples_key(tenant), limits.rate_max));
            bucket.fill(now, flow);
            let is_in_use = bucket.measure(now) > 0 || bucket.asked > 0;
            limits.rate_max != u64::MAX && (is_in_use || bucket.tokens < flow.burst)
        });
        buckets.iter().map(|(tenant, bucket)| (tenant.clone(), bucket.rate)).collect()
    }

    /// Remembers a tenant for the next heartbeat: else the leader would never hear of one that has
    /// no series here, and cannot get any.
    fn note_refused(&self, tenant: &TenantName) {
        let mut refused = self.refused.lock();
        if refused.len() < REFUSED_MAX && !refused.contains(tenant) {
            refused.insert(tenant.clone());
        }
    }

    /// Whether this node takes new series of a tenant. Older ones may be here all the same.
    fn is_in_ring_of(&self, tenant: &TenantName) -> bool {
        let state = self.state.borrow();
        state.ring_of(tenant).is_none_or(|ring| ring.nodes.contains(&self.node))
    }

    /// Whether series of a tenant may arrive here in a moment, because it moves.
    fn expects_series(&self, tenant: &TenantName) -> bool {
        let state = self.state.borrow().clone();
        let Some(ring) = state.ring_of(tenant) else { return false };
        // A spare would hold a share that the owners need.
        let placement = state.placement(&ring.name, tenant.as_str());
        placement.is_some_and(|placement| placement.is_or_will_be_owner(ring, self.node))
            && is_moving(&state, &self.lease, tenant)
    }

    /// Copies that the cluster keeps of a tenant's series.
    fn copies(&self, tenant: &TenantName) -> u64 {
        let state = self.state.borrow();
        state.ring_of(tenant).map_or(1, |ring| u64::from(ring.replication_factor))
    }
}

impl storage::head::Quota for Quota {
    fn is_deleted(&self, tenant: &TenantName) -> bool {
        let state = self.state.borrow();
        state.is_deleting(tenant.as_str()) || state.must_clear(self.node, tenant.as_str())
    }

    fn series_max(&self, tenant: &TenantName) -> u64 {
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
pub(crate) fn is_moving(state: &ClusterState, lease: &Lease, tenant: &TenantName) -> bool {
    let ring = state.ring_name_of(tenant);
    lease.cluster_time_ms().is_some_and(|now| state.is_changing_nodes(ring, tenant.as_str(), now))
}

/// The key of `head_series_limit`.
pub fn series_key(tenant: &TenantName) -> String {
    format!("series/{tenant}")
}

/// The key of `ingestion_rate`.
pub fn samples_key(tenant: &TenantName) -> String {
    format!("samples/{tenant}")
}

/// Tells the leader what this node uses of the limits, and of which it needs more.
pub struct Usage {
    /// The limits.
    pub quota: Arc<Quota>,
    /// What counts for `head_series_limit`.
    pub head: Arc<Head>,
}

impl Needs for Usage {
    fn needs(&self, held: &Shares) -> BTreeMap<String, Need> {
        let series: BTreeMap<TenantName, u64> = self.head.counted_series().into_iter().collect();
        let rates = self.quota.rates();
        let shared = held.by_need.keys().filter_map(|key| key.split_once('/'));
        let shared = shared.filter_map(|(_, tenant)| TenantName::new(tenant).ok());
        let refused = std::mem::take(&mut *self.quota.refused.lock());
        let tenants = series.keys().chain(rates.keys()).chain(&refused).cloned().chain(shared);
        let mut needs = BTreeMap::new();
        for tenant in tenants.collect::<BTreeSet<_>>() {
            let TenantLimits { series_max, rate_max, .. } = self.quota.limits.of(&tenant);
            if series_max != u64::MAX {
                // After a move to another hashring, old copies must not keep new ones away.
                let is_here = self.quota.is_in_ring_of(&tenant);
                let used = series.get(&tenant).copied().filter(|_| is_here).unwrap_or(0);
                let copies = self.quota.copies(&tenant);
                let mut wanted = with_reserve(used, series_max, SERIES_RESERVE);
                if self.quota.expects_series(&tenant) {
                    wanted = wanted.max(series_max);
                } else if used == 0 && !refused.contains(&tenant) {
                    // An idle node is content with its even part.
                    wanted = wanted.min(held.even_part(series_max));
                }
                let need = Need { limit: series_max, copies, used, wanted };
                add_need(&mut needs, held, series_key(&tenant), need);
            }
            if rate_max != u64::MAX {
                let rate = rates.get(&tenant).copied().unwrap_or(0);
                let mut wanted = with_reserve(rate, rate_max, 1);
                if rate == 0 {
                    wanted = wanted.min(held.even_part(rate_max));
                }
                let need = Need { limit: rate_max, copies: 1, used: 0, wanted };
                add_need(&mut needs, held, samples_key(&tenant), need);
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
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bucket_holds_a_burst_and_fills_with_the_share() {
        let limits = TenantLimits { rate_max: 100, ..TenantLimits::default() };
        let flow = Flow::of(&limits, 50);
        assert_eq!(flow, Flow { rate: 50.0, burst: 1_000.0 });
        let start = Instant::now();
        let mut bucket = Bucket::full(start, flow);
        for (second, samples, is_taken) in [
            (0, 600, true),
            (0, 600, false),
            (4, 600, true),
            (4, 1, false),
            (5, 50, true),
            (100, 5_000, true), // larger than the bucket, which is full
            (179, 1, false),    // 4,000 are paid back after 80 s
            (181, 1, true),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(bucket.take(now, flow, samples), is_taken, "{samples} in second {second}");
        }
        let mut none = Bucket::full(start, Flow::of(&limits, 0));
        assert!(!none.take(start, Flow::of(&limits, 0), 1), "a node without a share");
    }

    #[tokio::test(start_paused = true)]
    async fn the_measured_speed_counts_what_was_refused_and_goes_down_slowly() {
        let start = Instant::now();
        let none = Flow { rate: 0.0, burst: 0.0 };
        let mut bucket = Bucket::full(start, none);
        bucket.take(start, none, 1_600);
        assert_eq!(bucket.measure(start), 0);
        assert_eq!(bucket.measure(start + Duration::from_secs(2)), 800);
        assert_eq!(bucket.measure(start + Duration::from_secs(3)), 700);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_over_the_rate_get_turns_for_a_second_and_the_others_none() {
        let flow = Flow { rate: 400.0, burst: 1_000.0 };
        let start = Instant::now();
        let mut bucket = Bucket::full(start, flow);
        assert!(bucket.take(start, flow, 1_000));
        assert_eq!(bucket.turn(start, flow), Some(start), "the tenant has kept its limit so far");
        assert!(!bucket.take(start, flow, 100));
        let turns: Vec<_> = (0..9).filter_map(|_| bucket.turn(start, flow)).collect();
        assert_eq!(turns, [250, 500, 750, 1_000].map(|ms| start + Duration::from_millis(ms)));
        assert!(turns.iter().all(|turn| bucket.take(*turn, flow, 100)));
        assert_eq!(bucket.asked, 2_000, "refused requests count for the node's share");
        let later = start + Duration::from_secs(2);
        assert!((0..9).all(|_| bucket.turn(later, flow) == Some(later)));
    }

    #[test]
    fn only_needs_beyond_an_even_part_are_told() {
        let held = Shares { even: cluster::lease::shares::EVEN_PARTS / 2, ..Shares::default() };
        let mut needs = BTreeMap::new();
        for (key, used) in [("little", 100), ("much", 200)] {
            let wanted = with_reserve(used, 1_000, SERIES_RESERVE);
            let need = Need { limit: 1_000, copies: 2, used, wanted };
            add_need(&mut needs, &held, key.to_owned(), need);
        }
        assert_eq!(needs.keys().collect::<Vec<_>>(), ["much"]);
    }
}
