//! Ids that nodes exchange.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use xxhash_rust::const_xxh3::const_custom_default_secret;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_secret, xxh3_128_with_seed};

use crate::TenantName;
use crate::labels::{TEMPORALITY_LABEL, split_label};

/// Labels that are not part of a series' key. Queries may show series that differ only in these as
/// one, so they must meet on one node. All nodes of a cluster must have the same list.
pub const LABELS_OUTSIDE_KEY: [&str; 9] = [
    "__replica__",
    TEMPORALITY_LABEL,
    "__type__",
    "__unit__",
    "prometheus_replica",
    "receive_replica",
    "replica",
    "rule_replica",
    "thanos_ruler_replica",
];

/// The name of the first label, and the labels behind it. Skipping the value of a short label
/// unchecked makes this several times as fast as [`split_label`].
#[inline(always)]
fn split_name(labels: &[u8]) -> Option<(&[u8], &[u8])> {
    if let [0x0a, length @ ..0x80, 0x0a, name_length @ ..0x80, ..] = *labels {
        return labels
            .get(4..4 + usize::from(name_length))
            .zip(labels.get(2 + usize::from(length)..));
    }
    split_label(labels).map(|([name, _], rest)| (name, rest))
}

#[inline(always)]
pub fn is_outside_key(name: &[u8]) -> bool {
    // Nearly all names fail this first test.
    matches!(name, [.., b'c', b'a'] | [b'_', b'_', b'r' | b't' | b'u', ..])
        && LABELS_OUTSIDE_KEY.iter().any(|label| label.as_bytes() == name)
}

/// Id of a node: drawn at random once, persisted in its data directory, never reused.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for NodeId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<NodeId, Self::Err> {
        u64::from_str_radix(text, 16).map(NodeId)
    }
}

/// Id of a cluster: drawn at random by the candidate that founds it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Version of a hashring's shard table; 0 before the first table.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// Incarnation of a node. It advances and is fsynced at each start, so that an old copy of a disk
/// can be recognised.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// Identity of a series of one tenant in one cluster: xxh3-128 over the labels in canonical
/// remote-write-1 encoding, seeded per tenant. It is a wire and disk contract with test vectors
/// in `docs/dev/formats/series-id.md`.
///
/// Ids go only to other nodes and to the node's own disk: no HTTP answer, metric, log line or block
/// may have one. The hash is no MAC, so known ids could reveal the cluster's seed. With the seed an
/// attacker could make series whose ids are equal to those of other tenants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SeriesId(pub u128);

impl SeriesId {
    /// Id of the series whose canonical label encoding is `labels` (see [`crate::Labels`]), under
    /// the seed of [`tenant_seed`].
    #[inline]
    pub fn of(labels: &[u8], tenant_seed: u64) -> SeriesId {
        SeriesId(xxh3_128_with_seed(labels, tenant_seed))
    }

    /// Number of the series' shard: `start + top 32 bits of the id mod width`, mod `shards`. Width
    /// 0 means all shards.
    #[inline]
    pub fn shard(self, start: u32, width: u32, shards: u32) -> u32 {
        let width = if width == 0 { shards } else { width.min(shards) };
        let top = (self.0 >> 96) as u32;
        (start % shards + top % width) % shards
    }

    /// Number of the series' partition in the head, from the low bits of the id.
    #[inline]
    pub fn partition(self, partitions: usize) -> usize {
        debug_assert!(partitions.is_power_of_two());
        self.0 as usize & (partitions - 1)
    }

    /// 32 bits that tell nearly all series of a partition apart.
    #[inline]
    pub fn short(self) -> u32 {
        self.0 as u32 ^ (self.0 >> 32) as u32
    }

    /// Little-endian bytes, as written in records.
    #[inline]
    pub fn to_bytes(self) -> [u8; 16] {
        self.0.to_le_bytes()
    }

    /// The id from [`SeriesId::to_bytes`].
    #[inline]
    pub fn from_bytes(bytes: [u8; 16]) -> SeriesId {
        SeriesId(u128::from_le_bytes(bytes))
    }
}

/// [`SeriesId::of`] for many series of one tenant. For long labels the hash derives a secret from
/// the seed, which this does only once.
#[derive(Clone, Debug)]
pub struct SeriesHasher {
    seed: u64,
    secret: [u8; 192],
}

impl SeriesHasher {
    /// The hash takes the seed itself for labels up to this length.
    const SEEDED_BYTES_MAX: usize = 240;

    /// For the seed of [`tenant_seed`].
    pub fn new(tenant_seed: u64) -> SeriesHasher {
        SeriesHasher { seed: tenant_seed, secret: const_custom_default_secret(tenant_seed) }
    }

    #[inline]
    pub fn id_of(&self, labels: &[u8]) -> SeriesId {
        match labels.len() <= SeriesHasher::SEEDED_BYTES_MAX {
            true => SeriesId::of(labels, self.seed),
            false => SeriesId(xxh3_128_with_secret(labels, &self.secret)),
        }
    }

    /// The key of the series with this ID and these canonical labels: the ID that it would have
    /// without the [`LABELS_OUTSIDE_KEY`]. It chooses the shard. `scratch` is any buffer.
    #[inline]
    pub fn key_of(&self, id: SeriesId, labels: &[u8], scratch: &mut Vec<u8>) -> SeriesId {
        scratch.clear();
        // The labels since the last one that was left out.
        let mut kept = labels;
        let mut rest = labels;
        while let Some((name, after)) = split_name(rest) {
            if is_outside_key(name) {
                scratch.extend_from_slice(&kept[..kept.len() - rest.len()]);
                kept = after;
            }
            rest = after;
        }
        if kept.len() == labels.len() {
            return id;
        }
        scratch.extend_from_slice(kept);
        self.id_of(scratch)
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }
}

/// Seed of a tenant's series ids: xxh3-64 of its name under the cluster's secret seed.
pub fn tenant_seed(tenant: &TenantName, cluster_seed: u64) -> u64 {
    xxh3_64_with_seed(tenant.as_str().as_bytes(), cluster_seed)
}

/// First shard of a tenant (`start` of [`SeriesId::shard`]): the top half of its seed.
pub fn tenant_start(tenant_seed: u64) -> u32 {
    (tenant_seed >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hasher_gives_the_ids_of_its_seed_at_each_length() {
        let labels: Vec<u8> = (0..2_200u32).map(|at| (at * 31 % 251) as u8).collect();
        for seed in [0, 1, 0x9e37_79b9_7f4a_7c15, u64::MAX] {
            let hasher = SeriesHasher::new(seed);
            for labels in (0..labels.len()).map(|length| &labels[..length]) {
                assert_eq!(hasher.id_of(labels), SeriesId::of(labels, seed));
            }
        }
    }

    #[test]
    fn a_key_is_the_id_without_the_labels_outside_it() {
        let hasher = SeriesHasher::new(7);
        let long = "x".repeat(200);
        let kept = [("A", "1"), ("__name__", "up"), ("path", &long), ("replicas", "2")];
        let of = |more: &[&str]| {
            let pairs = kept.into_iter().chain(more.iter().map(|name| (*name, "x")));
            let labels = crate::Labels::from_pairs(pairs).unwrap();
            let id = hasher.id_of(labels.as_bytes());
            (id, hasher.key_of(id, labels.as_bytes(), &mut vec![1]))
        };
        let (plain, key) = of(&[]);
        assert_eq!(key, plain);
        for name in LABELS_OUTSIDE_KEY {
            assert_eq!(of(&[name]).1, plain, "{name}");
        }
        assert_eq!(of(&LABELS_OUTSIDE_KEY).1, plain);
        assert_eq!(of(&["my_replica", "replica"]).1, of(&["my_replica"]).0);
    }

    #[test]
    fn shards_stay_inside_the_width_of_the_tenant() {
        for top in [0u32, 1, 77, u32::MAX] {
            let id = SeriesId(u128::from(top) << 96);
            let shard = id.shard(250, 16, 256);
            let offset = (shard + 256 - 250) % 256;
            assert!(offset < 16, "shard {shard} lies outside of the tenant's 16 shards");
            assert!(id.shard(250, 0, 256) < 256);
        }
    }

    #[test]
    fn ids_survive_their_bytes() {
        let id = SeriesId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
        assert_eq!(SeriesId::from_bytes(id.to_bytes()), id);
    }
}
