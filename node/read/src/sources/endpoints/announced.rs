//! A store's *announcement*: the labels and time range in its response to `Info`. Pure functions.

use std::collections::{BTreeMap, BTreeSet};

use config::millis;
use proto::Matcher;
use proto::thanos::ZLabelSet;
use serde::{Deserialize, Serialize};

use super::calls::StoreInfoReply;
use super::discovery::FORGET_AFTER;
use crate::context::TimeRange;
use crate::context::replica_labels::shard_of;

/// The servers of a pair never start at quite the same time.
const START_SKEW_MS_MAX: i64 = 2 * 60_000;

pub(super) type StoreLabels = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announced {
    /// The Thanos component type, such as `sidecar` or `store`, or else `granary`.
    pub component: String,
    /// The ID of a granary cluster.
    pub cluster: Option<String>,
    /// Each series has the labels of one of these sets. If there are none, it may have any labels.
    pub label_sets: Vec<StoreLabels>,
    pub start_ms: i64,
    pub end_ms: i64,
    pub has_exemplars: bool,
    pub has_metadata: bool,
    /// The stores that a Thanos Query reaches.
    pub inner: BTreeSet<Inner>,
    /// The stores that a Thanos Query has stopped announcing without a warning, and when.
    pub vanished: Vec<(Inner, i64)>,
}

/// A store behind a Thanos Query. A sidecar and the blocks that it has uploaded have equal labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Inner {
    pub labels: StoreLabels,
    pub start_ms: i64,
    pub end_ms: i64,
}

impl Inner {
    /// A store for which Thanos Query announces no times, as for granary.
    fn timeless(labels: StoreLabels) -> Inner {
        Inner { labels, start_ms: i64::MIN, end_ms: i64::MAX }
    }

    fn is_live(&self) -> bool {
        self.end_ms == i64::MAX
    }

    /// The time ranges of this store that `others` lack. Store Gateway shards differ only in times.
    fn without(&self, others: &BTreeSet<Inner>) -> Vec<Inner> {
        let first = Inner { end_ms: i64::MIN, ..Inner::timeless(self.labels.clone()) };
        let alike = others.range(first..).take_while(|it| it.labels == self.labels);
        let mut left = Vec::new();
        let mut start_ms = self.start_ms;
        for other in alike.filter(|it| it.is_live() == self.is_live()) {
            if self.is_live() {
                return left;
            }
            left.push(Inner { start_ms, end_ms: other.start_ms.min(self.end_ms), ..self.clone() });
            start_ms = start_ms.max(other.end_ms);
        }
        left.push(Inner { start_ms, ..self.clone() });
        left.retain(|it| it.is_live() || it.start_ms < it.end_ms);
        left
    }

    /// Whether this holds the compacted blocks of an HA pair that `other` belongs to.
    fn is_deduplicated(&self, other: &Inner, replica_labels: &[String]) -> bool {
        let shared = other.labels.iter().filter(|(name, _)| !replica_labels.contains(name));
        !self.is_live()
            && self.labels.iter().eq(shared)
            && self.start_ms <= other.start_ms
            && other.end_ms <= self.end_ms
    }
}

impl Announced {
    /// `None` if the store currently offers no StoreAPI.
    pub(super) fn of(info: StoreInfoReply, cluster: Option<String>) -> Option<Announced> {
        let store = info.store?;
        let mut label_sets = Vec::from_iter(info.label_sets.into_iter().map(label_set));
        label_sets.sort();
        let is_query = info.component_type == "query";
        let inner = store.tsdb_infos.into_iter().filter(|_| is_query).map(|it| Inner {
            labels: it.labels.map(label_set).unwrap_or_default(),
            start_ms: it.min_time,
            end_ms: it.max_time,
        });
        let mut inner = BTreeSet::from_iter(inner);
        // granary announces `i64::MIN` as its start. Unknown labels alone prove nothing: a Store
        // Gateway keeps the labels of blocks that have expired.
        if is_query && cluster.is_none() && store.min_time == i64::MIN {
            inner.extend(timeless(&inner, &label_sets));
        }
        Some(Announced {
            inner,
            component: if cluster.is_some() { "granary".to_owned() } else { info.component_type },
            cluster,
            label_sets,
            start_ms: store.min_time,
            end_ms: store.max_time,
            has_exemplars: info.exemplars.is_some(),
            has_metadata: info.metric_metadata.is_some(),
            vanished: Vec::new(),
        })
    }

    /// Whether the store reads further stores. It then announces only those that it can reach now.
    pub(super) fn is_querier(&self) -> bool {
        self.is_thanos_query() || self.is_granary()
    }

    pub(super) fn is_thanos_query(&self) -> bool {
        self.component == "query"
    }

    pub(super) fn is_granary(&self) -> bool {
        self.component == "granary"
    }

    /// Records which stores behind a Thanos Query have vanished since the announcement `before`.
    /// They are remembered for [`FORGET_AFTER`], like stores that have left DNS.
    pub(super) fn follow(&mut self, before: &Announced, now_ms: i64) {
        // A nested Thanos Query looks like granary while it has no stores.
        let known = BTreeSet::from_iter(before.inner.iter().map(|inner| &inner.labels));
        let has_new = self.inner.iter().any(|inner| !known.contains(&inner.labels));
        let earlier = before.inner.iter().filter(|inner| !has_new || inner.start_ms != i64::MIN);
        let earlier = earlier.map(|inner| (inner, now_ms));
        let recent = before.vanished.iter().map(|(inner, since_ms)| (inner, *since_ms));
        let recent = recent.filter(|(_, ms)| now_ms.saturating_sub(*ms) < millis(FORGET_AFTER));
        for (inner, since_ms) in earlier.chain(recent) {
            self.vanished.extend(inner.without(&self.inner).into_iter().map(|it| (it, since_ms)));
        }
        self.vanished.sort();
        self.vanished.dedup_by(|later, earlier| later.0 == earlier.0);
    }

    /// Why a Thanos Query may lack series that match, although it does not warn.
    pub(super) fn why_incomplete(
        &self,
        matchers: &[Matcher],
        times: TimeRange,
        replica_labels: &[String],
    ) -> Option<String> {
        let (lost, _) = self.vanished.iter().find(|(lost, _)| {
            let makes_up = |other: &Inner| match lost.is_live() {
                true => {
                    other.is_live()
                        && reaches_back(other.start_ms, lost.start_ms, times)
                        && may_match(&other.labels, matchers)
                        && are_pair(&other.labels, &lost.labels, replica_labels)
                }
                false => other.is_deduplicated(lost, replica_labels),
            };
            // A store without data announces `i64::MAX` as its start.
            (lost.start_ms <= times.end_ms || lost.start_ms == i64::MAX)
                && times.start_ms <= lost.end_ms
                && may_match(&lost.labels, matchers)
                && !self.inner.iter().any(makes_up)
        })?;
        Some(format!("it no longer reaches a store with the labels {:?}", lost.labels))
    }

    /// A Thanos Query's own external labels. It matches on them, but its series lack them.
    pub(super) fn implied_labels(&self, tenant_label: &str) -> StoreLabels {
        let first = self.label_sets.first().filter(|_| self.is_thanos_query());
        let mut labels = first.cloned().unwrap_or_default();
        labels.retain(|name, value| {
            name != tenant_label && self.label_sets.iter().all(|it| it.get(name) == Some(value))
        });
        labels
    }

    /// Whether both are nodes of one cluster, or the servers of a pair with these replica labels.
    pub(super) fn is_twin_of(&self, other: &Announced, replica_labels: &[String]) -> bool {
        self.component == other.component
            && match (self.component.as_str(), &self.label_sets[..], &other.label_sets[..]) {
                ("granary", ..) => self.cluster == other.cluster,
                ("query", own, theirs) => !own.is_empty() && own == theirs,
                ("sidecar" | "rule", [own], [theirs]) => are_pair(own, theirs, replica_labels),
                _ => false,
            }
    }

    /// Whether this store has all the data that `other` has for these times.
    pub(super) fn stands_in_for(
        &self,
        other: &Announced,
        times: TimeRange,
        replica_labels: &[String],
    ) -> bool {
        self.is_twin_of(other, replica_labels)
            // Two sidecars with equal labels may be shards with different series.
            && (self.is_querier() || self.label_sets != other.label_sets)
            && (self.is_granary()
                || reaches_back(self.start_ms, other.start_ms, times)
                    && self.end_ms >= other.end_ms.min(times.end_ms))
    }

    /// Whether this may be a later announcement of the same server as `other`.
    pub(super) fn may_succeed(&self, other: &Announced) -> bool {
        self.component == other.component
            && self.cluster == other.cluster
            && (self.component != "store" || self.has_most_times_of(other))
            && (other.label_sets.is_empty()
                || other.label_sets.iter().any(|labels| self.label_sets.contains(labels)))
    }

    fn has_most_times_of(&self, other: &Announced) -> bool {
        let shared_ms =
            self.end_ms.min(other.end_ms).saturating_sub(self.start_ms.max(other.start_ms));
        other.start_ms > other.end_ms || shared_ms > other.end_ms.saturating_sub(other.start_ms) / 2
    }

    /// A querier does not announce the labels of all its stores.
    pub(super) fn may_have_tenants(&self, tenant_label: &str) -> bool {
        self.is_querier()
            || self.component == "receive"
            || self.label_sets.iter().any(|labels| labels.contains_key(tenant_label))
    }

    /// Whether the store has tenants that its series do not name in this label.
    pub(super) fn hides_tenants(&self, tenant_label: &str) -> bool {
        let has_label = |labels: &StoreLabels| labels.contains_key(tenant_label);
        let timed = || self.inner.iter().filter(|it| it.start_ms != i64::MIN);
        match self.component.as_str() {
            "receive" => !self.label_sets.iter().all(has_label),
            // The label may belong to the querier itself, and to none of its stores.
            "query" if timed().next().is_some() => {
                self.label_sets.iter().any(has_label) && !timed().any(|it| has_label(&it.labels))
            }
            _ => false,
        }
    }
}

/// The stores that a Thanos Query announces no times for, inferred from its labels and start time.
fn timeless(timed: &BTreeSet<Inner>, label_sets: &[StoreLabels]) -> Vec<Inner> {
    let known = BTreeSet::from_iter(timed.iter().map(|inner| &inner.labels));
    // Thanos Query adds its own labels to each set.
    let mut unknown = Vec::from_iter(label_sets.iter().filter(|labels| {
        !known.contains(labels)
            && !known
                .iter()
                .any(|it| it.iter().all(|(name, value)| labels.get(name) == Some(value)))
    }));
    let any = StoreLabels::new();
    if !timed.is_empty() && timed.iter().all(|it| it.start_ms > i64::MIN) {
        unknown.push(&any);
    }
    unknown.into_iter().cloned().map(Inner::timeless).collect()
}

fn label_set(sent: ZLabelSet) -> StoreLabels {
    let labels = sent.labels.into_iter().filter(|label| !label.value.is_empty());
    labels.map(|label| (label.name, label.value)).collect()
}

pub(super) fn may_match(labels: &StoreLabels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|it| labels.get(it.name()).is_none_or(|value| it.matches(value)))
}

/// Whether a store begins early enough to replace a lost one at these times.
fn reaches_back(start_ms: i64, lost_start_ms: i64, times: TimeRange) -> bool {
    start_ms
        <= lost_start_ms.saturating_add(START_SKEW_MS_MAX).min(times.end_ms).max(times.start_ms)
}

fn are_pair(one: &StoreLabels, other: &StoreLabels, replica_labels: &[String]) -> bool {
    one.keys().eq(other.keys())
        && one.iter().zip(other.values()).all(|((name, own), theirs)| {
            own == theirs || replica_labels.contains(name) && shard_of(own) == shard_of(theirs)
        })
}
