//! Carries over the keys of the HA tracker.

use std::collections::BTreeSet;

use config::Config;
use config::value::switch;
use proto::{MatchOp, Matcher};
use serde_json::{Value, json};
use tenants::limits_file::Limits;
use tenants::pair_settings::PairSettings;

use super::overrides::{Keys, Overrides};
use super::{Entries, Entry, Place, action_of, relabeling, render};

const ACCEPT: &str = "accept_ha_samples";
const CLUSTER: &str = "ha_cluster_label";
const REPLICA: &str = "ha_replica_label";
/// They have the same names here.
pub(super) const PAIR_KEYS: [&str; 3] = [ACCEPT, CLUSTER, REPLICA];

const NO_TRACKER: &str = "it has no effect there, because distributor.ha_tracker.enable_ha_tracker \
    is false";
const TRACKER_UNKNOWN: &str = "accept_ha_samples is carried over, but the file does not show whether \
    the HA tracker is enabled. If it is not, remove that key, so that limits count both servers";
const NOT_ACCEPTED: &str = "no tenant has accept_ha_samples, so limits count both servers of a pair. \
    If a flag enables the HA tracker for all tenants, add that key to write.default";

/// What the translated keys need beside the limits file.
#[derive(Default)]
pub(super) struct Review {
    pub left_out: Vec<String>,
    pub warnings: Vec<String>,
    /// The value of `--query.replica-label`, unless the default will do.
    pub replica_labels: Option<String>,
}

/// `None` for other keys.
pub(super) fn entry_for(
    key: &str,
    value: &Value,
    has_tracker: Option<bool>,
) -> Option<Result<Entry, String>> {
    let key = PAIR_KEYS.into_iter().find(|known| *known == key)?;
    let value = match value.as_str() {
        _ if has_tracker == Some(false) => Err(NO_TRACKER.to_owned()),
        None => Err("it has no value".to_owned()),
        Some(text) if key == ACCEPT => {
            switch(text).map(Value::from).map_err(|why| format!("{value} {why}"))
        }
        Some(text) => Ok(json!(text)),
    };
    Some(value.map(|value| ("write", key, value)))
}

/// Checks the keys of each tenant together, and switches `accept_ha_samples` off where a node would
/// refuse them.
pub(super) fn review(all: &mut Entries, found: &Overrides) -> Review {
    let defaults = Config::default().query.replica_labels.clone();
    let mut review = Review::default();
    let mut added = BTreeSet::new();
    let mut is_used = false;
    let inherited = all.get(&place(None, ACCEPT)).cloned();
    let tenants = found.overrides.iter().map(|(tenant, keys)| (Some(tenant), keys));
    for (tenant, keys) in [(None, &found.limits)].into_iter().chain(tenants) {
        let whose = tenant.map_or("limits".to_owned(), |tenant| format!("overrides.{tenant}"));
        if all.get(&place(tenant, ACCEPT)).or(inherited.as_ref()) != Some(&json!(true)) {
            continue;
        }
        is_used = true;
        let unset = PairSettings::default();
        let cluster = label_of(all, tenant, CLUSTER).unwrap_or(&unset.cluster_label).to_owned();
        let replica = label_of(all, tenant, REPLICA).unwrap_or(&unset.replica_label).to_owned();
        let of_queries = Vec::from_iter(defaults.iter().chain(&added).chain([&replica]).cloned());
        if let Err(why) = check([&cluster, &replica], &of_queries) {
            all.insert(place(tenant, ACCEPT), json!(false));
            review.left_out.push(format!("{whose}.{ACCEPT}: {why}"));
            continue;
        }
        if tenant.is_some() && all.get(&place(None, ACCEPT)) != inherited.as_ref() {
            all.insert(place(tenant, ACCEPT), json!(true));
        }
        added.extend(Some(replica).filter(|label| !defaults.contains(label)));
        if tenant.is_none() || has_own_say(keys) {
            let (rules, _) = relabeling(keys, &found.limits);
            review.warnings.extend(rules.iter().filter(|it| removes(it, &cluster)).map(|rule| {
                format!(
                    "{whose}: the rule {rule} drops or replaces the label {cluster}. Limits count \
                     after relabeling, so they need that label: remove the rule, or use another \
                     {CLUSTER}"
                )
            }));
        }
    }
    if is_used && found.has_tracker.is_none() {
        review.warnings.push(TRACKER_UNKNOWN.to_owned());
    }
    let has_keys = all.keys().any(|place| PAIR_KEYS[1..].contains(&place.key));
    if !is_used && (has_keys || found.has_tracker == Some(true)) {
        review.warnings.push(NOT_ACCEPTED.to_owned());
    }
    if !added.is_empty() {
        let names = Vec::from_iter(added).join(",");
        review.warnings.push(format!(
            "a node refuses this file unless --query.replica-label has each {REPLICA}: {names}"
        ));
        review.replica_labels = Some(format!("{},{names}", defaults.join(",")));
    }
    review
}

fn place(tenant: Option<&String>, key: &'static str) -> Place {
    Place { section: "write", tenant: tenant.cloned(), key }
}

fn label_of<'e>(all: &'e Entries, tenant: Option<&String>, key: &'static str) -> Option<&'e str> {
    all.get(&place(tenant, key)).or(all.get(&place(None, key)))?.as_str()
}

/// As a node does.
fn check(labels: [&str; 2], of_queries: &[String]) -> Result<(), String> {
    let values = [json!(true), json!(labels[0]), json!(labels[1])];
    let entries = Entries::from_iter(PAIR_KEYS.map(|key| place(None, key)).into_iter().zip(values));
    let checked = Limits::fixed(&render(&entries)).and_then(|it| it.deduplicating(of_queries));
    checked.map(drop).map_err(|why| why.rsplit("write.default: ").next().unwrap_or("").to_owned())
}

/// Otherwise the warning about the defaults covers a tenant.
fn has_own_say(keys: &Keys) -> bool {
    super::RELABEL_KEYS.iter().chain(&[CLUSTER]).any(|key| keys.0.contains_key(*key))
}

fn removes(rule: &Value, label: &str) -> bool {
    let pattern = Matcher::new("name", MatchOp::Regex, rule["regex"].as_str().unwrap_or(".*"));
    match action_of(rule).as_str() {
        "labeldrop" => pattern.is_ok_and(|pattern| pattern.matches(label)),
        "labelkeep" => pattern.is_ok_and(|pattern| !pattern.matches(label)),
        "keepequal" | "dropequal" => false,
        _ => rule["target_label"] == label,
    }
}

#[cfg(test)]
mod tests {
    use proto::TenantName;

    use super::super::{Translation, translate};
    use super::*;

    const TRACKER: &str = "distributor: {ha_tracker: {enable_ha_tracker: true, kvstore: {}}}\n";

    /// The settings of a tenant on a node that has the flags of the translation.
    fn settings_of(found: &Translation, tenant: &str) -> Option<String> {
        let given = found.flags.split_once("--query.replica-label=").map(|(_, labels)| labels);
        let labels = given.map_or(Config::default().query.replica_labels.clone(), |labels| {
            labels.split(',').map(str::to_owned).collect()
        });
        let limits = Limits::fixed(&found.limits).unwrap().deduplicating(&labels).unwrap();
        let own = limits.of_pairs(&TenantName::new(tenant).unwrap())?;
        Some(format!("{} {}", own.cluster_label, own.replica_label))
    }

    #[test]
    fn the_keys_are_carried_over_with_the_flag_that_they_need() {
        let text = "limits: {accept_ha_samples: true, ha_max_clusters: 1_0}\noverrides:\n  \
                    a: {ha_cluster_label: 1.0, ha_replica_label: replica}\n  \
                    b: {accept_ha_samples: false, ha_replica_label: unused}";
        let found = translate(&format!("{TRACKER}{text}"), 2).unwrap();
        assert_eq!(settings_of(&found, "a").unwrap(), "1.0 replica");
        assert_eq!(settings_of(&found, "b"), None);
        assert_eq!(settings_of(&found, "c").unwrap(), "cluster __replica__");
        assert!(found.left_out[1].starts_with("limits.ha_max_clusters: "), "{:?}", found.left_out);
        assert!(found.flags.ends_with("prometheus_replica,__replica__,replica"), "{}", found.flags);
        assert!(found.warnings.len() == 1 && found.warnings[0].contains("refuses this file"));
    }

    #[test]
    fn the_keys_count_unless_the_file_disables_the_tracker() {
        let disabled = TRACKER.replace("true", "false");
        let embedded = format!("mimir: {{config: {disabled:?}}}\n");
        let overridden =
            format!("mimir: {{config: {disabled:?}, structuredConfig: {{{TRACKER}}}}}\n");
        for (tracker, is_on, said) in [
            (TRACKER, true, ""),
            (&overridden, true, ""),
            ("distributor: {replicas: 3}\n", true, "does not show"),
            ("distributor:\n", true, "does not show"),
            (&disabled, false, "no effect there"),
            (&embedded, false, "no effect there"),
        ] {
            let text = format!("{tracker}overrides: {{a: {{accept_ha_samples: true}}}}");
            let found = translate(&text, 2).unwrap();
            assert_eq!(settings_of(&found, "a").is_some(), is_on, "{text}");
            assert!((found.warnings.concat() + &found.left_out.concat()).contains(said), "{text}");
            assert_eq!(found.warnings.is_empty(), said != "does not show", "{text}");
        }
        let found = translate("limits: {ha_cluster_label: site}", 2).unwrap();
        assert_eq!(found.warnings, [NOT_ACCEPTED]);
    }

    #[test]
    fn labels_that_a_node_would_refuse_switch_the_key_off() {
        let text = "limits: {accept_ha_samples: true, ha_cluster_label: __replica__}\n\
                    overrides: {a: {ha_cluster_label: site}, b: {ha_cluster_label: prometheus_replica}}";
        let found = translate(text, 2).unwrap();
        let accepted = ["a", "b", "c"].map(|tenant| settings_of(&found, tenant).is_some());
        assert_eq!(accepted, [true, false, false]);
        assert!(found.left_out[0].starts_with("limits.accept_ha_samples: ha_cluster_label and"));
    }

    #[test]
    fn rules_that_drop_one_of_the_labels_are_named() {
        for (keys, said) in [
            ("drop_labels: [cluster]", "count after relabeling"),
            ("metric_relabel_configs: [{action: labelkeep, regex: job}]", "count after"),
            ("metric_relabel_configs: [{target_label: cluster, replacement: ''}]", "count after"),
            ("drop_labels: [__replica__]", "an HA pair apart"),
            ("drop_labels: [cluster], ha_cluster_label: site", ""),
            ("metric_relabel_configs: [{source_labels: [cluster], regex: x, action: drop}]", ""),
        ] {
            let text = format!("{TRACKER}overrides: {{a: {{accept_ha_samples: true, {keys}}}}}");
            let found = translate(&text, 2).unwrap();
            assert!((found.warnings.concat() + &found.left_out.concat()).contains(said), "{keys}");
            assert_eq!(found.warnings.is_empty(), !said.starts_with("count"), "{keys}");
        }
    }
}
