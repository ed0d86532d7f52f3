//! The position of a node's Raft log in plain numbers, for the simulator's audits.

use std::collections::BTreeSet;

use proto::NodeId;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::log::RaftLog;
use super::types::{LogId, Vote};

/// A term, and the node that leads it or asked for votes in it. Terms are totally ordered: two
/// nodes may lead one after the other in a term of the same number, the one with the greater id
/// last.
pub type Term = (u64, NodeId);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct EntryId {
    /// The term in which it was written.
    pub term: Term,
    /// Its index, from 0.
    pub index: u64,
}

/// The position of a node's log. An index is `None` before the first entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LogPosition {
    /// The last term in which the node voted or which it follows, as it is on disk.
    pub vote: Term,
    /// Whether the node thinks that it leads that term.
    pub leads: bool,
    pub last: Option<EntryId>,
    /// Index of the last entry that the node knows to be committed.
    pub committed: Option<u64>,
    /// Index of the last applied entry.
    pub applied: Option<u64>,
    /// Index of the last purged entry.
    pub purged: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LogOutline {
    /// The entries that are not purged, in order.
    pub entries: Vec<EntryId>,
    /// The voters of the last membership, committed or not.
    pub voters: BTreeSet<NodeId>,
    pub is_joint: bool,
}

impl From<LogId> for EntryId {
    fn from(id: LogId) -> EntryId {
        let leader = id.leader_id;
        EntryId { term: (leader.term, NodeId(leader.node_id)), index: id.index }
    }
}

/// The term of a vote; the lowest term without one.
pub(super) fn term_of(vote: Option<&Vote>) -> Term {
    vote.map(|vote| (vote.leader_id.term, NodeId(vote.leader_id.node_id))).unwrap_or_default()
}

impl RaftLog {
    /// The position without `leads` and `applied`, which the log does not know.
    pub(super) fn standing(&self) -> LogPosition {
        self.with_image(|image| LogPosition {
            vote: term_of(image.vote.as_ref()),
            leads: false,
            last: image.last().map(EntryId::from),
            committed: image.committed.map(|id| id.index),
            applied: None,
            purged: image.purged.map(|id| id.index),
        })
    }

    /// Hash (xxh3) of an entry with its content; `None` if the log does not have the entry (any
    /// more).
    pub(super) fn entry_hash(&self, index: u64) -> Option<u64> {
        self.with_image(|image| {
            let bytes = serde_json::to_vec(image.entries.get(&index)?).ok()?;
            Some(xxh3_64(&bytes))
        })
    }
}
