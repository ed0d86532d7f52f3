//! Says what has changed between two versions of a YAML file, for the audit log.

use std::collections::{BTreeMap, BTreeSet};

use config::yaml;
use serde_json::Value;

const CHANGES_MAX: usize = 20;
const VALUE_BYTES_MAX: usize = 200;
/// Thanos' limits file may have a password below this key.
const SECRET_KEY: &str = "meta_monitoring";

/// The keys that differ, with their old and new values if `shows_values`.
pub(super) fn between(old: &str, new: &str, shows_values: bool) -> String {
    let [old, new] = [old, new].map(|text| {
        let mut leaves = BTreeMap::new();
        collect(String::new(), yaml::document(text).unwrap_or_default(), &mut leaves);
        leaves
    });
    let keys = BTreeSet::from_iter(old.keys().chain(new.keys()));
    let changed = Vec::from_iter(keys.into_iter().filter(|key| old.get(*key) != new.get(*key)));
    let texts = changed.iter().take(CHANGES_MAX).map(|&key| {
        if !shows_values || key.contains(SECRET_KEY) {
            return key.clone();
        }
        let [old, new] = [&old, &new].map(|all| all.get(key).map_or("unset", String::as_str));
        format!("{key}: {old} -> {new}")
    });
    let more = changed.len().saturating_sub(CHANGES_MAX);
    Vec::from_iter(texts.chain((more > 0).then(|| format!("{more} more")))).join("; ")
}

fn collect(path: String, value: Value, leaves: &mut BTreeMap<String, String>) {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            fields
                .into_iter()
                .for_each(|(key, it)| collect(format!("{path}{dot}{key}"), it, leaves));
        }
        Value::Array(items) => {
            (0..).zip(items).for_each(|(at, it)| collect(format!("{path}[{at}]"), it, leaves));
        }
        leaf => {
            let mut text = leaf.to_string();
            text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX));
            leaves.insert(path, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_keys_are_named_and_secrets_are_not_shown() {
        let old = "write: {a: 1, b: [x], meta_monitoring_url: one}";
        let new = "# new\nwrite: {a: 2, b: [x, z], meta_monitoring_url: two}";
        let expected = r#"write.a: 1 -> 2; write.b[1]: unset -> "z"; write.meta_monitoring_url"#;
        assert_eq!(between(old, new, true), expected);
        assert_eq!(between("", "a: secret", false), "a");
        assert!(between("", &format!("{:?}", [1; 25]), true).ends_with("; 5 more"));
    }
}
