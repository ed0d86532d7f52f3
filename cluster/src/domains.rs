//! Failure domains: the groups of nodes that may fail together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::NodeId;

/// The failure domain of each node. By default, every node is a domain of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Domains {
    /// A zone is identified by its first node.
    first_of_zone: Arc<BTreeMap<NodeId, NodeId>>,
}

impl Domains {
    /// Puts nodes with equal zones into one domain.
    pub fn of_zones<Z: Ord>(zones: impl IntoIterator<Item = (NodeId, Z)>) -> Domains {
        let mut firsts = BTreeMap::new();
        let pairs = zones.into_iter().map(|(id, zone)| (id, *firsts.entry(zone).or_insert(id)));
        Domains { first_of_zone: Arc::new(pairs.collect()) }
    }

    /// An ID that is equal for exactly the nodes of one domain.
    pub fn of(&self, node: NodeId) -> NodeId {
        self.first_of_zone.get(&node).copied().unwrap_or(node)
    }

    /// The number of domains that these distinct nodes are in.
    pub fn count(&self, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        if self.first_of_zone.is_empty() {
            return nodes.into_iter().count();
        }
        nodes.into_iter().map(|node| self.of(node)).collect::<BTreeSet<_>>().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_counts_once_and_a_node_without_a_zone_by_itself() {
        let domains = Domains::of_zones([(NodeId(1), "a"), (NodeId(2), "b"), (NodeId(3), "a")]);
        for (nodes, expected) in [(&[1, 3][..], 1), (&[1, 2, 3], 2), (&[3, 4, 5], 3), (&[], 0)] {
            assert_eq!(domains.count(nodes.iter().copied().map(NodeId)), expected, "{nodes:?}");
        }
        assert_eq!(Domains::default().count([1, 3].map(NodeId)), 2);
    }
}
