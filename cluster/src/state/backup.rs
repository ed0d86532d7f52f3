//! The part of the agreed state that the cluster keeps in its bucket: everything that operators
//! and tenants have configured at run time. Members and shard tables are not worth keeping.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    ClusterState, Cutoffs, Deletion, ForeignBlocks, GroupKey, Pair, PairKey, SeriesDeletion,
    StoredGroup,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backup {
    pub tenant_label: Option<String>,
    /// The replication factor of each hashring.
    pub hashrings: BTreeMap<String, u32>,
    /// The hashring of each tenant that was routed by a command.
    pub routes: BTreeMap<String, String>,
    /// Checksum of the routes of the hashrings file.
    pub file_routes: Option<u64>,
    /// How blocks of other systems are read.
    pub foreign_blocks: Option<ForeignBlocks>,
    /// Whether compaction may change those blocks.
    pub owns_foreign: bool,
    /// The last deletion of each tenant.
    pub deletions: BTreeMap<String, Deletion>,
    /// Those of these tenants whose blocks are read if they turn up again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub kept_tenants: BTreeSet<String>,
    /// The clusters whose bucket this one has taken over, also through others. `None` from
    /// releases up to 0.4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ancestors: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub series_deletions: Vec<SeriesDeletion>,
    /// The final cutoffs of each tenant's retention rules.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cutoffs: BTreeMap<String, Vec<Cutoffs>>,
    /// The rule groups that were created through the API.
    pub rule_groups: Vec<(GroupKey, StoredGroup)>,
    /// The names of the rule groups that come from files.
    pub file_groups: BTreeSet<GroupKey>,
    /// Their rules, which tell an import what the cluster records. A restore ignores them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub file_rules: Vec<(GroupKey, StoredGroup)>,
    /// Checksums of the bucket retentions that the nodes have reported.
    pub retentions: BTreeSet<u64>,
    /// The terms of HA pairs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pairs: BTreeMap<PairKey, Pair>,
}

/// Something that a backup has, and the cluster lacks after restoring it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    /// No node receives for this hashring, so the routes to it were not restored.
    Hashring {
        name: String,
        /// How many tenants were routed to it.
        routes: usize,
    },
    /// A hashring keeps fewer copies than it did.
    Copies {
        name: String,
        /// The replication factor in the backup.
        before: u32,
    },
    /// The hashrings file is missing or has other routes.
    HashringsFile,
    /// The nodes have another bucket retention.
    Retention,
    RuleGroup {
        key: GroupKey,
        /// Whether it came from a file, and not from the API.
        from_file: bool,
    },
}

impl std::fmt::Display for Gap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Gap::Hashring { name, routes } => write!(
                f,
                "hashring {name:?} and its {routes} routes: start nodes with --hashring={name}, \
                 then run `granary cluster restore` again"
            ),
            Gap::Copies { name, before } => write!(
                f,
                "copies: hashring {name:?} kept {before} of each sample; run `granary ring set \
                 {name} --replication-factor={before}`"
            ),
            Gap::HashringsFile => {
                f.write_str("the routes of the hashrings file: the nodes have none or another one")
            }
            Gap::Retention => f.write_str(
                "the bucket retention: --retention.*, --delete-delay or the limits file differ from \
                 before. Check them now, because a shorter retention deletes history",
            ),
            Gap::RuleGroup { key: GroupKey { tenant, namespace, name }, from_file } => {
                let why = match from_file {
                    true => "it came from --rule-file, and files are not in the backup",
                    false => "it was removed after the restore, or the cluster had no room for it",
                };
                write!(f, "rule group {name:?} in {namespace:?} of tenant {tenant}: {why}")
            }
        }
    }
}

impl ClusterState {
    /// What the bucket should have of this state.
    pub fn backup(&self) -> Backup {
        let (of_files, of_api): (Vec<_>, Vec<_>) =
            self.rules.all().partition(|(_, group)| group.from_file);
        let rings = self.hashrings.values();
        Backup {
            tenant_label: self.settings.tenant_label.clone(),
            hashrings: rings.map(|ring| (ring.name.clone(), ring.replication_factor)).collect(),
            routes: self.routes.clone(),
            file_routes: (!self.file_routes.is_empty()).then_some(self.file_routes.checksum),
            foreign_blocks: self.foreign_blocks.clone(),
            owns_foreign: self.settings.owns_foreign,
            deletions: self.deletions().clone(),
            kept_tenants: self.deletions.kept.clone(),
            ancestors: self.records_custody().then(|| self.custody.ancestors.clone()),
            series_deletions: self.series_deletions().cloned().collect(),
            cutoffs: self.cutoffs.backup(),
            rule_groups: of_api.into_iter().map(|(key, group)| (key, group.clone())).collect(),
            file_groups: of_files.iter().map(|(key, _)| key.clone()).collect(),
            file_rules: of_files.into_iter().map(|(key, group)| (key, group.clone())).collect(),
            retentions: self.settings.of_nodes.values().map(|node| node.bucket_retention).collect(),
            pairs: self.pairs.backup(),
        }
    }

    /// What this state lacks of a backup that it has restored.
    pub fn gaps(&self, backup: &Backup) -> Vec<Gap> {
        let now = self.backup();
        let mut gaps = Vec::new();
        for (name, before) in &backup.hashrings {
            let name = name.clone();
            match now.hashrings.get(&name) {
                None => {
                    let routes = backup.routes.values().filter(|ring| **ring == name).count();
                    gaps.push(Gap::Hashring { name, routes });
                }
                Some(copies) if copies < before => gaps.push(Gap::Copies { name, before: *before }),
                Some(_) => {}
            }
        }
        if backup.file_routes.is_some() && backup.file_routes != now.file_routes {
            gaps.push(Gap::HashringsFile);
        }
        if !backup.retentions.is_empty() && !now.retentions.is_subset(&backup.retentions) {
            gaps.push(Gap::Retention);
        }
        let of_api = backup.rule_groups.iter().map(|(key, _)| (key, false));
        let groups = of_api.chain(backup.file_groups.iter().map(|key| (key, true)));
        let missing = groups.filter(|(key, _)| self.rules.get(key).is_none());
        gaps.extend(missing.map(|(key, from_file)| Gap::RuleGroup { key: key.clone(), from_file }));
        gaps
    }
}
