//! Finds what is valid in a rule file of Prometheus, but means something else to vmalert.

use rules::FileGroup;
use serde_json::Value;

/// With these keys of a group, its rules read other data than their queries name.
const CHOOSING_KEYS: [&str; 4] = ["params", "headers", "tenant", "type"];
/// Keys of a group that change its results or its notifications, with what to do about them.
const CHANGING_KEYS: [(&str, &str); 3] = [
    ("eval_delay", "use query_offset"),
    ("eval_offset", "its rules run at other times"),
    ("notifier_headers", "its alerts are sent without those headers"),
];
/// Words in a query that only vmalert and VictoriaMetrics give a meaning.
const WORDS: [(&str, &str); 3] = [
    ("vmrange", "only MetricsQL takes that label as the buckets of a histogram"),
    ("__graphite__", "only VictoriaMetrics finds series by it"),
    ("alertgroup", "only vmalert adds that label by itself"),
];
const TEMPLATE_FIELDS: [&str; 5] = [".Expr", ".ActiveAt", ".AlertID", ".GroupID", ".For "];
const OVER_BUCKETS: [&str; 3] = ["histogram_avg", "histogram_stddev", "histogram_stdvar"];

/// The key by which vmalert chooses the data of a group, if the value is one.
pub(super) fn choosing_key(group: &Value) -> Option<&'static str> {
    let chooses = |key: &&str| match &group[*key] {
        Value::Object(params) => params.keys().any(|name| name != "nocache"),
        Value::Array(headers) => !headers.is_empty(),
        other => !other.is_null() && other != "prometheus",
    };
    CHOOSING_KEYS.into_iter().find(chooses).filter(|_| group["rules"].is_array())
}

/// A warning for each difference in a file, which has these groups.
pub(super) fn differences(text: &str, groups: &[FileGroup]) -> Vec<String> {
    let mut lines = Vec::new();
    for rule in groups.iter().flat_map(|found| &found.group.rules) {
        let has_buckets = rule.expr.contains("_bucket");
        let function = OVER_BUCKETS.iter().find(|name| has_buckets && rule.expr.contains(**name));
        let word = WORDS.iter().find(|(word, _)| rule.expr.contains(word));
        let mut texts = rule.labels.values().chain([&rule.expr]);
        let reasons = [
            word.map(|(word, why)| format!("{word}, and {why}")),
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
        for (key, remedy) in CHANGING_KEYS.iter().filter(|(key, _)| !group[key].is_null()) {
            lines.push(format!("group {name} has `{key}`, which only vmalert has: {remedy}"));
        }
        lines.extend(group["rules"].as_array().into_iter().flatten().filter_map(of_annotations));
    }
    // Nothing else shows that a file is for vmalert.
    if !lines.is_empty() || text.contains(" concurrency:") {
        let mut rules = groups.iter().flat_map(|found| &found.group.rules);
        if rules.any(|rule| rule.alerting.is_some() && !rule.labels.contains_key("alertgroup")) {
            let advice = "if routes or silences match it, add it to the labels of each alert";
            lines.push(format!("only vmalert adds the label alertgroup: {advice}"));
        }
    }
    lines
}

fn of_annotations(rule: &Value) -> Option<String> {
    let text = rule["annotations"].to_string();
    let field = TEMPLATE_FIELDS.into_iter().find(|it| text.contains(&format!(" {it}")));
    let found = field.or(text.replace("%{{", "").contains("%{").then_some("%{...}"))?.trim();
    Some(format!("an annotation of {} uses {found}, which only vmalert has", rule["alert"]))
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
            ("", r#"{__graphite__="a.*"}"#, "only VictoriaMetrics"),
            ("notifier_headers: [a],", "up", "without those headers"),
            ("eval_delay: 1m,", "up", "query_offset"),
        ] {
            assert!(warnings(keys, expr).contains(words), "{keys} {expr}");
        }
        assert_eq!(warnings("type: prometheus, concurrency: 2,", "histogram_avg(x)"), "");
        assert_eq!(warnings("params: {nocache: [1]}, headers: [],", "up"), "");
    }

    #[test]
    fn an_alert_of_vmalert_is_told_of_its_templates_and_its_group_label() {
        let text =
            "groups: [{name: g, rules: [{alert: A, expr: up, annotations: {a: '{{ .Expr }}'}}]}]";
        let lines =
            differences(text, &rules::read_file(text, rules::UnknownKeys::Ignored).unwrap());
        assert!(lines[0].contains("uses .Expr") && lines[1].contains("alertgroup"), "{lines:?}");
    }
}
