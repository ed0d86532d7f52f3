//! Reads one PrometheusRule object into the groups that the cluster would store.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use cluster::state::GroupKey;
use config::RuleObjectsConfig;
use proto::TenantName;
use rules::{FileGroup, UnknownKeys};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tenants::rule_limits::check_interval;
use tenants::stored_group::{describe, pack};

use crate::definition::OBJECT_PREFIX;

/// Alloy turns it into `source_tenants`.
const SOURCES_ANNOTATION: &str = "monitoring.grafana.com/source_tenants";
const ONLY_OWN_TENANT: &str = "an object can read only the tenant of its namespace";
/// An error may quote the object. Events with longer messages are refused.
const ERROR_BYTES_MAX: usize = 800;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectId {
    pub namespace: String,
    pub name: String,
}

impl ObjectId {
    /// The namespace of its groups in the cluster.
    pub(super) fn group_namespace(&self) -> String {
        format!("{OBJECT_PREFIX}{self}")
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// An object as the API server sends it. Any `spec` parses, so no object can fail a list.
#[derive(Deserialize)]
pub(super) struct Manifest {
    #[serde(default)]
    pub metadata: Metadata,
    #[serde(default)]
    spec: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    generation: u64,
    pub resource_version: String,
    annotations: Option<BTreeMap<String, IgnoredAny>>,
}

/// An object of a namespace that feeds a tenant.
#[derive(Debug)]
pub(super) struct Object {
    pub tenant: TenantName,
    pub version: Version,
    /// By name, or why the object is invalid.
    pub groups: Result<BTreeMap<String, PackedGroup>, String>,
}

/// Changes with the object's `spec`, and when it is created again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    pub uid: String,
    pub generation: u64,
}

#[derive(Debug)]
pub(super) struct PackedGroup {
    pub packed: Arc<str>,
    pub rules: usize,
}

pub(super) type Objects = BTreeMap<ObjectId, Arc<Object>>;

impl Manifest {
    pub(super) fn id(&self) -> ObjectId {
        ObjectId { namespace: self.metadata.namespace.clone(), name: self.metadata.name.clone() }
    }

    /// `None` if its namespace feeds no tenant.
    pub(super) fn read(&self, config: &RuleObjectsConfig) -> Option<Arc<Object>> {
        let Metadata { namespace, uid, generation, .. } = &self.metadata;
        let tenant = config.tenant_of(namespace)?;
        let groups = self.groups(&tenant).map_err(|mut why| {
            why.truncate(why.floor_char_boundary(ERROR_BYTES_MAX));
            why
        });
        let version = Version { uid: uid.clone(), generation: *generation };
        Some(Arc::new(Object { tenant, version, groups }))
    }

    fn groups(&self, tenant: &TenantName) -> Result<BTreeMap<String, PackedGroup>, String> {
        if self.metadata.annotations.as_ref().is_some_and(|it| it.contains_key(SOURCES_ANNOTATION))
        {
            return Err(format!("remove the annotation {SOURCES_ANNOTATION}: {ONLY_OWN_TENANT}"));
        }
        let found = rules::read_file(&as_yaml(&json!({"spec": self.spec})), UnknownKeys::Refused);
        let found = found.map_err(|mut errors| {
            // The lines would be those of the JSON, which the author has never seen.
            errors.iter_mut().for_each(|error| error.line = 0);
            describe(&errors)
        })?;
        let namespace = self.id().group_namespace();
        let mut groups = BTreeMap::new();
        for FileGroup { mut group, .. } in found {
            let name = group.name.clone();
            let failed = |why: String| format!("group {name:?}: {why}");
            if !group.spec.source_tenants().is_empty() {
                return Err(failed(format!("remove source_tenants: {ONLY_OWN_TENANT}")));
            }
            check_interval(&group).map_err(failed)?;
            group.spec.set_author(None);
            let key = GroupKey {
                tenant: tenant.to_string(),
                namespace: namespace.clone(),
                name: name.clone(),
            };
            let packed = pack(&key, &group).map_err(failed)?;
            groups.insert(name, PackedGroup { packed, rules: group.rules.len() });
        }
        Ok(groups)
    }
}

/// JSON is YAML, except that YAML wants more characters escaped.
fn as_yaml(value: &Value) -> String {
    let mut yaml = String::new();
    for character in value.to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                yaml += &format!("\\u{:04x}", u32::from(character));
            }
            _ => yaml.push(character),
        }
    }
    yaml
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::objects) fn manifest(namespace: &str, name: &str, groups: Value) -> Value {
        let metadata = json!({"namespace": namespace, "name": name, "uid": "u", "generation": 1,
            "resourceVersion": "1"});
        json!({"metadata": metadata, "spec": {"groups": groups}})
    }

    pub(in crate::objects) fn read(manifest: Value) -> (ObjectId, Arc<Object>) {
        let manifest: Manifest = serde_json::from_value(manifest).unwrap();
        (manifest.id(), manifest.read(&RuleObjectsConfig::default()).unwrap())
    }

    #[test]
    fn what_the_resource_definition_allows_is_read() {
        let text = "<a> & \"b\"\n\t\u{1f525} \u{7f}\u{85}\u{2028}\u{fffe} # {{ $labels.job }}";
        let rules = json!([
            {"record": "one", "expr": 1, "for": "", "keep_firing_for": ""},
            {"alert": "A", "expr": "up == 0", "for": "0", "annotations": {"text": text}},
        ]);
        let group = json!({"name": "g", "partial_response_strategy": "", "limit": 5, "rules": rules,
            "interval": "30s", "query_offset": "1m", "labels": {"team": "true"}});
        let (_, object) = read(manifest(
            "a",
            "x",
            json!([group, {"name": "empty", "interval": "", "query_offset": ""}]),
        ));
        let groups = object.groups.as_ref().unwrap();
        assert_eq!(Vec::from_iter(groups.values().map(|group| group.rules)), [0, 2]);
        let group = tenants::stored_group::unpack(&groups["g"].packed).unwrap();
        assert_eq!(group.rules[1].alerting.as_ref().unwrap().annotations["text"].text(), text);
        for spec in [json!({}), json!({"groups": null}), Value::Null] {
            let (_, object) = read(json!({"metadata": {"namespace": "a"}, "spec": spec}));
            assert!(object.groups.as_ref().unwrap().is_empty());
        }
    }

    #[test]
    fn an_invalid_object_names_its_mistake() {
        let rule = json!([{"record": "r", "expr": "up"}]);
        let table = [
            (json!([{"name": "g", "rules": [{"record": "r", "expr": "sum("}]}]), "rule 1 \"r\""),
            (json!([{"name": "g", "source_tenants": ["b"], "rules": rule}]), ONLY_OWN_TENANT),
            (json!([{"name": "g", "interval": "1s", "rules": rule}]), "5s or more"),
            (json!([{"name": "g"}, {"name": "g"}]), "an earlier group has this name"),
            (json!([{"name": "\u{e9}".repeat(2_000)}]), "group"),
            (json!("text"), ""),
        ];
        for (groups, expected) in table {
            let why = read(manifest("a", "x", groups)).1.groups.as_ref().unwrap_err().clone();
            assert!(why.contains(expected) && why.len() <= ERROR_BYTES_MAX, "{why}");
        }
        let mut annotated = manifest("a", "x", json!([]));
        annotated["metadata"]["annotations"] = json!({SOURCES_ANNOTATION: "b"});
        assert!(read(annotated).1.groups.as_ref().unwrap_err().contains(ONLY_OWN_TENANT));
    }
}
