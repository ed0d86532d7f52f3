//! Decides which groups change so that the cluster has those of the valid objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::state::GroupKey;
use cluster::{ClusterState, Command};
use proto::TenantName;
use tenants::rule_limits::RuleLimits;

use super::object::{Object, ObjectId, Objects, Version};
use crate::definition::is_of_object;

/// Why a version of an object is not in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub tenant: TenantName,
    pub version: Version,
    why: String,
    has_groups: bool,
}

pub(super) type Refusals = BTreeMap<ObjectId, Refusal>;

impl Refusal {
    pub(super) fn is_of(&self, object: Option<&Arc<Object>>) -> bool {
        object.is_some_and(|object| object.version == self.version)
    }

    /// A sentence without its subject.
    pub(super) fn describe(&self) -> String {
        let Refusal { tenant, why, has_groups, .. } = self;
        let effect = if *has_groups { "keeps its last valid version" } else { "has no effect" };
        format!("is refused, and {effect} in tenant {tenant}: {why}")
    }
}

#[derive(Debug)]
pub(super) struct Change {
    tenant: String,
    namespace: String,
    set: Vec<(String, Arc<str>)>,
    removed: Vec<String>,
    /// For the case that the cluster refuses it; `None` if the object is gone.
    refusal: Option<(ObjectId, Refusal)>,
}

impl Change {
    /// Removals come last, so that a refusal removes nothing. The plan has checked the limits.
    pub(super) fn commands(&self, time_ms: i64) -> Vec<Command> {
        let Change { tenant, namespace, .. } = self;
        let set = self.set.iter().map(|(name, packed)| Command::SetRuleGroup {
            key: GroupKey {
                tenant: tenant.clone(),
                namespace: namespace.clone(),
                name: name.clone(),
            },
            packed: packed.clone(),
            groups_max: u64::MAX,
            time_ms,
        });
        let removed = self.removed.iter().map(|name| Command::RemoveRules {
            tenant: tenant.clone(),
            namespace: namespace.clone(),
            name: Some(name.clone()),
        });
        set.chain(removed).collect()
    }

    pub(super) fn refusal(self, why: String) -> Option<(ObjectId, Refusal)> {
        self.refusal.map(|(id, refusal)| (id, Refusal { why, ..refusal }))
    }

    pub(super) fn audit(&self) {
        let Change { tenant, namespace, set, removed, .. } = self;
        tracing::info!(
            audit = true,
            tenant,
            namespace,
            changed_groups = set.len(),
            deleted_groups = removed.len(),
            "the rules of an object were changed"
        );
    }
}

#[derive(Debug, Default)]
pub(super) struct ObjectChanges {
    pub changes: Vec<Change>,
    pub refusals: Refusals,
}

/// `objects` must be complete. Those in `refused` are left as they are.
pub(super) fn plan(
    state: &ClusterState,
    objects: &Objects,
    refused: &Refusals,
    limits_of: &dyn Fn(&TenantName) -> RuleLimits,
) -> ObjectChanges {
    let mut plan = ObjectChanges { changes: removals(state, objects), refusals: Refusals::new() };
    let tenants = state.rules.tenants.iter();
    let mut counts: BTreeMap<String, usize> =
        tenants.map(|(name, all)| (name.clone(), all.values().map(BTreeMap::len).sum())).collect();
    for change in &plan.changes {
        counts.entry(change.tenant.clone()).and_modify(|count| *count -= change.removed.len());
    }
    for (id, object) in objects {
        if refused.get(id).is_some_and(|refusal| refusal.is_of(Some(object))) {
            continue;
        }
        let count = counts.entry(object.tenant.to_string()).or_default();
        match change_of(state, id, object, count, limits_of(&object.tenant)) {
            Ok(change) => plan.changes.extend(change),
            Err(refusal) => _ = plan.refusals.insert(id.clone(), refusal),
        }
    }
    plan
}

/// The groups of objects that are gone, or that feed another tenant now.
fn removals(state: &ClusterState, objects: &Objects) -> Vec<Change> {
    let kept = objects.iter().map(|(id, object)| (id.group_namespace(), object));
    let kept =
        kept.filter(|(_, it)| it.groups.is_ok() || !journal::planted!("invalid-object-goes"));
    let kept = BTreeMap::from_iter(kept.map(|(namespace, it)| (namespace, it.tenant.as_str())));
    let mut changes = Vec::new();
    for (tenant, namespaces) in &state.rules.tenants {
        for (namespace, groups) in namespaces.iter().filter(|(name, _)| is_of_object(name)) {
            let sent = groups.iter().filter(|(_, group)| !group.from_file);
            let removed = Vec::from_iter(sent.map(|(name, _)| name.clone()));
            if kept.get(namespace) != Some(&tenant.as_str()) && !removed.is_empty() {
                changes.push(Change {
                    tenant: tenant.clone(),
                    namespace: namespace.clone(),
                    set: Vec::new(),
                    removed,
                    refusal: None,
                });
            }
        }
    }
    changes
}

/// An object changes as a whole or not at all. `count` is the number of the tenant's groups. As in
/// the ruler API, a lower limit stops no group that runs already.
fn change_of(
    state: &ClusterState,
    id: &ObjectId,
    object: &Object,
    count: &mut usize,
    limits: RuleLimits,
) -> Result<Option<Change>, Refusal> {
    let tenant = object.tenant.to_string();
    let namespace = id.group_namespace();
    let none = BTreeMap::new();
    let stored = state.rules.tenants.get(&tenant).and_then(|all| all.get(&namespace));
    let stored = stored.unwrap_or(&none);
    let refusal = |why: String| Refusal {
        tenant: object.tenant.clone(),
        version: object.version.clone(),
        why,
        has_groups: !stored.is_empty(),
    };
    let groups = object.groups.as_ref().map_err(|why| refusal(why.clone()))?;
    let mut set = Vec::new();
    for (name, group) in groups {
        if stored.get(name).is_none_or(|stored| stored.packed != group.packed) {
            let checked = limits.check_rules(group.rules);
            checked.map_err(|why| refusal(format!("group {name:?}: {why}")))?;
            set.push((name.clone(), group.packed.clone()));
        }
    }
    let removed = Vec::from_iter(stored.keys().filter(|name| !groups.contains_key(*name)).cloned());
    if set.is_empty() && removed.is_empty() {
        return Ok(None);
    }
    let after = *count + groups.len() - stored.len();
    if after > limits.groups_max.max(*count) {
        let max = limits.groups_max;
        let why = format!("the tenant may have {max} groups (ruler_max_rule_groups_per_tenant)");
        return Err(refusal(why));
    }
    *count = after;
    let refusal = Some((id.clone(), refusal(String::new())));
    Ok(Some(Change { tenant, namespace, set, removed, refusal }))
}

#[cfg(test)]
mod tests {
    use cluster::state::StoredGroup;
    use serde_json::json;

    use super::super::object::tests::{manifest, read};
    use super::*;

    /// Each object is `NAMESPACE/NAME:GROUP,...`. A group is its name and a digit for each rule, or
    /// `!` for an invalid one.
    fn objects(text: &str) -> Objects {
        let each = text.split_whitespace().map(|object| {
            let (id, groups) = object.split_once(':').unwrap();
            let (namespace, name) = id.split_once('/').unwrap();
            let groups = groups.split(',').map(|group| {
                let rules = group[1..].chars().map(|it| json!({"record": "r", "expr": it}));
                json!({"name": group[..1], "rules": Vec::from_iter(rules)})
            });
            read(manifest(namespace, name, groups.collect()))
        });
        each.collect()
    }

    fn state_with(objects: &Objects) -> ClusterState {
        let mut state = ClusterState::default();
        let mut put = |tenant: &str, namespace: String, name: &str, packed: Arc<str>| {
            let all = Arc::make_mut(state.rules.tenants.entry(tenant.to_owned()).or_default());
            let group = StoredGroup { created_ms: 0, from_file: false, packed };
            all.entry(namespace).or_default().insert(name.to_owned(), group);
        };
        put("a", "of-the-api".to_owned(), "g", "".into());
        for (id, object) in objects {
            for (name, group) in object.groups.as_ref().unwrap() {
                put(object.tenant.as_str(), id.group_namespace(), name, group.packed.clone());
            }
        }
        state
    }

    fn outline(plan: &ObjectChanges) -> String {
        let commands = plan.changes.iter().flat_map(|change| change.commands(0));
        let commands = commands.map(|command| match command {
            Command::SetRuleGroup { key, .. } => format!("+{}", key.name),
            Command::RemoveRules { name, .. } => format!("-{}", name.unwrap()),
            other => panic!("{other}"),
        });
        let refusals = plan.refusals.keys().map(|id| format!("!{id}"));
        Vec::from_iter(commands.chain(refusals)).join(" ")
    }

    #[test]
    fn an_object_changes_as_a_whole_within_the_limits_and_affects_no_other() {
        let limits = RuleLimits { groups_max: 4, rules_max: 2, results_max: 1 };
        let table = [
            ("", "a/x:g1,h1", "+g +h"),
            ("a/x:g1,h1", "a/x:g1,h1", ""),
            ("a/x:g1,h1", "a/x:g2,i1", "+g +i -h"),
            ("a/x:g1 a/y:h1", "a/y:h1", "-g"),
            ("a/x:g1,h1 a/y:i1", "a/x:g2,h! a/y:i2", "+i !a/x"),
            ("a/x:g1,h1", "a/x:g2,h123", "!a/x"),
            ("a/x:g1,h123", "a/x:g2,h123", "+g"),
            ("a/y:g1,h1", "a/x:i1,j1 a/y:g1,h1 a/z:k1 b/x:l1", "+k +l !a/x"),
            ("a/y:g1,h1,i1", "a/x:j1,k1,l1", "-g -h -i +j +k +l"),
            ("a/x:g1,h1,i1,j1", "a/x:g2,h1,i1,k1", "+g +k -j"),
        ];
        for (before, after, expected) in table {
            let state = state_with(&objects(before));
            let plan = plan(&state, &objects(after), &Refusals::new(), &|_| limits);
            assert_eq!(outline(&plan), expected, "{before} becomes {after}");
        }
    }

    #[test]
    fn an_object_leaves_a_tenant_that_its_namespace_no_longer_feeds() {
        let state = state_with(&objects("a/x:g1"));
        let (id, object) = objects("a/x:g!").pop_first().unwrap();
        let object = Arc::into_inner(object).unwrap();
        let moved = Arc::new(Object { tenant: TenantName::new("b").unwrap(), ..object });
        let plan =
            plan(&state, &[(id, moved)].into(), &Refusals::new(), &|_| RuleLimits::default());
        assert_eq!(outline(&plan), "-g !a/x");
    }
}
