//! Estimates a sender's progress from its other series. A series that ends without a stale marker,
//! as cAdvisor's and OTLP's do, is not late once its sender has delivered later samples.
//!
//! This decides only which alerts keep their state, and never how long a rule waits. Samples do not
//! name their sender, so it is inferred from labels in two ways: see [`SenderKeys`].

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};

use proto::maps::FixedHasher;
use query::{Interner, PairId};
use serde::{Deserialize, Serialize};

/// Labels that name a pod or a container. They never tell senders apart.
const WORKLOAD_LABELS: [&str; 13] = [
    "container",
    "container_id",
    "container_name",
    "image",
    "k8s_container_name",
    "k8s_namespace_name",
    "k8s_pod_name",
    "k8s_pod_uid",
    "namespace",
    "ns",
    "pod",
    "pod_name",
    "uid",
];
const TARGET_LABELS: [&str; 3] = ["cluster", "instance", "job"];

/// Memory of an entry in a map that is half empty.
const ENTRY_BYTES: usize = 48;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Senders {
    /// The newest sample time of the series that share a [`SenderKeys::workloads`] hash.
    of_workloads: BTreeMap<u64, i64>,
    /// The newest sample time of the series of one scrape or export, by target and scrape time.
    of_scrapes: BTreeMap<u64, BTreeMap<i64, i64>>,
    entries: usize,
}

/// Label hashes that group series by their likely sender. They hash strings and not IDs, because
/// each piece of a query has its own dictionary.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct SenderKeys {
    /// Covers all labels except those that name a pod or container.
    workloads: u64,
    /// Covers [`TARGET_LABELS`] and the tenant; `None` without the label `instance`.
    target: Option<u64>,
}

impl SenderKeys {
    pub(super) fn of(
        labels: &[PairId],
        names: &Interner,
        tenant_label: Option<&str>,
    ) -> SenderKeys {
        let pairs = labels.iter().map(|id| names.pair(*id));
        // cAdvisor has the path of a cgroup in `id`.
        let is_cgroup = pairs.clone().any(|(name, value)| name == "id" && value.starts_with('/'));
        let [mut workloads, mut target] = [(); 2].map(|()| FixedHasher::default().build_hasher());
        let mut has_instance = false;
        for pair @ (name, value) in pairs {
            let is_workload = WORKLOAD_LABELS.contains(&name)
                || is_cgroup && ["id", "name"].contains(&name)
                || name == "instance" && is_uuid(value);
            if !is_workload {
                pair.hash(&mut workloads);
            }
            if TARGET_LABELS.contains(&name) || tenant_label == Some(name) {
                pair.hash(&mut target);
            }
            has_instance |= name == "instance";
        }
        SenderKeys { workloads: workloads.finish(), target: has_instance.then(|| target.finish()) }
    }
}

/// OpenTelemetry SDKs identify each run of a process by a UUID.
fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

/// Returns the number of new entries.
fn keep_newest<K: Ord>(all: &mut BTreeMap<K, i64>, more: BTreeMap<K, i64>) -> usize {
    let before = all.len();
    for (key, time_ms) in more {
        let newest_ms = all.entry(key).or_insert(time_ms);
        *newest_ms = time_ms.max(*newest_ms);
    }
    all.len() - before
}

impl Senders {
    /// Starts to track the sender of a series whose last sample may have any of these times.
    pub(super) fn watch(&mut self, sender: SenderKeys, times_ms: &[i64]) {
        let mut begin = || {
            self.entries += 1;
            i64::MIN
        };
        self.of_workloads.entry(sender.workloads).or_insert_with(&mut begin);
        if let Some(target) = sender.target {
            let scrapes = self.of_scrapes.entry(target).or_default();
            for time_ms in times_ms {
                scrapes.entry(*time_ms).or_insert_with(&mut begin);
            }
        }
    }

    /// Advances the tracked senders that a series with these sample times belongs to.
    pub(super) fn add(&mut self, sender: SenderKeys, times_ms: &[i64]) {
        let Some(last_ms) = times_ms.last() else { return };
        if let Some(newest_ms) = self.of_workloads.get_mut(&sender.workloads) {
            *newest_ms = (*newest_ms).max(*last_ms);
        }
        let Some(scrapes) = sender.target.and_then(|it| self.of_scrapes.get_mut(&it)) else {
            return;
        };
        for time_ms in times_ms {
            if let Some(newest_ms) = scrapes.get_mut(time_ms) {
                *newest_ms = (*newest_ms).max(*last_ms);
            }
        }
    }

    /// Adds the evidence of other pieces, which have watched all of their series.
    pub(super) fn merge(&mut self, other: Senders) {
        self.entries += keep_newest(&mut self.of_workloads, other.of_workloads);
        for (target, scrapes) in other.of_scrapes {
            self.entries += keep_newest(self.of_scrapes.entry(target).or_default(), scrapes);
        }
    }

    /// The newest sample time of a watched series' sender.
    pub(super) fn newest_ms(&self, sender: SenderKeys, last_ms: i64) -> i64 {
        let of_workloads = self.of_workloads.get(&sender.workloads).copied();
        of_workloads.max(self.newest_of_scrape_ms(sender, last_ms)).unwrap_or(i64::MIN)
    }

    /// The newest sample time among the series that were in the scrape or export at `last_ms`.
    pub(super) fn newest_of_scrape_ms(&self, sender: SenderKeys, last_ms: i64) -> Option<i64> {
        self.of_scrapes.get(&sender.target?)?.get(&last_ms).copied()
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries * ENTRY_BYTES
    }
}
