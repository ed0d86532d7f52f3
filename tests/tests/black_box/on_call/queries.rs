//! The expensive query of a Grafana panel is found, canceled and blocked, and survives a crash in
//! the log.

use std::thread::JoinHandle;

use tests::clock::beside;

use super::*;

/// It computes for hours, and its comment would forge a line of the log.
const HEAVY: &str = "stddev_over_time(vector(time())[30d:1s]) # \"\n# level=error msg=forged";
const ACTIVE: &str = "/api/v1/status/active_queries";

fn from_panel(
    node: &Node,
    panel: &'static str,
    query: &str,
) -> JoinHandle<Result<Response, String>> {
    let path =
        format!("/api/v1/query_range?start=0&end=11000&step=1&query={}", http::encoded(query));
    let address = node.at.http;
    let headers = [("X-Dashboard-Uid", "pods"), ("X-Panel-Id", panel)];
    beside(move || request(address, "a", ["GET", &path], &headers, &[]))
}

fn ended(query: JoinHandle<Result<Response, String>>) -> Response {
    query.join().expect("no panic").expect("a response")
}

fn wait_active(node: &Node, count: usize) -> Vec<Value> {
    wait_for(&format!("{count} active queries"), LIMIT, || {
        let all = get(node, "a", ACTIVE)["data"].as_array().cloned().unwrap_or_default();
        if all.len() == count { Ok(all) } else { Err(format!("{all:?}")) }
    })
}

#[test]
fn the_query_of_a_panel_is_found_canceled_and_blocked() {
    let mut cluster = start("write: {}", &["--query.max-concurrent=1"]);
    let [first, second, _] = &cluster.nodes[..] else { unreachable!() };
    let running = from_panel(first, "7", HEAVY);
    wait_active(second, 1);
    let queued = from_panel(first, "8", "vector(1)");
    let active = wait_active(second, 2);
    assert_eq!([&active[0]["state"], &active[1]["state"]], ["running", "queued"]);
    assert_eq!(active[0]["query"], HEAVY);
    let [heavy_id, queued_id] = [0, 1].map(|at| active[at]["id"].as_str().expect("an ID"));

    let cancel =
        |user, id| call(second, user, "POST", &format!("/api/v1/granary/queries/{id}/cancel"));
    assert_eq!(get(second, "b", ACTIVE)["total"], 0);
    assert_eq!(cancel("b", heavy_id).status, 404);
    assert_eq!(cancel("a", queued_id).status, 200);
    assert!(ended(queued).body.contains("canceled by a"));

    wait_for("the CPU time of the running query", LIMIT, || {
        let seconds = wait_active(second, 1)[0]["cpuSeconds"].as_f64();
        if seconds > Some(0.2) { Ok(()) } else { Err(format!("{seconds:?}")) }
    });
    let listed = run(&cluster, &["queries", "ls", "--dashboard=pods", "--panel=panel-7"]);
    assert!(listed.contains(heavy_id) && listed.contains(&first.name), "{listed}");
    run(&cluster, &["queries", "cancel", heavy_id]);
    let canceled = ended(running);
    assert!(canceled.status == 499 && canceled.body.contains("canceled by ops"), "{canceled:?}");
    assert_eq!(instant(first, "a", "vector(1)").status, 200, "the only slot is free");
    assert_logged(
        first,
        &["a query failed", "tenant=a user=a", "dashboard=pods panel=7", "forged"],
    );
    assert!(!first.log_text().contains("\n# level=error"));
    assert_logged(&cluster.nodes[2], &["audit=true", "a query was canceled", "user=ops tenant=a"]);

    let top = run(&cluster, &["queries", "top", "--panel=7"]);
    assert!(top.ends_with("  stddev_over_time(vector(time())[30d:1s])\n"), "{top}");
    assert_eq!(get(second, "b", "/api/v1/status/top_queries")["topByCount"], json!([]));

    let limits = "read:
  default:
    max_total_query_length: 60d
    blocked_queries:
      - {dashboard_uid: pods, panel_id: 7, reason: ticket 12}
      - {pattern: 'sum by (job) (up)'}
      - {pattern: secret}
  tenants: {b: {blocked_queries: []}}";
    assert_eq!(reload(&cluster, limits), [200; 3]);
    assert_logged(first, &["audit=true", "read.default.max_total_query_length: unset ->"]);
    assert_eq!(reload(&cluster, "read: {default: {blocked_queries: [{pattern: (}]}}"), [500; 3]);
    assert_eq!(metric_values(&cluster, "granary_files_refused{file=\"limits\"}"), [1.0; 3]);
    let blocked = ended(from_panel(second, "7", HEAVY));
    assert!(blocked.status == 400 && blocked.body.contains("ticket 12"), "{blocked:?}");
    assert_eq!(ended(from_panel(second, "8", "vector(1)")).status, 200);
    assert_eq!(call(second, "a", "GET", "/federate?match[]=secret").status, 400);
    for (user, query, status) in [
        ("a", "sum(up)by(job)", 400),
        ("ops", "sum(up)by(job)", 400),
        ("ab", "sum(up)by(job)", 400),
        ("b", "sum(up)by(job)", 200),
        ("b", "rate(up[60d])", 200),
        ("b", "rate(up[61d])", 400),
    ] {
        assert_eq!(instant(second, user, query).status, status, "{query} of {user}");
    }

    assert_eq!(reload(&cluster, "write: {}"), [200; 3]);
    let killed = from_panel(first, "9", HEAVY);
    wait_for("the query to be recorded", LIMIT, || {
        let text = std::fs::read_to_string(first.data.join("queries.active")).unwrap_or_default();
        if text.contains("\"panel\":\"9\"") { Ok(()) } else { Err(text) }
    });
    cluster.nodes[0].kill();
    assert!(killed.join().expect("no panic").is_err());
    assert_eq!(get(&cluster.nodes[1], "ops", ACTIVE)["nodes_missing"], 1);
    cluster.nodes[0].start();
    assert_logged(&cluster.nodes[0], &["when the node crashed", "panel=9", "stddev_over_time"]);
}

#[test]
fn a_block_covers_each_spelling_and_api_and_the_log_says_who_asked() {
    let limits = r#"read: {default: {max_total_query_length: 1d, blocked_queries: [
        {pattern: '{__name__="foo"}', id: ticket-12}, {dashboard_uid: pods},
        {pattern: '\{.*\}', regex: true}]}}"#;
    let cluster = start_nodes(1, limits, &[]);
    let node = &cluster.nodes[0];
    let panel = [("X-Dashboard-Uid", "pods"), ("X-Grafana-User", "zoë"), ("X-Rule-Uid", "r1")];
    for (path, selector, headers, status) in [
        ("/api/v1/query?query=", "foo", &[][..], 400),
        ("/federate?match[]=", "{__name__='foo'}", &[], 400),
        ("/api/v1/series?match[]=", "foo", &[], 400),
        ("/api/v1/series?start=0&match[]=", "x{le!=''}", &[], 400),
        ("/federate?match[]=", "{job='j'}", &[], 400),
        ("/federate?match[]=", "bar", &[], 200),
        (&format!("/api/v1/series?start={}&match[]=", now_ms() / 1000 - 86_460), "bar", &[], 200),
        ("/api/v1/query_exemplars?query=", "foo", &[], 400),
        ("/api/v1/label/le/values?match[]=", "bar", &panel, 400),
        ("/api/v1/label/le/values?match[]=", "bar", &[], 200),
        ("/api/v1/query?query=", "max_over_time(x[1d:1h])", &[], 200),
    ] {
        let path = format!("{path}{}", http::encoded(selector));
        let response = request(node.at.http, "a", ["GET", &path], headers, &[]).unwrap();
        assert_eq!(response.status, status, "{path}: {}", response.body);
    }
    assert_logged(node, &["a query failed", "ticket-12"]);
    assert_logged(node, &["a query failed", "zoë", "rule_uid=r1"]);
}

#[test]
fn only_a_request_that_asks_for_it_gets_a_partial_response() {
    let mut cluster = start("write: {}", &[]);
    let series = [write::labels(&[("__name__", "m")])];
    assert_eq!(send(&cluster.nodes[0], "a", "a", &series).status, 204);
    assert_eq!(stored(&cluster.nodes[0], "admin_a", "m"), series);
    let group = b"{name: g, rules: [{alert: A, expr: m}]}";
    let rules = ["POST", "/config/v1/rules/n"];
    assert!(request(cluster.nodes[0].at.http, "a", rules, &[], group).unwrap().is_success());
    let evaluator = wait_for("an evaluator", LIMIT, || {
        let listed = get(&cluster.nodes[0], "a", "/api/v1/rules");
        let name = &listed["data"]["groups"][0]["evaluator"];
        cluster.nodes.iter().position(|node| *name == node.name).ok_or(listed.to_string())
    });
    cluster.nodes.swap(evaluator, 1);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let node = &cluster.nodes[0];
    for path in [
        "query?query=m",
        "query_range?query=m&start=0&end=4000000000&step=1000000",
        "query_exemplars?query=m",
        "series?match[]=m",
        "labels?",
        "label/job/values?",
        "metadata?",
        "status/tsdb?",
        "status/usage?",
        "status/metric_names_stats?",
        "rules?",
        "alerts?",
    ] {
        let path = format!("/api/v1/{path}");
        let refused = call(node, "a", "GET", &path);
        assert_eq!(refused.status, 503, "{path}: {}", refused.body);
        assert!(refused.body.contains("set partial_response=true"), "{path}: {}", refused.body);
        let path = format!("{path}&partial_response=true");
        assert!(get(node, "a", &path)["warnings"][0].is_string(), "{path}");
        let forbidden = call(node, "admin_a", "GET", &path);
        assert_eq!(forbidden.status, 503, "{path}: {}", forbidden.body);
        assert!(!forbidden.body.contains("partial_response"), "{path}: {}", forbidden.body);
    }
    let login = format!("--http.config.file={}", cluster.folder().join("login.yml").display());
    let refused = node.ask(&["query", "m", &login]);
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("add --allow-incomplete"));
    let allowed = node.ask(&["query", "m", "--allow-incomplete", &login]);
    assert!(allowed.status.success(), "{allowed:?}");
    assert!(String::from_utf8_lossy(&allowed.stderr).contains("warning: the answer may be"));
}
