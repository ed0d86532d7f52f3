//! `max_query_cores`: the CPU time that the reads of a tenant may use on this node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use env::threads::{CpuTime, Threads, give_way, metered};
use journal::Blocking;
use parking_lot::Mutex;
use proto::TenantName;
use telemetry::metrics::Metrics;
use tenants::fair_budget::Payer;
use tenants::limits_file::Limits;
use tenants::query_limits::Cores;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// After a pause, a tenant may use the CPU time of this long at once.
const BURST: Duration = Duration::from_secs(2);
/// A thread that sleeps looks this often whether anybody still waits for its work.
const SLEEP_MAX: Duration = Duration::from_millis(50);
/// Computations of a tenant that run at once, beyond one for each of its cores. They sleep on
/// threads of the pool, which the journal needs too.
const EXTRA_COMPUTATIONS: usize = 4;

/// The quotas of all tenants. Queries and the reads of peers share them.
pub struct CpuQuotas {
    limits: Arc<Limits>,
    threads: Arc<dyn Threads>,
    metrics: Arc<Metrics>,
    tenants: Mutex<BTreeMap<TenantName, Arc<CpuQuota>>>,
}

pub struct CpuQuota {
    /// Whose it is.
    pub tenant: TenantName,
    cores: Cores,
    /// The tenant has used its CPU time until then.
    used_until: Mutex<Instant>,
    computations: Arc<Semaphore>,
    threads: Arc<dyn Threads>,
    metrics: Arc<Metrics>,
}

/// Counts the CPU time of a read without a quota when it is dropped.
pub struct CpuAccount {
    payer: Payer,
    time: CpuTime,
    metrics: Arc<Metrics>,
}

impl Drop for CpuAccount {
    fn drop(&mut self) {
        self.metrics.count_read_cpu(&self.payer, self.time.get());
    }
}

impl std::fmt::Debug for CpuAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CpuAccount").field("payer", &self.payer).finish_non_exhaustive()
    }
}

impl CpuQuotas {
    /// For a read without a quota. A tenant that has one shows only what was charged against it.
    pub fn account(&self, payer: &Payer, time: &CpuTime) -> CpuAccount {
        let payer = payer.clone().filter(|tenant| self.limits.of_queries(tenant).cores().is_none());
        CpuAccount { payer, time: time.clone(), metrics: self.metrics.clone() }
    }

    pub fn new(limits: Arc<Limits>, threads: Arc<dyn Threads>, metrics: Arc<Metrics>) -> CpuQuotas {
        CpuQuotas { limits, threads, metrics, tenants: Mutex::default() }
    }

    /// The smallest quota of these tenants, if any has one. After a change of its limit a tenant
    /// has a new one.
    pub(crate) fn smallest<'t>(
        &self,
        tenants: impl IntoIterator<Item = &'t TenantName>,
    ) -> Option<Arc<CpuQuota>> {
        let limit = |tenant| Some((self.limits.of_queries(tenant).cores()?, tenant));
        let (cores, tenant) = tenants.into_iter().filter_map(limit).min()?;
        let mut all = self.tenants.lock();
        if let Some(known) = all.get(tenant).filter(|known| known.cores == cores) {
            return Some(known.clone());
        }
        let now = Instant::now();
        all.retain(|_, quota| Arc::strong_count(quota) > 1 || *quota.used_until.lock() > now);
        let quota = Arc::new(CpuQuota {
            tenant: tenant.clone(),
            cores,
            used_until: Mutex::new(now),
            computations: Arc::new(Semaphore::new(cores.rounded_up() + EXTRA_COMPUTATIONS)),
            threads: self.threads.clone(),
            metrics: self.metrics.clone(),
        });
        all.insert(tenant.clone(), quota.clone());
        Some(quota)
    }
}

impl CpuQuota {
    /// Runs `work` on the pool, no faster than the quota allows. Work that nobody waits for ends at
    /// full speed, and the tenant's next work waits for that much longer.
    pub async fn run<T: Send + 'static>(
        self: Arc<CpuQuota>,
        blocking: &Blocking,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.wait().await;
        let permit = self.computations.clone().acquire_owned().await.ok()?;
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        let done = blocking.run(move || {
            let _permit = permit;
            let helpers = self.cores.rounded_up() - 1;
            metered(Arc::new(move |used| self.pay(used, &caller)), helpers, work)
        });
        done.await
    }

    /// Waits until the tenant may use the CPU again.
    pub async fn wait(&self) {
        let ahead = self.charge(Duration::ZERO);
        if ahead > BURST {
            sleep(ahead - BURST).await;
        }
    }

    /// Runs work that must not sleep. The tenant's next work waits for it.
    pub(crate) fn on_credit<T>(self: Arc<CpuQuota>, work: impl FnOnce() -> T) -> T {
        metered(Arc::new(move |used| self.pay(used, &Weak::new())), 0, work)
    }

    fn pay(&self, used: Duration, caller: &Weak<()>) {
        self.metrics.count_query_cpu(&self.tenant, used);
        let ahead = self.charge(used);
        if ahead > BURST / 2 {
            give_way(used);
        }
        let mut left = ahead.saturating_sub(BURST);
        while !left.is_zero() && caller.strong_count() > 0 {
            self.threads.pause(left.min(SLEEP_MAX));
            left = left.saturating_sub(SLEEP_MAX);
        }
    }

    /// Counts CPU time. Returns how far the tenant is ahead of its quota.
    fn charge(&self, used: Duration) -> Duration {
        let now = Instant::now();
        let mut used_until = self.used_until.lock();
        *used_until = now.max(*used_until) + self.cores.time_for(used);
        *used_until - now
    }
}

impl std::fmt::Display for CpuQuota {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let CpuQuota { tenant, cores, .. } = self;
        write!(f, "the queries of {tenant} may use {cores} cores of a node (max_query_cores)")
    }
}

impl std::fmt::Debug for CpuQuota {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CpuQuota").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}

#[cfg(test)]
pub mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Adds up its pauses.
    #[derive(Default)]
    struct Pauses(Mutex<Duration>);

    impl Threads for Pauses {
        fn spawn(&self, _: &str, _: BoxFuture<'static, ()>) -> std::io::Result<()> {
            Err(std::io::ErrorKind::Unsupported.into())
        }

        fn blocking(&self) -> Blocking {
            Blocking::inline()
        }

        fn pause(&self, time: Duration) {
            *self.0.lock() += time;
        }

        fn cores(&self) -> usize {
            1
        }
    }

    /// `a` has half a core, `c` no limit, and all others have two.
    pub(crate) fn quotas() -> CpuQuotas {
        let limits = "read:\n  default: {max_query_cores: 2}\n  \
                      tenants: {a: {max_query_cores: 0.5}, c: {max_query_cores: 0}}\n";
        let limits = Arc::new(Limits::fixed(limits).unwrap());
        CpuQuotas::new(limits, Arc::new(Pauses::default()), Arc::default())
    }

    fn of(quotas: &CpuQuotas, names: &[&str]) -> Option<Arc<CpuQuota>> {
        quotas.smallest(&Vec::from_iter(names.iter().map(|n| TenantName::new(n).unwrap())))
    }

    #[test]
    fn the_tenant_with_the_fewest_cores_pays() {
        let quotas = quotas();
        assert_eq!(of(&quotas, &["c", "b", "a"]).unwrap().tenant.as_str(), "a");
        assert_eq!(of(&quotas, &["c", "b"]).unwrap().tenant.as_str(), "b");
        assert!(of(&quotas, &["c"]).is_none() && of(&quotas, &[]).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn beyond_its_burst_a_thread_sleeps_while_somebody_waits_for_it() {
        let pauses = Arc::new(Pauses::default());
        let quota = of(&CpuQuotas { threads: pauses.clone(), ..quotas() }, &["a"]).unwrap();
        let waiting = Arc::new(());
        quota.pay(BURST / 2, &Arc::downgrade(&waiting));
        assert_eq!(*pauses.0.lock(), Duration::ZERO);
        quota.pay(SECOND, &Arc::downgrade(&waiting));
        assert_eq!(*pauses.0.lock(), 2 * SECOND);
        quota.pay(SECOND, &Weak::new());
        assert_eq!(*pauses.0.lock(), 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_query_waits_for_what_a_canceled_one_has_used() {
        let (quotas, pool) = (quotas(), Blocking::inline());
        let runs = |name| of(&quotas, &[name]).unwrap().run(&pool, || ()).now_or_never().is_some();
        of(&quotas, &["a"]).unwrap().pay(5 * SECOND, &Weak::new());
        assert!(runs("b") && !runs("a"));
        tokio::time::advance(10 * SECOND - BURST).await;
        assert!(runs("a"));
        tokio::time::advance(10 * SECOND).await;
        assert!(runs("d"));
        assert_eq!(quotas.tenants.lock().len(), 1, "idle tenants are forgotten");
    }
}
