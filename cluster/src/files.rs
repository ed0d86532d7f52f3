//! Which files the nodes run with, by their hashes: all nodes need the same ones.

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;
use serde::{Deserialize, Serialize};

/// A short hash for each kind of file.
pub type FileHashes = BTreeMap<String, String>;

/// The files of all members, as the leader's last heartbeat reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFiles {
    /// Those of the leader.
    pub leader: FileHashes,
    /// Those of the members that have others.
    pub others: BTreeMap<NodeId, FileHashes>,
}

impl MemberFiles {
    pub fn of(&self, node: NodeId) -> &FileHashes {
        self.others.get(&node).unwrap_or(&self.leader)
    }

    /// For each kind of file, how many members have another one than the leader.
    pub fn count_differing(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for (kind, hash) in &self.leader {
            let known = self.others.values().filter_map(|hashes| hashes.get(kind));
            counts.insert(kind.as_str(), known.filter(|other| *other != hash).count());
        }
        counts
    }
}

/// What this node knows of files.
#[derive(Debug, Default)]
pub struct Files {
    /// Those that it has read itself.
    pub own: FileHashes,
    /// What other nodes answered to its heartbeats while it led.
    pub heard: BTreeMap<NodeId, FileHashes>,
    /// What the leader reported.
    pub reported: MemberFiles,
}

impl Files {
    /// What this node reports as the leader of these nodes.
    pub fn report(&mut self, nodes: &BTreeSet<NodeId>) -> MemberFiles {
        self.heard.retain(|node, _| nodes.contains(node));
        let mut others = self.heard.clone();
        others.retain(|_, hashes| *hashes != self.own);
        MemberFiles { leader: self.own.clone(), others }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(users: &str, limits: &str) -> FileHashes {
        [("users", users), ("limits", limits)].map(|(k, v)| (k.to_owned(), v.to_owned())).into()
    }

    #[test]
    fn only_differing_files_are_reported_and_counted() {
        let heard = [
            (NodeId(2), hashes("a", "b")),
            (NodeId(3), hashes("a", "x")),
            (NodeId(4), hashes("x", "x")),
            (NodeId(5), FileHashes::new()),
            (NodeId(6), hashes("gone", "gone")),
        ];
        let mut files = Files { own: hashes("a", "b"), heard: heard.into(), ..Files::default() };
        let report = files.report(&(1..=5).map(NodeId).collect());
        assert_eq!(report.others.keys().map(|id| id.0).collect::<Vec<_>>(), [3, 4, 5]);
        assert_eq!(report.count_differing(), [("limits", 2), ("users", 1)].into());
        assert_eq!(report.of(NodeId(2)), &hashes("a", "b"));
        assert_eq!(report.of(NodeId(3)), &hashes("a", "x"));
        assert_eq!(report.of(NodeId(5)), &FileHashes::new(), "an earlier build says nothing");
    }
}
