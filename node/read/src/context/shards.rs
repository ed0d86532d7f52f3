//! Restricts one part of a distributed query to some shards of the series (ADR 0036).

use std::collections::{BTreeMap, BTreeSet};

use proto::NodeId;
use proto::ids::is_outside_key;
use serde::{Deserialize, Serialize};
use storage::PackedSeries;
use storage::shards::{ShardFilter, Shards};

use super::{Completeness, LabelRules, ReadError};

/// The shards that one read covers, and what the coordinator knows about their replicas.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ShardShare {
    pub shards: Shards,
    pub copies: BTreeSet<NodeId>,
    pub empty: BTreeMap<NodeId, Empty>,
}

/// A node's report that it has no matching series in these shards. The report is newer than the
/// start of the query, so it counts as that node's response to a select.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Empty {
    pub completeness: Completeness,
    pub restarted_ms: i64,
}

/// A [`ShardShare`] that is being read.
#[derive(Debug)]
pub(crate) struct Sharded {
    pub filter: ShardFilter,
    /// The nodes with the other copies, which the read should skip if it can.
    pub copies: BTreeSet<NodeId>,
    pub empty: BTreeMap<NodeId, Empty>,
}

impl Sharded {
    pub(crate) fn new(share: ShardShare, cluster_seed: u64) -> Sharded {
        let ShardShare { shards, copies, empty } = share;
        Sharded { filter: ShardFilter::new(shards, cluster_seed), copies, empty }
    }

    /// Fails if a series may show with the same labels as a series with another shard key.
    pub(crate) fn check_labels(
        &self,
        parts: &[PackedSeries],
        rules: &LabelRules,
    ) -> Result<(), ReadError> {
        for packed in parts {
            let tenant = packed.groups().first().map_or("", |group| group.tenant().as_str());
            if packed.pairs().texts().any(|(name, value)| merges(name, value, tenant, rules)) {
                return Err(ReadError::SeriesMayMerge);
            }
        }
        Ok(())
    }
}

/// Whether a series with this label may show like a series without it, whose shard key differs.
fn merges(name: &str, value: &str, tenant: &str, rules: &LabelRules) -> bool {
    if name == rules.tenant_label {
        return match rules.hides_tenant {
            true => value == tenant || rules.is_replica(name),
            false => rules.replica_labels.iter().any(|label| rules.exports_of(label).is_some()),
        };
    }
    !is_outside_key(name.as_bytes())
        && (rules.is_replica(name)
            || !rules.hides_tenant && rules.exports_of(name).is_some()
            || rules.external_labels.get(name).is_some_and(|external| external == value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_that_a_response_may_drop_or_add_must_be_outside_the_key() {
        let rules = LabelRules {
            tenant_label: "tenant_id".to_owned(),
            hides_tenant: false,
            unlabeled: None,
            keeps_own_name: false,
            replica_labels: vec!["prometheus_replica".to_owned(), "server".to_owned()],
            external_labels: [("region".to_owned(), "eu".to_owned())].into(),
        };
        let of_rules = LabelRules { hides_tenant: true, ..rules.clone() };
        for (name, value, in_queries, in_rules) in [
            ("job", "a", false, false),
            ("prometheus_replica", "0", false, false),
            ("server", "0", true, true),
            ("region", "eu", true, true),
            ("region", "us", false, false),
            ("tenant_id", "own", false, true),
            ("tenant_id", "other", false, false),
            ("exported_tenant_id", "other", true, false),
        ] {
            let found = [&rules, &of_rules].map(|rules| merges(name, value, "own", rules));
            assert_eq!(found, [in_queries, in_rules], "{name}={value}");
        }
    }
}
