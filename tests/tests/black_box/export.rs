//! `granary export` and `granary query`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use proto::histogram::FlatHistogram;
use proto::remote_write::RequestWriter;
use proto::{Labels, STALE_NAN_BITS};
use serde_json::Value;
use tests::bucket::blocks;
use tests::clock::{now_ms, wait_for};
use tests::cluster::bucket_yaml;
use tests::http::Framing;
use tests::node::granary;
use tests::prometheus::Prometheus;
use tests::{Cluster, ClusterPlan, Node, parts, query, write};

mod receivers;

const LIMIT: Duration = Duration::from_secs(60);
const STEP_MS: i64 = 60_000;
/// Nine hours, which are several pieces.
const STEPS: i64 = 540;
const ALL: &str = r#"{__name__=~".+"}[12h]"#;

fn text_of(output: &Output) -> Result<String, String> {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn export(node: &Node, target: &Path, flags: &[&str]) -> Result<String, String> {
    let target = target.display().to_string();
    text_of(&node.ask(&[&["export", "--tenant=a", &target], flags].concat()))
}

fn labels(metric: &str, name: &str, value: &str) -> Labels {
    write::labels(&[("__name__", metric), (name, value)])
}

/// Tenant `a` gets an HA pair, odd values and labels, a series that ends, and a histogram.
fn fill(node: &Node, end_ms: i64) {
    let times = || (0..STEPS).rev().map(move |age| end_ms - age * STEP_MS);
    let mut request = RequestWriter::default();
    // Server 0 is both the first and the earlier one, so that reads of any range follow it.
    for (server, early_ms) in [("0", 7), ("1", 0)] {
        let samples = Vec::from_iter(times().map(|ms| (ms - early_ms, (ms / 1_000) as f64)));
        request.series(&labels("pair_total", "prometheus_replica", server), &samples);
    }
    let odd = [0.1 + 0.2, 1e300, f64::INFINITY, f64::NEG_INFINITY, f64::NAN, -5e-324];
    let samples = Vec::from_iter(times().zip(odd.into_iter().cycle()));
    request.series(&labels("odd", "text", "=1+\"1\",\\\n\u{e4}"), &samples);
    let mut samples = Vec::from_iter(times().take(100).map(|ms| (ms, 1.0)));
    samples[99].1 = f64::from_bits(STALE_NAN_BITS);
    request.series(&labels("ended", "job", "j"), &samples);
    let histograms = times().zip(1..).map(|(ms, count)| {
        let count = f64::from(count);
        (ms, FlatHistogram { count, sum: count, positive: vec![(1, count)], ..<_>::default() })
    });
    request.histograms(&labels("latency", "job", "j"), &Vec::from_iter(histograms));
    let body = write::compressed(request.as_bytes());
    assert!(
        write::post(node.at.write, Some("a"), &body, Framing::Length)
            .expect("a response")
            .is_success()
    );
    let other = [(labels("secret", "job", "j"), vec![(end_ms, 1.0)])];
    assert!(write::write(node.at.write, Some("b"), &other).expect("a response").is_success());
}

fn start(plan: ClusterPlan) -> (Cluster, i64) {
    let cluster = plan.flag("--sync-block-duration=500ms").flag("--web.enable-admin-api").start();
    let end_ms = now_ms() - 1_000;
    fill(&cluster.nodes[0], end_ms);
    (cluster, end_ms)
}

/// Prometheus ignores the parameters that it does not know.
fn result(http: SocketAddr, tenant: &str, text: &str, time_ms: i64) -> Value {
    let form = [
        ("query", text.to_owned()),
        ("time", query::seconds(time_ms)),
        ("tenant", tenant.to_owned()),
        ("tenant_label", "false".to_owned()),
    ];
    let found = query::ask(http, "/api/v1/query", &form, &[]).and_then(|it| it.complete());
    let mut all = found.expect("a response").data["result"].as_array().expect("series").clone();
    all.sort_by_key(|series| series["metric"].to_string());
    all.into()
}

fn import_and_compare(cluster: &Cluster, source: &Path, selector: &str, end_ms: i64) {
    let bucket = cluster.folder().join("bucket.yml");
    fs::write(&bucket, bucket_yaml(&cluster.bucket())).expect("room for a file");
    let bucket = format!("--objstore.config-file={}", bucket.display());
    let node = &cluster.nodes[0];
    let source = source.display().to_string();
    text_of(&node.ask(&["import", "--tenant=copy", &bucket, &source])).expect("it is imported");
    let expected = result(node.at.http, "a", selector, end_ms);
    assert_ne!(expected, Value::Array(Vec::new()));
    wait_for("the same samples", LIMIT, || {
        let found = result(node.at.http, "copy", ALL, end_ms);
        if found == expected {
            Ok(())
        } else {
            Err([&found, &expected].map(outline).join(", not "))
        }
    });
}

/// The labels of each series, and the number of its floats.
fn outline(result: &Value) -> String {
    let all = result.as_array().expect("series").iter();
    all.map(|it| format!("{} {}; ", it["metric"], it["values"].as_array().map_or(0, Vec::len)))
        .collect()
}

#[test]
fn prometheus_and_an_import_return_what_granary_does() {
    let Some(program) = parts::program("prometheus3") else { return };
    let (cluster, end_ms) = start(ClusterPlan::of(1));
    let node = &cluster.nodes[0];
    let hour = [3, 2].map(|hours| query::seconds(end_ms - hours * 3_600_000));
    node.ask_json(&[
        "series",
        "delete",
        "--tenant=a",
        "--yes",
        "odd",
        "--start",
        &hour[0],
        "--end",
        &hour[1],
    ]);
    let target = cluster.folder().join("out");
    let said = export(node, &target, &[]).unwrap();
    assert!(said.contains("exported 1659 samples"), "{said}");
    let written = blocks(&target).len();
    assert!(written > 1);
    assert!(export(node, &target, &[]).unwrap_err().contains("has finished already"));
    assert_eq!(blocks(&target).len(), written);
    import_and_compare(&cluster, &target, ALL, end_ms);

    let path = format!("--storage.tsdb.path={}", target.display());
    let port = tests::ports::free();
    let config = cluster.folder().join("empty.yml");
    fs::write(&config, "{}").unwrap();
    let mut command = std::process::Command::new(program);
    command.arg(path).arg(format!("--web.listen-address={port}"));
    command.arg(format!("--config.file={}", config.display()));
    let log = cluster.folder().join("prometheus.log");
    let process = tests::process::Process::start("prometheus", &mut command, &log);
    let mut server = Prometheus { address: port, process };
    server.wait_ready();
    let ended_ms = end_ms - (STEPS - 101) * STEP_MS;
    for (text, time_ms) in [(ALL, end_ms), ("count by (__name__) ({job='j'})", ended_ms)] {
        let [ours, theirs] = [node.at.http, port].map(|http| result(http, "a", text, time_ms));
        assert!(ours == theirs, "{text}: {:.500}", theirs.to_string());
    }

    let both = cluster.folder().join("both");
    let said = export(
        node,
        &both,
        &["--keep-replicas", "--match=pair_total", "--match={__name__=~'p.*'}"],
    );
    assert!(said.unwrap().contains("exported 1080 samples"));

    let state = fs::read(target.join("export.json")).unwrap();
    let mut state: Value = serde_json::from_slice(&state).unwrap();
    state["is_finished"] = false.into();
    fs::write(both.join("export.json"), state.to_string()).unwrap();
    assert!(export(node, &both, &[]).unwrap_err().contains("lacks the last run's block"));
}

#[test]
fn a_text_refuses_what_it_cannot_hold_and_goes_on_with_a_flag() {
    let (cluster, end_ms) = start(ClusterPlan::of(1));
    let node = &cluster.nodes[0];
    let target = cluster.folder().join("out.txt");
    let mut flags = vec!["--format=openmetrics"];
    for flag in ["--drop-native-histograms", "--drop-stale-markers"] {
        flags.push(flag);
        let others = Vec::from_iter(flags.iter().copied().filter(|it| *it != flag));
        let error = export(node, &target, &others).unwrap_err();
        assert!(error.contains("OpenMetrics cannot hold"), "{error}");
        assert!(!fs::read_to_string(&target).unwrap().contains("# EOF"));
    }
    let said = export(node, &target, &flags).unwrap();
    assert!(said.contains("1 stale markers") && said.contains("540 native histograms"), "{said}");
    assert_eq!(fs::read_to_string(&target).unwrap().lines().count(), 2 * 540 + 99 + 1);
    import_and_compare(&cluster, &target, r#"{__name__=~".+", __name__!="latency"}[12h]"#, end_ms);
}

#[test]
fn a_killed_export_to_another_system_sends_everything_within_a_tenants_limits() {
    let Some(program) = parts::program("prometheus") else { return };
    let folder = tempfile::tempdir().unwrap();
    let limits = folder.path().join("limits.yml");
    fs::write(&limits, "read: {default: {max_total_query_length: 20m}}").unwrap();
    let limits = format!("--receive.limits-config-file={}", limits.display());
    let (cluster, end_ms) = start(ClusterPlan::of(1).flag(&limits));
    let node = &cluster.nodes[0];
    let receiver = Prometheus::receiver(&program, cluster.folder());
    let url = format!("http://{}/api/v1/write", receiver.address);
    let state = cluster.folder().join("state.json");
    let state_flag = format!("--state-file={}", state.display());
    let error = export(node, Path::new(&url), &[&state_flag]).unwrap_err();
    assert!(error.contains("--send-native-histograms"), "{error}");

    let flags = [&state_flag, "--drop-native-histograms"];
    let mut command = granary();
    command.args(["export", "--tenant=a", &url]).args(flags).stderr(Stdio::null());
    let mut first = command.arg(format!("--node=http://{}", node.at.http)).spawn().unwrap();
    wait_for("some progress", LIMIT, || {
        let saved: Value = serde_json::from_slice(&fs::read(&state).unwrap()).unwrap();
        if saved["totals"]["samples"] == 0 { Err("none".to_owned()) } else { Ok(()) }
    });
    // As if it were killed before it had seen a response.
    receiver.process.signal(libc::SIGSTOP);
    wait_for("a request", LIMIT, || {
        let saved: Value = serde_json::from_slice(&fs::read(&state).unwrap()).unwrap();
        saved["unconfirmed"].as_u64().ok_or("none".to_owned())
    });
    first.kill().and(first.wait()).unwrap();
    receiver.process.signal(libc::SIGCONT);
    let error = export(node, Path::new(&url), &[&state_flag, "--match=odd"]).unwrap_err();
    assert!(error.contains("belongs to an export with --tenant=a"), "{error}");
    let said = export(node, Path::new(&url), &flags).unwrap();
    assert!(said.contains("exported 1180 samples"), "{said}");
    let counts = query::instant(receiver.address, "count_over_time(odd[12h])", Some(end_ms));
    assert_eq!(Vec::from_iter(counts.unwrap().by_label("text").into_values()), ["540"]);
}

#[test]
fn prometheus_has_the_same_rates_on_the_export_of_a_pair_whose_servers_restart() {
    let Some(program) = parts::program("prometheus") else { return };
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    let start_ms = now_ms() / 1_000 * 1_000 - 3_000_000;
    let mut all = Vec::new();
    for offset_ms in [30, 1_000, 4_000, 7_500, 11_000, 14_970] {
        for (server, first_ms, down_s) in [("0", 0, 700..790), ("1", offset_ms, 900..1_000)] {
            let scrapes = (first_ms..2_400_000).step_by(15_000);
            let kept = scrapes.filter(|ms| !down_s.contains(&(ms / 1_000)));
            // The target restarts at 1,800 s.
            let samples = kept.map(|ms| (start_ms + ms, (ms % 1_800_000) as f64 / 100.0));
            let offset = offset_ms.to_string();
            let names = [("__name__", "c_total"), ("offset", &offset), ("__replica__", server)];
            all.push((write::labels(&names), Vec::from_iter(samples)));
        }
    }
    assert!(write::write(node.at.write, Some("a"), &all).expect("a response").is_success());
    let receiver = Prometheus::receiver(&program, cluster.folder());
    let url = format!("http://{}/api/v1/write", receiver.address);
    let state = format!("--state-file={}", cluster.folder().join("state.json").display());
    export(node, Path::new(&url), &[&state]).unwrap();
    for text in ["rate(c_total[5m])", "resets(c_total[10m])"] {
        // Prometheus 2 includes a sample at the very start of a range, so no step has one.
        let [here, there] = [node.at.http, receiver.address].map(|address| {
            let found = query::range(address, text, start_ms + 600_250, start_ms + 2_390_000, "7");
            let points = found.unwrap().series().into_iter().flat_map(|it| it.points);
            Vec::from_iter(points.map(|(_, value)| value.parse::<f64>().unwrap()))
        });
        assert_eq!([here.len(), there.len()], [6 * 256; 2], "{text}");
        let mut both = here.iter().zip(&there).enumerate();
        assert_eq!(both.find(|(_, (a, b))| (*a - *b).abs() > *a / 100.0), None, "{text}");
    }
}

#[test]
fn an_export_without_some_nodes_says_so() {
    let (mut cluster, end_ms) = start(ClusterPlan::of(3).flag("--receive.replication-factor=1"));
    // So many that the other nodes surely have some.
    let more = (0..60).map(|n| (labels("m", "n", &n.to_string()), vec![(end_ms, 1.0)]));
    let response = write::write(cluster.nodes[0].at.write, Some("a"), &Vec::from_iter(more));
    assert!(response.unwrap().is_success());
    cluster.nodes[2].kill();
    let target = cluster.folder().join("out");
    let mut command = granary();
    command.args(["export", "--tenant=a", &format!("--node=http://{}", cluster.nodes[0].at.http)]);
    let log = cluster.folder().join("export.log");
    let waiting = tests::process::Process::start("export", command.arg(&target), &log);
    let first = wait_for("a line", LIMIT, || {
        let said = fs::read_to_string(&log).unwrap_or_default();
        said.split_once('\n').map(|(line, _)| line.to_owned()).ok_or(said)
    });
    assert!(first.contains("waiting: ") && first.contains("--allow-incomplete"), "{first}");
    drop(waiting);
    let said = export(&cluster.nodes[0], &target, &["--allow-incomplete"]).unwrap();
    assert!(said.contains("warning: the export may be incomplete"), "{said}");
}

#[test]
fn a_query_prints_a_table_json_or_csv_also_with_enforced_tenancy() {
    let cluster = ClusterPlan::of(1).flag("--query.enforce-tenancy").start();
    let node = &cluster.nodes[0];
    let time_ms = now_ms() / 1_000 * 1_000 - 1_000;
    let series = [(labels("m", "version", "=1.10"), vec![(time_ms, 2.5)])];
    assert!(write::write(node.at.write, Some("a"), &series).unwrap().is_success());
    let run = |more: &[&str]| text_of(&node.ask(&[&["query", "--tenant=a"], more].concat()));
    let table = run(&["m"]).unwrap();
    assert!(table.contains(r#"m{version="=1.10"}  20"#), "{table}");
    assert!(table.starts_with("SERIES ") && table.ends_with("  2.5\n"), "{table}");
    let start = query::seconds(time_ms);
    let csv =
        run(&["-o", "csv", "--start", &start, "--end", &start, "sum by (version) (m)"]).unwrap();
    assert!(csv.starts_with("series,time,value\n\"{version=\"\"=1.10\"\"}\",20"), "{csv}");
    assert_eq!(
        node.ask_json(&["query", "--tenant=a", "m"])["data"]["result"][0]["value"][1],
        "2.5"
    );
    assert_eq!(run(&["--time=-1h", "m"]).unwrap(), "no series\n");
    assert_eq!(run(&["--time=2020-01-04", "m"]).unwrap(), "no series\n");
    let typo = text_of(&node.ask(&["query", "--tenant=typo", "m"])).unwrap();
    assert!(typo.contains("the tenant typo has no series at any time"), "{typo}");
    for format in ["table", "csv", "json"] {
        let shown = run(&["-o", format, r#"label_replace(m, "l", "\x1b[2J\u009b", "", "")"#]);
        assert!(shown.as_ref().unwrap().contains(r"\u001b[2J\u009b"), "{shown:?}");
    }
    assert!(run(&["sum("]).unwrap_err().contains("parse error"));
    assert!(text_of(&node.ask(&["query", "m"])).unwrap_err().contains("must name the tenant"));
}

#[test]
fn all_commands_accept_the_same_spellings_of_a_time() {
    let cluster = ClusterPlan::of(1).flag("--web.enable-admin-api").start();
    let node = &cluster.nodes[0];
    let folder = cluster.folder().display();
    fs::write(cluster.folder().join("bucket.yml"), bucket_yaml(&cluster.bucket())).unwrap();
    for command in [
        "query m".to_owned(),
        "usage".to_owned(),
        format!("export {folder}/out"),
        "series delete --dry-run m".to_owned(),
        "rules backfill --dry-run".to_owned(),
        format!("compare --old=http://{} --query=m", node.at.http),
        format!("import --objstore.config-file={folder}/bucket.yml --from=mimir {folder}/bucket"),
    ] {
        for (start, is_valid) in
            [("2026-01-04", true), ("-5h", true), ("now-5h", true), ("5x", false)]
        {
            let flags = ["--tenant=a", "--start", start, "--end=now"];
            let output = node.ask(&Vec::from_iter(command.split(' ').chain(flags)));
            let said = text_of(&output).unwrap_or_else(|error| error);
            let signs = ["no time of this century", "cannot parse", "unexpected argument"];
            let is_refused = signs.iter().any(|sign| said.contains(sign));
            assert_eq!(is_refused, !is_valid, "{command} --start {start}: {said}");
        }
    }
}

#[test]
fn labels_are_exported_as_they_were_sent() {
    let cluster =
        ClusterPlan::of(1).flag("--label=region=\"eu\"").flag("--query.external-labels").start();
    let node = &cluster.nodes[0];
    let sent = [
        r#"o{exported_tenant_id="x",tenant_id="c1"}"#,
        r#"o{region="us"}"#,
        r#"o{tenant_id="a"}"#,
        r#"o{tenant_id="c1"}"#,
    ];
    let series = sent.map(|text| {
        let pairs = text[2..].trim_end_matches('}').split(',').filter_map(|it| it.split_once('='));
        let pairs = pairs.map(|(name, value)| (name, value.trim_matches('"')));
        (
            write::labels(&Vec::from_iter(pairs.chain([("__name__", "o")]))),
            vec![(now_ms() - 1_000, 1.0)],
        )
    });
    assert!(write::write(node.at.write, Some("a"), &series).expect("a response").is_success());
    let file = cluster.folder().join("a.txt");
    export(node, &file, &["--format=openmetrics"]).expect("it is exported");
    let text = fs::read_to_string(&file).expect("it is written");
    let mut found = Vec::from_iter(text.lines().filter_map(|line| line.split(' ').next()));
    found.retain(|series| series.starts_with('o'));
    found.sort_unstable();
    assert_eq!(found, sent);
}
