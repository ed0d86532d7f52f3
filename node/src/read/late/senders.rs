//! Tells how far the sender of a series has got, judging by its other series. A series that ends
//! without a stale marker, as those of cAdvisor and OTLP do, is not late once its sender has moved
//! on.
//!
//! Samples do not name their sender. To mistake two senders for one would give results on
//! incomplete data, so only two kinds of evidence count: see [`Sender`].

use std::collections::BTreeMap;

use query::{Interner, PairId};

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

#[derive(Default)]
pub(super) struct Senders {
    /// The newest sample of series that differ only in their workload, by their other labels.
    of_workloads: BTreeMap<Vec<PairId>, i64>,
    /// The newest sample of series that were in one scrape or export, by its target and its time.
    of_scrapes: BTreeMap<Vec<PairId>, BTreeMap<i64, i64>>,
}

/// The labels by which a series is compared with others.
#[derive(Default)]
pub(super) struct Sender {
    /// All but those of its workload.
    workloads: Vec<PairId>,
    /// Those of its target; empty without the label `instance`.
    target: Vec<PairId>,
}

impl Sender {
    pub(super) fn set(&mut self, labels: &[PairId], names: &Interner) {
        let pairs = labels.iter().map(|id| (*id, names.pair(*id)));
        // cAdvisor has the path of a cgroup in `id`.
        let is_cgroup =
            pairs.clone().any(|(_, (name, value))| name == "id" && value.starts_with('/'));
        self.workloads.clear();
        self.target.clear();
        let mut has_instance = false;
        for (id, (name, value)) in pairs {
            let is_workload = WORKLOAD_LABELS.contains(&name)
                || is_cgroup && ["id", "name"].contains(&name)
                || name == "instance" && is_uuid(value);
            self.workloads.extend((!is_workload).then_some(id));
            self.target.extend(TARGET_LABELS.contains(&name).then_some(id));
            has_instance |= name == "instance";
        }
        if !has_instance {
            self.target.clear();
        }
    }
}

/// The SDKs of OpenTelemetry name each run of a process so.
fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

impl Senders {
    /// Starts to look for the sender of a series whose last sample has this time.
    pub(super) fn watch(&mut self, sender: &Sender, last_ms: i64) {
        self.of_workloads.insert(sender.workloads.clone(), i64::MIN);
        if !sender.target.is_empty() {
            self.of_scrapes.entry(sender.target.clone()).or_default().insert(last_ms, i64::MIN);
        }
    }

    /// Adds the evidence of a series with samples at these times.
    pub(super) fn add(&mut self, sender: &Sender, times_ms: &[i64]) {
        let Some(last_ms) = times_ms.last() else { return };
        if let Some(newest_ms) = self.of_workloads.get_mut(&sender.workloads) {
            *newest_ms = (*newest_ms).max(*last_ms);
        }
        let Some(scrapes) = self.of_scrapes.get_mut(&sender.target) else { return };
        for time_ms in times_ms {
            if let Some(newest_ms) = scrapes.get_mut(time_ms) {
                *newest_ms = (*newest_ms).max(*last_ms);
            }
        }
    }

    /// The newest sample of the sender of a watched series.
    pub(super) fn newest_ms(&self, sender: &Sender, last_ms: i64) -> i64 {
        let of_scrape = self.of_scrapes.get(&sender.target).and_then(|times| times.get(&last_ms));
        self.of_workloads.get(&sender.workloads).max(of_scrape).copied().unwrap_or(i64::MIN)
    }
}
