//! Members of the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use proto::Incarnation;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Takes writes and holds samples.
    Receive,
    Store,
    Query,
    Compact,
}

impl Role {
    /// Every role, which is the default.
    pub fn all() -> BTreeSet<Role> {
        BTreeSet::from([Role::Receive, Role::Store, Role::Query, Role::Compact])
    }

    /// Its name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Receive => "receive",
            Role::Store => "store",
            Role::Query => "query",
            Role::Compact => "compact",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Role, String> {
        let found = Role::all().into_iter().find(|r| r.as_str() == text);
        found
            .ok_or_else(|| format!("{text:?} is no role; known are receive, store, query, compact"))
    }
}

/// State of a member, which is the state of a replica in its ring. The leader moves members from
/// one state to the next; see `steps`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// Queries ask it. It takes no writes until every node with a lease knows that it must be
    /// asked.
    Joining,
    /// Takes part.
    Active,
    /// Is being drained: queries ask it, it takes no writes, and it is removed once the bucket has
    /// its samples.
    Leaving,
    /// Its disk counts as gone: nothing asks it, and it counts as missing. It is removed once the
    /// bucket has the samples of all other replicas.
    Lost,
}

impl MemberState {
    pub fn as_str(self) -> &'static str {
        match self {
            MemberState::Joining => "joining",
            MemberState::Active => "active",
            MemberState::Leaving => "leaving",
            MemberState::Lost => "lost",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// `host:port` of its gRPC edge.
    pub address: String,
    /// `host:port` of its HTTP admin and query edge, if it has one.
    pub http_address: Option<String>,
    /// Failure zone; `""` for none.
    pub zone: String,
    pub roles: BTreeSet<Role>,
    pub hashring: String,
    /// Highest incarnation with which it registered.
    #[serde(rename = "life")]
    pub incarnation: Incarnation,
    pub state: MemberState,
    /// Number in the order of joining: of two members with one name, the greater is the younger.
    #[serde(default)]
    pub joined: u64,
    /// Index of the log entry that gave it its state.
    #[serde(default)]
    pub since: u64,
    /// Cluster time of that entry, milliseconds since 1970.
    #[serde(default)]
    pub since_ms: i64,
    /// Index of the entry that let it take its first writes; 0 for the first nodes of a ring.
    #[serde(default)]
    pub writes_since: u64,
    /// Whether it has taken no writes since it joined its ring, so that nothing is missing without
    /// it.
    #[serde(default)]
    pub is_empty: bool,
    /// Index of the entry that told replicas to upload what they have because this one leaves, is
    /// lost or is damaged; 0 before it.
    #[serde(default)]
    pub flush: u64,
    /// Index of the entry with its own last report that it has uploaded what it had.
    #[serde(default)]
    pub flushed: u64,
    /// Index of the entry with its last report that damage took samples from its disk; 0 if the
    /// bucket has them.
    #[serde(default)]
    pub damage: u64,
    /// The last value of `damage` that was made good.
    #[serde(default)]
    pub healed: u64,
}

impl Member {
    /// Whether samples that it had may be gone from its disk.
    pub fn lacks_samples(&self) -> bool {
        self.state == MemberState::Lost || self.damage > 0
    }

    /// Whether a sample may have been on both. Of two replicas one may have been lost before the
    /// other one took its first writes.
    pub(crate) fn may_share(&self, other: &Member) -> bool {
        !self.was_lost_before(other) && !other.was_lost_before(self)
    }

    fn was_lost_before(&self, other: &Member) -> bool {
        self.state == MemberState::Lost && self.since < other.writes_since
    }

    /// Whether it may have samples, and a disk to read them from.
    pub(super) fn may_upload(&self) -> bool {
        self.state != MemberState::Lost && !self.is_empty
    }

    /// Whether replicas must upload what they have because of it.
    pub(super) fn needs_flush(&self) -> bool {
        self.state == MemberState::Leaving || self.lacks_samples()
    }

    /// Its state in answers. Damage is worth a word only if nothing else is.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            MemberState::Active if self.damage > 0 => "damaged",
            state => state.as_str(),
        }
    }
}
