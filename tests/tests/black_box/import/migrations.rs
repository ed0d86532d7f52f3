//! The way from Mimir and from VictoriaMetrics: their history, their clients, and the comparison.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tests::http::{self, Framing, Request};
use tests::process::Process;
use tests::{Cluster, ports, write};

use super::*;

fn start(flag: &str) -> Cluster {
    ClusterPlan::of(1).flag("--sync-block-duration=500ms").flag(flag).start()
}

fn send(server: SocketAddr, path: &str, headers: &[(&str, &str)], body: &[u8]) -> http::Response {
    let request = Request { method: "POST", path, headers, body, framing: Framing::Length };
    http::send(server, &request).expect("a response")
}

/// All samples of a tenant in the days before a time.
fn stored(node: SocketAddr, tenant: &str, end_ms: i64) -> Result<Points, String> {
    let text = format!("{{tenant_id=\"{tenant}\"}}[9d]");
    let series = query::instant(node, &text, Some(end_ms))?.complete()?.series().into_iter();
    Ok(Points::from_iter(series.map(|mut series| {
        series.labels.remove("tenant_id");
        (series.labels, series.points)
    })))
}

#[test]
fn three_copies_of_a_block_of_mimir_count_once_and_are_stored_once() {
    let Some(data) = parts::data("MIMIRBUCKET_DIR") else { return };
    let cluster = start("--retention.resolution-raw=0d");
    let folder = cluster.folder();
    let said = import(folder, &data.join("bucket"), &["--from=mimir", "--dry-run"]).unwrap();
    assert!(said.contains("anonymous  2024-12-20T15:40:00Z"), "{said}");
    assert!(blocks(&cluster.bucket()).is_empty());

    let ulid = "01JFJBS3YP1SHZ3PJQ6HK76EC3";
    let block = data.join("bucket/anonymous").join(ulid);
    for copy in ["4", "5", "6"].map(|digit| format!("{}{digit}", &ulid[..25])) {
        let dir = folder.join("mimir/a").join(&copy);
        fs::create_dir_all(dir.join("chunks")).unwrap();
        for name in ["index", "chunks/000001"] {
            fs::copy(block.join(name), dir.join(name)).unwrap();
        }
        let meta = fs::read_to_string(block.join("meta.json")).unwrap();
        fs::write(dir.join("meta.json"), meta.replace(ulid, &copy)).unwrap();
    }
    let said = import(folder, &folder.join("mimir"), &["--from=mimir"]).unwrap();
    assert!(said.contains("imported 3 blocks with 1200 samples"), "{said}");

    let expected: Value =
        serde_json::from_slice(&fs::read(data.join("expected_response.json")).unwrap()).unwrap();
    let found = wait_for("the samples", LIMIT, || {
        let found = stored(cluster.nodes[0].at.http, "a", 1_734_710_000_000)?;
        if found.len() == 100 { Ok(found) } else { Err(format!("{} series", found.len())) }
    });
    for series in expected["data"]["result"].as_array().unwrap() {
        let labels: LabelMap = serde_json::from_value(series["metric"].clone()).unwrap();
        let wanted: Vec<(i64, String)> = serde_json::from_value(series["values"].clone()).unwrap();
        assert_eq!(found[&labels].len(), wanted.len());
        for ((time_ms, own), (seconds, value)) in found[&labels].iter().zip(wanted) {
            let error = own.parse::<f64>().unwrap() - value.parse::<f64>().unwrap();
            assert!(*time_ms == seconds * 1_000 && error.abs() < 1e-9, "{labels:?}");
        }
    }
    wait_for("the merge", LIMIT, || {
        let _ = cluster.nodes[0].ask(&["bucket", "compact"]);
        let all = blocks(&cluster.bucket()).into_iter();
        let raw = all.filter(|block| !block.is_marked() && block.resolution_ms() == 0);
        let samples = Vec::from_iter(raw.map(|block| block.samples()));
        if samples == [400] { Ok(()) } else { Err(format!("{samples:?}")) }
    });
    let said = import(folder, &folder.join("mimir"), &["--from=mimir"]).unwrap();
    assert!(said.contains("imported 0 blocks") && said.contains("3 were there"), "{said}");
}

#[test]
fn the_history_of_victoriametrics_is_imported_and_compared() {
    let Some(program) = parts::program("victoria-metrics") else { return };
    let cluster = start("--retention.resolution-raw=1y");
    let node = &cluster.nodes[0];
    let folder = cluster.folder();
    let old = ports::free();
    let mut command = Command::new(program);
    // Only one metric at a time stays below this limit.
    command.arg(format!("-httpListenAddr={old}")).arg("-search.maxSamplesPerQuery=1440");
    command.arg(format!("-storageDataPath={}/old", folder.display()));
    let _server = Process::start("VictoriaMetrics", &mut command, &folder.join("old.log"));
    wait_for("VictoriaMetrics", LIMIT, || http::get(old, "/health"));

    let start_ms = (now_ms() / DAY_MS - 5) * DAY_MS;
    let steps = |count: i64| (0..count).map(|at| (start_ms + at * 120_000, at as f64 / 4.0));
    let stale = (start_ms + 100 * 120_000, f64::from_bits(proto::STALE_NAN_BITS));
    let series = [
        (write::labels(&[("__name__", "x"), ("i", "stays")]), Vec::from_iter(steps(1_440))),
        (write::labels(&[("__name__", "w"), ("i", "ends")]), steps(100).chain([stale]).collect()),
        (write::labels(&[("i", "nameless")]), vec![(start_ms + DAY_MS - 1, f64::INFINITY)]),
    ];
    write::post_to("/api/v1/write", old, None, &write::body(&series), Framing::Length).unwrap();
    let export = wait_for("the export", LIMIT, || {
        http::get(old, "/internal/force_flush")?;
        let lines = ["stays", "ends", "nameless"].map(|name| {
            let selector = http::encoded(&format!("{{i=\"{name}\"}}"));
            let form = format!("match[]={selector}&reduce_mem_usage=1&start=1");
            http::post_form(old, "/api/v1/export", &form).map(|it| it.body).unwrap_or_default()
        });
        let is_whole = lines.iter().all(|line| line.starts_with('{'));
        if is_whole { Ok(lines.concat()) } else { Err(lines.concat()) }
    });
    fs::write(folder.join("export.json"), export).unwrap();

    let url = format!("http://{old}");
    let flags = ["--from=victoriametrics", "--tenant=a", "--start", &seconds(start_ms - DAY_MS)];
    let said = import(folder, Path::new(&url), &flags).unwrap();
    assert!(said.contains("imported 2 blocks with 1542 samples"), "{said}");
    let said = import(folder, Path::new(&url), &flags).unwrap();
    assert!(said.contains("imported 0 blocks") && said.contains("2 were there"), "{said}");
    import(folder, &folder.join("export.json"), &[flags[0], "--tenant=b"]).unwrap();

    let wanted = BTreeMap::from_iter(series.iter().map(|(labels, samples)| {
        let values = samples.iter().filter(|(_, value)| !value.is_nan());
        (labels.get("i").unwrap().to_owned(), Vec::from_iter(values.copied()))
    }));
    for tenant in ["a", "b"] {
        wait_for("the samples", LIMIT, || {
            let found = stored(node.at.http, tenant, now_ms())?.into_iter();
            let found = BTreeMap::from_iter(found.map(|(labels, points)| {
                let points = points.iter().map(|(ms, value)| (*ms, value.parse().unwrap()));
                (labels["i"].clone(), Vec::from_iter(points))
            }));
            if found == wanted { Ok(()) } else { Err(format!("{:?}", found.keys())) }
        });
    }

    // The hour has the stale marker, after which both systems must lack the series.
    let compare = |query: &str| {
        let end = seconds(start_ms + 4 * HOUR_MS);
        let arguments = ["compare", "--old", &url, "--tenant=a", "--step=2m", "--end", &end];
        let output = node.ask(&[&arguments[..], &["--query", query]].concat());
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (status, said) = compare(r#"count(w{i="ends"}) or vector(0)"#);
    assert!(status == Some(0) && said.contains("1 equal"), "{said}");
    let (status, said) = compare(r#"increase(w{i="ends"}[5m])"#);
    assert!(status == Some(1) && said.contains("series differ"), "{said}");
    assert_eq!(compare("unknown").0, Some(1));
}

#[test]
fn a_comparison_names_its_causes() {
    let clusters = ["--query.omit-tenant-label", "--query.omit-tenant-label=false"]
        .map(|flag| ClusterPlan::of(1).flag(flag).flag("--web.mimir-compatibility").start());
    let [old, new] = [0, 1].map(|at| &clusters[at].nodes[0]);
    let end_ms = now_ms();
    for (node, y) in [(old, 1.0), (new, 2.0)] {
        let series = [("x", 42.0), ("y", y)].map(|(name, value)| {
            (write::labels(&[("__name__", name)]), vec![(end_ms - 120_000, value)])
        });
        assert!(write::write(node.at.write, Some("a"), &series).unwrap().is_success());
    }
    let rule = "rules: [{record: r, expr: x / sum(x)}]";
    for (text, succeeds, names_label, says) in [
        ("expr: x / sum(x)", false, true, "1 different"),
        ("expr: x or vector(0)", false, true, "1 different"),
        ("expr: sum(y)", false, false, "1 different"),
        (rule, true, false, "1 equal"),
        (&format!("source_tenants: [a]\n{rule}"), false, true, "1 different"),
        ("{alert: A, expr: y * sum(x)}", false, false, "42 in the old system, 84 in granary"),
        ("expr: x(", false, false, "the old system: http"),
        ("[{expr: $a + $b}, {expr: $b}]", false, false, "--var=b=VALUE for 2,"),
    ] {
        let file = clusters[1].folder().join("queries.yml");
        fs::write(&file, text).unwrap();
        let flags = [format!("--old={}", old.at.http), format!("--end={}", seconds(end_ms))];
        let tenants = ["--tenant=a", "--old-tenant=a"];
        for tenant in &tenants[..1 + usize::from(succeeds)] {
            let output =
                new.ask(&["compare", &flags[0], &flags[1], tenant, file.to_str().unwrap()]);
            let said = String::from_utf8_lossy(&output.stdout);
            let found = [output.status.success(), said.contains("--query.omit-tenant-label")];
            assert!(found == [succeeds, names_label] && said.contains(says), "{text}: {output:?}");
        }
    }
}

#[test]
fn a_binary_export_is_refused_in_plain_words() {
    let cluster = ClusterPlan::of(1).make();
    let file = cluster.folder().join("export");
    let native = [0, 2 * now_ms(), 7].map(i64::to_be_bytes).concat();
    for (bytes, says) in [(&native[..], "native format"), (b"\x1b\0\x01", "no whole JSON line")] {
        fs::write(&file, bytes).unwrap();
        let flags = ["--from=victoriametrics", "--tenant=a"];
        for flags in [&flags[..], &flags[..1]] {
            let said = import(cluster.folder(), &file, flags).unwrap_err();
            assert!(said.contains(says) && !said.contains(['\0', '\x1b']), "{said:?}");
        }
    }
}

#[test]
fn a_rounded_sample_that_fills_a_gap_resets_no_counter() {
    let cluster = start("--retention.resolution-raw=1y");
    let at = &cluster.nodes[0].at;
    let end_ms = now_ms();
    let exact = [60_000, 0].map(|ago_ms| (end_ms - ago_ms, 995.196_608_209_864));
    let body = write::body(&[(write::labels(&[("__name__", "x")]), exact.to_vec())]);
    assert_eq!(send(at.write, "/api/v1/receive", &[("THANOS-TENANT", "a")], &body).status, 204);
    let metric = json!({"__name__": "x"});
    let line = json!({"metric": metric, "values": [995.196_608_21], "timestamps": [end_ms - 9]});
    let export = cluster.folder().join("export.json");
    fs::write(&export, format!("{line}\n")).unwrap();
    let said = import(cluster.folder(), &export, &["--from=victoriametrics", "--tenant=a"]);
    assert!(said.unwrap().contains("changes() counts"));
    let resets = wait_for("the imported sample", LIMIT, || {
        let text = "resets(x[5m]) and count_over_time(x[5m]) == 3";
        let mut found = query::instant(at.http, text, Some(end_ms))?.complete()?.series();
        found.pop().ok_or_else(|| "it is not there".to_owned())
    });
    assert_eq!(resets.points[0].1, "0");
}

#[test]
fn the_clients_of_mimir_and_of_thanos_work_side_by_side() {
    let cluster = start("--web.mimir-compatibility");
    let at = &cluster.nodes[0].at;
    let body = write::body(&[(write::labels(&[("__name__", "up")]), vec![(now_ms(), 1.0)])]);
    let [mimir, thanos] = [("X-Scope-OrgID", "a"), ("THANOS-TENANT", "b")];
    assert_eq!(send(at.write, "/api/prom/push", &[mimir], &body).status, 204);
    assert_eq!(send(at.write, "/api/v1/receive", &[thanos], &body).status, 204);
    assert_eq!(send(at.write, "/api/v1/push", &[mimir, thanos], &body).status, 400);

    let tenants = |headers: &[(&str, &str)]| {
        let path = "/prometheus/api/v1/query?query=up&tenant_label=true";
        let response = send(at.http, path, headers, b"");
        let body: Value = serde_json::from_str(&response.body).unwrap();
        let series = body["data"]["result"].as_array().into_iter().flatten();
        let mut names = Vec::from_iter(series.map(|it| it["metric"]["tenant_id"].clone()));
        names.sort_by_key(Value::to_string);
        json!([response.status, names])
    };
    assert_eq!(tenants(&[mimir]), json!([200, ["a"]]));
    assert_eq!(tenants(&[thanos]), json!([200, ["b"]]));
    assert_eq!(tenants(&[("X-Scope-OrgID", "a|b")]), json!([200, ["a", "b"]]));
    assert_eq!(tenants(&[mimir, thanos]), json!([400, []]));
    assert_eq!(http::get(at.http, "/ready").unwrap().status, 200);
    for path in ["granary/status", "status/top_queries", "status/%74op_queries"] {
        let response = http::get(at.http, &format!("/prometheus/api/v1/{path}")).unwrap();
        assert_eq!(response.status, 404, "{path}");
    }
    let path = "/api/v1/status/top_queries?tenant=b";
    let request =
        Request { method: "GET", path, headers: &[mimir], body: b"", framing: Framing::Length };
    assert_eq!(http::send(at.http, &request).unwrap().status, 403);
}
