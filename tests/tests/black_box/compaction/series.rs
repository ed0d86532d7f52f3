//! `granary series delete` hides samples at once, can be undone, and in the end leaves no byte.

mod disk;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proto::remote_write::RequestWriter;
use proto::{Exemplar, Labels};
use serde_json::{Value, json};
use tests::bucket::{Block, blocks};
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::minio::{ACCESS_KEY, Minio, SECRET_KEY};
use tests::query::{self, seconds};
use tests::write::TENANT_HEADER;
use tests::{ClusterPlan, Node, parts, promtool, write};

use super::{DAY_MS, History, LIMIT, RESOLUTIONS_MS, plan, summary};

/// It has no repeats, so compression leaves it legible.
const SECRET: &str = "q7Zk2xWv9@Lm4pTy8.example";
const API: &str = "/api/v1/admin/tsdb";

fn send(node: &Node, tenant: &str, request: &RequestWriter) {
    let body = write::compressed(request.as_bytes());
    wait_for("a write", LIMIT, || {
        let response = write::post(node.at.write, Some(tenant), &body, Framing::Length)?;
        response.is_success().then_some(()).ok_or(response.body)
    });
}

fn login(email: &str) -> Labels {
    write::labels(&[("__name__", "logins"), ("email", email)])
}

/// Writes a sample with an exemplar.
fn send_login(node: &Node, tenant: &str, email: &str, time_ms: i64) {
    let mut request = RequestWriter::default();
    request.series(&login(email), &[(time_ms, 1.0)]);
    let exemplar = Exemplar { timestamp_ms: time_ms, value: 1.0, labels: login("trace") };
    request.exemplars(&login(email), &[exemplar]);
    send(node, tenant, &request);
}

fn call(node: &Node, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    let request = Request { method, path, headers, body, framing: Framing::Length };
    http::send(node.at.http, &request).expect("a response")
}

fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.ask(&[&["series"], arguments].concat());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned()
}

fn last_deletion(node: &Node) -> Value {
    let listed = node.ask_json(&["series", "ls"]);
    listed["data"].as_array().and_then(|all| all.last()).cloned().unwrap_or_default()
}

/// What each kind of reader gets of the metric `logins` of a tenant, up to a time.
fn views(node: &Node, tenant: &str, until_ms: i64) -> BTreeMap<String, String> {
    let (tenant, end) = (format!("tenant={tenant}&partial_response=false"), seconds(until_ms));
    let mut paths = Vec::from_iter(RESOLUTIONS_MS.map(|ms| {
        format!("/api/v1/query?query=logins[90d]&time={end}&max_source_resolution={}s", ms / 1000)
    }));
    paths.extend(
        ["series?match[]=logins", "label/email/values?", "query_exemplars?query=logins"]
            .map(|path| format!("/api/v1/{path}&end={end}")),
    );
    paths.extend(["/federate?match[]=logins", "/api/v1/status/tsdb?limit=99"].map(str::to_owned));
    let mut views = BTreeMap::new();
    for path in paths {
        let body = complete(&path, || http::get(node.at.http, &format!("{path}&{tenant}")));
        views.insert(path, body);
    }
    let read = crate::readers::remote_read_of("logins");
    let path = format!("/api/v1/read?{tenant}");
    let body = complete(&path, || Ok(call(node, "POST", &path, &[], &read)));
    views.insert("remote read".to_owned(), body);
    views
}

/// A busy node refuses strict reads until it has listed the bucket again.
fn complete(path: &str, ask: impl Fn() -> Result<Response, String>) -> String {
    wait_for(path, LIMIT, || {
        let response = ask()?;
        if response.is_success() { Ok(response.body) } else { Err(response.body) }
    })
}

fn showing(views: &BTreeMap<String, String>, text: &str) -> Vec<String> {
    views.iter().filter(|(_, body)| body.contains(text)).map(|(path, _)| path.clone()).collect()
}

/// The files below a folder that have the secret, apart from the records of the deletion.
fn files_with_secret(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path()) {
        // While the backup is written, its name ends with `#` and a number.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name == "cluster" || name.split('#').next() == Some("backup.json") {
            continue;
        }
        let pattern = regex::bytes::Regex::new(&regex::escape(SECRET)).expect("a literal");
        found.extend(
            std::fs::read(&path).is_ok_and(|bytes| pattern.is_match(&bytes)).then(|| path.clone()),
        );
        found.append(&mut files_with_secret(&path));
    }
    found
}

fn download(minio: &Minio, scratch: &Path) -> (PathBuf, Vec<Block>) {
    let folder = scratch.join(format!("copy-{}", now_ms()));
    minio.download_blocks("data", &folder);
    (folder.clone(), blocks(&folder))
}

#[test]
fn a_label_value_leaves_head_journal_caches_and_blocks_of_all_resolutions() {
    let (Some(minio), Some(promtool)) = (parts::program("minio"), parts::program("promtool"))
    else {
        return;
    };
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let minio = Minio::start(&minio, scratch.path());
    let ca = format!("http_config: {{tls_config: {{ca_file: {:?}}}}}", minio.ca_file);
    let yaml =
        minio.yaml(&format!("access_key: {ACCESS_KEY}, secret_key: {SECRET_KEY}, {ca}"), "data");
    let plan = plan(3).objstore(&yaml).flag("--tsdb.retention=1d").flag("--web.enable-admin-api");
    let mut cluster = plan.flag("--receive.replication-factor=2").start();
    let (history, untouched) = (History::new("a", 2, 2), History::new("a", 3, 2));
    let mut request = RequestWriter::default();
    request.series(&login(SECRET), &history.samples(0));
    request.series(&login("kept"), &history.samples(1));
    send(&cluster.nodes[0], "a", &request);
    history.send(&cluster.nodes[0]);
    untouched.send(&cluster.nodes[0]);
    let before = wait_for("blocks of all resolutions", LIMIT, || {
        let (_, mut found) = download(&minio, scratch.path());
        found.retain(|block| !block.is_marked());
        let is_final = found.len() == 6 && found.iter().all(Block::is_result);
        if is_final { Ok(found) } else { Err(summary(&found)) }
    });
    let with_secret = before.iter().filter(|block| !files_with_secret(&block.folder).is_empty());
    let resolutions = BTreeSet::from_iter(with_secret.map(Block::resolution_ms));
    assert_eq!(resolutions, RESOLUTIONS_MS.into());
    // Remote read shows chunks, and local blocks divide the samples differently.
    for node in &cluster.nodes {
        wait_for("the local blocks to expire", LIMIT, || match node.status()?["blocks"].take() {
            blocks if blocks["local"] == 0 => Ok(()),
            blocks => Err(blocks.to_string()),
        });
    }
    let sent_ms = now_ms() - 1_000;
    for email in [SECRET, "kept"] {
        send_login(&cluster.nodes[0], "a", email, sent_ms);
    }
    let journals = cluster.nodes.iter().flat_map(|node| files_with_secret(&node.data));
    assert!(journals.into_iter().any(|path| path.to_string_lossy().contains("journal")));
    history.assert_downsampled_answers(&cluster.nodes[0], RESOLUTIONS_MS[2]);
    let earlier = views(&cluster.nodes[0], "a", sent_ms);
    assert_eq!(showing(&earlier, SECRET).len(), earlier.len());

    let selector = format!("{{email={SECRET:?}}}");
    let delete = ["delete", "--tenant=a", &selector, "--yes"];
    assert!(run(&cluster.nodes[1], &delete).contains("the samples of 1 series"));
    let hidden = views(&cluster.nodes[1], "a", sent_ms);
    assert_eq!((showing(&hidden, SECRET), showing(&hidden, "kept").len()), (vec![], hidden.len()));
    let pending = last_deletion(&cluster.nodes[1]);
    run(&cluster.nodes[0], &["undo", pending["request_id"].as_str().expect("an ID")]);
    assert_eq!(views(&cluster.nodes[0], "a", sent_ms), earlier);

    cluster.nodes[2].kill();
    wait_for("the deletion", LIMIT, || {
        let output = cluster.nodes[0].ask(&[&["series"], &delete[..], &["--skip-delay"]].concat());
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    wait_for("it to name the node that is down", LIMIT, || {
        let text = run(&cluster.nodes[0], &["ls"]);
        text.contains("node default-2 (down): not cleared yet").then_some(()).ok_or(text)
    });
    cluster.nodes[2].start();
    cluster.wait_ready();
    wait_for("the deletion to be done", LIMIT, || {
        let row = last_deletion(&cluster.nodes[0]);
        (row["state"] == "done").then_some(()).ok_or(row.to_string())
    });
    send_login(&cluster.nodes[0], "a", SECRET, sent_ms - 5);
    let folders = cluster.nodes.iter().map(|node| node.data.clone()).chain([minio.folder_of("")]);
    assert_eq!(
        Vec::from_iter(folders.flat_map(|it| files_with_secret(&it))),
        [""; 0].map(PathBuf::from)
    );
    for node in &cluster.nodes {
        let log = node.log_text();
        assert!(log.lines().all(|line| !line.contains(SECRET) || line.contains("audit=true")));
    }

    let mut erased = views(&cluster.nodes[2], "a", sent_ms);
    assert_eq!(showing(&erased, SECRET), [""; 0]);
    // These two show chunks, and the head has been cut.
    erased.retain(|path, _| !path.contains("status/tsdb") && path != "remote read");
    assert!(erased.iter().all(|(path, body)| hidden[path] == *body), "{erased:?}");
    for one in [&history, &untouched] {
        one.assert_raw_answer(&cluster.nodes[2]);
        one.assert_downsampled_answers(&cluster.nodes[2], RESOLUTIONS_MS[1]);
    }
    let (folder, after) = download(&minio, scratch.path());
    for block in &before {
        let stays = after.iter().any(|other| other.ulid == block.ulid);
        assert_eq!(stays, block.times().0 < history.times_ms.start, "{}", summary(&after));
    }
    let old = Vec::from_iter(after.iter().filter(|it| it.times().1 < sent_ms - DAY_MS));
    assert_eq!(old.len(), before.len(), "{}", summary(&after));
    for block in &after {
        promtool::tsdb(&promtool, &["analyze", &folder.display().to_string(), &block.ulid]);
        if block.resolution_ms() > 0 {
            std::fs::rename(&block.folder, scratch.path().join(&block.ulid))
                .expect("the block is there");
        }
    }
    let dump = promtool::dump(&promtool, &folder);
    let logins = Vec::from_iter(dump.iter().filter(|(labels, _)| labels.contains("logins")));
    assert!(logins.len() == 1 && logins[0].1.len() >= history.samples(1).len(), "{logins:?}");
}

#[test]
fn a_deletion_takes_only_its_tenant_and_time_and_frees_the_limit() {
    let limits = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&limits, "write: {tenants: {a: {head_series_limit: 2}}}")
        .expect("it is writable");
    let limits = format!("--receive.limits-config-file={}", limits.path().display());
    let cluster = ClusterPlan::of(1).flag("--web.enable-admin-api").flag(&limits).start();
    let node = &cluster.nodes[0];
    let start_ms = now_ms() - 60_000;
    for (tenant, email) in [("a", SECRET), ("a", "kept"), ("b", SECRET)] {
        (0..3).for_each(|at| send_login(node, tenant, email, start_ms + at * 1_000));
    }
    let group = b"{name: g, rules: [{record: r, expr: sum(logins)}, {record: s, expr: sum(up)}]}";
    assert!(
        call(node, "POST", "/config/v1/rules/n", &[("X-Scope-OrgID", "b")], group).is_success()
    );
    let preview = node.ask_json(&["series", "delete", "--tenant=b", "logins", "--dry-run"]);
    assert_eq!(preview["data"]["rules"], json!([{"namespace": "n", "group": "g", "name": "r"}]));

    let headers = [(TENANT_HEADER, "a"), ("Content-Type", "application/x-www-form-urlencoded")];
    let delete =
        |form: &str| call(node, "PUT", &format!("{API}/delete_series"), &headers, form.as_bytes());
    for (form, why) in [
        ("start=1", "no match[] parameter"),
        ("match[]={__name__!=\"\"}", "granary tenant delete a"),
        ("match[]=logins&dryrun=true", "it is unknown"),
        ("match[]=logins&start=", "it is empty"),
        ("match[]=logins&start=2&end=1", "after the end"),
        ("match[]=logins&end=1700000000000", "in milliseconds"),
        ("match[]=logins&tenant=b", "names another one"),
    ] {
        let response = delete(form);
        assert!(response.status == 400 && response.body.contains(why), "{form}: {response:?}");
    }
    let counts = || {
        let query = "sum by (tenant_id) (count_over_time(logins{email!=\"kept\"}[1h]))";
        query::instant(node.at.http, query, None).expect("a result").by_label("tenant_id")
    };
    let expected =
        |a: &str| [("a", a), ("b", "3")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    let selector = format!("match[]={}", http::encoded(&format!("{{email={SECRET:?}}}")));
    let middle = seconds(start_ms + 1_000);
    assert_eq!(delete(&format!("{selector}&start={middle}&end={middle}")).status, 204);
    assert_eq!(counts(), expected("2"));
    let partly = views(node, "a", now_ms());
    assert_eq!(showing(&partly, SECRET).len(), partly.len());

    let new = [(login("new"), vec![(now_ms(), 1.0)])];
    assert!(!write::write(node.at.write, Some("a"), &new).expect("a response").is_success());
    assert_eq!(delete(&selector).status, 204);
    assert_eq!(showing(&views(node, "a", now_ms()), SECRET), [""; 0]);
    wait_for("room for a new series", LIMIT, || {
        let response = write::write(node.at.write, Some("a"), &new)?;
        response.is_success().then_some(()).ok_or(response.body)
    });
    send_login(node, "a", SECRET, now_ms());
    assert_eq!(counts(), expected("2"), "the new series and a later sample of the deleted one");

    assert_eq!(call(node, "POST", &format!("{API}/clean_tombstones"), &headers, b"").status, 204);
    let id = last_deletion(node)["request_id"].as_str().expect("an ID").to_owned();
    let undo =
        call(node, "POST", &format!("{API}/cancel_delete_request?request_id={id}"), &headers, b"");
    assert_eq!(undo.status, 409, "{undo:?}");
}

#[test]
fn rules_do_not_write_the_labels_of_deleted_series_again() {
    let cluster = ClusterPlan::of(1).flag("--web.enable-admin-api").start();
    let node = &cluster.nodes[0];
    send_login(node, "a", SECRET, now_ms());
    let group = b"{name: g, interval: 5s, rules: [{alert: In, expr: logins}, \
        {record: by_email, expr: logins}, {record: clock, expr: time()}]}";
    let stored = call(node, "POST", "/config/v1/rules/n", &[("X-Scope-OrgID", "a")], group);
    assert!(stored.is_success(), "{stored:?}");
    let wait_for_evaluations = |count: i64| {
        let query = format!("clock > {}", now_ms() / 1000 + 5 * count - 4);
        wait_for("an evaluation", LIMIT, || {
            let rows = query::instant(node.at.http, &query, None)?.by_label("tenant_id");
            (!rows.is_empty()).then_some(()).ok_or(query.clone())
        });
    };
    wait_for_evaluations(1);
    let series = || call(node, "GET", "/api/v1/series?match[]=%7Bemail!=%22%22%7D", &[], b"").body;
    assert!(series().contains("by_email") && series().contains("ALERTS"), "{}", series());
    node.ask_json(&["series", "delete", "--tenant=a", "{email!=\"\"}", "--yes"]);
    wait_for_evaluations(2);
    assert!(!series().contains(SECRET), "{}", series());
}

#[test]
fn without_users_a_deletion_needs_the_flag() {
    let cluster = ClusterPlan::of(1).start();
    let output = cluster.nodes[0].ask(&["series", "delete", "--tenant=a", "up", "--yes"]);
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("--web.enable-admin-api"),
        "{output:?}"
    );
}

#[test]
fn an_exploded_metric_can_be_deleted_and_label_queries_go_on() {
    let plan = ClusterPlan::of(1).flag("--web.enable-admin-api").flag("--query.max-bytes=2MiB");
    let cluster = plan.start();
    let node = &cluster.nodes[0];
    let time_ms = now_ms() - 1_000;
    send_login(node, "a", "kept", time_ms);
    for batch in 0..10 {
        let mut request = RequestWriter::default();
        for number in 0..2_000 {
            let id = format!("{batch}{number:0200}");
            let labels = write::labels(&[("__name__", "exploded"), ("id", &id), ("job", "j")]);
            request.series(&labels, &[(time_ms, 1.0)]);
        }
        send(node, "a", &request);
    }
    let report = run(node, &["delete", "--tenant=a", "--yes", "exploded"]);
    assert!(report.contains("exploded"), "{report}");
    for (name, expected) in [("__name__", json!(["logins"])), ("job", json!([]))] {
        let path = format!("/api/v1/label/{name}/values?tenant=a");
        let body = http::get(node.at.http, &path).unwrap().body;
        assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["data"], expected, "{body}");
    }
}
