//! Which nodes a series goes to: a ring's shard table, folded into groups of equal owners.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Domains, Hashring};
use proto::{Epoch, NodeId, SeriesId, TenantName};

use super::tally::FALLBACKS_MAX;

/// A ring's shard table as the router uses it; built once per epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RingView {
    pub name: String,
    /// Version of its table.
    pub epoch: Epoch,
    /// Durable copies that an ack needs.
    pub ack_copies: usize,
    pub nodes: BTreeSet<NodeId>,
    /// Shards with the same owners form one group.
    pub groups: Vec<Group>,
    group_of_shard: Vec<u16>,
    /// The copies of an ack must be in different ones.
    pub(crate) domains: Domains,
    /// The version of the placement, if this is the table of one placed tenant.
    pub placement: Option<u64>,
}

/// Owners that some shards share, and the nodes that can replace them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// Owners in order; the first is the primary.
    pub owners: Vec<NodeId>,
    /// The other nodes of the ring in table order: the candidates for fallback copies.
    pub reserves: Vec<NodeId>,
}

impl Group {
    /// The nodes for series that the heads of the nodes `full` have no room for: as many owners as
    /// an ack needs copies, and reserves. `None` if there are too few nodes.
    ///
    /// At most [`FALLBACKS_MAX`] reserves of the group take such series. They are chosen before
    /// full nodes are left out, so that a series does not spread over the whole ring. Slow nodes
    /// are chosen last: two that hang would keep a healthy one out.
    pub fn without(
        &self,
        full: &BTreeSet<NodeId>,
        live: &BTreeSet<NodeId>,
        slow: &BTreeSet<NodeId>,
        ack_copies: usize,
    ) -> Option<Group> {
        self.without_in(&Domains::default(), full, live, slow, ack_copies)
    }

    /// The same with owners in different domains, and fallbacks in domains without an owner first.
    pub(crate) fn without_in(
        &self,
        domains: &Domains,
        full: &BTreeSet<NodeId>,
        live: &BTreeSet<NodeId>,
        slow: &BTreeSet<NodeId>,
        ack_copies: usize,
    ) -> Option<Group> {
        let is_beside = |nodes: &[NodeId], node: NodeId| {
            nodes.iter().any(|other| domains.of(*other) == domains.of(node))
        };
        let mut candidates: Vec<NodeId> =
            self.reserves.iter().copied().filter(|node| live.contains(node)).collect();
        candidates.sort_by_key(|node| (slow.contains(node), is_beside(&self.owners, *node)));
        let mut fallbacks = Vec::new();
        for node in candidates {
            if fallbacks.len() < FALLBACKS_MAX && !is_beside(&fallbacks, node) {
                fallbacks.push(node);
            }
        }
        let mut group = Group { owners: Vec::new(), reserves: Vec::new() };
        for node in self.owners.iter().chain(&fallbacks).filter(|node| !full.contains(node)) {
            if group.owners.len() < ack_copies && !is_beside(&group.owners, *node) {
                group.owners.push(*node);
            } else {
                group.reserves.push(*node);
            }
        }
        (group.owners.len() == ack_copies).then_some(group)
    }
}

impl RingView {
    /// Folds a shard table (owners in order, for each shard). `members` are all nodes of the ring:
    /// those that own nothing yet are reserves, too.
    pub fn new(
        name: &str,
        epoch: Epoch,
        ack_copies: usize,
        shards: &[Vec<NodeId>],
        members: &BTreeSet<NodeId>,
    ) -> RingView {
        let mut index: BTreeMap<&[NodeId], u16> = BTreeMap::new();
        let mut groups = Vec::new();
        let mut group_of_shard = Vec::with_capacity(shards.len());
        for (shard, owners) in shards.iter().enumerate() {
            let group = *index.entry(owners).or_insert_with(|| {
                groups.push(Group {
                    owners: owners.clone(),
                    reserves: reserves(shards, shard, members),
                });
                (groups.len() - 1) as u16
            });
            group_of_shard.push(group);
        }
        let nodes = shards.iter().flatten().chain(members).copied().collect();
        let domains = Domains::default();
        RingView {
            name: name.to_owned(),
            epoch,
            ack_copies,
            nodes,
            groups,
            group_of_shard,
            domains,
            placement: None,
        }
    }

    /// Whether the ring has a table at all.
    pub fn is_empty(&self) -> bool {
        self.group_of_shard.is_empty()
    }

    /// The group that a series belongs to. `start` and `width` are the tenant's.
    #[inline]
    pub(crate) fn group_of(&self, id: SeriesId, start: u32, width: u32) -> usize {
        let shards = self.group_of_shard.len() as u32;
        usize::from(self.group_of_shard[id.shard(start, width, shards) as usize])
    }

    /// The tenant's `width` for [`RingView::group_of`]. A placed tenant uses all of its own shards.
    pub(crate) fn width(&self, ring: &Hashring, tenant: &TenantName) -> u32 {
        if self.placement.is_some() { 0 } else { ring.width_of(tenant) }
    }

    /// The part of a tenant's series that a node owns, and the parts of all nodes together.
    pub(crate) fn owned_part(&self, node: NodeId, start: u32, width: u32) -> (f64, f64) {
        let shards = self.group_of_shard.len();
        let width = if width == 0 { shards } else { shards.min(width as usize) };
        let used = self.group_of_shard.iter().cycle().skip(start as usize % shards).take(width);
        let (mut own, mut all) = (0, 0);
        for owners in used.map(|group| &self.groups[usize::from(*group)].owners) {
            own += usize::from(owners.contains(&node));
            all += owners.len();
        }
        (own as f64 / width as f64, all as f64 / width as f64)
    }

    /// Indexes of `ids` by group, without empty groups.
    pub fn split(&self, ids: &[SeriesId], start: u32, width: u32) -> Vec<(usize, Vec<u32>)> {
        if self.groups.len() == 1 && !ids.is_empty() {
            return vec![(0, (0..ids.len() as u32).collect())];
        }
        let mut by_group: Vec<Vec<u32>> = vec![Vec::new(); self.groups.len()];
        for (index, id) in ids.iter().enumerate() {
            by_group[self.group_of(*id, start, width)].push(index as u32);
        }
        by_group.into_iter().enumerate().filter(|(_, series)| !series.is_empty()).collect()
    }
}

/// Nodes that follow a shard's owners in the table, each once, then those without a shard.
fn reserves(shards: &[Vec<NodeId>], shard: usize, members: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let owners = &shards[shard];
    let mut reserves = Vec::new();
    let following = shards.iter().cycle().skip(shard + 1).take(shards.len()).flatten();
    for node in following.chain(members) {
        if !owners.contains(node) && !reserves.contains(node) {
            reserves.push(*node);
        }
    }
    reserves
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    #[test]
    fn shards_with_equal_owners_share_a_group() {
        let shards = [nodes(&[1, 2]), nodes(&[2, 3]), nodes(&[1, 2]), nodes(&[3, 1])];
        let members = nodes(&[1, 2, 3, 4]).into_iter().collect();
        let view = RingView::new("default", Epoch(1), 2, &shards, &members);
        assert_eq!(view.groups.len(), 3);
        assert_eq!(view.groups[0].owners, nodes(&[1, 2]));
        assert_eq!(view.groups[0].reserves, nodes(&[3, 4]));
        assert_eq!(view.nodes, members);
    }

    /// Owners and reserves of a group without the full nodes.
    fn without(full: &[u64], slow: &[u64]) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        let group = Group { owners: nodes(&[1, 2]), reserves: nodes(&[3, 4, 5, 6]) };
        let live = nodes(&[1, 2, 4, 5, 6]).into_iter().collect();
        let full = nodes(full).into_iter().collect();
        let slow = nodes(slow).into_iter().collect();
        let group = group.without(&full, &live, &slow, 2)?;
        Some((group.owners, group.reserves))
    }

    #[test]
    fn full_nodes_are_replaced_by_at_most_two_live_fallbacks() {
        assert_eq!(without(&[1], &[]), Some((nodes(&[2, 4]), nodes(&[5]))));
        assert_eq!(without(&[1, 2], &[]), Some((nodes(&[4, 5]), nodes(&[]))));
        assert_eq!(without(&[1, 2, 4], &[]), None);
        assert_eq!(without(&[1, 2, 4, 5], &[]), None);
    }

    #[test]
    fn slow_nodes_replace_full_ones_only_after_all_others() {
        assert_eq!(without(&[1], &[4, 5]), Some((nodes(&[2, 6]), nodes(&[4]))));
        assert_eq!(without(&[1], &[4, 5, 6]), Some((nodes(&[2, 4]), nodes(&[5]))));
    }

    #[test]
    fn a_full_node_is_replaced_in_a_zone_without_a_copy() {
        // The tens are the zone.
        let all = nodes(&[11, 12, 21, 22, 31, 32]);
        let domains = Domains::of_zones(all.iter().map(|node| (*node, node.0 / 10)));
        let group = Group { owners: nodes(&[11, 21]), reserves: nodes(&[22, 12, 31, 32]) };
        for (full, down, expected) in [
            (&[11][..], &[][..], Some([21, 31])),
            (&[11, 21], &[], Some([31, 22])),
            (&[11], &[31, 32], Some([21, 12])),
            (&[11], &[12, 31, 32], None),
        ] {
            let live = all.iter().copied().filter(|node| !down.contains(&node.0)).collect();
            let full = nodes(full).into_iter().collect();
            let found = group.without_in(&domains, &full, &live, &BTreeSet::new(), 2);
            assert_eq!(found.map(|group| group.owners), expected.map(|ids| nodes(&ids)));
        }
    }

    #[test]
    fn every_series_lands_in_the_group_of_its_shard() {
        let shards = [nodes(&[1, 2]), nodes(&[2, 3])];
        let view = RingView::new("default", Epoch(1), 2, &shards, &BTreeSet::new());
        let ids: Vec<SeriesId> = (0..4u128).map(|top| SeriesId(top << 96)).collect();
        assert_eq!(view.split(&ids, 0, 0), [(0, vec![0, 2]), (1, vec![1, 3])]);
    }
}
