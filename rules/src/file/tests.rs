//! Files as people write them.

use proptest::prelude::*;

use super::*;

const FILE: &str = "
groups:
- name: a
  interval: 30s
  partial_response_strategy: warn
  labels: {team: x, code: 0404}
  rules:
  - record: job:up:sum
    expr: sum(up) by (job)
    labels: {team: y, since: 2024-01-01, on: yes, empty: }
  - alert: Always
    expr: 1
    for: 0
    annotations:
      summary: '{{ $value }}'
";

fn read(text: &str) -> Result<Vec<FileGroup>, String> {
    let joined = |errors: Vec<RuleError>| errors.iter().map(|e| format!("{e}\n")).collect();
    read_file(text, UnknownKeys::Refused).map_err(joined)
}

#[test]
fn texts_stay_as_they_were_typed() {
    let group = &read(FILE).unwrap()[0].group;
    let labels: Vec<_> = group.rules[0].labels.iter().map(|(n, v)| format!("{n}={v}")).collect();
    assert_eq!(labels, ["code=0404", "empty=", "on=yes", "since=2024-01-01", "team=y"]);
    assert_eq!(group.rules[0].query, "sum by (job) (up)");
    assert_eq!((group.interval_ms, &*group.rules[1].expr), (Some(30_000), "1"));
}

#[test]
fn objects_and_lists_of_them_are_read_as_kubectl_prints_them() {
    let object = |name: &str| {
        let head = "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\n";
        let metadata = format!("metadata: {{name: {name}, namespace: n, labels: {{a: b}}}}\n");
        format!("{head}{metadata}spec:{}", FILE.replace('\n', "\n  ")).trim_end().to_owned() + "\n"
    };
    let item = |name| format!("- {}\n", object(name).trim_end().replace('\n', "\n  "));
    let list = format!("kind: List\nmetadata: {{resourceVersion: ''}}\nitems:\n{}", item("c"));
    let text = format!("---\n{}---\n# none\n---\n{}---\n{list}", object("a"), object("b"));
    let objects: Vec<_> = read(&text).unwrap().into_iter().map(|found| found.object).collect();
    assert_eq!(objects, ["n/a", "n/b", "n/c"]);
    assert!(read("kind: ConfigMap\ndata: {}").unwrap_err().contains("only a PrometheusRule"));
}

#[test]
fn a_file_may_be_empty() {
    for text in ["", "# nothing\n", "groups:\n", "groups: []", "\u{feff}groups:\r\n"] {
        assert!(read(text).unwrap().is_empty(), "{text:?}");
    }
}

#[test]
fn a_rule_that_fails_only_when_it_is_evaluated_keeps_no_file_from_loading() {
    for expr in ["up[5m]", "rate(up[step()])", "up[5m-5m]", "'\"text\"'"] {
        let groups = read(&FILE.replace("sum(up) by (job)", expr)).unwrap();
        assert_eq!(groups[0].group.rules.len(), 2);
    }
}

#[test]
fn each_mistake_is_named_with_its_line_and_rule() {
    let always = "line 11, group \"a\", rule 2 \"Always\": ";
    let sum = "line 8, group \"a\", rule 1 \"job:up:sum\": ";
    let group = "line 3, group \"a\": ";
    for (right, wrong, place, cause) in [
        ("by (job)", "by job", sum, "expr: 1:"),
        ("    expr: 1\n", "", always, "expr is missing"),
        ("for: 0", "for: 5", always, "for is \"5\", not a duration"),
        ("for: 0", "record: b", always, "a rule needs either"),
        ("annotations", "anotations", always, "the key \"anotations\" is unknown; did you mean"),
        ("$value", "$valu", always, "annotation summary: line 1: the variable $valu"),
        ("team: y", "__name__: y", sum, "labels may not have __name__"),
        ("    labels: {team: y", "    annotations: {team: y", sum, "only an alert may have"),
        ("30s", "30", group, "interval is \"30\""),
        (
            "  interval: 30s",
            "  source_tenants: [a-.*]",
            group,
            "source_tenants has the regular expression \"a-.*\": write * for .*",
        ),
        ("- name: a\n", "- name: a\n- name: a\n", "line 4, group \"a\": ", "an earlier group"),
        ("groups:", "group:", "", "the key \"group\" is unknown; did you mean groups?"),
        ("on: yes", "team: z", "", "team is there twice"),
        ("for: 0", "metadata: {type: gauge}", always, "only a recording rule may have"),
        ("by (job)", "\n    metadata: {type: gage}", sum, "metadata has the type \"gage\""),
        ("by (job)", "\n    metadata: {units: s}", sum, "the key \"units\" is unknown"),
    ] {
        let error = read(&FILE.replace(right, wrong)).unwrap_err();
        assert!(error.starts_with(&format!("{place}{cause}")), "{wrong}: {error}");
    }
    let unknown = FILE.replace("for: 0", "owner: {a: [1]}");
    assert!(read_file(&unknown, UnknownKeys::Ignored).is_ok());
}

#[test]
fn what_only_the_parser_of_go_reads_gets_its_line_and_a_hint() {
    for (right, wrong, line, hint) in [
        ("'{{ $value }}'", r#""it\'s down""#, 15, "without a backslash"),
        ("'{{ $value }}'", "'down'# note", 15, "a space before #"),
        ("0404}", "0404}# note", 6, "a space before #"),
        ("expr: 1", "expr: |# note\n      1", 12, "a space before #"),
        ("interval: 30s", "limit: 1e3", 4, "in digits"),
        ("{team: x,", "{team: &k x, *k: b,", 6, "a space behind an alias"),
        ("interval: 30s", "source_tenants: [*]", 4, "in quotes"),
        ("expr: 1", "expr: {job=\"a\"}", 12, "in quotes"),
    ] {
        let error = read(&FILE.replace(right, wrong)).unwrap_err();
        assert!(
            error.contains(&format!("line {line}")) && error.contains(hint),
            "{wrong}: {error}"
        );
    }
}

#[test]
fn an_object_may_have_what_charts_render_and_the_operator_takes() {
    let object = "kind: PrometheusRule\nmetadata: {name: a, namespace: }\nspec:\n  groups:
  - name: g
    interval: ''
    rules:
    - {alert: A, expr: up, for: '', keep_firing_for: ''}
    - {record: r, expr: up, metadata: {type: GaugeHistogram, help: Size., unit: bytes}}";
    let group = &read(object).unwrap()[0].group;
    assert_eq!((group.interval_ms, group.rules.len()), (None, 2));
    let stored: GroupSpec = serde_json::from_str(&group.spec.to_json()).unwrap();
    let found = stored.metadata().map(|it| (it.family, it.metric_type.as_str(), it.help, it.unit));
    assert_eq!(
        Vec::from_iter(found),
        [("r".into(), "gaugehistogram", "Size.".into(), "bytes".into())]
    );
}

#[test]
fn rules_with_equal_names_and_labels_are_duplicates() {
    let twice = format!(
        "{FILE}  - alert: Always\n    expr: 2\n  - {{alert: Always, expr: 3, labels: {{a: b}}}}"
    );
    let groups = read(&twice).unwrap();
    assert_eq!(Vec::from_iter(duplicates(&groups).iter().map(|rule| &*rule.expr)), ["2"]);
}

proptest! {
    #[test]
    fn a_stored_group_has_the_texts_of_the_sent_one(text in "[^{]{0,20}|[-0-9.e~: #'\"\n]{0,6}") {
        let mut spec = read(FILE).unwrap().remove(0).group.spec;
        spec.rules[1].value.annotations.insert("a".to_owned(), text);
        let stored = Group::new(GroupSpec::from_json(&spec.to_json()).unwrap()).unwrap();
        let listed = serde_saphyr::to_string(&stored.spec).unwrap();
        prop_assert_eq!(read_group(&listed).unwrap().spec.to_json(), spec.to_json());
    }

    #[test]
    fn a_changed_file_is_read_or_refused(at in 0..FILE.len(), cut in 0..9usize, put in "[ -~\n]{0,4}") {
        let rest = FILE.get(at + cut..).unwrap_or_default();
        if let Err(errors) = read(&format!("{}{put}{rest}", &FILE[..at])) {
            prop_assert!(!errors.is_empty());
        }
    }
}

#[test]
fn empty_items_are_skipped() {
    let text = "groups:\n- name: g\n  rules:\n  -\n  - {record: a, expr: up}\n-\n";
    let groups = read_file(text, UnknownKeys::Refused).unwrap();
    assert_eq!(Vec::from_iter(groups.iter().map(|found| found.group.rules.len())), [1]);
}

#[test]
fn a_broken_template_is_refused_but_stops_no_rule_that_is_in_effect() {
    let group = "{name: g, rules: [{alert: A, expr: up, annotations: {a: 'x{{ end }}y'}}]}";
    let file = format!("groups: [{group}]");
    let mistake = "annotation a: line 1: unexpected {{ end }}";
    assert_eq!(read_group(group).unwrap_err()[0].message, mistake);
    assert_eq!(read_file(&file, UnknownKeys::Ignored).unwrap_err()[0].message, mistake);
    let running = read_file_leniently(&file, UnknownKeys::Refused).unwrap().remove(0).group;
    let stored = Group::new(GroupSpec::from_json(&running.spec.to_json()).unwrap()).unwrap();
    assert_eq!(stored.rules[0].template_mistake().unwrap(), mistake);
}
