//! Divides the series of a query into shards by their keys (`SeriesHasher::key_of`).
//!
//! Writes are routed by the same bits of the key, so a shard normally has one group of owners.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use proto::ids::{SeriesHasher, tenant_seed};
use proto::{SeriesId, TenantName};
use serde::{Deserialize, Serialize};

/// The number of shards that each tenant has.
pub const SHARDS: u32 = 512;
const WORDS: usize = SHARDS as usize / 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSet([u64; WORDS]);

impl ShardSet {
    pub const ALL: ShardSet = ShardSet([u64::MAX; WORDS]);

    #[inline]
    pub fn has(&self, shard: u32) -> bool {
        self.0[shard as usize / 64] >> (shard % 64) & 1 == 1
    }

    #[inline]
    pub fn insert(&mut self, shard: u32) {
        self.0[shard as usize / 64] |= 1 << (shard % 64);
    }

    pub fn add(&mut self, other: &ShardSet) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own |= other);
    }

    pub fn meets(&self, other: &ShardSet) -> bool {
        self.0.iter().zip(other.0).any(|(own, other)| own & other != 0)
    }

    pub fn count(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    /// The shards, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        (0..SHARDS).filter(|shard| self.has(*shard))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shards {
    pub by_tenant: BTreeMap<TenantName, ShardSet>,
    /// The shards of each other tenant.
    pub of_others: ShardSet,
}

impl Shards {
    pub fn of(&self, tenant: &TenantName) -> &ShardSet {
        self.by_tenant.get(tenant).unwrap_or(&self.of_others)
    }
}

/// The series of one tenant that a read has come across.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    pub shards: ShardSet,
    /// Their number. A series counts once for the head and for each block.
    pub series: u64,
}

/// Limits a read to some shards, and records the shards of all series that it comes across. It may
/// record series without samples in the read's time.
#[derive(Debug)]
pub struct ShardFilter {
    wanted: Shards,
    cluster_seed: u64,
    found: Mutex<BTreeMap<TenantName, Found>>,
}

/// A [`ShardFilter`] for one tenant. It reports what it has found when it is dropped.
pub(crate) struct TenantFilter<'f> {
    filter: &'f ShardFilter,
    tenant: TenantName,
    wanted: ShardSet,
    found: Found,
    hasher: SeriesHasher,
    scratch: Vec<u8>,
}

impl ShardFilter {
    /// Lets the series of the `wanted` shards through.
    pub fn new(wanted: Shards, cluster_seed: u64) -> ShardFilter {
        ShardFilter { wanted, cluster_seed, found: Mutex::default() }
    }

    /// The shards that it lets through.
    pub fn wanted(&self) -> &Shards {
        &self.wanted
    }

    /// Takes what the reads so far have come across.
    pub fn take_found(&self) -> BTreeMap<TenantName, Found> {
        std::mem::take(&mut self.found.lock())
    }

    pub(crate) fn of(&self, tenant: &TenantName) -> TenantFilter<'_> {
        TenantFilter {
            filter: self,
            tenant: tenant.clone(),
            wanted: *self.wanted.of(tenant),
            found: Found::default(),
            hasher: SeriesHasher::new(tenant_seed(tenant, self.cluster_seed)),
            scratch: Vec::new(),
        }
    }
}

impl TenantFilter<'_> {
    /// Whether the series with this key is wanted.
    #[inline]
    pub(crate) fn takes_key(&mut self, key: SeriesId) -> bool {
        self.takes_shard(key.shard(0, 0, SHARDS))
    }

    /// The same for its shard.
    #[inline]
    pub(crate) fn takes_shard(&mut self, shard: u32) -> bool {
        self.found.shards.insert(shard);
        self.found.series += 1;
        self.wanted.has(shard)
    }

    /// The same for the canonical pairs of a series, without those outside the key.
    pub(crate) fn takes_pairs<'p>(&mut self, pairs: impl Iterator<Item = &'p [u8]>) -> bool {
        self.scratch.clear();
        pairs.for_each(|pair| self.scratch.extend_from_slice(pair));
        self.takes_key(self.hasher.id_of(&self.scratch))
    }

    /// The same for all canonical labels of a series.
    pub(crate) fn takes_labels(&mut self, labels: &[u8]) -> bool {
        let shard = self.shard_of(labels);
        self.takes_shard(shard)
    }

    pub(crate) fn shard_of(&mut self, labels: &[u8]) -> u32 {
        let id = self.hasher.id_of(labels);
        if journal::planted!("key-with-replica-label") {
            return id.shard(0, 0, SHARDS);
        }
        self.hasher.key_of(id, labels, &mut self.scratch).shard(0, 0, SHARDS)
    }
}

impl Drop for TenantFilter<'_> {
    fn drop(&mut self) {
        if self.found.series > 0 {
            let mut all = self.filter.found.lock();
            let found = all.entry(self.tenant.clone()).or_default();
            found.shards.add(&self.found.shards);
            found.series += self.found.series;
        }
    }
}
