//! `granary config translate`: makes a limits file of the overrides of Mimir or Cortex.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use clap::{Args, value_parser};
use config::value::switch;
use config::{FILE_BYTES_MAX, read_file};
use proto::{MatchOp, Matcher};
use serde_json::{Value, json};
use tenants::limits_file::Limits;

use self::overrides::{Keys, Overrides};
use super::CliError;
use super::arguments::example;
use super::grid::printable;

mod overrides;
mod pairs;
mod wrappers;

/// With these, clients and queries work as they did. A limits file cannot hold flags.
const FLAGS: &str = "--web.mimir-compatibility";
const SERIES: &str = "max_global_series_per_user";
const RETENTION: &str = "compactor_blocks_retention_period";
const RELABEL: &str = "metric_relabel_configs";
/// The keys that decide the relabel rules. The first three mean nothing else.
const RELABEL_KEYS: [&str; 5] =
    [RELABEL, "drop_labels", "metric_relabeling_enabled", "accept_ha_samples", "ha_replica_label"];

/// Their key, and our section and key.
const KEYS: [(&str, &str, &str); 20] = [
    (SERIES, "write", "head_series_limit"),
    ("max_global_series_per_metric", "write", "max_global_series_per_metric"),
    ("ingestion_rate", "write", "ingestion_rate"),
    ("ingestion_burst_size", "write", "ingestion_burst_size"),
    ("ingestion_tenant_shard_size", "write", "ingestion_tenant_shard_size"),
    ("max_label_names_per_series", "write", "max_label_names_per_series"),
    ("max_label_name_length", "write", "max_label_name_length"),
    ("max_label_value_length", "write", "max_label_value_length"),
    ("max_labels_size_bytes", "write", "max_labels_size_bytes"),
    ("max_native_histogram_buckets", "write", "max_native_histogram_buckets"),
    ("max_global_exemplars_per_user", "write", "max_exemplars"),
    ("max_exemplars", "write", "max_exemplars"),
    ("max_fetched_chunk_bytes_per_query", "read", "max_fetched_chunk_bytes_per_query"),
    ("max_total_query_length", "read", "max_total_query_length"),
    ("max_query_length", "read", "max_total_query_length"),
    ("blocked_queries", "read", "blocked_queries"),
    ("ruler_max_rule_groups_per_tenant", "rules", "ruler_max_rule_groups_per_tenant"),
    ("ruler_max_rules_per_rule_group", "rules", "ruler_max_rules_per_rule_group"),
    ("ruler_max_rule_evaluation_results", "rules", "ruler_max_rule_evaluation_results"),
    (RETENTION, "retention", "resolution_raw resolution_5m resolution_1h"),
];

const OTLP_NAMES: &str = "set translation_strategy in --receive.otlp-config-file";
const OTLP_KEY: &str = "set it, without otel_ in its name, in --receive.otlp-config-file";
const ALL_NAMESPACES: &str = "the tenant's limit applies to all namespaces, so raise it";
const PER_DISTRIBUTOR: &str = "it is the sum over all nodes here. Cortex applies it to each \
    distributor by default: then multiply it by their number";
const REPLICA_COUNTS: &str = "the replica label of an HA pair counts here, so leave room for it";
/// Our keys that may refuse more than theirs.
const STRICTER: [(&str, &str); 8] = [
    ("ingestion_rate", PER_DISTRIBUTOR),
    ("ingestion_burst_size", PER_DISTRIBUTOR),
    ("max_label_names_per_series", "it also applies to *_info series, which may have 80 in Mimir"),
    ("max_label_names_per_series", REPLICA_COUNTS),
    ("max_labels_size_bytes", REPLICA_COUNTS),
    ("time_range_longer_than", "it also blocks instant queries with ranges such as [90d] here"),
    ("max_total_query_length", "it also counts ranges such as [90d] here, and limits label calls"),
    ("max_fetched_chunk_bytes_per_query", "it also limits the memory of a query here"),
];
/// What replaces some of the other keys.
const ADVICE: [(&str, &str); 18] = [
    ("ingestion_rate_strategy", "granary limits only the sum over all nodes"),
    ("max_label_names_per_info_series", "max_label_names_per_series applies to those series too"),
    ("label_value_length_over_limit_strategy", "granary refuses series with longer values"),
    ("ruler_max_rules_per_rule_group_by_namespace", ALL_NAMESPACES),
    ("ruler_max_rule_groups_per_tenant_by_namespace", ALL_NAMESPACES),
    ("ruler_evaluation_delay_duration", "give the groups a query_offset"),
    ("ruler_query_offset", "give the groups a query_offset"),
    ("promote_otel_resource_attributes", OTLP_KEY),
    ("promote_resource_attributes", "set it in --receive.otlp-config-file"),
    ("otel_keep_identifying_resource_attributes", OTLP_KEY),
    ("otel_convert_histograms_to_nhcb", OTLP_KEY),
    ("ingestion_burst_factor", "multiply it by the rate, and set ingestion_burst_size"),
    ("max_series_per_user", "granary limits only all nodes together, with head_series_limit"),
    ("otel_metric_suffixes_enabled", OTLP_NAMES),
    ("otel_translation_strategy", OTLP_NAMES),
    ("out_of_order_time_window", "--receive.accept-age sets it for all tenants"),
    ("reject_old_samples_max_age", "--receive.accept-age sets it for all tenants"),
    ("creation_grace_period", "--receive.accept-ahead sets it for all tenants"),
];

/// Print a limits file for the overrides of Mimir or Cortex
#[derive(Args)]
#[command(after_long_help = example("  granary config translate runtime.yaml > limits.yml"))]
pub(super) struct TranslateFlags {
    /// Configuration, Helm values or ConfigMaps with `overrides` or `limits`
    file: PathBuf,
    /// Copies of each series in granary, which its series limit counts
    #[arg(long = "receive.replication-factor", default_value_t = 2)]
    #[arg(value_parser = value_parser!(u64).range(1..100))]
    copies: u64,
}

pub(super) fn text_of(flags: &TranslateFlags) -> Result<String, CliError> {
    let path = &flags.file;
    let text = read_file(path).map_err(|error| error.to_string());
    let translated = text.and_then(|text| translate(&text, flags.copies));
    let Translation { limits, left_out, warnings, flags } =
        translated.map_err(|why| CliError::Usage(format!("{}: {why}", path.display())))?;
    left_out.iter().for_each(|line| eprintln!("not carried over: {}", printable(line)));
    stricter_in(&limits).for_each(|line| eprintln!("may be stricter: {line}"));
    warnings.iter().for_each(|line| eprintln!("warning: {}", printable(line)));
    let flags = printable(&flags);
    eprintln!("start the nodes with: {flags}");
    Ok(format!("# Start the nodes with {flags}\n{limits}"))
}

fn stricter_in(limits: &str) -> impl Iterator<Item = String> {
    let found = STRICTER.iter().filter(|(key, _)| limits.contains(key));
    found.map(|(key, why)| format!("{key}: {why}"))
}

/// A key of the limits file. Without a tenant it is a default.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    section: &'static str,
    tenant: Option<String>,
    key: &'static str,
}

/// Our section, keys and value.
type Entry = (&'static str, &'static str, Value);
type Entries = BTreeMap<Place, Value>;

struct Translation {
    limits: String,
    /// A line for each key that the limits file lacks.
    left_out: Vec<String>,
    warnings: Vec<String>,
    flags: String,
}

fn translate(text: &str, copies: u64) -> Result<Translation, String> {
    let (found, mut left_out) = wrappers::limits_in(text)?;
    let Overrides { overrides, limits, has_tracker } = &found;
    let mut all = Entries::new();
    let tenants = overrides.iter().map(|(tenant, keys)| (Some(tenant), keys));
    for (tenant, keys) in [(None, limits)].into_iter().chain(tenants) {
        let whose = tenant.map_or("limits".to_owned(), |tenant| format!("overrides.{tenant}"));
        let own = keys.0.iter().filter(|(key, _)| !RELABEL_KEYS[..3].contains(&key.as_str()));
        let mut own = Vec::from_iter(own.map(|(key, value)| {
            let entry = pairs::entry_for(key, value, *has_tracker);
            (key.as_str(), entry.unwrap_or_else(|| entry_for(key, value, tenant.is_some(), copies)))
        }));
        if [keys, limits].iter().any(|keys| keys.0.contains_key("max_total_query_length")) {
            let older = own.iter_mut().filter(|(key, _)| *key == "max_query_length");
            older.for_each(|it| it.1 = Err("max_total_query_length applies instead".to_owned()));
        }
        if RELABEL_KEYS.iter().any(|key| keys.0.contains_key(*key)) {
            let (rules, merging) = relabeling(keys, limits);
            own.push((RELABEL, Ok(("write", RELABEL, rules.into()))));
            let why =
                |rule| format!("the rule {rule} touches the label that tells an HA pair apart");
            own.extend(merging.into_iter().map(|rule| (RELABEL, Err(why(rule)))));
        }
        for (key, entry) in own.into_iter().flat_map(|(key, entry)| without_bad_items(key, entry)) {
            match entry.and_then(|entry| checked(entry, tenant)) {
                Ok(entries) => all.extend(entries),
                Err(why) => left_out.push(format!("{whose}.{key}: {why}")),
            }
        }
    }
    let review = pairs::review(&mut all, &found);
    left_out.extend(review.left_out);
    let replica_labels = review.replica_labels.map(|it| format!(" --query.replica-label={it}"));
    let flags = format!("{FLAGS}{}", replica_labels.unwrap_or_default());
    let text = render(&all);
    if text.len() > FILE_BYTES_MAX {
        return Err("the limits file would exceed 1 MiB: move common keys to `limits`".to_owned());
    }
    Ok(Translation { limits: text, left_out, warnings: review.warnings, flags })
}

/// One blocked query that is refused must not take the others with it.
fn without_bad_items(
    key: &str,
    entry: Result<Entry, String>,
) -> Vec<(&str, Result<Entry, String>)> {
    let Ok((section, own @ "blocked_queries", Value::Array(mut items))) = entry else {
        return vec![(key, entry)];
    };
    let mut all = Vec::new();
    items.retain(|item| {
        let why = checked((section, own, json!([item])), None).err();
        all.extend(why.iter().map(|why| (key, Err(format!("the item {item}: {why}")))));
        why.is_none()
    });
    all.push((key, Ok((section, own, items.into()))));
    all
}

fn checked((section, keys, value): Entry, tenant: Option<&String>) -> Result<Entries, String> {
    let places = keys.split(' ').map(|key| Place { section, tenant: tenant.cloned(), key });
    let entries = Entries::from_iter(places.map(|place| (place, value.clone())));
    Limits::fixed(&render(&entries)).map(|_| entries).map_err(|why| {
        // That line is not one of the user's file.
        format!("{}; the default applies", why.split(" at line ").next().unwrap_or_default())
    })
}

fn entry_for(key: &str, value: &Value, has_tenant: bool, copies: u64) -> Result<Entry, String> {
    let Some((_, section, keys)) = KEYS.iter().find(|(known, ..)| *known == key) else {
        let advice = ADVICE.iter().find(|(known, _)| *known == key);
        return Err(advice.map_or("granary has no such setting", |(_, text)| text).to_owned());
    };
    let number = value.as_str().and_then(|text| text.replace('_', "").parse::<f64>().ok());
    let is_huge = number.is_some_and(|number| number >= 1e15);
    let number = number.filter(|number| (0.0..1e15).contains(number)).map(|it| it.ceil() as u64);
    let value = match (key, number) {
        _ if value.is_null() => return Err("it has no value".to_owned()),
        (RETENTION, _) if !has_tenant => {
            return Err("give it to --retention.resolution-raw, -5m and -1h".to_owned());
        }
        ("ingestion_rate" | "ingestion_burst_size", Some(0)) => {
            return Err("0 refuses all samples there, but means no limit here".to_owned());
        }
        ("max_exemplars", Some(0)) => return Err("0 means Cortex's global setting".to_owned()),
        ("max_labels_size_bytes", Some(0 | 16_385..)) => {
            return Err("granary accepts at most 16384".to_owned());
        }
        _ if value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(".inf")) => json!(0),
        (SERIES | "max_global_series_per_metric", _) if is_huge => json!(0),
        (SERIES, Some(series)) => json!(series * copies),
        (SERIES, None) => return Err(format!("{value} is no number; the default applies")),
        (_, Some(number)) => json!(number),
        (_, None) => value.clone(),
    };
    Ok((section, keys, value))
}

/// The relabel rules, and apart from them those that use the replica label: an HA tracker has
/// removed it before they apply. A tenant inherits each of [`RELABEL_KEYS`] on its own.
fn relabeling(own: &Keys, defaults: &Keys) -> (Vec<Value>, Vec<Value>) {
    let [rules, dropped, is_enabled, has_tracker, replica] =
        RELABEL_KEYS.map(|key| own.0.get(key).or(defaults.0.get(key)).cloned().unwrap_or_default());
    let [is_enabled, has_tracker] = [is_enabled, has_tracker].map(|it| switch(it.as_str()?).ok());
    let rules = rules.as_array().into_iter().flatten().filter(|_| is_enabled != Some(false));
    let names = dropped.as_array().into_iter().flatten().filter_map(Value::as_str);
    let drops = names.map(|name| json!({"action": "labeldrop", "regex": regex::escape(name)}));
    let replica = replica.as_str().unwrap_or("__replica__");
    let all = rules.cloned().chain(drops);
    // A flag may have enabled the tracker.
    if has_tracker == Some(false) {
        return (all.collect(), Vec::new());
    }
    all.map(|rule| also_keeping(rule, replica)).partition(|rule| !touches(rule, replica))
}

fn action_of(rule: &Value) -> String {
    rule["action"].as_str().unwrap_or_default().to_ascii_lowercase()
}

fn also_keeping(mut rule: Value, label: &str) -> Value {
    if let Some(pattern) = rule["regex"].as_str().filter(|_| action_of(&rule) == "labelkeep") {
        rule["regex"] = format!("(?:{pattern})|{}", regex::escape(label)).into();
    }
    rule
}

fn touches(rule: &Value, label: &str) -> bool {
    let pattern = Matcher::new("name", MatchOp::Regex, rule["regex"].as_str().unwrap_or(".*"));
    let mut sources = rule["source_labels"].as_array().into_iter().flatten();
    match action_of(rule).as_str() {
        "labeldrop" | "labelmap" => pattern.is_ok_and(|pattern| pattern.matches(label)),
        _ => rule["target_label"] == label || sources.any(|source| source == label),
    }
}

/// Values are written as JSON, which YAML reads too.
fn render(entries: &Entries) -> String {
    let mut text = String::new();
    let mut last: Vec<String> = Vec::new();
    for (Place { section, tenant, key }, value) in entries {
        let mut path = vec![(*section).to_owned()];
        match tenant {
            Some(tenant) => path.extend(["tenants".to_owned(), json!(tenant).to_string()]),
            None => path.push("default".to_owned()),
        }
        let shared = path.iter().zip(&last).take_while(|(own, last)| own == last).count();
        for (depth, name) in path.iter().enumerate().skip(shared) {
            let _ = writeln!(text, "{}{name}:", "  ".repeat(depth));
        }
        let _ = writeln!(text, "{}{key}: {value}", "  ".repeat(path.len()));
        last = path;
    }
    if text.is_empty() { "write: {}\n".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rule_drops_the_label_that_tells_an_ha_pair_apart() {
        let text = "limits: {drop_labels: [r]}\n\
                    overrides: {a: {ha_replica_label: r}}";
        let Translation { limits, left_out, .. } = translate(text, 2).unwrap();
        assert!(limits.ends_with("\"r\"\n      metric_relabel_configs: []\n"), "{limits}");
        assert!(left_out.concat().contains("an HA pair apart"), "{left_out:?}");
    }

    #[test]
    fn stricter_limits_and_refused_items_are_named() {
        let text = "limits: {ingestion_rate: 5, blocked_queries: [{pattern: up}, {pattern: 'a('}]}";
        let Translation { limits, left_out, .. } = translate(text, 2).unwrap();
        assert!(limits.contains(r#"blocked_queries: [{"pattern":"up"}]"#), "{limits}");
        assert!(left_out.len() == 1 && left_out[0].contains("a("), "{left_out:?}");
        assert!(String::from_iter(stricter_in(&limits)).contains("each distributor"));
        let text = "limits: {max_label_names_per_series: 30, max_global_series_per_user: 9e18, \
                    blocked_queries: [{pattern: up, time_range_longer_than: 7d}]}";
        let Translation { limits, .. } = translate(text, 2).unwrap();
        let stricter = String::from_iter(stricter_in(&limits));
        assert!(stricter.contains("instant") && stricter.contains("replica"), "{stricter}");
        assert!(limits.contains("head_series_limit: 0"), "{limits}");
    }

    #[test]
    fn each_key_is_translated_or_listed() {
        let text = "limits: {drop_labels: [a.b], compactor_blocks_retention_period: 1y}
overrides:
  01: &small
    max_global_series_per_user: 1.5e+06
    compactor_blocks_retention_period: 720h
    metric_relabel_configs: [{source_labels: [v], regex: 1.10, action: drop}]
  b:
    <<: *small
    metric_relabeling_enabled: false
    compactor_blocks_retention_period: 6m
    ingestion_rate: 0
    max_cache_freshness: {any: [thing]}
";
        let Translation { limits, left_out, .. } = translate(text, 3).unwrap();
        let dropped = r#"{"action":"labeldrop","regex":"a\\.b"}"#;
        let wanted = format!(
            r#"retention:
  tenants:
    "01":
      resolution_1h: "720h"
      resolution_5m: "720h"
      resolution_raw: "720h"
write:
  default:
    metric_relabel_configs: [{dropped}]
  tenants:
    "01":
      head_series_limit: 4500000
      metric_relabel_configs: [{{"action":"drop","regex":"1.10","source_labels":["v"]}},{dropped}]
    "b":
      head_series_limit: 4500000
      metric_relabel_configs: [{dropped}]
"#
        );
        assert_eq!(limits, wanted);
        assert!(Limits::fixed(&limits).is_ok());
        let keys = Vec::from_iter(left_out.iter().filter_map(|line| line.split(':').next()));
        let wanted = [
            "limits.compactor_blocks_retention_period",
            "overrides.b.compactor_blocks_retention_period",
            "overrides.b.ingestion_rate",
            "overrides.b.max_cache_freshness",
        ];
        assert_eq!(keys, wanted);
    }
}
