//! What each reader gets around the cutoff of a retention rule.

use super::*;

/// What the counter `c` gains in a day.
const DAILY_INCREASE: f64 = 5_760.0;

fn set_list(file: &Path, rules: &str) {
    tests::tls::replace(
        file,
        &format!("retention: {{tenants: {{a: {{by_selector: [{rules}]}}}}}}"),
    );
}

/// Writes the counter `c` for the days of a history, and returns the number of its samples.
fn send_counter(node: &Node, history: &History) -> usize {
    let times = history.times_ms.clone().step_by(INTERVAL_MS as usize);
    let samples = Vec::from_iter(times.zip(0..).map(|(ms, n)| (ms + 1, f64::from(10 * n))));
    let series = [(write::labels(&[("__name__", "c")]), samples)];
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, Some("a"), &series)?;
        response.is_success().then_some(()).ok_or(response.body)
    });
    series[0].1.len()
}

fn value_of(answer: &Answer) -> Option<f64> {
    answer.series().first()?.points[0].1.parse().ok()
}

fn replace_delay(flags: &mut Vec<String>, delay: &str) {
    flags.retain(|flag| !flag.starts_with("--delete-delay"));
    flags.push(format!("--delete-delay={delay}"));
}

#[test]
fn a_typo_that_can_be_withdrawn_changes_no_rule_and_no_export() {
    const COUNT: &str = "sum(count_over_time(c[30d]))";
    let folder = tempfile::tempdir().unwrap();
    let [file, rules] = ["limits.yml", "rules.yml"].map(|name| folder.path().join(name));
    let group = format!("{{name: g, interval: 1s, rules: [{{record: r, expr: '{COUNT}'}}]}}");
    fs::write(&rules, format!("groups: [{group}]")).unwrap();
    let history = History::of_last_days("a", 8);
    let store_api = tests::ports::free();
    let cluster = start(1, &file, |flags| {
        replace_delay(flags, "1h");
        flags.push(format!("--rule-file=a={}", rules.display()));
        flags.push(format!("--thanos.address={store_api}"));
    });
    let node = &cluster.nodes[0];
    let samples = send_counter(node, &history) as f64;
    set_list(&file, "{selector: c, period: 5d}");
    wait_status(node, "after 5d");
    let typo_ms = now_ms();

    let hidden = query::instant(node.at.http, COUNT, None).unwrap();
    assert_eq!(value_of(&hidden), Some(samples / 4.0));
    assert!(hidden.warnings.concat().contains("rules of tenant a were shortened"), "{hidden:?}");
    let recent = query::instant(node.at.http, "sum(count_over_time(c[4d]))", None).unwrap();
    assert_eq!(recent.warnings, [""; 0]);
    let global = tests::ClusterPlan::of(1).flag(&format!("--endpoint=*={store_api}")).start();
    let global = global.nodes[0].at.http;
    let remote = wait_for("a response", LIMIT, || query::instant(global, COUNT, None));
    assert_eq!(value_of(&remote), Some(samples / 4.0));
    assert!(remote.warnings.concat().contains("rules of tenant a were shortened"), "{remote:?}");

    let form = [("query", COUNT.to_owned())];
    let alert = query::ask(node.at.http, "/api/v1/query", &form, &[("FromAlert", "true")]);
    assert_eq!(value_of(&alert.unwrap().complete().unwrap()), Some(samples));

    wait_for("a later result of the rule", LIMIT, || {
        let time = value_of(&query::instant(node.at.http, "timestamp(r)", None)?);
        (time > Some(typo_ms as f64 / 1_000.0)).then_some(()).ok_or(format!("{time:?}"))
    });
    assert_eq!(value_of(&query::instant(node.at.http, "r", None).unwrap()), Some(samples));

    let target = folder.path().join("export").display().to_string();
    let output = node.ask(&["export", "--tenant=a", "--match=c", &target]);
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(printed.contains(&format!("exported {samples} samples")), "{printed}");
}

#[test]
fn a_mistyped_rule_that_should_keep_series_is_reported_for_as_long_as_it_is_in_force() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("limits.yml");
    let history = History::of_last_days("a", 2);
    let cluster = start(1, &file, |flags| replace_delay(flags, "3s"));
    let node = &cluster.nodes[0];
    send_counter(node, &history);
    let wait_until_gone = |text: &str| {
        wait_for(&format!("no more {text}"), LIMIT, || {
            let status = node.status()?.to_string();
            (!status.contains(text)).then_some(()).ok_or(status)
        });
    };
    let all = "{selector: '{}', period: 30d}";
    set_list(&file, all);
    wait_status(node, "after 30d");
    wait_until_gone("after 30d");
    for period in ["0d", "5y"] {
        set_list(&file, &format!("{{selector: '{{__name__=\"c.*\"}}', period: {period}}}, {all}"));
        wait_status(node, "matches no series");
        let status = node.status().unwrap().to_string();
        assert!(!status.contains("retention rules hide"), "{status}");
        tests::clock::pause(Duration::from_secs(5));
        wait_status(node, "matches no series");
        // The series has ended days ago, and is still worth keeping.
        set_list(&file, &format!("{{selector: '{{__name__=~\"c.*\"}}', period: {period}}}, {all}"));
        wait_until_gone("matches no series");
    }
}

#[test]
fn the_first_day_after_a_cutoff_has_its_whole_increase_in_downsampled_data() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("limits.yml");
    // It waits if midnight is near.
    History::of_last_days("a", 1);
    let history = History::new("a", 2, 14);
    let cluster = start(1, &file, |flags| {
        replace_delay(flags, "1s");
        // Queries would read the raw samples on the disk.
        flags.retain(|flag| !flag.starts_with("--tsdb.retention"));
        flags.push("--tsdb.retention=1d".to_owned());
    });
    let node = &cluster.nodes[0];
    send_counter(node, &history);
    let cutoff_ms = history.times_ms.start + 5 * DAY_MS;
    let ask = |text: &str, time_ms: i64| {
        let form = [
            ("query", text.to_owned()),
            ("time", seconds(time_ms)),
            ("max_source_resolution", "1h".to_owned()),
        ];
        query::ask(node.at.http, "/api/v1/query", &form, &[])
    };
    set_list(&file, &format!("{{selector: c, period: {}d}}", (now_ms() - cutoff_ms) / DAY_MS));
    wait_for("hourly windows from the cutoff on", LIMIT, || {
        let windows = ask("c[2d]", cutoff_ms + DAY_MS - 1)?.complete()?.series();
        let count = windows.first().map(|series| series.points.len());
        (count == Some(24)).then_some(()).ok_or(format!("{count:?} points"))
    });
    for range in ["1d", "2d"] {
        let found = ask(&format!("sum(increase(c[{range}]))"), cutoff_ms + DAY_MS).unwrap();
        assert_eq!(found.warnings, [""; 0]);
        // The rate is exact to one scrape.
        assert!((value_of(&found).unwrap() - DAILY_INCREASE).abs() <= 10.0, "{found:?}");
    }
}
