//! Rule files: the commands for them, and nodes that read them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use tests::node::granary;
use tests::tls::replace;
use tests::{ClusterPlan, http, parts};

use super::*;

/// Exit status and all output.
fn rules(command: &str, files: &[impl AsRef<OsStr>]) -> (Option<i32>, String) {
    let output = granary().args(["rules", command]).args(files).output().expect("granary runs");
    (
        output.status.code(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// What `granary rules ls` prints.
fn listing(http: SocketAddr) -> String {
    rules("ls", &[format!("--node=http://{http}")]).1
}

fn files_in(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let all =
        std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    all.filter(|path| path.to_string_lossy().ends_with(ending)).collect()
}

#[test]
fn promtools_test_files_give_its_outcomes() {
    let Some(data) = parts::data("PROMETHEUS_TESTDATA_DIR") else { return };
    let passing = [
        "unittest",
        "long-period",
        "at-modifier-test",
        "negative-offset-test",
        "no-test-group-interval",
        "start-time-test",
    ];
    let failing = ["failing", "rules_run", "rules_run_fuzzy", "rules_run_no_fuzzy"];
    for name in passing.iter().chain(&failing) {
        let (status, text) = rules("test", &[data.join(format!("promtool/{name}.yml"))]);
        assert_eq!(status, Some(i32::from(failing.contains(name))), "{name}: {text}");
    }
}

#[test]
fn promtools_flags_report_debug_and_choose_features() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    // Only with delayed removal do the series keep the names that tell them apart.
    let text = r#"
tests:
- input_series: [{series: a, values: 1 2}, {series: b, values: 1 3}]
  promql_expr_test:
  - expr: label_replace(delta({__name__=~"a|b"}[2m]), "of", "$1", "__name__", "(.+)") > 3
    eval_time: 1m
    exp_samples: [{labels: '{of="b"}', value: 4}]
- name: "<a & \"b\">\e"
  promql_expr_test: [{expr: vector(1), exp_samples: [{value: 2}]}]"#;
    replace(Path::new(&path("t.yml")), text);
    let report = format!("--junit={}", path("report.xml"));
    let features = "--enable-feature=promql-delayed-name-removal,promql-duration-expr,odd";
    let (status, text) =
        rules("test", &[&report, features, "--debug", &path("t.yml"), &path("none.yml")]);
    assert_eq!(status, Some(1), "{text}");
    assert!(text.contains("=odd is unknown") && text.matches("WARNING").count() == 1, "{text}");
    assert!(text.lines().any(|l| l.contains("DEBUG") && l.ends_with(" 3 @[60000]")), "{text}");
    let xml = std::fs::read_to_string(path("report.xml")).unwrap();
    for part in [
        r#"t.yml" tests="2" failures="1" errors="0">"#,
        r#"<testcase name="unnamed#0"></testcase>"#,
        "<testcase name=\"&#60;a &#38; &#34;b&#34;&#62;\u{fffd}\"><failure>",
        r#"none.yml" tests="1" failures="0" errors="1">"#,
        "<error>it cannot be read",
    ] {
        assert!(xml.contains(part), "{part} is not in {xml}");
    }
    assert!(rules("test", &[path("t.yml")]).1.contains("test 1: "), "it needs the feature");
    let (status, text) = rules("test", &[format!("--junit={}", path("no/x")), path("t.yml")]);
    assert!(status == Some(1) && text.contains("--junit: ") && !text.contains("Testing"), "{text}");
}

#[test]
fn a_report_replaces_an_old_report_but_no_test() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let test = "tests: [{input_series: [{series: a, values: 1 stale}], \
                promql_expr_test: [{expr: a, eval_time: 1m}]}]";
    replace(Path::new(&path("a.yml")), test);
    replace(Path::new(&path("b.yml")), test);
    let (status, text) = rules("test", &["--junit", &path("a.yml"), &path("b.yml")]);
    assert!(status == Some(1) && text.contains("a.yml cannot be written"), "{text}");
    assert_eq!(std::fs::read_to_string(path("a.yml")).unwrap(), test);
    for _ in 0..2 {
        let (status, text) = rules("test", &["--debug", "--junit", &path("r.xml"), &path("a.yml")]);
        assert!(status == Some(0) && text.contains(" stale @[60000]"), "{text}");
    }
}

#[test]
fn a_check_fails_for_a_group_that_a_node_refuses() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    replace(&file, "groups: [{name: g, interval: 1500ms, rules: [{record: r, expr: up}]}]");
    let (status, text) = rules("check", &[&file]);
    assert!(status == Some(1) && text.contains(r#"group "g": interval must be"#), "{text}");
}

#[test]
fn all_rules_of_kube_prometheus_are_evaluated() {
    let Some(data) = parts::data("KUBE_PROMETHEUS_DIR") else { return };
    let (status, text) = rules("check", &files_in(&data, "Rule.yaml"));
    assert!(status == Some(0) && !text.contains("FAILED"), "{text}");
    let flag = format!("--rule-file={}/*Rule.yaml", data.display());
    let cluster = ClusterPlan::of(1).flag(&flag).flag("--eval-interval=10s").start();
    let http = cluster.nodes[0].at.http;
    // The longest interval in the files is 3 minutes.
    wait_for("all rules", LIMIT, || {
        let groups = groups(http, &[])?;
        let all = groups.iter().flat_map(|group| {
            group["rules"].as_array().unwrap().iter().map(move |rule| (group, rule))
        });
        let all: Vec<_> = all.collect();
        let waiting =
            all.iter().find(|(group, rule)| group["interval"] == 10 && rule["health"] != "ok");
        if all.len() == 234 && waiting.is_none() {
            Ok(())
        } else {
            Err(format!("{}: {waiting:?}", all.len()))
        }
    });
    wait_values(
        http,
        "ALERTS{alertname='Watchdog', alertstate='firing', tenant_id='default-tenant'}",
        &["1"],
    );
}

#[test]
fn a_broken_file_is_refused_with_its_place_and_the_old_rules_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    let head =
        "groups:\n- name: g\n  interval: 1s\n  rules:\n  - {alert: A, expr: vector(1), for: 1h}\n";
    replace(&file, &format!("{head}  - {{record: old, expr: vector(1)}}\n"));
    let mut cluster = ClusterPlan::of(1).flag(&format!("--rule-file={}", file.display())).start();
    let node = &mut cluster.nodes[0];
    let http = node.at.http;
    wait_values(http, "old", &["1"]);

    replace(&file, &format!("{head}  - {{record: new, expr: 'vector(2'}}\n"));
    let place = r#"line 6, group "g", rule 2 "new""#;
    let (status, text) = rules("check", &[&file]);
    assert!(status == Some(1) && text.contains(place), "{text}");
    node.wait_log("line 6, group", LIMIT);
    let listed = listing(http);
    assert!(listed.contains("are not in effect") && listed.contains(place), "{listed}");
    wait_for("the metric", LIMIT, || {
        let page = http::get(http, "/metrics")?.body;
        if page.contains("\ngranary_rule_files_valid 0") { Ok(()) } else { Err(page) }
    });
    wait_values(http, &format!("timestamp(old) > bool {}", tests::clock::now_ms() / 1000), &["1"]);

    replace(&file, &format!("{head}  - {{record: new, expr: vector(2)}}\n"));
    wait_values(http, "{__name__=~'old|new'}", &["2"]);
    wait_values(http, "changes(ALERTS_FOR_STATE[1h])", &["0"]);

    // Not after a restart: a group gets no stale markers while it changes hands (ADR 0030).
    replace(&file, "groups: []");
    wait_values(http, "{__name__=~'.+'}", &[]);
}

#[test]
fn a_pending_alert_keeps_its_time_across_a_change_of_its_file_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    let head =
        "groups:\n- name: g\n  interval: 1s\n  rules:\n  - {alert: A, expr: vector(1), for: 1h}\n";
    replace(&file, head);
    let mut cluster = ClusterPlan::of(1).flag(&format!("--rule-file={}", file.display())).start();
    let node = &mut cluster.nodes[0];
    let http = node.at.http;
    wait_values(http, "ALERTS", &["1"]);
    replace(&file, &format!("{head}  - {{record: new, expr: vector(2)}}\n"));
    wait_values(http, "new", &["2"]);

    node.terminate();
    node.wait_end();
    node.start();
    node.wait_ready();
    // In whole seconds, a sample from before a quick restart could pass for a new one.
    let restarted_ms = tests::clock::now_ms();
    wait_values(http, &format!("timestamp(new) * 1000 > bool {restarted_ms}"), &["1"]);
    wait_values(http, "changes(ALERTS_FOR_STATE[1h])", &["0"]);
}

#[test]
fn duplicate_rules_fail_the_check_only_if_lints_are_fatal() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    replace(&file, "groups: [{name: g, rules: [{record: a, expr: x}, {record: a, expr: y}]}]");
    let (status, text) = rules("check", &[&file]);
    assert!(status == Some(0) && text.contains("WARNING") && text.contains("2 rules"), "{text}");
    let (status, text) = rules("check", &[OsStr::new("--lint-fatal"), file.as_os_str()]);
    assert!(status == Some(3) && text.contains("FAILED"), "{text}");
}

#[test]
fn a_rule_that_fails_is_listed_and_those_around_it_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    let endless = "max_over_time(quantile_over_time(0.5, vector(time() % 977)[3d:1s])[3d:1s])";
    let text = format!(
        "
groups:
- name: g
  interval: 5s
  rules:
  - {{record: before, expr: vector(1)}}
  - {{record: endless, expr: '{endless}'}}
  - {{record: after, expr: vector(2)}}
  - {{record: after, expr: vector(3)}}
  - {{alert: Unheard, expr: vector(1)}}"
    );
    replace(&file, &text);
    let flag = format!("--rule-file={}", file.display());
    let cluster = ClusterPlan::of(1).flag(&flag).flag("--query.timeout=2s").start();
    let http = cluster.nodes[0].at.http;
    wait_values(http, "{__name__=~'before|endless|after'}", &["1", "2"]);
    let remarks = [
        "endless: query timed out",
        "after: an earlier rule records another value",
        "has no Alertmanager",
    ];
    wait_for("the remarks", LIMIT, || {
        let text = listing(http);
        if remarks.iter().all(|remark| text.contains(remark)) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn rules_are_listed_without_the_prefix_of_the_page() {
    let cluster = ClusterPlan::of(1).flag("--web.external-prefix=/granary").start();
    assert_eq!(listing(cluster.nodes[0].at.http), "no rules\n");
}

#[test]
fn a_renamed_file_leaves_no_gap_and_ends_only_what_nobody_continues() {
    let folder = tempfile::tempdir().unwrap();
    let [old, new] = ["old.yml", "new.yml"].map(|name| folder.path().join(name));
    let head = "groups: [{name: g, interval: 2s, rules: [{record: steady, expr: vector(1)}";
    replace(&old, &format!("{head}, {{record: gone, expr: vector(1)}}]}}]"));
    let flag = format!("--rule-file={}/*.yml", folder.path().display());
    let cluster = ClusterPlan::of(1).flag(&flag).start();
    let http = cluster.nodes[0].at.http;
    wait_values(http, "gone", &["1"]);
    std::fs::rename(&old, &new).unwrap();
    replace(&new, &format!("{head}]}}]"));
    wait_values(http, "gone", &[]);
    let resumed = "steady unless steady offset 10ms";
    wait_values(
        http,
        &format!("timestamp(steady) > bool {}", tests::clock::now_ms() / 1000),
        &["1"],
    );
    let found = query::instant(http, &format!("count_over_time(({resumed})[3m:10ms])"), None);
    assert_eq!(found.unwrap().series()[0].points[0].1, "1", "it begins once");
}

#[test]
fn a_pattern_in_place_of_a_tenant_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("rules.yml", "groups: [{name: g, rules: [{alert: A, expr: up}]}]"),
        (
            "sources.yml",
            "groups: [{name: g, source_tenants: [a-.+], rules: [{alert: A, expr: up}]}]",
        ),
        ("limits.yml", "rules: {tenants: {team-*: {ruler_max_rules_per_rule_group: 5}}}"),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    for (flag, error) in [
        ("--rule-file=team-a=rules.yml", ""),
        ("--rule-file=*=rules.yml", "\"*\" is a pattern"),
        ("--rule-file=team-*=rules.yml", "\"team-*\" is a pattern"),
        ("--rule-file='a'=rules.yml", "is in quotes"),
        ("--rule-file=a=sources.yml", "source_tenants has \"a-.+\""),
        ("--rules.kubernetes-namespace=a=.+", "is a regular expression"),
        ("--receive.limits-config-file=limits.yml", "\"team-*\" is a pattern"),
        (
            "--alertmanagers.config=alertmanagers: [{static_configs: [am:1], tenants: ['!a']}]",
            "negation",
        ),
    ] {
        let mut command = tests::node::granary();
        let output = command.current_dir(&folder).args(["config", "check", flag]).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() == error.is_empty() && said.contains(error),
            "{flag}: {said}"
        );
    }
}
