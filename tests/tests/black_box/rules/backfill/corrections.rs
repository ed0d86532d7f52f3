//! `--replace` of `granary rules backfill` and `granary import`.

use tests::http;

use super::*;

const HOUR_MS: i64 = 3_600_000;

fn values(cluster: &Cluster, metric: &str) -> Vec<f64> {
    let all = stored(cluster, metric, "job");
    assert!(all.len() <= 1, "{all:?}");
    all.into_values().flatten().map(|(_, value)| value).collect()
}

fn wait_values(cluster: &Cluster, metric: &str, expected: &[f64]) {
    wait_for("the values", LIMIT, || {
        cluster.nodes[0].ask_json(&["bucket", "compact", "--now"]);
        let found = values(cluster, metric);
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

fn undo(cluster: &Cluster, printed: &str) {
    let id = printed.rsplit_once("series undo ").expect("it names the undo").1;
    cluster.nodes[0].ask_json(&["series", "undo", &id[..16]]);
}

/// Replaces the second hour of `m` by these lines, each of which lacks its time.
fn replace(
    cluster: &Cluster,
    start_ms: i64,
    lines: &[&str],
    more: &[&str],
) -> Result<String, String> {
    let each = (0..18).flat_map(|step| {
        lines.iter().map(move |line| format!("{line} {}\n", seconds(start_ms + step * STEP_MS)))
    });
    let file = cluster.folder().join("right.txt");
    fs::write(&file, String::from_iter(each) + "# EOF\n").expect("room for a file");
    let file = file.display().to_string();
    let [start, end] = [1, 2].map(|hour| seconds(start_ms + hour * HOUR_MS));
    let flags = ["--replace", "--match=m", "--start", &start, "--end", &end];
    let has_tenant = more.iter().any(|flag| flag.starts_with("--tenant"));
    let tenant = (!has_tenant).then_some("--tenant=a");
    run(cluster, &[&["import", &file], tenant.as_slice(), &flags, more].concat())
}

fn hours_of(values: [f64; 3]) -> Vec<f64> {
    values.into_iter().flat_map(|value| [value; 6]).collect()
}

#[test]
fn an_import_replaces_some_hours_and_each_correction_can_be_undone() {
    let cluster = start("groups: [{name: g, rules: [{record: r, expr: 'vector(1)'}]}]");
    let node = &cluster.nodes[0];
    let start_ms = days_ago(3);
    import(&cluster, "a", start_ms, &[(r#"m{job="x"}"#, vec![Some(9); 18])]);
    wait_values(&cluster, "m", &hours_of([9.0; 3]));
    let right = [r#"m{job="x"} 2"#, "other 1"];
    for (lines, flags, expected) in [
        (&right[..], &[][..], "--yes skips the question"),
        (&[r#"m{job="typo"} 2"#], &["--yes"], r#"without a replacement, such as: m{job="x""#),
        (&right[..], &["--yes", "--tenant=typo"], "tenant typo has no such series"),
        (&["other 1"], &["--yes"], "the source has no samples of --match"),
    ] {
        let error = replace(&cluster, start_ms, lines, flags).unwrap_err();
        assert!(error.contains(expected) && error.contains("nothing was replaced"), "{error}");
        assert_eq!(values(&cluster, "m"), hours_of([9.0; 3]));
    }

    let first = replace(&cluster, start_ms, &right, &["--yes"]).unwrap();
    assert_eq!(values(&cluster, "m"), hours_of([9.0, 2.0, 9.0]));
    assert_eq!(values(&cluster, "other"), [0.0; 0]);
    let names = query::ask(node.at.http, "/api/v1/labels", &[], &[]).unwrap().data.to_string();
    assert!(names.contains("job") && !names.contains("revision"), "{names}");
    let path = "/api/v1/label/__granary_revision__/values";
    assert!(tests::http::get(node.at.http, path).unwrap().body.contains(r#""data":[]"#));
    let second = replace(&cluster, start_ms, &[r#"m{job="x"} 1"#], &["--yes"]).unwrap();
    assert_eq!(values(&cluster, "m"), hours_of([9.0, 1.0, 9.0]));
    undo(&cluster, &second);
    assert_eq!(values(&cluster, "m"), hours_of([9.0, 2.0, 9.0]));
    undo(&cluster, &first);
    assert_eq!(values(&cluster, "m"), hours_of([9.0; 3]));

    // A deleted range can be refilled, and a later deletion covers that too.
    node.ask_json(&["series", "delete", "--tenant=a", "--yes", "--skip-delay", "m"]);
    replace(&cluster, start_ms, &right, &["--yes"]).unwrap();
    wait_values(&cluster, "m", &[2.0; 6]);
    let file = cluster.folder().join("samples.txt");
    fs::write(&file, format!("m 5 {}\n# EOF\n", seconds(start_ms))).unwrap();
    let error = run(&cluster, &["import", "--tenant=a", &file.display().to_string()]).unwrap_err();
    assert!(error.contains("hide all imported samples"), "{error}");
    fs::write(&file, format!("kept 5 {0}\nm 6 {0}\n# EOF\n", seconds(start_ms))).unwrap();
    for warning in ["hide some imported samples", "this run does not bring those back"] {
        let said = run(&cluster, &["import", "--tenant=a", &file.display().to_string()]).unwrap();
        assert!(said.contains(warning), "{said}");
    }
    node.ask_json(&["series", "delete", "--tenant=a", "--yes", "m"]);
    assert_eq!(values(&cluster, "m"), [0.0; 0]);
}

#[test]
fn an_import_prints_the_backfill_that_corrects_the_rules_which_read_its_series() {
    let rules = "[{record: r, expr: 'sum(last_over_time(m[10m]))'}, {record: other, expr: x}]";
    let cluster = start(&format!("groups: [{{name: g, interval: 10m, rules: {rules}}}]"));
    let start_ms = days_ago(3);
    import(&cluster, "a", start_ms - HOUR_MS, &[(r#"m{job="x"}"#, vec![Some(9); 30])]);
    wait_values(&cluster, "m", &[9.0; 30]);
    backfill(&cluster, [start_ms, start_ms + 3 * HOUR_MS - 1], &["--rule=r"]).unwrap();
    let said = replace(&cluster, start_ms, &[r#"m{job="x"} 2"#], &["--yes"]).unwrap();
    assert!(!said.contains("other"), "{said}");
    // A restore prints the same lines.
    let report = cluster.nodes[0].ask_json(&["bucket", "adopt", "--tenant=a"]).to_string();
    assert!(report.contains("brings them back, and deletes the new ones"), "{report}");
    let (_, command) = said.split_once("granary rules backfill ").expect("it names the command");
    let flags = command.split_whitespace().take(5).map(|flag| flag.replace('\'', ""));
    let flags = Vec::from_iter(flags.chain(["--yes".to_owned()]));
    let all = ["rules", "backfill"].into_iter().chain(flags.iter().map(String::as_str));
    run(&cluster, &Vec::from_iter(all)).unwrap();
    assert_eq!(values(&cluster, "r").iter().filter(|value| **value == 2.0).count(), 6);
}

#[test]
fn a_backfill_replaces_wrong_results_and_those_that_were_computed_from_them() {
    let cluster = start(
        "groups:
        - name: first
          interval: 10m
          rules: [{record: total, expr: 'sum(last_over_time(x[10m]))'}]
        - name: second
          interval: 10m
          rules: [{record: twice, expr: '2 * last_over_time(total[10m])'}]",
    );
    let start_ms = days_ago(3);
    import(&cluster, "a", start_ms - HOUR_MS, &[(r#"x{site="1"}"#, vec![Some(1); 30])]);
    let all = [start_ms, start_ms + 3 * HOUR_MS - 1];
    backfill(&cluster, all, &["--rule=twice"]).unwrap();
    let count = values(&cluster, "twice").len();
    assert_eq!(values(&cluster, "twice"), [2.0; 18]);
    import(&cluster, "a", start_ms - HOUR_MS, &[(r#"x{site="2"}"#, vec![Some(4); 30])]);

    let times = [start_ms + HOUR_MS + STEP_MS, start_ms + HOUR_MS + 2 * STEP_MS];
    let flags = ["--rule=total", "--replace", "--yes"];
    let printed = backfill(&cluster, times, &flags).unwrap();
    assert!(printed.contains("This replaces 2 series"), "{printed}");
    let twice = values(&cluster, "twice");
    // The first result of the hour may read the last one before it.
    assert_eq!(
        (twice.len(), twice[5], &twice[7..12], twice[12]),
        (count, 2.0, &[10.0; 5][..], 2.0)
    );
    assert_eq!(values(&cluster, "total").iter().filter(|value| **value == 5.0).count(), 6);
    undo(&cluster, &printed);
    assert_eq!(values(&cluster, "twice"), [2.0; 18]);

    let error = backfill(&cluster, [start_ms, now_ms() + 1], &flags).unwrap_err();
    assert!(error.contains("run this again after"), "{error}");
}

#[test]
fn a_correction_warns_of_a_retention_rule_that_hides_it() {
    let cluster = start("groups: [{name: g, rules: [{record: r, expr: 'sum(m)'}]}]");
    let limits = "retention: {tenants: {a: {by_selector: [{selector: m, period: 2d}]}}}";
    tests::tls::replace(&cluster.folder().join("limits.yml"), limits);
    wait_for("the rule", LIMIT, || {
        let status = cluster.nodes[0].status()?.to_string();
        status.contains("after 2d").then_some(()).ok_or(status)
    });
    let printed = replace(&cluster, days_ago(5), &["m 2"], &["--yes"]).unwrap();
    assert!(printed.contains("a retention rule may hide and erase new samples"), "{printed}");
    let error = backfill(&cluster, [5, 4].map(days_ago), &[]).unwrap_err();
    assert!(error.contains("a retention rule may hide what r reads"), "{error}");
}

#[test]
fn a_series_that_has_ended_stays_ended() {
    let cluster = start("groups: [{name: g, rules: [{record: r, expr: 'vector(1)'}]}]");
    let node = &cluster.nodes[0];
    let hour_ms = (now_ms() / HOUR_MS - 2) * HOUR_MS;
    let marker = f64::from_bits(proto::STALE_NAN_BITS);
    let series = [
        ("ended", vec![(hour_ms - 10_000, 1.0), (hour_ms + 5_000, marker)]),
        ("x", vec![(hour_ms, 1.0)]),
    ];
    let series =
        series.map(|(job, all)| (tests::write::labels(&[("__name__", "m"), ("job", job)]), all));
    assert!(tests::write::write(node.at.write, Some("a"), &series).unwrap().is_success());
    replace(&cluster, hour_ms - HOUR_MS, &[r#"m{job="x"} 2"#], &["--yes"]).unwrap();
    let shown = query::instant(node.at.http, "m", Some(hour_ms + 60_000)).unwrap();
    assert_eq!(shown.by_label("job"), [("x".to_owned(), "2".to_owned())].into());
}

#[test]
fn results_with_new_labels_never_count_beside_the_old_ones() {
    let cluster = start(
        "groups: [{name: g, interval: 1m, rules: [\
         {record: r, expr: 'vector(1)', labels: {team: x}}, {record: s, expr: sum(r)}, \
         {record: w, expr: 'max(max_over_time(r[20m]))'}]}]",
    );
    let at = cluster.nodes[0].at;
    let hour_ms = (now_ms() / HOUR_MS - 3) * HOUR_MS;
    let samples = (-60..120).map(|minute| (hour_ms + minute * 60_000, 1.0)).collect();
    let series = [(tests::write::labels(&[("__name__", "r")]), samples)];
    assert!(tests::write::write(at.write, Some("a"), &series).unwrap().is_success());
    let times = [hour_ms, hour_ms + 60_000];
    let error = backfill(&cluster, times, &["--replace", "--yes"]).unwrap_err();
    assert!(error.contains("1 series lose samples without a replacement"), "{error}");
    backfill(&cluster, times, &["--replace", "--yes", "--drop-unreplaced"]).unwrap();
    // The last new result lasts for its interval, which may reach into the next hour.
    let text =
        "(max_over_time(s[5h]) == 1) and on () (sum_over_time((sum(r) > bool 1)[5h:1m]) <= 1)";
    assert_eq!(query::instant(at.http, text, None).unwrap().series().len(), 1);
}

#[test]
fn an_import_leaves_out_what_a_loaded_rule_has_recorded() {
    let cluster =
        start("groups: [{name: g, interval: 1s, rules: [{record: r, expr: 'vector(1)'}]}]");
    let earlier_ms = now_ms() - HOUR_MS;
    import(&cluster, "a", earlier_ms - 60_000, &[("r", vec![Some(1)])]);
    import(&cluster, "a", earlier_ms + 60_000, &[("r", vec![Some(1)])]);
    let backfilled_ms = earlier_ms + HOUR_MS - 120_000;
    import(&cluster, "a", backfilled_ms, &[("r", vec![Some(1)])]);
    cluster.nodes[0].ask_json(&["bucket", "compact", "--now"]);
    let times = [earlier_ms - HOUR_MS, earlier_ms, backfilled_ms + 30_000, now_ms()].map(seconds);
    let lines =
        ["r", "m"].iter().flat_map(|name| times.iter().map(move |it| format!("{name} 7 {it}\n")));
    let file = cluster.folder().join("old.txt");
    fs::write(&file, String::from_iter(lines) + "# EOF\n").unwrap();
    let printed = run(&cluster, &["import", "--tenant=a", &file.display().to_string()]).unwrap();
    assert!(printed.contains("were left out of r;"), "{printed}");
    assert!(printed.contains("with 5 samples"), "{printed}");
}

#[test]
fn without_a_node_an_import_refuses_what_the_cluster_records() {
    let cluster =
        start("groups: [{name: g, interval: 1s, rules: [{record: r, expr: 'vector(1)'}]}]");
    let group = "{name: h, rules: [{alert: Down, expr: up == 0}]}";
    let request = http::Request {
        method: "POST",
        path: "/config/v1/rules/n",
        headers: &[("THANOS-TENANT", "a")],
        body: group.as_bytes(),
        framing: http::Framing::Length,
    };
    assert!(http::send(cluster.nodes[0].at.http, &request).unwrap().is_success());
    let file = cluster.folder().join("old.txt");
    let import = |series: &str, time_ms: i64, flags: &[&str]| {
        fs::write(&file, format!("{series} 7 {}\n# EOF\n", seconds(time_ms))).unwrap();
        crate::import::import(cluster.folder(), &file, flags)
    };
    wait_for("a backup with both groups", LIMIT, || {
        match import("ALERTS{alertname=\"Down\"}", now_ms(), &["--tenant=a", "--dry-run"]) {
            Err(error) if error.contains("the rule Down") => Ok(()),
            Ok(text) | Err(text) => Err(text),
        }
    });
    // A backfill may have recorded the hours before the group was created.
    let recent_ms = now_ms() - HOUR_MS;
    for time_ms in [recent_ms, now_ms()] {
        let error = import("r", time_ms, &["--tenant=a"]).unwrap_err();
        assert!(error.contains("the rule r,") && error.contains("Add --node"), "{error}");
    }
    assert!(tests::bucket::blocks(&cluster.bucket()).is_empty());
    for (series, time_ms, flags) in [
        ("m", recent_ms, &["--tenant=a"][..]),
        ("r", days_ago(3), &["--tenant=a"]),
        ("r", recent_ms, &["--tenant=b"]),
        ("r", recent_ms, &["--tenant=a", "--keep-rule-results"]),
    ] {
        let printed = import(series, time_ms, flags).unwrap();
        assert!(printed.contains("imported 1 block"), "{series} {flags:?}: {printed}");
    }
}
