//! The routes behind the views of the page: cardinality, usage and blocks, over several nodes and
//! for users who see only some tenants.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use tests::bucket::blocks;
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::prometheus::Prometheus;
use tests::samples::{Written, windows_of};
use tests::write::{self, TENANT_HEADER};
use tests::{Cluster, ClusterPlan, Node, parts};

use crate::users::digest_of;

const WAIT_LIMIT: Duration = Duration::from_secs(90);
const TSDB: &str = "/api/v1/status/tsdb";
const USAGE: &str = "/api/v1/granary/usage";
const BLOCKS: &str = "/api/v1/granary/blocks";
const WINDOW_MS: i64 = 10_000;

const LIMITS: &str = "\
write:
  tenants:
    mine: {head_series_limit: 1000000}
    foreign: {request: {series_limit: 50}}
    hasty: {ingestion_rate: 1, ingestion_burst_size: 1}
read:
  tenants:
    foreign: {max_fetched_chunk_bytes_per_query: 100, max_concurrent_queries: 3}
";

/// Starts the nodes with two users, whose tokens are their names: `ops`, and `user` of `mine`.
fn start(mut cluster: Cluster) -> Cluster {
    let users = format!(
        "users:\n\
         - {{username: ops, bearer_token_sha256: '{}', tenants: ['*'], \
             permissions: [read, write, admin]}}\n\
         - {{username: user, bearer_token_sha256: '{}', tenants: [mine], permissions: [read]}}\n",
        digest_of("ops"),
        digest_of("user")
    );
    for (flag, text) in [("http.config", users.as_str()), ("receive.limits-config-file", LIMITS)] {
        let path = cluster.folder().join(flag);
        std::fs::write(&path, text).expect("a temporary directory is writable");
        cluster.nodes.iter_mut().for_each(|n| n.flags.push(format!("--{flag}={}", path.display())));
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    cluster
}

fn send(address: SocketAddr, token: &str, tenant: &str, path: &str, body: &[u8]) -> Response {
    let authorization = format!("Bearer {token}");
    let headers = [("Authorization", authorization.as_str()), (TENANT_HEADER, tenant)];
    let method = if body.is_empty() { "GET" } else { "POST" };
    let request = Request { method, path, headers: &headers, body, framing: Framing::Length };
    http::send(address, &request).expect("an answer")
}

fn write_as(node: &Node, tenant: &str, series: &[Written]) -> u16 {
    send(node.at.write, "ops", tenant, write::RECEIVE, &write::body(series)).status
}

/// Writes as a sender does, which tries again while the nodes share out a limit.
fn store(node: &Node, tenant: &str, series: &[Written]) {
    wait_for("a write to succeed", WAIT_LIMIT, || match write_as(node, tenant, series) {
        204 => Ok(()),
        status => Err(status.to_string()),
    });
}

fn get(node: &Node, token: &str, path: &str) -> Value {
    let response = send(node.at.http, token, "", path, &[]);
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    if token == "user" {
        for other in ["foreign", "hasty", "default-"] {
            let is_warning = path.starts_with(TSDB) && other == "default-";
            assert!(is_warning || !response.body.contains(other), "{path}: {}", response.body);
        }
    }
    serde_json::from_str(&response.body).expect("JSON")
}

fn get_once(node: &Node, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
    wait_for(path, WAIT_LIMIT, || {
        let answer = get(node, "ops", path);
        if is_ready(&answer) { Ok(answer) } else { Err(answer.to_string()) }
    })
}

/// Series whose labels need several pages on each node.
fn series_of(metric: &str, count: usize, time_ms: i64) -> Vec<Written> {
    let series = (0..count).map(|n| {
        let name = format!("{metric}_{}", (n % 10).min(3));
        let job = format!("job-{}", n % 7);
        let id = format!("{n:01000}");
        let labels = write::labels(&[("__name__", &name), ("job", &job), ("id", &id)]);
        (labels, vec![(time_ms + n as i64 % 5, 1.0)])
    });
    series.collect()
}

fn counts(list: &Value) -> BTreeMap<&str, u64> {
    let entries = list.as_array().expect("a list").iter();
    entries
        .map(|e| (e["name"].as_str().expect("a name"), e["value"].as_u64().unwrap_or(0)))
        .collect()
}

fn assert_as_in_prometheus(ours: &Value, cluster: &Cluster, series: &[Written]) {
    let Some(program) = parts::program("prometheus") else { return };
    let prometheus = Prometheus::receiver(&program, cluster.folder());
    prometheus.write(series);
    let theirs = http::get(prometheus.address, TSDB).expect("an answer").body;
    let theirs = &serde_json::from_str::<Value>(&theirs).expect("JSON")["data"];
    assert_eq!(ours["headStats"], theirs["headStats"]);
    for list in ["seriesCountByMetricName", "labelValueCountByLabelName"] {
        assert_eq!(counts(&ours[list]), counts(&theirs[list]), "{list}");
    }
    // Prometheus' order of equal counts is random, and decides what the last entry is.
    let list = "seriesCountByLabelValuePair";
    let values = [ours, theirs].map(|data| (0..11).map(|n| &data[list][n]["value"]).collect());
    let [our_values, their_values]: [Vec<_>; 2] = values;
    assert_eq!(our_values, their_values);
    assert_eq!(ours[list][0], theirs[list][0]);
}

/// The counts of a tenant's refusals by kind and reason, without those that depend on timing.
fn refusals(row: &Value) -> Value {
    let all = row["refusals"].as_array().expect("refusals").iter();
    let steady = all.filter(|r| r["kind"] != "retried" || r["reason"] == "ingestion_rate");
    let words = |r: &Value| [&r["kind"], &r["reason"]].map(|w| w.as_str().unwrap_or("")).join(" ");
    Value::Object(steady.map(|r| (words(r), r["count"].clone())).collect())
}

fn assert_refusals_add_up(cluster: &Cluster, time_ms: i64) {
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    assert_eq!(write_as(first, "foreign", &series_of("foreign_first", 2, 1)), 400);
    assert_eq!(write_as(second, "foreign", &series_of("foreign_last", 3, 1)), 400);
    assert_eq!(write_as(second, "foreign", &series_of("foreign", 51, time_ms)), 413);
    assert_eq!(write_as(first, "mine", &series_of("own", 1, time_ms + 86_400_000)), 400);
    wait_for("a tenant to be too fast", WAIT_LIMIT, || {
        let status = write_as(first, "hasty", &series_of("hasty", 1_000, time_ms));
        if status == 503 { Ok(()) } else { Err(status.to_string()) }
    });
    let too_large = send(second.at.http, "ops", "", &format!("{TSDB}?tenant=foreign"), &[]);
    assert_eq!(too_large.status, 422, "{too_large:?}");

    let usage = get(third, "ops", USAGE);
    assert_eq!(usage["nodes_missing_names"], json!([]));
    let [foreign, hasty, mine] = [0, 1, 2].map(|n| &usage["tenants"][n]);
    let expected = json!({"rejected too_old": 5, "dropped series_limit": 1, "query too_large": 1});
    assert_eq!(refusals(foreign), expected);
    // Nodes report at different moments, so refusals that are close in time have no sure order.
    let mut all = foreign["refusals"].as_array().expect("refusals").iter();
    let too_old = all.find(|refusal| refusal["reason"] == "too_old").expect("it is counted");
    assert!(too_old["message"].to_string().contains("foreign_"), "{too_old}");
    assert_eq!(foreign["limits"]["max_concurrent_queries"], 3);
    assert_eq!(refusals(hasty), json!({"retried ingestion_rate": 1}));
    assert_eq!(refusals(mine), json!({"rejected too_new": 1}));
    let limits = json!({
        "head_series_limit": 1_000_000, "ingestion_rate": null, "max_concurrent_queries": null,
    });
    assert_eq!(mine["limits"], limits);
    // A fallback may have made further copies.
    assert!((6_000..=9_000).contains(&mine["series"].as_u64().expect("series")), "{mine}");
    let metrics = send(second.at.http, "ops", "", "/metrics", &[]).body;
    let line =
        r#"granary_tenant_refusals_total{tenant="foreign",kind="rejected",reason="too_old"} 3"#;
    assert!(metrics.contains(line), "{metrics}");
}

#[test]
fn cardinality_and_usage_cover_all_nodes_and_say_when_they_do_not() {
    let mut cluster = start(ClusterPlan::of(3).flag("--receive.replication-factor=2").make());
    let time_ms = now_ms();
    let series = series_of("own", 3_000, time_ms);
    store(&cluster.nodes[0], "mine", &series);
    store(&cluster.nodes[1], "foreign", &series_of("foreign", 20, time_ms));
    let whole = get(&cluster.nodes[0], "user", TSDB);
    assert_as_in_prometheus(&whole["data"], &cluster, &series);
    let bytes = counts(&whole["data"]["memoryInBytesByLabelName"]);
    assert_eq!(bytes, [("__name__", 45_000), ("id", 3_021_000), ("job", 30_000)].into());
    assert_eq!(get(&cluster.nodes[1], "ops", &format!("{TSDB}?tenant=mine")), whole);
    let all = &get(&cluster.nodes[2], "ops", &format!("{TSDB}?limit=10000"))["data"];
    assert_eq!(counts(&all["seriesCountByTenant"]), [("foreign", 20), ("mine", 3_000)].into());
    assert_eq!(counts(&all["seriesCountByLabelValuePair"]).len(), 3_000 + 7 + 2 * 4);
    for (path, status) in [
        (format!("{TSDB}?limit=10001"), 400),
        (format!("{TSDB}?limit=0"), 400),
        (format!("{BLOCKS}?limit=201"), 400),
        (format!("{BLOCKS}?from_ms=now"), 400),
        (format!("{TSDB}?tenant=foreign"), 403),
        (format!("{USAGE}?tenant=foreign"), 403),
        (format!("{BLOCKS}?tenant=foreign"), 403),
    ] {
        assert_eq!(send(cluster.nodes[0].at.http, "user", "", &path, &[]).status, status, "{path}");
    }
    assert_refusals_add_up(&cluster, time_ms);

    cluster.nodes[2].kill();
    let [first, ..] = &cluster.nodes[..] else { panic!("three nodes") };
    assert_eq!(get(first, "user", TSDB), whole, "the other copies count");
    assert_eq!(get(first, "ops", USAGE)["nodes_missing_names"], json!(["default-2"]));
    for path in [USAGE, BLOCKS] {
        assert_eq!(get(first, "user", path)["nodes_missing"], 1, "{path}");
    }
    assert_eq!(refusals(&get(first, "user", USAGE)["tenants"][0]), json!({"rejected too_new": 1}));
    cluster.nodes[1].kill();
    assert_eq!(send(cluster.nodes[0].at.http, "user", "", TSDB, &[]).status, 503);
    let partial = format!("{TSDB}?partial_response=true");
    let warning = get(&cluster.nodes[0], "user", &partial)["warnings"][0].to_string();
    assert!(warning.contains("the answer may be incomplete"), "{warning}");
}

/// Writes three past windows of `mine` and one of `foreign`. Returns when they begin.
fn write_windows(node: &Node) -> i64 {
    let start_ms = (now_ms() / WINDOW_MS - 30) * WINDOW_MS;
    store(node, "mine", &windows_of("mine", 4, start_ms, WINDOW_MS, 3));
    store(node, "foreign", &windows_of("foreign", 4, start_ms, WINDOW_MS, 1));
    start_ms
}

fn short_windows(nodes: usize) -> ClusterPlan {
    ClusterPlan::of(nodes).flag("--tsdb.min-block-duration=10s").flag("--receive.accept-age=1h")
}

#[test]
fn the_timeline_has_the_blocks_of_the_bucket_and_obeys_enforced_tenancy() {
    let plan = short_windows(1).flag("--sync-block-duration=1s").flag("--query.enforce-tenancy");
    let cluster = start(plan.make());
    let node = &cluster.nodes[0];
    let start_ms = write_windows(node);
    let all = get_once(node, BLOCKS, |all| all["totals"]["blocks"] == 4);
    assert_eq!((&all["source"], &all["backlog"]["uploads"]), (&json!("bucket"), &json!(0)));
    assert_eq!(get(node, "ops", &format!("{BLOCKS}?search=ore"))["tenants_matched"], 1);
    let second = get(node, "ops", &format!("{BLOCKS}?sort=blocks&offset=1&limit=1"));
    assert_eq!(second["tenants"][0]["tenant"], "foreign");

    let mut stored = blocks(&cluster.bucket());
    stored.retain(|block| block.label("tenant_id") == "mine");
    stored.sort_by_key(|block| block.times());
    let files = stored.iter().flat_map(|b| ["index", "chunks/000001"].map(|f| b.folder.join(f)));
    let bytes: u64 = files.map(|file| file.metadata().expect("a file").len()).sum();
    let own = get(node, "user", BLOCKS);
    let span = json!({
        "resolution_ms": 0, "from_ms": start_ms, "to_ms": stored[2].times().1, "blocks": 3,
        "bytes": bytes, "level": 1,
    });
    assert_eq!(own["tenants"][0]["spans"], json!([span]));
    assert_eq!((&own["totals"]["tenants"], &own["totals"]["bytes"]), (&json!(1), &json!(bytes)));
    let later = get(node, "user", &format!("{BLOCKS}?tenant=mine&from_ms={}", stored[0].times().1));
    let ids = [0, 1, 2].map(|n| later["blocks"][n]["id"].as_str());
    assert_eq!(ids, [Some(stored[2].ulid.as_str()), Some(stored[1].ulid.as_str()), None]);
    for path in [TSDB, USAGE, BLOCKS] {
        assert_eq!(send(node.at.http, "user", "foreign", path, &[]).status, 403, "{path}");
    }
}

#[test]
fn without_a_bucket_the_timeline_has_the_blocks_of_all_nodes() {
    let plan = short_windows(2).flag("--receive.replication-factor=2");
    let mut cluster = plan.flag("--query.enforce-tenancy").make();
    cluster.nodes.iter_mut().for_each(|n| n.flags.retain(|flag| !flag.starts_with("--objstore")));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    write_windows(node);
    for path in [USAGE, BLOCKS] {
        assert_eq!(http::get(node.at.http, path).expect("an answer").status, 401, "{path}");
        let beyond = send(node.at.http, "", "mine", &format!("{path}?tenant=foreign"), &[]);
        assert_eq!(beyond.status, 403, "{path}");
    }
    let own: Value = wait_for("both copies to be cut", WAIT_LIMIT, || {
        let body = send(node.at.http, "", "mine", &format!("{BLOCKS}?tenant=mine"), &[]).body;
        let own: Value = serde_json::from_str(&body).expect("JSON");
        if own["blocks_matched"] == 6 { Ok(own) } else { Err(body) }
    });
    assert_eq!((&own["source"], &own["list"]), (&json!("local"), &Value::Null));
    assert!(own["totals"]["bytes"].as_u64() > Some(0), "{own}");
    let mut nodes = [0, 1].map(|n| own["blocks"][n]["node"].as_str());
    nodes.sort_unstable();
    assert_eq!(nodes, [Some("default-0"), Some("default-1")]);
    let usage = send(node.at.http, "", "mine", USAGE, &[]).body;
    assert!(usage.contains("mine") && !usage.contains("foreign"), "{usage}");
}
