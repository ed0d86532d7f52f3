//! Sorts blocks into families: those of a tenant whose series show the same external labels, in
//! all resolutions. Jobs stay within a family.

use std::collections::{BTreeMap, BTreeSet};

use proto::TenantName;
use ulid::Ulid;

use super::Rules;
use crate::block::ForeignTenant;
use crate::bucket::origin::Origin;
use crate::bucket::{ListedBlock, Listing};

type Labels = BTreeMap<String, String>;

/// A block with the set of its sources.
pub(super) struct Member<'a> {
    pub(super) block: &'a ListedBlock,
    pub(super) sources: BTreeSet<Ulid>,
}

impl Member<'_> {
    /// A strict order, and the same as Thanos': the best block is never replaced.
    fn replaces(&self, other: &Member<'_>) -> bool {
        let mut is_better =
            self.sources.len() > other.sources.len() || self.block.ulid < other.block.ulid;
        if journal::planted!("twins-replace-each-other") {
            is_better = self.block.ulid != other.block.ulid;
        }
        is_better && self.sources.is_superset(&other.sources)
    }
}

pub(super) struct Family<'a> {
    pub(super) tenant: TenantName,
    pub(super) is_of_nodes: bool,
    /// Sorted by time.
    pub(super) members: Vec<Member<'a>>,
    /// The reliable members that have a source, by resolution and source.
    by_origin: BTreeMap<(i64, Ulid), Vec<usize>>,
}

/// The families of the blocks that jobs may change.
pub(super) fn families<'a>(listing: &'a Listing, rules: &Rules) -> Vec<Family<'a>> {
    // A mixed block shows samples of nodes with other labels. A result with the same samples would
    // count them twice.
    let mixed = listing.blocks.values().filter(|block| block.origin == Some(Origin::Mixed));
    let mixed: BTreeSet<Ulid> = mixed.flat_map(|block| block.sources.iter().copied()).collect();
    let mut grouped: BTreeMap<(TenantName, Option<Labels>), Vec<Member<'a>>> = BTreeMap::new();
    for block in listing.blocks.values().filter(|block| block.has_meta) {
        let Ok(tenant) = rules.options.tenant_of(&block.labels) else { continue };
        let shown = if block.has_only_samples_of_nodes() {
            None
        } else if rules.owns_foreign && !block.is_of_nodes {
            Some(shown_labels(block, rules))
        } else if block.is_imported() {
            // With all labels: the rule that hides some may still be taken back.
            Some(Labels::clone(&block.labels))
        } else {
            continue;
        };
        let sources: BTreeSet<Ulid> = block.origins().map(|(_, source)| source).collect();
        if sources.is_disjoint(&mixed) && !rules.deleted.has(&tenant, block) {
            grouped.entry((tenant, shown)).or_default().push(Member { block, sources });
        }
    }
    let all = grouped.into_iter();
    all.map(|((tenant, shown), members)| Family::of(tenant, shown.is_none(), members)).collect()
}

/// The labels that the series of a foreign block show, and the one that names its tenant.
fn shown_labels(block: &ListedBlock, rules: &Rules) -> Labels {
    let mut labels = Labels::clone(&block.labels);
    if let Some(foreign) = &rules.options.foreign {
        labels.retain(|name, _| {
            !foreign.without.contains(name)
                || *name == rules.options.tenant_label
                || matches!(&foreign.tenant, ForeignTenant::OfLabel(label) if label == name)
        });
    }
    labels
}

impl<'a> Family<'a> {
    fn of(tenant: TenantName, is_of_nodes: bool, mut members: Vec<Member<'a>>) -> Family<'a> {
        members.sort_by_key(|member| (member.block.min_time, member.block.ulid));
        let mut by_origin: BTreeMap<(i64, Ulid), Vec<usize>> = BTreeMap::new();
        for (number, member) in members.iter().enumerate() {
            for origin in member.block.origins().filter(|_| member.block.is_reliable()) {
                by_origin.entry(origin).or_default().push(number);
            }
        }
        Family { tenant, is_of_nodes, members, by_origin }
    }

    fn having(&self, resolution_ms: i64, source: Ulid) -> impl Iterator<Item = &Member<'a>> {
        let numbers = self.by_origin.get(&(resolution_ms, source)).into_iter().flatten();
        numbers.map(|number| &self.members[*number])
    }

    /// The best of the reliable blocks that replace one.
    pub(super) fn replacement(&self, member: &Member<'_>) -> Option<Ulid> {
        if journal::planted!("downsampled-replaces-raw") && member.block.resolution_ms == 0 {
            let coarser = self.having(super::DOWNSAMPLED_MS[0], *member.sources.first()?);
            if let Some(ulid) = best(coarser.filter(|o| o.sources.is_superset(&member.sources))) {
                return Some(ulid);
            }
        }
        let others = self.having(member.block.resolution_ms, *member.sources.first()?);
        best(others.filter(|other| other.replaces(member)))
    }

    /// Reliable blocks of a resolution that together have all sources of a block.
    pub(super) fn cover(&self, member: &Member<'_>, resolution_ms: i64) -> Option<BTreeSet<Ulid>> {
        member.sources.iter().map(|source| best(self.having(resolution_ms, *source))).collect()
    }

    /// The labels of a result: those that all its inputs have, but none that names a node.
    pub(super) fn labels_of(&self, inputs: &[&Member<'_>], rules: &Rules) -> Labels {
        let mut labels = inputs.first().map(|m| Labels::clone(&m.block.labels)).unwrap_or_default();
        labels.retain(|name, value| {
            let names_node = self.is_of_nodes && rules.replica_labels.contains(name);
            *name == rules.options.tenant_label
                || !names_node && inputs.iter().all(|m| m.block.labels.get(name) == Some(value))
        });
        labels
    }
}

fn best<'m, 'a: 'm>(members: impl Iterator<Item = &'m Member<'a>>) -> Option<Ulid> {
    let best = members.max_by_key(|m| (m.sources.len(), std::cmp::Reverse(m.block.ulid)));
    best.map(|member| member.block.ulid)
}
