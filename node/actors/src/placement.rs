//! Replication's worker for the placement of tenants. It tells the leader this node's load, and
//! what is left here of tenants that have moved away.

use std::sync::Arc;
use std::time::Duration;

use cluster::state::Remains;
use cluster::{ClusterState, Load};
use env::error::NodeError;
use env::run_blocking;
use proto::TenantName;
use read::sources::{LocalReplica, TimeRange};
use storage::head::{CUT_PERCENT, Head, TenantStats};
use tenants::quota::Quota;

use super::Services;
use super::periodic::{Passed, Periodic};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// In so many checks, one asks whether the remains of tenants are gone.
const CHECKS_PER_SWEEP: u64 = 15;
/// Most tenants in one report of remains.
const REMAINS_MAX: usize = 2_000;
/// A tenant gets more nodes when it has more series than this on one of them.
const TENANT_SERIES_MAX: u64 = 100_000;
/// Small heads lower that, so that a head has room for so many such tenants.
const TENANTS_PER_HEAD: u64 = 8;
/// About what a series takes in the head, with its samples.
const SERIES_BYTES: u64 = 1_000;
/// So many samples in memory weigh as much as a series. A scrape every 15 s stays below it.
const SAMPLES_PER_SERIES: u64 = 1_000;

#[derive(Clone)]
pub(super) struct PlacementActor {
    pub services: Services,
    pub quota: Arc<Quota>,
    pub replica: Arc<dyn LocalReplica>,
}

impl Periodic for PlacementActor {
    /// The number of checks so far.
    type State = u64;

    async fn pass(&self, checks: &mut u64) -> Passed {
        *checks += 1;
        self.check(checks.is_multiple_of(CHECKS_PER_SWEEP)).await?;
        Ok(CHECK_EVERY)
    }
}

impl PlacementActor {
    async fn check(&self, sweeps: bool) -> Result<(), NodeError> {
        let cluster = &self.services.cluster;
        let state = cluster.state();
        let (worker, seen) = (self.clone(), state.clone());
        let remains = run_blocking(&*self.services.threads, move || {
            worker.report_load(&seen);
            worker.remains(&seen, sweeps)
        });
        if let Some(remains) = remains.await?
            && cluster.lease().valid()
            && let Err(error) = cluster.report_remains(&state, remains).await
        {
            tracing::debug!(%error, "the remains of tenants were not reported");
        }
        Ok(())
    }

    fn report_load(&self, state: &ClusterState) {
        let Services { cluster, head, metrics, .. } = &self.services;
        let node = cluster.node_id();
        let Some(ring) = state.ring_with(node) else { return };
        let mut load = Load::default();
        let memory = head.memory();
        load.accepts_writes = !memory.is_closed() && !head.journal().is_out_of_space();
        load.tenant_max = TENANT_SERIES_MAX.min(memory.bytes_max / SERIES_BYTES / TENANTS_PER_HEAD);
        load.room =
            (memory.bytes_max / 100 * CUT_PERCENT).saturating_sub(memory.bytes) / SERIES_BYTES;
        let tenants = head.tenant_stats();
        load.has_tenants_max = tenants.len() >= self.quota.limits().tenants_max();
        (load.pinned_default, load.pinned) = self.quota.limits().shard_sizes();
        for TenantStats { tenant, series, samples } in tenants {
            let placement = state.placement(&ring.name, tenant.as_str());
            if placement.is_none_or(|placed| ring.owners_among(placed.nodes()).contains(&node)) {
                load.tenants.insert(tenant.to_string(), series.max(samples / SAMPLES_PER_SERIES));
            }
        }
        metrics.placement_load.set(load.tenants.values().sum::<u64>() as i64);
        if !state.places_tenants(ring) {
            // Keeps the heartbeats of small clusters small.
            load.tenants.clear();
            load.pinned.clear();
        }
        cluster.report_load(load);
    }

    /// What the leader does not know yet about tenants that have left this node.
    fn remains(&self, state: &ClusterState, sweeps: bool) -> Option<Remains> {
        let Services { cluster, head, blocks, .. } = &self.services;
        let node = cluster.node_id();
        let left = state.tenants_that_left(node);
        let mut left = left.filter(|(_, reported)| sweeps || reported.is_none()).peekable();
        left.peek()?;
        let before = self.replica.completeness(TimeRange::ALWAYS);
        // The head first: samples that are cut in the meantime are then seen twice, never missed.
        let in_head: Vec<_> = left
            .filter_map(|(name, reported)| {
                let tenant = TenantName::new(name).ok()?;
                let last_ms = last_in_head_ms(head, &tenant, reported);
                Some((tenant, reported, last_ms))
            })
            .collect();
        let in_blocks = blocks.local().last_times_ms();
        let news = in_head.into_iter().filter_map(|(tenant, reported, last_ms)| {
            let last_ms = last_ms.max(in_blocks.get(&tenant).copied());
            (reported.is_none() || last_ms.is_none()).then(|| (tenant.to_string(), last_ms))
        });
        let mut remains =
            Remains { tenants: news.take(REMAINS_MAX).collect(), ..Remains::default() };
        let completeness = before.and(self.replica.completeness(TimeRange::ALWAYS));
        remains.kept_since_ms = completeness.kept_since_ms;
        // Damage may hide samples, and until the first retention run the node does not know what
        // it lacks.
        let is_certain = completeness.complete && completeness.kept_since_ms < i64::MAX;
        (is_certain && !remains.tenants.is_empty()).then_some(remains)
    }
}

/// The time of a tenant's newest sample in the head: `i64::MIN` if it has only metadata or
/// exemplars there, and `None` if it has nothing.
fn last_in_head_ms(head: &Head, tenant: &TenantName, reported: Option<i64>) -> Option<i64> {
    if !head.has_tenant(tenant) {
        return None;
    }
    reported.or_else(|| head.newest_of_tenant_ms(tenant)).or(Some(i64::MIN))
}
