//! Finds the queries in rule files, Grafana dashboards and lists.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

use query::syntax::duration_text;
use regex::{Captures, Regex};
use serde_json::Value;

use crate::vmalert::choosing_key;

const FILE_BYTES_MAX: u64 = 32 << 20;
const RATE_INTERVAL_MS_MIN: i64 = 300_000;

/// `$name`, `${name}` and `[[name]]`, of which the last two may have `:format`; and vmalert's
/// `%{name}`.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?-u:\$(\w+))|[$%]\{(?-u:(\w+))[^}]*\}|\[\[(?-u:(\w+))[^\]]*\]\]")
        .expect("it is valid")
});

static STRING_OR_COMMENT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"("(?:\\.|[^"])*"|'(?:\\.|[^'])*'|`[^`]*`)|#.*"#).expect("it is valid")
});

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Query {
    /// Its file, and its rule, panel or line.
    pub place: String,
    pub text: String,
    /// Why it cannot be sent.
    pub lacks: Option<String>,
    /// The names of its variables that have no value.
    pub unset: BTreeSet<String>,
    /// Set for a rule that reads only its own tenant.
    pub omits_tenant_label: bool,
    /// The metric that it records, if it is such a rule.
    pub records: Option<String>,
}

/// The variables that have a value, by their names.
#[derive(Clone, Default)]
pub(super) struct Variables {
    named: BTreeMap<String, Variable>,
    /// Whether their dashboard includes its library panels.
    has_panels: bool,
    /// Those of `--tenant`.
    pub tenants: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct Variable {
    values: Vec<String>,
    /// Whether even a single value is escaped for a regular expression.
    is_pattern: bool,
    /// Whether its value stands for "All". Grafana escapes that in no format.
    is_all: bool,
}

impl Variable {
    /// As Grafana's Prometheus data source writes it, if the format is known.
    fn text(&self, format: &str) -> Option<String> {
        let each = self.values.iter().map(|value| {
            let mut text = String::new();
            for next in value.replace('\\', r"\\\\").chars() {
                text.push_str(if r"$^*{}[]+?.()|".contains(next) { r"\\" } else { "" });
                text.push(next);
            }
            text
        });
        Some(match (format, &self.values[..]) {
            ("" | ":regex", [value]) if self.is_all => value.clone(),
            (":csv" | ":raw", values) => values.join(","),
            (":pipe", values) => values.join("|"),
            ("", [value]) if !self.is_pattern => value.replace('\\', r"\\"),
            ("" | ":regex", [_]) => each.collect(),
            ("" | ":regex", _) => format!("({})", Vec::from_iter(each).join("|")),
            _ => return None,
        })
    }
}

impl Variables {
    pub(super) fn add(&mut self, name: &str, value: &str) {
        self.named.entry(name.to_owned()).or_default().values.push(value.to_owned());
    }

    /// Adds Grafana's own variables, unless they have a value.
    pub(super) fn add_times(&mut self, step_ms: i64, times: Range<i64>) {
        self.fall_back("__from", &times.start.to_string());
        self.fall_back("__to", &times.end.to_string());
        for (name, ms) in [
            ("__interval", step_ms),
            ("__rate_interval", step_ms.max(RATE_INTERVAL_MS_MIN)),
            ("__range", step_ms.max(times.end - times.start)),
        ] {
            self.fall_back(name, &duration_text(ms));
            self.fall_back(&format!("{name}_s"), &(ms / 1_000).to_string());
            self.fall_back(&format!("{name}_ms"), &ms.to_string());
        }
    }

    fn fall_back(&mut self, name: &str, value: &str) {
        if !self.named.contains_key(name) {
            self.add(name, value);
        }
    }

    pub(super) fn query(&self, place: &str, text: &str) -> Query {
        // A value may name another variable.
        let text = (0..3).fold(text.trim().to_owned(), |text, _| {
            let replaced = VARIABLE.replace_all(&text, |found: &Captures<'_>| {
                let name = name_in(found);
                let format =
                    found[0].trim_matches(['$', '%', '{', '}', '[', ']']).strip_prefix(name);
                let text =
                    self.named.get(name).zip(format).and_then(|(it, format)| it.text(format));
                text.unwrap_or_else(|| found[0].to_owned())
            });
            replaced.into_owned()
        });
        // `label_replace` names the groups of its pattern in the same way.
        let is_group =
            |name: &str| name.parse::<u32>().is_ok() || text.contains(&format!("<{name}>"));
        let code = STRING_OR_COMMENT.replace_all(&text, "$1");
        let left =
            Vec::from_iter(VARIABLE.captures_iter(&code).filter(|it| !is_group(name_in(it))));
        let lacks = left.first().map(|it| format!("a value or a format for {}: see --var", &it[0]));
        let unset = left.iter().map(name_in).filter(|name| !self.named.contains_key(*name));
        let unset = unset.map(str::to_owned).collect();
        Query {
            place: place.to_owned(),
            text: text.clone(),
            lacks,
            unset,
            omits_tenant_label: false,
            records: None,
        }
    }

    /// Those of each copy of a panel that Grafana repeats for the values of a variable.
    fn repeats(&self, panel: &Value) -> Option<Vec<Variables>> {
        let name = panel["repeat"].as_str()?;
        let variable = self.named.get(name)?;
        Some(Vec::from_iter(variable.values.iter().map(|value| {
            let mut all = self.clone();
            all.named.insert(name.into(), Variable { values: vec![value.clone()], ..*variable });
            all
        })))
    }

    /// With the values that a dashboard was saved with, where these have none.
    fn within(&self, dashboard: &Value) -> Option<Variables> {
        let has_panels = dashboard["__elements"].as_object().is_some_and(|it| !it.is_empty());
        let mut all = Variables { has_panels, ..self.clone() };
        let list = dashboard["templating"]["list"].as_array().or(dashboard["variables"].as_array());
        for variable in list?.iter().map(|it| it.get("spec").unwrap_or(it)) {
            let Some((name, saved)) = variable["name"].as_str().zip(saved(variable)) else {
                continue;
            };
            all.named.entry(name.to_owned()).or_insert(saved);
        }
        for input in dashboard["__inputs"].as_array().into_iter().flatten() {
            let Some((name, value)) = input["name"].as_str().zip(input["value"].as_str()) else {
                continue;
            };
            all.fall_back(name, value);
        }
        Some(all)
    }
}

fn name_in<'t>(found: &Captures<'t>) -> &'t str {
    found.iter().skip(1).flatten().next().map_or("", |name| name.as_str())
}

fn saved(variable: &Value) -> Option<Variable> {
    let current = &variable["current"]["value"];
    let values = current.as_array().map_or(std::slice::from_ref(current), Vec::as_slice);
    let all = variable["allValue"].as_str().filter(|it| !it.is_empty()).unwrap_or(".*");
    let is_pattern = variable["multi"] == true || variable["includeAll"] == true;
    let mut values = Vec::from_iter(values.iter().filter_map(Value::as_str));
    if values == ["$__all"] && variable["allValue"].as_str().is_none_or(str::is_empty) {
        let options = variable["options"].as_array().into_iter().flatten();
        values =
            options.filter_map(|it| it["value"].as_str()).filter(|it| *it != "$__all").collect();
    }
    let text = match values[..] {
        ["$__all"] | [] | [""] if is_pattern => {
            return Some(Variable { values: vec![all.to_owned()], is_pattern, is_all: true });
        }
        [] if variable["type"] == "constant" => variable["query"].as_str()?,
        [""] if variable["type"] == "textbox" => "",
        [] | [""] => return None,
        [value] if value.starts_with("$__auto") => "$__interval",
        ref values => {
            let values = values.iter().copied().map(str::to_owned).collect();
            return Some(Variable { values, is_pattern, is_all: false });
        }
    };
    Some(Variable { values: vec![text.to_owned()], ..Variable::default() })
}

/// At least one.
pub(super) fn of_file(path: &Path, variables: &Variables) -> Result<Vec<Query>, String> {
    let mut text = String::new();
    let read =
        File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    if read.map_err(|error| error.to_string())? as u64 > FILE_BYTES_MAX {
        return Err("it is larger than 32 MiB".to_owned());
    }
    of_text(&path.display().to_string(), text.trim_start_matches('\u{feff}'), variables)
}

fn of_text(name: &str, text: &str, variables: &Variables) -> Result<Vec<Query>, String> {
    let has_groups = text.lines().any(|line| line.trim() == "groups:");
    let is_yaml = name.ends_with(".yml") || name.ends_with(".yaml") || has_groups;
    let mut queries = Vec::new();
    match serde_json::from_str::<Value>(text) {
        Ok(json) if json.is_object() || json.is_array() => {
            collect(&json, (name, ""), variables, &mut queries);
        }
        Err(error) if name.ends_with(".json") => return Err(error.to_string()),
        // Not read as rules, which would refuse the whole file for one in MetricsQL.
        _ if is_yaml => collect(&yaml_of(text)?, (name, ""), variables, &mut queries),
        _ => {
            let lines = (1..).zip(text.lines().map(str::trim));
            let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
            queries.extend(lines.map(|(at, line)| variables.query(&format!("{name}:{at}"), line)));
        }
    }
    if queries.is_empty() { Err("it has no queries".to_owned()) } else { Ok(queries) }
}

/// Adds each `expr`. `place` is the file, and the last title or rule name above this value.
fn collect(value: &Value, place: (&str, &str), variables: &Variables, all: &mut Vec<Query>) {
    let Some(object) = value.as_object() else {
        let items = value.as_array().into_iter().flatten();
        return items.for_each(|item| collect(item, place, variables, all));
    };
    if value["kind"] == "ConfigMap" {
        return collect_embedded(&value["data"], place.0, variables, all);
    }
    let own = ["record", "alert", "title"].iter().find_map(|key| value[*key].as_str());
    let file = place.0;
    let title = own.unwrap_or(place.1);
    let within = variables.within(value);
    let variables = within.as_ref().unwrap_or(variables);
    let repeats = variables.repeats(value);
    let expr = value["expr"].as_str().filter(|expr| !expr.trim().is_empty());
    let source = &value["datasource"];
    let kind = source["type"].as_str().or(source.as_str()).unwrap_or_default().to_lowercase();
    let first = all.len();
    if let Some((text, lacks)) = why_unfit(value, variables) {
        let place = format!("{file}, {}", own.or(value["name"].as_str()).unwrap_or(title));
        all.push(Query { place, text, lacks: Some(lacks), ..Query::default() });
    } else if kind != "loki" && kind != "victoriametrics-logs-datasource" {
        for variables in repeats.as_deref().unwrap_or(std::slice::from_ref(variables)) {
            all.extend(expr.map(|expr| variables.query(&format!("{file}, {title}"), expr)));
            object.values().for_each(|inner| collect(inner, (file, title), variables, all));
        }
    }
    if let (Some(metric), Some(query)) = (value["record"].as_str(), all.get_mut(first)) {
        query.records = Some(metric.to_owned());
    }
    // Grafana's own rules have a title instead, and are ordinary queries to granary.
    let is_rule = value["record"].is_string() || value["alert"].is_string();
    let has_sources = value["source_tenants"].as_array().is_some_and(|it| !it.is_empty());
    if is_rule || has_sources {
        all[first..].iter_mut().for_each(|query| query.omits_tenant_label = !has_sources);
    }
}

/// Adds the queries of the rule files and dashboards in a `ConfigMap`.
fn collect_embedded(files: &Value, name: &str, variables: &Variables, all: &mut Vec<Query>) {
    for (key, text) in files.as_object().into_iter().flatten() {
        let Some(text) = text.as_str().filter(|text| text.contains("expr")) else { continue };
        let place = format!("{name}, {key}");
        match serde_json::from_str(text).or_else(|_| yaml_of(text)) {
            Ok(value) => collect(&value, (&place, ""), variables, all),
            Err(why) => {
                let lacks = Some(format!("valid YAML or JSON: {why}"));
                all.push(Query { place, text: key.clone(), lacks, ..Query::default() });
            }
        }
    }
}

fn yaml_of(text: &str) -> Result<Value, String> {
    rules::yaml::documents::<Value>(text).map(Value::from)
}

/// The name of a panel or group whose queries cannot be compared, and what they lack.
fn why_unfit(value: &Value, variables: &Variables) -> Option<(String, String)> {
    if let Some(panel) = value["libraryPanel"]["name"].as_str().filter(|_| !variables.has_panels) {
        let lacks = "the queries of this library panel: export the dashboard for sharing";
        return Some((panel.to_owned(), lacks.to_owned()));
    }
    let sources = value["source_tenants"].as_array().into_iter().flatten();
    let sources = BTreeSet::from_iter(sources.filter_map(Value::as_str).map(str::to_owned));
    let lacks = match choosing_key(value) {
        Some(key) => format!("what vmalert's `{key}` chooses: write that into its rules"),
        None if sources.is_empty() || sources == variables.tenants => return None,
        None => {
            format!("its source_tenants: pass --tenant='{}'", Vec::from_iter(sources).join("|"))
        }
    };
    Some((format!("the group {}", value["name"]), lacks))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn queries(name: &str, text: &str) -> Vec<String> {
        let mut variables = Variables::default();
        variables.add("given", "mine");
        variables.add_times(60_000, 0..3_600_000);
        let found = of_text(name, text, &variables).unwrap_or_default().into_iter();
        found
            .map(|it| format!("{}: {}{}", it.place, it.text, it.lacks.map_or("", |_| "!")))
            .collect()
    }

    #[test]
    fn rules_and_lists_are_read_even_if_they_are_not_promql() {
        let rules = "groups:\r\n- name: g\r\n  rules:\r\n  - {alert: A, expr: rollup(x)}\r\n";
        assert_eq!(queries("r", rules), ["r, A: rollup(x)"]);
        assert_eq!(queries("l", "# c\n\n{a=\"b\"}\r\n1"), ["l:3: {a=\"b\"}", "l:4: 1"]);
    }

    #[test]
    fn a_rule_that_reads_other_data_than_its_query_names_is_not_sent() {
        let rules = |keys: &str, expr: &str| {
            queries("r.yml", &format!("groups: [{{name: g, {keys} rules: [{{expr: '{expr}'}}]}}]"))
        };
        assert_eq!(rules("params: {a: [b]},", "up"), ["r.yml, g: the group \"g\"!"]);
        assert_eq!(rules("source_tenants: [a, b],", "up"), ["r.yml, g: the group \"g\"!"]);
        assert_eq!(rules("", "%{given} %{JOB}"), ["r.yml, : mine %{JOB}!"]);
    }

    #[test]
    fn the_files_in_a_config_map_are_read_or_named() {
        let data = json!({"a": "groups: [{rules: [{record: r, expr: up}]}]", "b": "expr: ["});
        let map = json!({"kind": "ConfigMap", "data": data});
        assert_eq!(queries("m", &map.to_string()), ["m, a, r: up", "m, b: b!"]);
    }

    #[test]
    fn all_is_never_escaped_and_a_repeated_panel_gets_each_value() {
        let all = json!({"value": "$__all"});
        let dashboard = json!({
            "panels": [{"repeat": "r", "targets": [{"expr": "$a ${a:regex} ${b:regex} $r # $x"}]}],
            "variables": [
                {"spec": {"name": "a", "includeAll": true, "allValue": r"a\\.b", "current": all}},
                {"spec": {"name": "b", "includeAll": true, "current": all}},
                {"spec": {"name": "r", "multi": true, "current": {"value": ["1", "2"]}}},
            ],
        });
        let wanted = [1, 2].map(|value| format!(r"d, : a\\.b a\\.b .* {value} # $x"));
        assert_eq!(queries("d", &dashboard.to_string()), wanted);
    }

    #[test]
    fn a_dashboard_gets_the_values_of_its_variables() {
        let targets = [
            json!({"expr": "$all ${two:regex} [[given]] $1 <g> $g x[$__rate_interval]"}),
            json!({"expr": "$one [[two:csv]]"}),
            json!({"expr": "$none "}),
            json!({"expr": "# $none\n1"}),
            json!({"expr": "${one:text}"}),
            json!({"expr": "{app=\"x\"}", "datasource": {"type": "loki"}}),
        ];
        let dashboard = json!({"dashboard": {
            "panels": [{"title": "row", "panels": [{"title": "P", "targets": targets}]}],
            "templating": {"list": [
                {"name": "all", "includeAll": true, "current": {"value": ["$__all"]}},
                {"name": "two", "multi": true, "current": {"value": ["a.b", "c"]}},
                {"name": "given", "current": {"value": "saved"}},
                {"name": "one", "multi": true, "current": {"value": ["a-b"]}},
            ]},
        }});
        let wanted = [
            r"d, P: .* (a\\.b|c) mine $1 <g> $g x[5m]",
            "d, P: a-b a.b,c",
            "d, P: $none!",
            "d, P: # $none\n1",
            "d, P: ${one:text}!",
        ];
        assert_eq!(queries("d", &dashboard.to_string()), wanted);
    }
}
