//! Applies the commands about rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::{NodeId, TenantName};

use super::{
    Evaluators, GROUP_BYTES_MAX, GROUP_NAME_BYTES_MAX, GroupKey, RULES_BYTES_MAX, RulerReport,
    Rules, StoredGroup,
};
use crate::state::ClusterState;

/// What a group costs beside its texts.
const OVERHEAD_BYTES: usize = 64;

fn bytes_of(key: &GroupKey, group: &StoredGroup) -> usize {
    OVERHEAD_BYTES + key.namespace.len() + key.name.len() + group.packed.len()
}

impl GroupKey {
    /// Checks the sizes of a group of this name.
    pub fn check(&self, packed: &str) -> Result<(), String> {
        TenantName::new(&self.tenant).map_err(|error| error.to_string())?;
        for (what, text) in [("namespace", &self.namespace), ("name", &self.name)] {
            if !(1..=GROUP_NAME_BYTES_MAX).contains(&text.len()) {
                return Err(format!(
                    "the {what} of a group needs 1 to {GROUP_NAME_BYTES_MAX} bytes"
                ));
            }
        }
        if packed.len() > GROUP_BYTES_MAX {
            return Err(format!(
                "the group has {} bytes compressed; at most {GROUP_BYTES_MAX} are allowed: split it",
                packed.len()
            ));
        }
        Ok(())
    }
}

impl Rules {
    fn set(&mut self, key: &GroupKey, mut group: StoredGroup) -> Result<(), String> {
        key.check(&group.packed)?;
        let old = self.get(key);
        group.created_ms = old.map_or(group.created_ms, |old| old.created_ms);
        let bytes = self.bytes + bytes_of(key, &group) - old.map_or(0, |old| bytes_of(key, old));
        if bytes > RULES_BYTES_MAX {
            return Err(format!(
                "the rules of all tenants may have {RULES_BYTES_MAX} bytes compressed"
            ));
        }
        self.bytes = bytes;
        self.insert(key.clone(), group);
        Ok(())
    }

    fn remove(&mut self, key: &GroupKey) {
        let Some(bytes) = self.get(key).map(|old| bytes_of(key, old)) else { return };
        let Some(namespaces) = self.tenants.get_mut(&key.tenant).map(Arc::make_mut) else { return };
        self.bytes -= bytes;
        namespaces.get_mut(&key.namespace).map(|groups| groups.remove(&key.name));
        namespaces.retain(|_, groups| !groups.is_empty());
        if namespaces.is_empty() {
            self.tenants.remove(&key.tenant);
        }
    }

    /// Removes groups of the API. Those of files stay.
    pub(in crate::state) fn remove_sent(
        &mut self,
        tenant: &str,
        is_meant: impl Fn(&GroupKey) -> bool,
    ) {
        let meant = self.of(tenant).filter(|(key, group)| !group.from_file && is_meant(key));
        for key in meant.map(|(key, _)| key).collect::<Vec<_>>() {
            self.remove(&key);
        }
    }

    pub(in crate::state) fn set_evaluators(
        &mut self,
        index: u64,
        after: u64,
        nodes: &BTreeSet<NodeId>,
    ) {
        if self.evaluators.since == after && self.evaluators.before.is_none() {
            let before = Some(std::mem::take(&mut self.evaluators.nodes));
            self.evaluators = Evaluators { nodes: nodes.clone(), since: index, before };
        }
    }
}

impl ClusterState {
    pub(in crate::state) fn report_ruler(&mut self, node: NodeId, report: RulerReport) {
        self.rules.reports.insert(node, report);
        self.rules.reports.retain(|id, _| self.members.contains_key(id));
    }

    pub(in crate::state) fn set_rule_group(
        &mut self,
        key: &GroupKey,
        group: StoredGroup,
        groups_max: u64,
    ) -> Result<(), String> {
        if self.is_deleting(&key.tenant) {
            return Err(format!("the tenant {} is being deleted", key.tenant));
        }
        match self.rules.get(key) {
            Some(old) if old.from_file => Err("the group is of a file (--rule-file)".to_owned()),
            None if self.rules.of(&key.tenant).count() as u64 >= groups_max => Err(format!(
                "the tenant may have {groups_max} groups, those of --rule-file included \
                 (ruler_max_rule_groups_per_tenant)"
            )),
            _ => self.rules.set(key, group),
        }
    }

    pub(in crate::state) fn set_file_groups(
        &mut self,
        files: Option<u64>,
        groups: &[(GroupKey, Option<Arc<str>>)],
        time_ms: i64,
    ) -> Result<(), String> {
        if !self.rule_files().are(files) {
            return Err("most nodes have other rule files".to_owned());
        }
        let mut rules = self.rules.clone();
        for (key, packed) in groups {
            match packed.clone() {
                Some(packed) => {
                    rules.set(key, StoredGroup { created_ms: time_ms, from_file: true, packed })?
                }
                None if rules.get(key).is_some_and(|group| group.from_file) => rules.remove(key),
                None => {}
            }
        }
        self.rules = rules;
        Ok(())
    }
}
