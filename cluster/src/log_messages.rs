//! The leader's steps as sentences for the log. Nodes have the names and IDs of `granary status`.

use std::collections::BTreeSet;

use proto::NodeId;

use crate::state::{Change, ClusterState, Command};

/// For changes that are not among the leader's steps today.
const OTHER: &str = "the leader changes the cluster state";

fn node(state: &ClusterState, id: NodeId) -> String {
    state.members.get(&id).map_or_else(|| id.to_string(), |it| format!("{} ({id})", it.name))
}

pub(crate) fn nodes(state: &ClusterState, ids: &BTreeSet<NodeId>) -> String {
    let all = Vec::from_iter(ids.iter().map(|id| node(state, *id)));
    if all.is_empty() { "no node".to_owned() } else { all.join(", ") }
}

pub(crate) fn step(state: &ClusterState, change: &Change) -> String {
    let command = match change {
        Change::Command(command) => command,
        Change::SwitchDomain { hashring, .. } => {
            return format!("hashring {hashring} switches between counting nodes and zones");
        }
        Change::RaiseCopies { hashring, .. } => {
            return format!(
                "hashring {hashring} keeps more copies, because all its nodes ask for them"
            );
        }
        Change::EndTerms { .. } => return "the elections of HA pairs have ended".to_owned(),
        _ => return OTHER.to_owned(),
    };
    match command {
        Command::RaiseVersion { version, .. } => {
            format!("the cluster state moves to version {version}")
        }
        Command::Step { node: id, from, to, .. } => {
            format!("{} was {}, and is now {}", node(state, *id), from.as_str(), to.as_str())
        }
        Command::Flush { node: id } => {
            format!("the replicas upload their samples to make up for {}", node(state, *id))
        }
        Command::Healed { node: id, .. } => {
            format!("the bucket has the samples that {} had lost", node(state, *id))
        }
        Command::Remove { node: id, .. } => {
            format!("{} is removed from the cluster", node(state, *id))
        }
        Command::OpenRing { hashring } => format!("hashring {hashring} starts to accept writes"),
        Command::FlushRing { hashring, .. } => {
            format!("hashring {hashring} uploads its samples before it relies on more copies")
        }
        Command::SettleCopies { hashring, .. } => {
            format!("hashring {hashring} has finished changing its replication")
        }
        Command::RemoveRing { hashring } => format!("the unused hashring {hashring} is removed"),
        Command::SettleMoves { .. } => "all nodes know the new routes of tenants".to_owned(),
        Command::SetEvaluators { nodes: ids, .. } => {
            format!("rule groups move to {}", nodes(state, ids))
        }
        Command::OpenEvaluators { .. } => "all nodes know where rule groups run".to_owned(),
        Command::EndDeletion { .. } => "the deletion of a tenant has finished".to_owned(),
        _ => OTHER.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{MemberState, Times};
    use crate::steps::tests::state_with_copies;

    #[test]
    fn a_step_names_its_node_as_the_status_does() {
        let command = Command::Step {
            node: NodeId(2),
            from: MemberState::Active,
            to: MemberState::Lost,
            time_ms: 0,
            unshipped: Times { from_ms: 0, to_ms: 0 },
        };
        let text = step(&state_with_copies(2), &command.into());
        assert_eq!(text, "node-2 (0000000000000002) was active, and is now lost");
    }
}
