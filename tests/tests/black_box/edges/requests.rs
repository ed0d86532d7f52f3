//! Refused and odd requests get Prometheus' statuses, and all are counted.

use tests::{Cluster, ClusterPlan};

use super::*;
use crate::users::USERS;

const READER: (&str, &str) = ("Authorization", "Bearer reader");
const WRITER: (&str, &str) = ("Authorization", "Bearer writer");
const SITE: &str = "https://a.example.org";

fn node_with_users() -> Cluster {
    let mut cluster = ClusterPlan::of(1).make();
    let path = cluster.folder().join("web.yml");
    std::fs::write(&path, USERS).expect("a temporary directory is writable");
    cluster.nodes[0].flags.push(format!("--http.config={}", path.display()));
    cluster.nodes[0].start();
    cluster.wait_ready();
    cluster
}

#[test]
fn every_refused_write_and_failed_query_is_counted() {
    let cluster = node_with_users();
    let node = &cluster.nodes[0];
    let version_3 = "application/x-protobuf;proto=io.prometheus.write.v3.Request";
    for (path, headers, code) in [
        (write::RECEIVE, &[("Authorization", "Bearer old")][..], 401),
        (write::RECEIVE, &[READER], 403),
        (write::RECEIVE, &[WRITER, ("Content-Type", version_3)], 415),
        (write::RECEIVE, &[WRITER, (write::TENANT_HEADER, "a/b")], 400),
        ("/api/v1/mistyped", &[WRITER], 404),
        (write::RECEIVE, &[WRITER], 204),
    ] {
        assert_eq!(write_with(node, path, headers).status, code, "{headers:?}");
        wait_requests(node, "receive", code, 1);
    }
    for (path, headers, handler, code) in [
        ("/api/v1/query?query=up", &[][..], "query", 401),
        ("/api/v1/query?query=up", &[READER], "query", 200),
        ("/api/v1/series", &[READER], "series", 400),
        ("/api/v1/label/job/values?tenant=b", &[READER], "label_values", 403),
        ("/api/v1/granary/ring", &[READER], "admin", 403),
        ("/mistyped", &[READER], "other", 404),
    ] {
        assert_eq!(ask(node.at.http, "GET", path, headers).status, code, "{path}");
        wait_requests(node, handler, code, 1);
    }
}

#[test]
fn wrong_methods_and_paths_get_the_statuses_of_prometheus() {
    let cluster = node_with_users();
    let at = cluster.nodes[0].at;
    for (port, method, path, user, status, allowed) in [
        (at.http, "POST", "/api/v1/metadata", READER, 405, Some("GET")),
        // Prometheus has only GET here, but Grafana's selectors can be too long for a URL.
        (at.http, "PUT", "/api/v1/label/job/values", READER, 405, Some("GET, POST")),
        (at.http, "PUT", "/api/v1/query", READER, 405, Some("GET, POST")),
        (at.http, "POST", "/graph", READER, 405, Some("GET")),
        (at.write, "GET", write::RECEIVE, WRITER, 405, Some("POST")),
        (at.http, "GET", "/api/v1/status/config", READER, 200, None),
        (at.http, "GET", "/config/v1/alerts", READER, 404, None),
        (at.http, "POST", "/api/v1/granary/bucket/%66orget", READER, 403, None),
    ] {
        let response = ask(port, method, path, &[user]);
        assert_eq!((response.status, response.header("Allow")), (status, allowed), "{path}");
    }
    let moved = ask(at.http, "POST", "//api/v1/query?query=up", &[READER]);
    assert_eq!((moved.status, moved.header("Location")), (307, Some("/api/v1/query?query=up")));
    let preflight = ask(at.http, "OPTIONS", "/api/v1/query", &[("Origin", SITE)]);
    assert_eq!((preflight.status, preflight.header("Access-Control-Allow-Origin")), (204, None));
}

#[test]
fn only_pages_of_the_named_sites_may_read_and_only_queries() {
    let cluster = ClusterPlan::of(1).flag(r"--web.cors.origin=https://\w+\.example\.org").start();
    let at = cluster.nodes[0].at.http;
    for (method, path, origin, is_shared) in [
        ("GET", "/api/v1/query?query=up", SITE, true),
        ("GET", "/api/v1/query?query=(", SITE, true),
        ("OPTIONS", "/api/v1/labels", SITE, true),
        ("GET", "/api/v1/query?query=up", "https://a.example.org.example.com", false),
        ("OPTIONS", "/api/v1/labels", "null", false),
        ("GET", "/api/v1/granary/status", SITE, false),
        ("OPTIONS", "/api/v1/granary/bucket/release", SITE, false),
    ] {
        let headers = [("Origin", origin), ("Access-Control-Request-Headers", "thanos-tenant")];
        let response = ask(at, method, path, &headers);
        let shared = response.header("Access-Control-Allow-Origin");
        assert_eq!(shared, is_shared.then_some(SITE), "{method} {path} {origin}");
        let allowed = (is_shared && method == "OPTIONS").then_some("thanos-tenant");
        assert_eq!(response.header("Access-Control-Allow-Headers"), allowed, "{path}");
    }
}

#[test]
fn a_lone_query_node_counts_incomplete_answers_and_refuses_writes() {
    let plan = ClusterPlan::of(1).flag("--receive.replication-factor=1");
    let mut cluster = plan.ring("readers", 1).make();
    let node = &mut cluster.nodes[1];
    node.flags.push("--role=query".to_owned());
    node.start();
    node.wait_log("granary is up", LIMIT);
    let early = ask(node.at.http, "GET", "/api/v1/query?query=up", &[]);
    assert!(early.status == 503 && early.body.contains("what is deleted"), "{early:?}");
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(write_with(&cluster.nodes[0], write::RECEIVE, &[]).status, 204);
    cluster.nodes[0].kill();
    let node = &cluster.nodes[1];
    for (path, handler) in [("query?query=up&", "query"), ("labels?", "labels")] {
        assert_eq!(ask(node.at.http, "GET", &format!("/api/v1/{path}"), &[]).status, 503);
        let answer = ask(node.at.http, "GET", &format!("/api/v1/{path}partial_response=true"), &[]);
        assert!(answer.body.contains("the answer may be incomplete"), "{answer:?}");
        let name = "granary_query_incomplete_answers_total";
        wait_metric(node, &format!("{name}{{handler=\"{handler}\"}} 1"));
    }
    let refused = write_with(node, write::RECEIVE, &[]);
    assert!(refused.status == 503 && refused.body.contains("--role=receive"), "{refused:?}");
}

#[test]
fn urls_work_unescaped_and_long() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    assert_eq!(write_with(node, write::RECEIVE, &[]).status, 204);
    let long = "host|".repeat(16_000);
    for (path, is_found) in [
        (r#"query?query=up{tenant_id="default-tenant"}>0"#.to_owned(), true),
        ("query?query=up<0".to_owned(), false),
        ("series?match[]=up{city!=\"K\u{f6}ln\"}".to_owned(), true),
        (format!(r#"label/__name__/values?match[]={{__name__=~"{long}up"}}"#), true),
        (format!(r#"label/__name__/values?match[]={{__name__=~"{long}down"}}"#), false),
    ] {
        let answer = ask(node.at.http, "GET", &format!("/api/v1/{path}"), &[]);
        assert_eq!((answer.status, answer.body.contains(r#""up""#)), (200, is_found), "{answer:?}");
    }
    let hidden = [("Granary-Long-Query", "query=up")];
    assert_eq!(ask(node.at.http, "GET", "/api/v1/query", &hidden).status, 400);
}
