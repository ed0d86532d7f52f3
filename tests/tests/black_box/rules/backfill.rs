//! `granary rules backfill`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use tests::clock::now_ms;
use tests::cluster::bucket_yaml;
use tests::query::seconds;
use tests::{Cluster, ClusterPlan, parts, promtool};

use super::*;

mod corrections;

const STEP_MS: i64 = 600_000;
const DAY_MS: i64 = 86_400_000;

/// A node with these rules for the tenant `a`.
fn start(rules: &str) -> Cluster {
    let mut cluster = ClusterPlan::of(1)
        .flag("--retention.resolution-raw=60d")
        .flag("--web.enable-admin-api")
        .make();
    let folder = cluster.folder().to_owned();
    fs::write(folder.join("rules.yml"), rules).expect("room for a file");
    fs::write(folder.join("bucket.yml"), bucket_yaml(&cluster.bucket())).expect("room for a file");
    let limits = "retention: {tenants: {short: {resolution_raw: 3d}}}";
    fs::write(folder.join("limits.yml"), limits).expect("room for a file");
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--receive.limits-config-file={}/limits.yml", folder.display()));
    node.flags.push(format!("--rule-file=a={}/rules.yml", folder.display()));
    node.start();
    node.wait_ready();
    wait_for("the rules", LIMIT, || groups(node.at.http, &[])?.pop().ok_or("none".to_owned()));
    cluster
}

/// Runs a command that needs the bucket. Returns all that it printed; `Err` if it failed.
fn run(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let bucket = format!("--objstore.config-file={}/bucket.yml", cluster.folder().display());
    let output = cluster.nodes[0].ask(&[arguments, &[&bucket]].concat());
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Imports series that have a sample at the start of each step in which they have a value.
fn import(cluster: &Cluster, tenant: &str, start_ms: i64, series: &[(&str, Vec<Option<i64>>)]) {
    let mut text = String::new();
    for (name, values) in series {
        for (step, value) in (0..).zip(values).filter_map(|(step, it)| Some((step, (*it)?))) {
            let time = seconds(start_ms + step * STEP_MS);
            writeln!(text, "{name} {value} {time}").expect("a text grows");
        }
    }
    let file = cluster.folder().join("samples.txt");
    fs::write(&file, text + "# EOF\n").expect("room for a file");
    let file = file.display().to_string();
    run(cluster, &["import", "--tenant", tenant, &file]).expect("the import succeeds");
}

fn backfill(cluster: &Cluster, times: [i64; 2], more: &[&str]) -> Result<String, String> {
    let [start, end] = times.map(seconds);
    let arguments = ["rules", "backfill", "--tenant=a", "--start", &start, "--end", &end];
    run(cluster, &[&arguments, more].concat())
}

/// For each value of a label, the samples of a metric by the numbers of their steps.
fn stored(cluster: &Cluster, metric: &str, label: &str) -> BTreeMap<String, Vec<(i64, f64)>> {
    let query = format!("{metric}{{tenant_id='a'}}[40d] offset 12h");
    let found = query::instant(cluster.nodes[0].at.http, &query, None);
    let series = found.and_then(|it| it.complete()).expect("a response").series().into_iter();
    let each =
        series.map(|it| (it.labels.get(label).cloned().unwrap_or_default(), steps(&it.points)));
    each.collect()
}

fn steps(points: &[(i64, String)]) -> Vec<(i64, f64)> {
    points.iter().map(|(ms, value)| (ms / STEP_MS, value.parse().expect("a float"))).collect()
}

fn days_ago(days: i64) -> i64 {
    (now_ms() / DAY_MS - days) * DAY_MS
}

/// Both choose their own time within the interval. These rules have one value for all of them.
#[test]
fn a_month_equals_that_of_promtool() {
    let Some(program) = parts::program("promtool3") else { return };
    let cluster = start(
        "groups: [{name: g, interval: 10m, rules: [\
         {record: rate, expr: 'sum by (job) (irate(n_total[30m]))'}, \
         {record: high, expr: 'max_over_time(n_total[1h]) % 7 > 2', labels: {kind: x}}]}]",
    );
    let times = [days_ago(32), days_ago(2) - 1];
    let counter = |factor: i64, lacks: std::ops::Range<i64>| {
        let value = |step: i64| (step % 900) * (step % 900 + factor);
        Vec::from_iter((0..31 * 144).map(|step| (!lacks.contains(&step)).then(|| value(step))))
    };
    let series = [
        (r#"n_total{job="x"}"#, counter(3, 0..0)),
        (r#"n_total{job="y"}"#, counter(5, 700..2_000)),
    ];
    import(&cluster, "a", days_ago(33), &series);
    let printed = backfill(&cluster, times, &[]).unwrap();
    assert!(printed.contains("g rate 4320 0 0 0"), "{printed}");

    let [output, rules] = ["promtool", "rules.yml"].map(|name| cluster.folder().join(name));
    let arguments = format!(
        "create-blocks-from --max-block-duration=744h rules --start={} --end={} --url=http://{} \
         --output-dir={} {}",
        times[0] / 1000 - 1_800,
        times[1] / 1000 + 1_800,
        cluster.nodes[0].at.http,
        output.display(),
        rules.display()
    );
    promtool::tsdb(&program, &Vec::from_iter(arguments.split(' ')));
    let dump = promtool::dump(&program, &output);
    for (metric, job) in [("rate", "x"), ("rate", "y"), ("high", "x"), ("high", "y")] {
        let names = [format!("{metric:?}"), format!("job={job:?}")];
        let found = dump.iter().find(|(labels, _)| names.iter().all(|name| labels.contains(name)));
        let mut wanted = steps(found.expect("promtool has the series").1);
        wanted.retain(|(step, _)| (times[0]..times[1]).contains(&(step * STEP_MS)));
        assert!(wanted.len() > 500);
        assert!(stored(&cluster, metric, "job")[job] == wanted, "{metric} of {job} differs");
    }
}

#[test]
fn chains_are_filled_in_order_and_only_where_results_are_missing() {
    let cluster = start(
        "groups:
        - name: late
          interval: 10m
          rules: [{record: twice, expr: '2 * sum_over_time(total[10m])'}]
        - name: early
          interval: 10m
          rules:
          - {record: total, expr: 'sum(last_over_time(x[10m]))'}
          - {record: own, expr: 'x or own'}
          - {record: clash, expr: 'label_replace(last_over_time(x[10m]), \"i\", \"\", \"\", \"\")'}
        - name: across
          interval: 10m
          source_tenants: [a, b]
          rules: [{record: each, expr: 'count by (tenant_id) (last_over_time(x[10m]))'}]",
    );
    let start_ms = days_ago(3);
    let only = |steps: std::ops::Range<i64>| {
        Vec::from_iter((0..6).map(|it| steps.contains(&it).then_some(1)))
    };
    import(&cluster, "a", start_ms, &[(r#"x{i="1"}"#, only(0..6)), (r#"x{i="2"}"#, only(4..5))]);
    import(&cluster, "b", start_ms, &[("x", only(0..2))]);
    let times = [start_ms, start_ms + 8 * STEP_MS - 1];
    let values = |metric, label| {
        let all = stored(&cluster, metric, label).into_iter();
        let each = all.map(|(key, it)| (key, Vec::from_iter(it.iter().map(|(_, value)| *value))));
        format!("{:?}", BTreeMap::from_iter(each))
    };

    let some = [start_ms + STEP_MS, start_ms + 3 * STEP_MS - 1];
    assert!(backfill(&cluster, some, &["--rule=total"]).unwrap().contains("early total 2 0 0 0"));
    let printed = backfill(&cluster, times, &["--group=late"]).unwrap();
    assert!(printed.contains("early total 4 2 3 0"), "{printed}");
    assert_eq!(values("total", ""), r#"{"": [1.0, 1.0, 1.0, 1.0, 2.0, 1.0]}"#);
    assert_eq!(values("twice", ""), r#"{"": [2.0, 2.0, 2.0, 2.0, 4.0, 2.0]}"#);

    let printed = backfill(&cluster, times, &[]).unwrap_err();
    for text in ["own cannot be filled", "early clash 5 0 2 1", "late twice 0 6 2 0"] {
        assert!(printed.contains(text), "{printed}");
    }
    let each = r#"{"": [1.0, 1.0, 1.0, 1.0, 2.0, 1.0], "b": [1.0, 1.0]}"#;
    assert_eq!(values("each", "exported_tenant_id").replacen("\"a\"", "\"\"", 1), each);
    assert!(backfill(&cluster, times, &["--group=across"]).unwrap().contains("each 0 6 2 0"));

    let error = backfill(&cluster, [days_ago(61), times[1]], &[]).unwrap_err();
    assert!(error.contains("--retention.resolution-raw"), "{error}");
}

#[test]
fn no_result_is_computed_from_inputs_that_are_yet_to_come_or_gone() {
    let cluster = start(
        "groups:
        - name: g
          interval: 10m
          rules:
          - {record: each, expr: 'sum by (i) (last_over_time(x[10m]))'}
          - {record: copy, expr: 'last_over_time(x[10m])'}
          - {record: each, expr: 'sum(last_over_time(copy[10m]))', labels: {scope: all}}
          - {record: hour, expr: 'sum_over_time(each{scope=\"all\"}[1h])'}
        - {name: long, interval: 10m, rules: [{record: all, expr: 'sum_over_time(x[60d])'}]}",
    );
    let start_ms = days_ago(3);
    let series = [r#"x{i="1"}"#, r#"x{i="2"}"#].map(|name| (name, vec![Some(1); 20]));
    import(&cluster, "a", start_ms, &series);
    let times = [start_ms + 12 * STEP_MS, start_ms + 14 * STEP_MS - 1];
    let error = backfill(&cluster, times, &[]).unwrap_err();
    assert!(error.contains("keeps no raw samples") && error.contains("--allow-missing"), "{error}");

    backfill(&cluster, times, &["--group=g"]).unwrap();
    let first = times[0] / STEP_MS;
    assert_eq!(stored(&cluster, "hour", "scope")["all"], [(first, 12.0), (first + 1, 12.0)]);

    let deleted = cluster.nodes[0].ask(&["series", "delete", "x", "--tenant=a", "--yes"]);
    assert!(deleted.status.success(), "{deleted:?}");
    let error = backfill(&cluster, times, &["--group=g"]).unwrap_err();
    assert!(error.contains("can be undone"), "{error}");
}

#[test]
fn a_chain_closes_a_gap_that_begins_with_stale_markers() {
    let cluster = start(
        "groups: [{name: g, interval: 10m, rules: [\
         {record: total, expr: 'sum(last_over_time(x[10m]))'}, {record: twice, expr: 2 * total}]}]",
    );
    let start_ms = days_ago(3);
    let times = [start_ms, start_ms + 4 * STEP_MS - 1];
    for values in [[Some(1), None, None, Some(1)], [None, Some(2), Some(3), None]] {
        import(&cluster, "a", start_ms, &[("x", values.to_vec())]);
        backfill(&cluster, times, &[]).unwrap();
    }
    let wanted = Vec::from_iter((start_ms / STEP_MS..).zip([2.0, 4.0, 6.0, 2.0]));
    assert_eq!(stored(&cluster, "twice", "")[""], wanted);
}

#[test]
fn the_retention_and_the_deletions_of_source_tenants_count() {
    let cluster = start(
        "groups: [{name: g, interval: 10m, source_tenants: [short], rules: [\
         {record: total, expr: 'sum(sum_over_time(x[2d]))'}]}]",
    );
    let error = backfill(&cluster, [days_ago(2), days_ago(1)], &[]).unwrap_err();
    assert!(error.contains("a source of group g keeps no raw samples"), "{error}");

    let node = &cluster.nodes[0];
    let get = |path: &str| {
        tests::http::get(node.at.http, &format!("/api/v1/granary/rules/backfill{path}")).unwrap()
    };
    let plan = get(&format!("?tenant=a&start={}", seconds(days_ago(1)))).body;
    assert!(plan.contains(r#""deletions":{"last_ms":0,"of_all":true}"#), "{plan}");
    let deleted = node.ask(&["series", "delete", "x", "--tenant=short", "--allow-empty", "--yes"]);
    assert!(deleted.status.success(), "{deleted:?}");
    let next = get("/results?tenant=a&listed_ms=0&deleted_ms=0&of_all=true");
    assert!(next.status == 409 && next.body.contains("during the backfill"), "{next:?}");
}

#[test]
fn times_that_a_sender_may_still_deliver_are_refused() {
    let cluster =
        start("groups: [{name: g, interval: 10m, rules: [{record: n, expr: count(up)}]}]");
    let start_ms = now_ms() - 12 * STEP_MS;
    let send = |job: &str, minutes: std::ops::Range<i64>, last: f64| {
        let mut samples = Vec::from_iter(minutes.map(|it| (start_ms + it * 60_000, 1.0)));
        samples.last_mut().unwrap().1 = last;
        let labels = tests::write::labels(&[("__name__", "up"), ("job", job)]);
        tests::write::write(cluster.nodes[0].at.write, Some("a"), &[(labels, samples)]).unwrap();
    };
    send("removed", 0..10, f64::from_bits(proto::STALE_NAN_BITS));
    send("behind", 0..59, 1.0);
    let times = [start_ms, start_ms + 6 * STEP_MS];
    let error = backfill(&cluster, times, &[]).unwrap_err();
    assert!(error.contains("1 of the targets stop") && error.contains("behind"), "{error}");

    send("behind", 59..62, 1.0);
    let printed = backfill(&cluster, times, &[]).unwrap();
    assert!(printed.contains("g n 6 0 0 0") && !printed.contains("warning"), "{printed}");

    let otlp = tests::write::labels(&[("__name__", "target_info"), ("job", "shop")]);
    tests::write::write(cluster.nodes[0].at.write, Some("a"), &[(otlp, vec![(start_ms, 1.0)])])
        .unwrap();
    let printed = backfill(&cluster, times, &[]).unwrap();
    assert!(printed.contains("1 of the OTLP senders stop"), "{printed}");
}

#[test]
fn a_series_that_two_rules_share_does_not_hide_the_others_of_the_second() {
    let cluster = start(
        "groups:
        - {name: g, interval: 10m, rules: [{record: a, expr: 'last_over_time(x{i=\"1\"}[10m])'}]}
        - {name: h, interval: 10m, rules: [{record: a, expr: 'last_over_time(x[10m]) * 0'}]}",
    );
    let start_ms = days_ago(3);
    let series = [r#"x{i="1"}"#, r#"x{i="2"}"#].map(|name| (name, vec![Some(5); 6]));
    import(&cluster, "a", start_ms, &series);
    for group in ["--group=g", "--group=h"] {
        backfill(&cluster, [start_ms, start_ms + 6 * STEP_MS - 1], &[group]).unwrap();
    }
    let found = stored(&cluster, "a", "i");
    assert!(found["1"].iter().filter(|(_, value)| *value == 5.0).count() == 6, "{found:?}");
    assert!(found["2"].len() >= 5, "{found:?}");
}

#[test]
fn the_gap_of_a_site_is_filled_where_rules_have_reported_a_lag() {
    let rule = "{record: n, expr: 'last_over_time(x[10m])'}";
    let cluster = start(&format!("groups: [{{name: g, interval: 10m, rules: [{rule}]}}]"));
    let start_ms = days_ago(3);
    let lines = [
        (r#"x{site="a"}"#, "vvvvvvvvvvvvvv"),
        (r#"x{site="b"}"#, "vvvvvvvvvvvvvv"),
        (r#"n{site="a"}"#, "vvvvvvvvvvvvvv"),
        (r#"n{site="b"}"#, "vvv...vvvv..vv"),
        ("granary_rule_group_data_lag_seconds", "...vvv"),
    ];
    let series = lines
        .map(|(name, line)| (name, line.chars().map(|it| (it == 'v').then_some(600)).collect()));
    import(&cluster, "a", start_ms, &series);
    let printed = backfill(&cluster, [start_ms, start_ms + 13 * STEP_MS - 1], &[]).unwrap();
    assert!(printed.contains("g n 3 10 0 0"), "{printed}");
    assert_eq!(stored(&cluster, "n", "site")["b"].len(), 12);
}
