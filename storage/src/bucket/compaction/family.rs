//! Sorts blocks into families: those of a tenant with the same external labels, in all resolutions.
//! Jobs stay within a family.

use std::collections::{BTreeMap, BTreeSet};

use proto::TenantName;
use ulid::Ulid;

use super::Rules;
use crate::bucket::origin::{Origin, split_blocks};
use crate::bucket::{ListedBlock, Listing};

type Labels = BTreeMap<String, String>;

/// A block with the set of its sources.
pub(super) struct Member<'a> {
    pub(super) block: &'a ListedBlock,
    /// Those that a result of it has.
    pub(super) sources: BTreeSet<Ulid>,
    /// See [`split_blocks`].
    pub(super) is_split: bool,
}

impl Member<'_> {
    /// A strict order: the best block is never replaced. Among whole blocks it is that of Thanos.
    fn replaces(&self, other: &Member<'_>) -> bool {
        let mut is_better =
            self.sources.len() > other.sources.len() || self.block.ulid < other.block.ulid;
        if journal::planted!("twins-replace-each-other") {
            is_better = self.block.ulid != other.block.ulid;
        }
        // The compactor that marked it knew what it had made of it.
        if other.block.is_marked_by_others() {
            let is_newer = self.block.may_be_part() || other.block.may_be_part();
            return (is_better || is_newer)
                && other.block.origins().all(|(_, source)| self.sources.contains(&source));
        }
        !self.block.may_be_part()
            && !other.is_beyond_proof()
            && (is_better || other.block.may_be_part())
            && self.sources.is_superset(&other.sources)
    }

    /// Whether no block can be shown to have its samples.
    pub(super) fn is_beyond_proof(&self) -> bool {
        self.is_split && self.block.identity().is_none()
    }

    fn first_source(&self) -> Option<Ulid> {
        self.block.origins().next().map(|(_, source)| source)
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
    let mixed = mixed_sources(listing);
    let mut grouped: BTreeMap<(TenantName, Option<Labels>), Vec<Member<'a>>> = BTreeMap::new();
    for block in listing.blocks.values().filter(|block| block.has_meta) {
        let Ok(tenant) = rules.options.tenant_of(&block.labels) else { continue };
        let shown = if block.has_only_samples_of_nodes() {
            None
        } else if rules.owns_foreign && !block.is_of_nodes {
            Some(rules.options.stream_of(&block.labels))
        } else if block.is_imported() {
            // With all labels: the rule that hides some may still be taken back.
            Some(Labels::clone(&block.labels))
        } else {
            continue;
        };
        let sources = block.origins().map(|(_, source)| source).chain(block.identity());
        let sources: BTreeSet<Ulid> = sources.collect();
        if sources.is_disjoint(&mixed) && !rules.deleted.has(&tenant, block, &rules.options) {
            let member = Member { block, sources, is_split: false };
            grouped.entry((tenant, shown)).or_default().push(member);
        }
    }
    let all = grouped.into_iter();
    all.map(|((tenant, shown), members)| Family::of(tenant, shown.is_none(), members)).collect()
}

/// A mixed block shows samples of nodes with other labels. A result with the same samples would
/// count them twice.
fn mixed_sources(listing: &Listing) -> BTreeSet<Ulid> {
    let mixed = listing.blocks.values().filter(|block| block.origin == Some(Origin::Mixed));
    mixed.flat_map(|block| block.sources.iter().copied()).collect()
}

/// The blocks that jobs neither merge nor expire, because another compactor has mixed samples of
/// the nodes with those of others in them, or in a block with one of their sources.
pub fn mixed_blocks(listing: &Listing) -> Vec<Ulid> {
    let mixed = mixed_sources(listing);
    let blocks = listing.blocks.values();
    let found = blocks.filter(|block| block.origins().any(|(_, source)| mixed.contains(&source)));
    found.map(|block| block.ulid).collect()
}

impl<'a> Family<'a> {
    fn of(tenant: TenantName, is_of_nodes: bool, mut members: Vec<Member<'a>>) -> Family<'a> {
        members.sort_by_key(|member| (member.block.min_time, member.block.ulid));
        let split = split_blocks(members.iter().map(|member| member.block));
        members.iter_mut().for_each(|member| member.is_split = split.contains(&member.block.ulid));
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
        let others = self.having(member.block.resolution_ms, member.first_source()?);
        best(others.filter(|other| other.replaces(member)))
    }

    /// Reliable blocks of a resolution that together have all sources of a block.
    pub(super) fn cover(&self, member: &Member<'_>, resolution_ms: i64) -> Option<BTreeSet<Ulid>> {
        if member.is_beyond_proof() {
            return None;
        }
        let mut sources: Vec<Ulid> = member.block.origins().map(|(_, source)| source).collect();
        if member.is_split {
            sources.extend(member.block.identity());
        }
        sources.into_iter().map(|source| best(self.having(resolution_ms, source))).collect()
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
