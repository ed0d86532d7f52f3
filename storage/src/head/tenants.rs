//! Series of each tenant in the whole head, and how many it may have.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use proto::{Labels, TenantName};

use super::metric_limits::{MetricCounts, MetricLimits};
use super::{Head, StorageError};

/// About how many bytes a series takes beside its labels.
const SERIES_BYTES: u64 = 365;
/// Says how many series a tenant may have.
pub trait Quota: Debug + Send + Sync {
    /// Most series of a tenant in this head. Asked before each new series.
    fn series_max(&self, tenant: &TenantName) -> u64;
    /// Whether the other server of its HA pair already counts in place of a new series. Then the
    /// series needs no room, and does not count.
    fn is_paid_for(&self, tenant: &TenantName, labels: &Labels) -> bool;
    /// Called for each series that a write has created.
    fn note_series(&self, tenant: &TenantName, labels: &Labels);
    fn metric_limits(&self, tenant: &TenantName) -> MetricLimits;
    /// Whether a metric is exempt from those limits. Asked only for one that would be refused.
    fn is_exempt(&self, tenant: &TenantName, metric: &str) -> bool;
    /// The metrics that rules write from `source`, directly or through other rules.
    fn results_of(&self, tenant: &TenantName, source: &str) -> Vec<String>;
    /// Whether rules may make a series from the metric `source`, directly or through other rules.
    fn is_made_from(&self, tenant: &TenantName, series: &Labels, source: &str) -> bool;
    /// Whether a copy of a series that another node already has counts against the limit here.
    fn counts_copy(&self, tenant: &TenantName, labels: &Labels) -> bool;
    /// Whether a series with these canonical labels is outside the part of the tenant for which
    /// [`Quota::metric_limits`] are made.
    fn is_foreign(&self, tenant: &TenantName, labels: &[u8]) -> bool;
    /// Whether the tenant is being deleted, so that nothing of it may be stored.
    fn is_deleted(&self, tenant: &TenantName) -> bool;
}

/// Series of a tenant in all partitions.
#[derive(Debug, Default)]
pub struct TenantSeries {
    pub count: AtomicU64,
    /// Those that count against its limit, and those that have [`Room`].
    counted: AtomicU64,
    /// What they weigh when tenants share the head.
    bytes: AtomicU64,
    /// Locked after the symbols, never before them.
    pub(super) metrics: Mutex<MetricCounts>,
}

impl TenantSeries {
    /// Records that one more series counts against the limit, or one fewer.
    pub(crate) fn change_counted(&self, is_counted: bool) {
        match is_counted {
            true => self.counted.fetch_add(1, Ordering::Relaxed),
            false => self.counted.fetch_sub(1, Ordering::Relaxed),
        };
    }
}

/// Room for one new series of a tenant, until that is counted.
#[derive(Debug, Default)]
pub struct Room(Option<Arc<TenantSeries>>);

impl Drop for Room {
    fn drop(&mut self) {
        if let Some(series) = &self.0 {
            series.change_counted(false);
        }
    }
}

/// All tenants with series. Locked after a partition and the symbols, never before them.
#[derive(Debug, Default)]
pub struct TenantCounts {
    pub(super) all: RwLock<BTreeMap<TenantName, Arc<TenantSeries>>>,
    quota: OnceLock<Arc<dyn Quota>>,
    bytes: AtomicU64,
}

/// What series weigh. Labels that several series have count for each of them.
fn weight(series: u64, label_bytes: usize) -> u64 {
    series * SERIES_BYTES + label_bytes as u64
}

impl TenantCounts {
    pub fn of(&self, tenant: &TenantName) -> Arc<TenantSeries> {
        if let Some(known) = self.all.read().get(tenant) {
            return known.clone();
        }
        self.all.write().entry(tenant.clone()).or_default().clone()
    }

    /// See [`Quota::metric_limits`].
    pub(crate) fn metric_limits(&self, tenant: &TenantName) -> MetricLimits {
        self.quota.get().map_or(MetricLimits::NONE, |quota| quota.metric_limits(tenant))
    }

    /// See [`Quota::is_exempt`].
    pub fn is_exempt(&self, tenant: &TenantName, metric: &str) -> bool {
        self.quota.get().is_some_and(|quota| quota.is_exempt(tenant, metric))
    }

    /// See [`Quota::results_of`].
    pub fn results_of(&self, tenant: &TenantName, source: &str) -> Vec<String> {
        self.quota.get().map(|quota| quota.results_of(tenant, source)).unwrap_or_default()
    }

    /// See [`Quota::is_made_from`].
    pub fn is_made_from(&self, tenant: &TenantName, series: &Labels, source: &str) -> bool {
        self.quota.get().is_some_and(|quota| quota.is_made_from(tenant, series, source))
    }

    /// See [`Quota::is_foreign`].
    pub fn is_foreign(&self, tenant: &TenantName, labels: &[u8]) -> bool {
        self.quota.get().is_some_and(|quota| quota.is_foreign(tenant, labels))
    }

    /// Forgets a tenant that has left a partition, unless it has series in another one.
    pub fn forget(&self, tenant: &TenantName) {
        let mut all = self.all.write();
        // Then only this map refers to it.
        if all.get(tenant).is_some_and(|series| Arc::strong_count(series) == 1) {
            all.remove(tenant);
        }
    }

    /// Counts new series, whose labels have so many bytes together.
    pub fn add(&self, series: &TenantSeries, count: u64, label_bytes: usize) {
        series.count.fetch_add(count, Ordering::Relaxed);
        series.counted.fetch_add(count, Ordering::Relaxed);
        series.bytes.fetch_add(weight(count, label_bytes), Ordering::Relaxed);
        self.bytes.fetch_add(weight(count, label_bytes), Ordering::Relaxed);
    }

    /// Undoes [`TenantCounts::add`] for one series.
    pub fn remove(&self, series: &TenantSeries, label_bytes: usize) {
        series.count.fetch_sub(1, Ordering::Relaxed);
        series.change_counted(false);
        series.bytes.fetch_sub(weight(1, label_bytes), Ordering::Relaxed);
        self.bytes.fetch_sub(weight(1, label_bytes), Ordering::Relaxed);
    }

    /// Whether a tenant has an equal share of what all tenants have, or more.
    pub(crate) fn has_share(&self, tenant: &TenantName) -> bool {
        let all = self.all.read();
        let Some(series) = all.get(tenant) else { return false };
        let own = u128::from(series.bytes.load(Ordering::Relaxed));
        own > 0 && own * all.len() as u128 >= u128::from(self.bytes.load(Ordering::Relaxed))
    }

    /// Room for a new series; `None` if the tenant may have no more. Partitions append at the same
    /// time, so the series counts from here on.
    pub fn room(&self, tenant: &TenantName) -> Option<Room> {
        let max = self.quota.get().map_or(u64::MAX, |quota| quota.series_max(tenant));
        if max == u64::MAX {
            return Some(Room(None));
        }
        let series = self.of(tenant);
        if series.counted.fetch_add(1, Ordering::Relaxed) < max {
            return Some(Room(Some(series)));
        }
        series.change_counted(false);
        None
    }

    /// See [`Quota::is_paid_for`].
    pub(crate) fn is_paid_for(&self, tenant: &TenantName, labels: &Labels) -> bool {
        self.quota.get().is_some_and(|quota| quota.is_paid_for(tenant, labels))
    }

    /// See [`Quota::note_series`].
    pub(crate) fn note_series(&self, tenant: &TenantName, labels: &Labels) {
        self.quota.get().inspect(|quota| quota.note_series(tenant, labels));
    }

    /// See [`Quota::counts_copy`].
    pub(crate) fn counts_copy(&self, tenant: &TenantName, labels: &Labels) -> bool {
        self.quota.get().is_none_or(|quota| quota.counts_copy(tenant, labels))
    }
}

impl Head {
    /// Limits the series of each tenant from now on. Those that are there stay. Only the first call
    /// counts.
    pub fn limit_tenants(&self, quota: Arc<dyn Quota>) {
        // An error means that there is a quota already.
        let _ = self.shared().tenants.quota.set(quota);
    }

    /// Call this under the lock of what the append changes. Then whoever removes the tenant under
    /// that lock misses nothing.
    pub(super) fn check_tenant(&self, tenant: &TenantName) -> Result<(), StorageError> {
        if self.shared().tenants.quota.get().is_some_and(|quota| quota.is_deleted(tenant)) {
            return Err(StorageError::Invalid(format!("it deletes the tenant {tenant}")));
        }
        Ok(())
    }

    /// Whether the head has series, metadata or exemplars of a tenant.
    pub fn has_tenant(&self, tenant: &TenantName) -> bool {
        let mut partitions = (0..self.partitions()).map(|number| self.partition(number));
        partitions.any(|partition| partition.lock().tenants_by_name.contains_key(tenant))
            || self.metadata_store().lock().has(tenant)
            || self.exemplars.lock().has(tenant)
    }

    /// Whether a tenant may have series here when at most so many tenants may.
    pub fn has_room_for_tenant(&self, tenant: &TenantName, tenants_max: usize) -> bool {
        let all = self.shared().tenants.all.read();
        all.len() < tenants_max || all.contains_key(tenant)
    }

    /// For each tenant with series, those that count against its limit.
    pub fn counted_series(&self) -> Vec<(TenantName, u64)> {
        let all = self.shared().tenants.all.read();
        let present = all.iter().filter(|(_, of)| of.count.load(Ordering::Relaxed) > 0);
        present.map(|(name, of)| (name.clone(), of.counted.load(Ordering::Relaxed))).collect()
    }

    pub fn tenant_series(&self) -> Vec<(TenantName, u64)> {
        let all = self.shared().tenants.all.read();
        let counts = all.iter().map(|(name, of)| (name.clone(), of.count.load(Ordering::Relaxed)));
        counts.filter(|(_, series)| *series > 0).collect()
    }
}
