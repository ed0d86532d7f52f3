//! `granary usage`: bytes add up, previews come true, and reads survive a restart.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tests::bucket::{Block, blocks};
use tests::clock::{now_ms, wait_for};
use tests::http::{Framing, Request};
use tests::samples::windows_of;
use tests::{Cluster, ClusterPlan, Node, http, write};

use crate::import::import;
use crate::users::digest_of;

const WAIT_LIMIT: Duration = Duration::from_secs(90);
const DAY_MS: i64 = 86_400_000;
const METRICS: [&str; 3] = ["constant", "exploding", "noisy"];

/// Imports an hour of each of two days, ten and three days ago.
fn import_history(folder: &Path, metrics: &[&str], now_ms: i64) {
    let mut text = String::new();
    for metric in metrics {
        let (series, steps) = if *metric == "exploding" { (500, 1) } else { (40, 120) };
        for (id, days) in (0..series).flat_map(|id| [(id, 10), (id, 3)]) {
            let width = if steps == 1 { 40 } else { 1 };
            for step in 0..steps {
                let value = if *metric == "noisy" { (step as f64).sin() } else { 1.0 };
                let time_s = (now_ms / DAY_MS - days) * 86_400 + step * 30;
                let labels = format!("id=\"{id:0width$}\",team=\"{}\"", id % 2);
                writeln!(text, "{metric}{{{labels}}} {value} {time_s}").expect("a text grows");
            }
        }
    }
    let file = folder.join("history.om");
    std::fs::write(&file, text + "# EOF\n").expect("room for a file");
    import(folder, &file, &["--tenant=a"]).expect("an import");
}

fn chunks_of(block: &Block) -> PathBuf {
    block.folder.join("chunks/000001")
}

fn bytes_in(folder: &Path, until_ms: i64) -> u64 {
    let old = blocks(folder).into_iter().filter(|block| block.times().1 <= until_ms);
    let files = old.flat_map(|block| [chunks_of(&block), block.folder.join("index")]);
    files.map(|file| file.metadata().map_or(0, |it| it.len())).sum()
}

fn is_near(found: &Value, expected: u64, percent: u64) -> bool {
    found.as_u64().is_some_and(|found| found.abs_diff(expected) * 100 <= expected * percent)
}

/// The first complete report that `is_ready`.
fn usage_once(node: &Node, flags: &[&str], is_ready: impl Fn(&Value) -> bool) -> Value {
    wait_for("a report", WAIT_LIMIT, || {
        let mut response = node.ask_json(&[&["usage", "--allow-incomplete"], flags].concat());
        match response["warnings"].is_null() && is_ready(&response["data"]) {
            true => Ok(response["data"].take()),
            false => Err(response.to_string()),
        }
    })
}

fn usage(node: &Node, flags: &[&str]) -> Value {
    usage_once(node, flags, |_| true)
}

fn column(report: &Value, key: &str) -> Value {
    report["rows"].as_array().into_iter().flatten().map(|row| row[key].clone()).collect()
}

fn start(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
}

fn stop(node: &mut Node) {
    node.terminate();
    node.wait_end();
}

/// Writes each metric for the teams `x.y`, `x_y` and `z`.
fn write_now(node: &Node, tenant: &str) {
    let all = METRICS.iter().flat_map(|metric| {
        ["x.y", "x_y", "z"].map(|team| write::labels(&[("__name__", metric), ("team", team)]))
    });
    store(node, tenant, &Vec::from_iter(all.map(|labels| (labels, vec![(now_ms(), 1.0)]))));
}

fn store(node: &Node, tenant: &str, series: &[tests::samples::Written]) {
    wait_for("a write", WAIT_LIMIT, || {
        let response = write::write(node.at.write, Some(tenant), series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

#[test]
fn indexes_alone_give_the_bytes_and_what_a_retention_saves() {
    let plan = ClusterPlan::of(1).flag("--compact=off").flag("--web.enable-admin-api");
    let mut cluster = plan.make();
    let now_ms = now_ms();
    import_history(cluster.folder(), &METRICS, now_ms);
    let bucket = cluster.bucket();
    for file in blocks(&bucket).iter().map(chunks_of) {
        std::fs::write(&file, vec![0; file.metadata().unwrap().len() as usize]).unwrap();
    }
    start(&mut cluster);
    let node = &cluster.nodes[0];
    let all = bytes_in(&bucket, i64::MAX);
    for (by, series) in
        [("metric", &[40, 500, 40][..]), ("team", &[290, 290]), ("tenant", &[580]), ("no", &[580])]
    {
        let flags = ["--sort=name", "--by", by];
        let report = usage_once(node, &flags, |it| is_near(&it["totals"]["bytes"], all, 1));
        assert_eq!(column(&report, "block_series"), json!(series));
    }
    assert!(is_near(&usage(node, &["--start=-7d"])["totals"]["bytes"], all / 2, 1));
    for metric in METRICS {
        let preview = usage(node, &["--tenant=a", "--keep=7d", metric])["preview"].take();
        let without = tempfile::tempdir().unwrap();
        let others = Vec::from_iter(METRICS.into_iter().filter(|it| *it != metric));
        import_history(without.path(), &others, now_ms);
        let cutoff_ms = preview["cutoff_ms"].as_i64().unwrap();
        let left = bytes_in(&without.path().join("bucket"), cutoff_ms);
        let saved = bytes_in(&bucket, cutoff_ms) - left;
        println!("{metric}: {} predicted, {saved} saved", preview["saved_bytes"]);
        assert!(saved > 0 && is_near(&preview["saved_bytes"], saved, 10));
        let daily = usage(node, &["--tenant=a", "--drop", metric])["preview"].take();
        assert!(is_near(&daily["saved_bytes_per_day"], 24 * saved, 10), "{daily}");
    }

    let before = usage(node, &["noisy"]);
    let path = "/api/v1/admin/tsdb/delete_series";
    assert_eq!(http::post_form(node.at.http, path, "tenant=a&match[]=noisy").unwrap().status, 204);
    let after = usage(node, &[]);
    assert_eq!(column(&after, "value"), json!(["exploding", "constant"]));
    assert_eq!(after["totals"]["deleted_bytes"], before["totals"]["bytes"]);
}

#[test]
fn a_metric_counts_from_its_first_sample_to_its_last() {
    let mut cluster = ClusterPlan::of(1).flag("--compact=off").make();
    let start_s = (now_ms() / DAY_MS - 3) * 86_400;
    let mut text = String::new();
    for (metric, minutes) in [("old", 0..30), ("young", 90..120)] {
        text.extend(minutes.map(|minute| format!("{metric} 1 {}\n", start_s + 60 * minute)));
    }
    let file = cluster.folder().join("history.om");
    std::fs::write(&file, text + "# EOF\n").unwrap();
    import(cluster.folder(), &file, &["--tenant=a"]).unwrap();
    start(&mut cluster);
    let node = &cluster.nodes[0];
    let young = usage_once(node, &["--tenant=a", "--drop", "young"], |it| it["rows_matched"] == 1);
    let half_an_hour = young["totals"]["bytes"].as_u64().unwrap();
    assert!(is_near(&young["preview"]["saved_bytes_per_day"], 48 * half_an_hour, 10), "{young}");
    for (flag, metric) in [("--end", "old"), ("--start", "young")] {
        let half = usage(node, &[flag, &(start_s + 3_600).to_string()]);
        assert_eq!(column(&half, "value"), json!([metric]));
    }
    let all = usage(node, &["--tenant=a", "--keep=2d", "{}"]);
    assert_eq!(all["preview"]["saved_bytes"], all["totals"]["bytes"]);
}

#[test]
fn a_retention_saves_only_the_blocks_that_end_by_its_cutoff() {
    let mut cluster = ClusterPlan::of(1).flag("--compact=off").make();
    // A block begins on an even day, and this one has a sample of the next day too.
    let first_day = (now_ms() / DAY_MS - 6) / 2 * 2;
    let lines = [0, 1].map(|day| format!("m 1 {}\n", (first_day + day) * 86_400));
    let file = cluster.folder().join("history.om");
    std::fs::write(&file, lines.concat() + "# EOF\n").unwrap();
    import(cluster.folder(), &file, &["--tenant=a"]).unwrap();
    start(&mut cluster);
    let node = &cluster.nodes[0];
    let all = usage_once(node, &[], |report| report["rows_matched"] == 1)["totals"]["bytes"].take();
    for days in 3..=7 {
        let preview =
            usage(node, &["--tenant=a", &format!("--keep={days}d"), "m"])["preview"].take();
        let is_before = preview["cutoff_ms"].as_i64().unwrap() >= (first_day + 2) * DAY_MS;
        assert_eq!(preview["saved_bytes"], if is_before { all.clone() } else { json!(0) });
    }
}

#[test]
fn a_preview_leaves_out_what_other_rules_keep_or_expire_already() {
    let mut cluster = ClusterPlan::of(1).flag("--compact=off").make();
    import_history(cluster.folder(), &METRICS, now_ms());
    let limits = cluster.folder().join("limits.yml");
    let rules = [("noisy", "5y"), ("constant", "5d"), ("{}", "7d")]
        .map(|(selector, period)| json!({"selector": selector, "period": period}));
    let file = json!({"retention": {"tenants": {"a": {"by_selector": rules}}}});
    std::fs::write(&limits, file.to_string()).unwrap();
    cluster.nodes[0].flags.push(format!("--receive.limits-config-file={}", limits.display()));
    start(&mut cluster);
    let node = &cluster.nodes[0];
    usage_once(node, &[], |report| report["ranges"].as_array().is_some_and(|it| it.len() == 2));
    let bytes_of =
        |selector: &str, flag: &str| usage(node, &[flag, selector])["totals"]["bytes"].take();
    for (keep, selector, saved, advice) in [
        ("2d", "{team='1'}", bytes_of("exploding{team='1'}", "--start=-7d"), "insert it as rule 3"),
        ("7d", "noisy{team='1'}", bytes_of("noisy{team='1'}", "--end=-7d"), "insert it as rule 1"),
        ("2d", "constant", bytes_of("constant", "--start=-7d"), "replaces rule 2"),
        ("2d", "{__name__=~'no.*'}", json!(0), "rule 1 comes first for the series that it matches"),
        ("7d", "exploding", json!(0), "insert it as rule 3"),
        ("1y", "exploding", json!(0), "insert it as rule 3"),
    ] {
        let preview = usage(node, &["--tenant=a", "--keep", keep, selector])["preview"].take();
        assert!(is_near(&preview["saved_bytes"], saved.as_u64().unwrap(), 2), "{saved}: {preview}");
        assert!(preview["lines"].as_str().unwrap().contains(advice), "{selector}: {preview}");
    }
}

#[test]
fn a_preview_names_what_its_rule_cannot_remove() {
    let mut cluster = ClusterPlan::of(1).flag("--compact=off").make();
    import_history(cluster.folder(), &METRICS, now_ms());
    // As if another system had written the older block.
    let old = blocks(&cluster.bucket()).into_iter().min_by_key(Block::times).unwrap();
    let ulid = format!("{}0000000000000000", &old.ulid[..10]);
    let meta = std::fs::read_to_string(old.folder.join("meta.json")).unwrap();
    let mut meta: Value = serde_json::from_str(&meta.replace(&old.ulid, &ulid)).unwrap();
    meta["thanos"]["extensions"] = Value::Null;
    meta["compaction"]["sources"] = json!([ulid]);
    std::fs::write(old.folder.join("meta.json"), meta.to_string()).unwrap();
    std::fs::rename(&old.folder, cluster.bucket().join(ulid)).unwrap();
    let rules = cluster.folder().join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, rules: [{record: noisy, expr: x}]}]").unwrap();
    cluster.nodes[0].flags.push(format!("--rule-file=a={}", rules.display()));
    start(&mut cluster);
    let node = &cluster.nodes[0];
    usage_once(node, &[], |report| report["ranges"].as_array().is_some_and(|it| it.len() == 2));
    let preview = usage(node, &["--tenant=a", "--keep=7d", "constant"])["preview"].take();
    assert_eq!(preview["saved_bytes"], 0);
    assert!(preview["notes"].to_string().contains("bucket own"), "{preview}");
    let preview = usage(node, &["--tenant=a", "--keep=2d", "constant"])["preview"].take();
    let newer = usage(node, &["--start=-7d", "constant"])["totals"]["bytes"].take();
    assert_eq!(preview["saved_bytes"], newer);

    let flags = ["--tenant=a", "--drop", "noisy"];
    let recorded = usage_once(node, &flags, |it| it["preview"]["saved_bytes_per_day"] == 0);
    assert!(recorded["preview"]["notes"].to_string().contains("leaves out noisy"), "{recorded}");
    let [alone, both] = ["constant", "{__name__=~'constant|noisy'}"]
        .map(|selector| usage(node, &["--tenant=a", "--drop", selector])["preview"].take());
    assert!(alone["notes"] == json!([]) && alone["saved_bytes_per_day"] != 0, "{alone}");
    assert!(is_near(
        &both["saved_bytes_per_day"],
        alone["saved_bytes_per_day"].as_u64().unwrap(),
        20
    ));
    let said = String::from_utf8(node.ask(&["usage"]).stdout).unwrap();
    assert!(said.contains("in unused metrics, which nothing has read since 20"), "{said}");
}

#[test]
fn a_rule_may_match_any_label_that_queries_do_not_add() {
    for (flag, is_added) in
        [("--query.external-labels=false", false), ("--query.external-labels", true)]
    {
        let cluster = ClusterPlan::of(1).flag(r#"--label=cluster="central""#).flag(flag).start();
        let preview = ["usage", "--tenant=a", "--keep=7d", "{cluster='prod'}"];
        assert_eq!(cluster.nodes[0].ask(&preview).status.success(), !is_added);
        let limits = cluster.folder().join("limits.yml");
        let rules = json!([{"selector": "{cluster='prod'}", "period": "7d"}]);
        let file = json!({"retention": {"tenants": {"a": {"by_selector": rules}}}});
        std::fs::write(&limits, file.to_string()).unwrap();
        let mut check = tests::node::granary();
        check.args(["config", "check", r#"--label=cluster="central""#, flag]);
        check.arg(format!("--receive.limits-config-file={}", limits.display()));
        assert_eq!(check.output().unwrap().status.success(), !is_added);
    }
}

#[test]
fn selectors_marks_and_damage_apply_to_blocks() {
    let mut cluster = ClusterPlan::of(1).flag("--compact=off").make();
    import_history(cluster.folder(), &METRICS, now_ms());
    import(cluster.folder(), &cluster.folder().join("history.om"), &["--tenant=broken"]).unwrap();
    for block in blocks(&cluster.bucket()) {
        if block.label("tenant_id") == "broken" {
            let index = block.folder.join("index");
            std::fs::write(&index, vec![0; index.metadata().unwrap().len() as usize]).unwrap();
        } else if block.times().1 < now_ms() - 7 * DAY_MS {
            let mark = json!({"id": block.ulid, "deletion_time": now_ms() / 1000, "version": 1});
            std::fs::write(block.folder.join("deletion-mark.json"), mark.to_string()).unwrap();
        }
    }
    let mut users = [("ops", "*"), ("team", "a")].map(|(name, tenant)| {
        json!({"username": name, "bearer_token_sha256": digest_of(name), "tenants": [tenant],
            "permissions": ["read"]})
    });
    users[1]["selectors"] = json!(["noisy{team='1'}", "noisy{id=~'0|1'}"]);
    let file = cluster.folder().join("users.yml");
    std::fs::write(&file, json!({"users": users}).to_string()).unwrap();
    cluster.nodes[0].flags.push(format!("--http.config={}", file.display()));
    start(&mut cluster);
    let get = |token: &str, parameters: &str| -> Value {
        let path = &format!("/api/v1/status/usage?{parameters}");
        let bearer = format!("Bearer {token}");
        let headers = &[("Authorization", bearer.as_str())];
        let request = Request { method: "GET", path, headers, body: &[], framing: Framing::Length };
        serde_json::from_str(&http::send(cluster.nodes[0].at.http, &request).unwrap().body).unwrap()
    };
    let all = wait_for("the listing", WAIT_LIMIT, || {
        let all = get("ops", "partial_response=true");
        if all["data"]["rows_matched"] == 3 { Ok(all) } else { Err(all.to_string()) }
    });
    assert!(all["warnings"].to_string().contains("2 blocks were not measured"), "{all}");
    let one_block = bytes_in(&cluster.bucket(), i64::MAX) / 4;
    for key in ["bytes", "marked_bytes"] {
        assert!(is_near(&all["data"]["totals"][key], one_block, 1), "{all}");
    }
    let headers = &[("Authorization", "Bearer ops")];
    let path = "/metrics";
    let request = Request { method: "GET", path, headers, body: &[], framing: Framing::Length };
    let page = http::send(cluster.nodes[0].at.http, &request).unwrap().body;
    for place in ["bucket", "marked"] {
        let series = format!("granary_tenant_stored_bytes{{tenant=\"a\",place=\"{place}\"}} ");
        let bytes = page.lines().find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok());
        assert!(is_near(&json!(bytes), one_block, 1), "{place}: {bytes:?}, not {one_block}");
    }
    let own = get("team", "");
    assert_eq!(column(&own["data"], "block_series"), json!([21]), "{own}");
    assert_eq!(column(&own["data"], "readers"), json!([null]));
    assert!(own["warnings"].is_null() && own["data"]["totals"]["marked_bytes"] == 0, "{own}");
    assert_eq!(get("team", "unused=true")["errorType"], "forbidden");
}

#[test]
fn without_a_bucket_a_report_has_all_disks_or_warns() {
    let plan = ClusterPlan::of(3).flag("--receive.replication-factor=2");
    let plan = plan.flag("--tsdb.min-block-duration=10s").flag("--receive.accept-age=1h");
    let mut cluster = plan.make();
    cluster.nodes.iter_mut().for_each(|n| n.flags.retain(|flag| !flag.starts_with("--objstore")));
    start(&mut cluster);
    let start_ms = (now_ms() / 10_000 - 30) * 10_000;
    for tenant in ["a", "b"] {
        store(&cluster.nodes[0], tenant, &windows_of(tenant, 60, start_ms, 10_000, 1));
    }
    usage_once(&cluster.nodes[0], &["--by=tenant"], |report| {
        let disks = Vec::from_iter(cluster.nodes.iter().map(|node| node.data.join("blocks")));
        let bytes = disks.iter().map(|disk| bytes_in(disk, i64::MAX)).sum();
        disks.iter().all(|disk| blocks(disk).len() >= 2)
            && is_near(&report["totals"]["bytes"], bytes, 1)
    });
    let own = usage(&cluster.nodes[1], &["--by=tenant", "--tenant=a"]);
    assert_eq!(column(&own, "tenant"), json!(["a"]));
    cluster.nodes[2].kill();
    let warnings =
        cluster.nodes[0].ask_json(&["usage", "--allow-incomplete"])["warnings"].to_string();
    assert!(warnings.contains("did not report their blocks"), "{warnings}");
    assert_eq!(http::get(cluster.nodes[0].at.http, "/api/v1/status/usage").unwrap().status, 503);
}

#[test]
fn reads_survive_a_restart_but_not_their_tenant_or_damage() {
    let mut cluster = ClusterPlan::of(1).flag("--web.enable-admin-api").make();
    let rules = cluster.folder().join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, rules: [{alert: Low, expr: constant < 0}]}]")
        .unwrap();
    cluster.nodes[0].flags.push(format!("--rule-file=a={}", rules.display()));
    start(&mut cluster);
    for (tenant, query) in [("a", "noisy"), ("gone", "exploding")] {
        write_now(&cluster.nodes[0], tenant);
        cluster.nodes[0].ask_json(&["query", "--tenant", tenant, query]);
    }
    let before = usage_once(&cluster.nodes[0], &[], |report| {
        report["rows"][0]["readers"]["rules"] == json!(["g/Low"])
    });
    stop(&mut cluster.nodes[0]);
    start(&mut cluster);
    let node = &mut cluster.nodes[0];
    // The group adds a metric of its own at its first evaluation, which may have passed by now.
    let written = "{team!=''}";
    let unused = usage(node, &["--unused", written]);
    assert_eq!(column(&unused, "value"), json!(["exploding", "constant", "noisy"]));
    assert_eq!(column(&unused, "tenant"), json!(["a", "gone", "gone"]));
    assert_eq!(unused["reads_since_ms"], before["reads_since_ms"]);
    assert_eq!(usage(node, &["--unused=1ms", written])["rows_matched"], 5);
    let warnings = node.ask_json(&["usage", "--unused=30d"])["warnings"].to_string();
    assert!(warnings.contains("may have been read before"), "{warnings}");

    let file = node.data.join("metric-reads");
    let deleted = http::post_form(node.at.http, "/api/v1/granary/tenants/gone/delete", "");
    assert!(deleted.unwrap().is_success());
    wait_for("the tenant to leave the file", WAIT_LIMIT, || {
        let text = std::fs::read_to_string(&file).unwrap();
        if text.contains("gone") { Err(text) } else { Ok(()) }
    });
    stop(node);
    std::fs::write(&file, "damaged").unwrap();
    start(&mut cluster);
    assert_ne!(usage(&cluster.nodes[0], &[])["reads_since_ms"], before["reads_since_ms"]);
}

#[test]
fn the_lines_of_a_preview_drop_exactly_its_series_and_bad_input_is_refused() {
    let mut cluster = ClusterPlan::of(1).make();
    let limits = cluster.folder().join("limits.yml");
    std::fs::write(&limits, "{}").unwrap();
    cluster.nodes[0].flags.push(format!("--receive.limits-config-file={}", limits.display()));
    start(&mut cluster);
    let node = &cluster.nodes[0];
    for (tenant, selector, left) in [
        ("1", "noisy", 6),
        ("2", r#"noisy{team="x.y"}"#, 8),
        ("3", r#"{__name__=~"noisy|con.*", team!="z", other="", team!~"it's"}"#, 5),
        ("4", r#"{team!=""}"#, 0),
    ] {
        let report = usage(node, &["--tenant", tenant, "--drop", selector]);
        std::fs::write(&limits, report["preview"]["lines"].as_str().unwrap()).unwrap();
        assert!(http::post_form(node.at.http, "/-/reload", "").unwrap().is_success());
        write_now(node, tenant);
        assert_eq!(usage(node, &["--tenant", tenant])["totals"]["active_series"], left);
        assert_eq!(usage(node, &["--tenant", tenant, selector])["rows_matched"], 0);
    }
    for (flags, error) in [
        ("--keep=7d up", "needs one tenant"),
        ("--tenant=a --keep=1d up", "between 2d"),
        ("--tenant=a --drop {}", "needs a matcher"),
        ("--tenant=a --drop up{tenant_id='a'}", "must not name tenant_id"),
        ("--unused --by=team", "by metric"),
        ("--by=a,b", "one label"),
        ("--start=-1d --end=-2d", "after start"),
        ("--tenant=", "is empty"),
        ("sum(up)", "match[]"),
    ] {
        let output = node.ask(&Vec::from_iter(["usage"].into_iter().chain(flags.split(' '))));
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(error), "{flags}: {said}");
    }
}

#[test]
fn no_command_prints_the_control_characters_of_a_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("rules.yml");
    std::fs::write(&path, r#"groups: [{name: "g\u009b", rules: [{alert: A, expr: x}]}]"#).unwrap();
    let cluster = ClusterPlan::of(1).flag(&format!("--rule-file=a={}", path.display())).start();
    let node = &cluster.nodes[0];
    let long = "\u{1}".repeat(4_000);
    let labels = [("__name__", "x"), ("a", &long), ("b", &long), ("c", &long), ("d", "\u{9b}")];
    let series = [(write::labels(&labels), vec![(now_ms(), 1.0)])];
    assert_eq!(write::write(node.at.write, Some("a"), &series).unwrap().status, 204);
    for arguments in [
        &["rules", "ls", "-o", "json"][..],
        &["query", "x{d='\u{9b}'}"],
        &["query", "x", "-o", "json"],
        &["queries", "top", "-o", "json"],
        &["usage", "--tenant=a", "--by=d", "-o", "json"],
        &["usage", "--tenant=a", "-o", "csv"],
    ] {
        let text = wait_for("an escaped character", Duration::from_secs(30), || {
            let output = node.ask(arguments);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{arguments:?}");
            if text.contains(r"\u009b") { Ok(text) } else { Err(format!("{output:?}")) }
        });
        assert!(!arguments.contains(&"json") || serde_json::from_str::<Value>(&text).is_ok());
    }
}
