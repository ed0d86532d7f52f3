//! Chooses the nodes that evaluate rules. A node that keeps coming back would get its groups again
//! and again, and finish none of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::{Incarnation, NodeId};
use tokio::time::Instant;

use crate::state::ClusterState;

/// A node gets its groups back when it has been reachable for so long.
const STEADY_AFTER: Duration = Duration::from_secs(30);

/// The evaluators that were down or cut off lately. Every node records them, so that a new leader
/// knows. A restart clears the record.
#[derive(Debug, Default)]
pub struct Outages {
    last: BTreeMap<NodeId, (Incarnation, Instant)>,
    cut_off: BTreeSet<NodeId>,
}

impl Outages {
    pub(crate) fn update(
        &mut self,
        state: &ClusterState,
        is_down: impl Fn(NodeId) -> bool,
        cut_off: BTreeSet<NodeId>,
    ) {
        self.last.retain(|id, (incarnation, at)| {
            let is_same = state.members.get(id).is_some_and(|it| it.incarnation == *incarnation);
            is_same && at.elapsed() < STEADY_AFTER
        });
        for (id, member) in &state.members {
            let is_watched =
                state.rules.evaluators.nodes.contains(id) || self.last.contains_key(id);
            if is_watched && (is_down(*id) || cut_off.contains(id)) {
                self.last.insert(*id, (member.incarnation, Instant::now()));
            }
        }
        self.cut_off = cut_off;
    }

    pub(crate) fn unsteady(&self) -> BTreeSet<NodeId> {
        self.last.keys().copied().collect()
    }

    /// The evaluators among the nodes that are up and offer to evaluate.
    pub(crate) fn choose(&self, offering: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let able = &offering - &self.cut_off;
        let steady = &able - &self.unsteady();
        if able.is_empty() {
            offering
        } else if 2 * steady.len() < able.len() {
            able
        } else {
            steady
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::tests::state_with_copies;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_keeps_coming_back_gets_no_groups_until_it_is_steady() {
        let mut state = state_with_copies(2);
        state.rules.evaluators.nodes = ids(&[1, 2, 3]);
        let mut outages = Outages::default();
        for second in 0..100 {
            let is_down = second < 60 && second % 8 < 4;
            outages.update(&state, |id| is_down && id == NodeId(3), ids(&[]));
            state.rules.evaluators.nodes = outages.choose(ids(&[1, 2, 3]));
            assert_eq!(state.rules.evaluators.nodes.len(), 2 + usize::from(second >= 89));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_cut_off_evaluates_only_if_no_other_can() {
        let mut state = state_with_copies(2);
        state.rules.evaluators.nodes = ids(&[1, 2, 3]);
        let mut outages = Outages::default();
        outages.update(&state, |_| false, ids(&[3]));
        assert_eq!(outages.choose(ids(&[1, 2, 3])), ids(&[1, 2]));
        assert_eq!(outages.choose(ids(&[3])), ids(&[3]));
        state.members.get_mut(&NodeId(3)).unwrap().incarnation = Incarnation(2);
        outages.update(&state, |_| false, ids(&[]));
        assert_eq!(outages.choose(ids(&[1, 2, 3])), ids(&[1, 2, 3]), "it has restarted");
    }
}
