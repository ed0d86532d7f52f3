//! Finds what is valid in a rule file of Prometheus, but means something else to vmalert.

use rules::FileGroup;
use serde_json::Value;

/// With these keys of a group, its rules read other data than their queries name.
const CHOOSING_KEYS: [&str; 4] = ["params", "headers", "tenant", "type"];
const OVER_BUCKETS: [&str; 3] = ["histogram_avg", "histogram_stddev", "histogram_stdvar"];

/// The key by which vmalert chooses the data of a group, if the value is one.
pub(super) fn choosing_key(group: &Value) -> Option<&'static str> {
    let chooses = |key: &&str| !group[*key].is_null() && group[*key] != "prometheus";
    CHOOSING_KEYS.into_iter().find(chooses).filter(|_| group["rules"].is_array())
}

/// A warning for each difference in a file, which has these groups.
pub(super) fn differences(text: &str, groups: &[FileGroup]) -> Vec<String> {
    let mut lines = Vec::new();
    for rule in groups.iter().flat_map(|found| &found.group.rules) {
        let has_buckets = rule.expr.contains("_bucket");
        let function = OVER_BUCKETS.iter().find(|name| has_buckets && rule.expr.contains(**name));
        let mut texts = rule.labels.values().chain([&rule.expr]);
        let reasons = [
            rule.expr.contains("vmrange").then(|| {
                "vmrange, and only MetricsQL takes that label as the buckets of a histogram".into()
            }),
            function.map(|name| format!("{name}, which needs a native histogram in PromQL")),
            texts.any(|text| text.contains("%{")).then(|| {
                "%{...}, and only vmalert replaces that with an environment variable".into()
            }),
        ];
        lines.extend(reasons.into_iter().flatten().map(|why| format!("{} uses {why}", rule.name)));
    }
    let documents = rules::yaml::documents::<Value>(text).unwrap_or_default();
    let lists = documents.iter().flat_map(|it| [&it["groups"], &it["spec"]["groups"]]);
    for group in lists.filter_map(Value::as_array).flatten() {
        let name = &group["name"];
        lines.extend(choosing_key(group).map(|key| {
            format!("group {name} reads other data without `{key}`, which only vmalert has")
        }));
        if !group["eval_delay"].is_null() {
            lines.push(format!("group {name} needs query_offset in place of eval_delay"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_that_would_silently_give_other_results_get_a_warning() {
        let warnings = |keys: &str, expr: &str| {
            let text =
                format!("groups: [{{name: g, {keys} rules: [{{record: r, expr: '{expr}'}}]}}]");
            let groups = rules::read_file(&text, rules::UnknownKeys::Ignored).unwrap();
            differences(&text, &groups).concat()
        };
        for (keys, expr, words) in [
            ("", "sum by (vmrange) (x)", "r uses vmrange"),
            ("", "histogram_avg(x_bucket)", "needs a native histogram"),
            ("", r#"up{job="%{JOB}"}"#, "environment variable"),
            ("params: {extra_label: [a=b]},", "up", "without `params`"),
            ("type: vlogs,", "error", "without `type`"),
            ("eval_delay: 1m,", "up", "query_offset"),
        ] {
            assert!(warnings(keys, expr).contains(words), "{keys} {expr}");
        }
        assert_eq!(warnings("type: prometheus, concurrency: 2,", "histogram_avg(x)"), "");
    }
}
