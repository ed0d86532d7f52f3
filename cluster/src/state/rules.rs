//! The rule groups of all tenants, and the nodes that evaluate them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::{ClusterState, MemberState};

mod apply;

/// Most bytes of all stored groups.
pub const RULES_BYTES_MAX: usize = 16 << 20;
/// Most bytes of one stored group. Other entries of the Raft log wait while it is sent.
pub const GROUP_BYTES_MAX: usize = 256 << 10;
/// Longest name of a group or a namespace in bytes.
pub(crate) const GROUP_NAME_BYTES_MAX: usize = 1 << 10;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupKey {
    pub tenant: String,
    /// Its file, or the namespace of the API.
    pub namespace: String,
    pub name: String,
}

impl GroupKey {
    /// Evaluation times and evaluator follow from it, so it must not change between releases.
    pub fn hash(&self) -> u128 {
        let GroupKey { tenant, namespace, name } = self;
        xxh3_128(format!("{tenant}/{}/{namespace}/{name}", namespace.len()).as_bytes())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredGroup {
    /// Cluster time of its first version, milliseconds since 1970.
    pub created_ms: i64,
    /// Whether it is of `--rule-file`.
    pub from_file: bool,
    /// Its rules, in a form that only nodes read.
    pub packed: Arc<str>,
}

pub type TenantRules = BTreeMap<String, BTreeMap<String, StoredGroup>>;

/// What a node tells the cluster about its part in rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RulerReport {
    /// The registration under which it can evaluate. So the offer ends when the node starts again.
    pub offer: Option<Incarnation>,
    /// Checksum of its rule files, if it has `--rule-file`.
    pub files: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evaluators {
    /// They share the groups.
    pub nodes: BTreeSet<NodeId>,
    /// The log entry that has set them.
    pub since: u64,
    /// The set before, until every node with a lease knows this one.
    pub before: Option<BTreeSet<NodeId>>,
}

impl Evaluators {
    /// The node that evaluates a group; `None` while the group moves.
    pub fn of(&self, group: &GroupKey) -> Option<NodeId> {
        let hash = group.hash().to_le_bytes();
        let node = first_choice(&self.nodes, &hash)?;
        let former = self.before.as_ref().and_then(|before| first_choice(before, &hash));
        former.is_none_or(|former| former == node).then_some(node)
    }
}

fn first_choice(nodes: &BTreeSet<NodeId>, hash: &[u8]) -> Option<NodeId> {
    nodes.iter().copied().max_by_key(|node| xxh3_64_with_seed(hash, node.0))
}

/// All that the cluster agrees on about rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    /// The last report of each member.
    pub reports: BTreeMap<NodeId, RulerReport>,
    pub evaluators: Evaluators,
    /// The groups by tenant. No map in it is empty.
    pub tenants: BTreeMap<String, Arc<TenantRules>>,
    /// What counts against [`RULES_BYTES_MAX`].
    bytes: usize,
}

impl Rules {
    pub(super) fn is_empty(&self) -> bool {
        *self == Rules::default()
    }

    pub fn get(&self, key: &GroupKey) -> Option<&StoredGroup> {
        self.tenants.get(&key.tenant)?.get(&key.namespace)?.get(&key.name)
    }

    pub fn of<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = (GroupKey, &'a StoredGroup)> {
        let namespaces = self.tenants.get(tenant).into_iter().flat_map(|rules| rules.iter());
        namespaces.flat_map(move |(namespace, groups)| {
            groups.iter().map(move |(name, group)| {
                let tenant = tenant.to_owned();
                (GroupKey { tenant, namespace: namespace.clone(), name: name.clone() }, group)
            })
        })
    }

    pub fn all(&self) -> impl Iterator<Item = (GroupKey, &StoredGroup)> {
        self.tenants.keys().flat_map(|tenant| self.of(tenant))
    }

    /// Puts a group in, without any check or count.
    pub(crate) fn insert(&mut self, key: GroupKey, group: StoredGroup) {
        let namespaces = Arc::make_mut(self.tenants.entry(key.tenant).or_default());
        namespaces.entry(key.namespace).or_default().insert(key.name, group);
    }
}

/// The rule files that are to be in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgreedFiles {
    /// No member has any.
    Absent,
    /// More than half of the members that have any have those with this checksum.
    Of(u64),
    /// The members differ: the groups stay as they are.
    Undecided,
}

impl AgreedFiles {
    /// Whether a node with these files may put them into effect.
    pub fn are(self, files: Option<u64>) -> bool {
        self == files.map_or(AgreedFiles::Absent, AgreedFiles::Of)
    }
}

impl ClusterState {
    /// See [`AgreedFiles`].
    pub fn rule_files(&self) -> AgreedFiles {
        let reports = self.rules.reports.iter();
        let present =
            reports.filter(|(id, _)| self.members.contains_key(id) && !self.is_lost(**id));
        let all: Vec<u64> = present.filter_map(|(_, report)| report.files).collect();
        let most =
            all.iter().find(|one| 2 * all.iter().filter(|other| other == one).count() > all.len());
        match most {
            Some(checksum) => AgreedFiles::Of(*checksum),
            None if all.is_empty() => AgreedFiles::Absent,
            None => AgreedFiles::Undecided,
        }
    }

    /// The members that offer to evaluate.
    pub(crate) fn rulers(&self) -> impl Iterator<Item = NodeId> {
        let offering = self.members.iter().filter(|(id, member)| {
            let offer = self.rules.reports.get(id).and_then(|report| report.offer);
            member.state == MemberState::Active && offer == Some(member.incarnation)
        });
        offering.map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests;
