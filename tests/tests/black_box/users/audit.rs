//! A node logs changes and failed logins, and pages of other sites change nothing.

use std::time::Duration;

use tests::Node;
use tests::clock::wait_for;
use tests::http::{self, Framing, Request, Response};

use super::{OPS, node_with_users, status};

const LOG_LIMIT: Duration = Duration::from_secs(30);

/// Routes a tenant as a page of `origin` would, in the browser of an administrator.
fn route(node: &Node, tenant: &str, origin: &str) -> Response {
    let path = format!("/api/v1/granary/tenants/{tenant}/route?hashring=default");
    let headers = [("Authorization", OPS), ("Origin", origin)];
    let framing = Framing::Length;
    let request = Request { method: "POST", path: &path, headers: &headers, body: &[], framing };
    http::send(node.at.http, &request).expect("an answer")
}

fn wait_audit_line(node: &Node, texts: &[&str]) {
    wait_for(&format!("an audit line with {texts:?}"), LOG_LIMIT, || {
        let log = node.log_text();
        let lines: Vec<&str> = log.lines().filter(|line| line.contains("audit=true")).collect();
        let is_there = lines.iter().any(|line| texts.iter().all(|text| line.contains(*text)));
        if is_there { Ok(()) } else { Err(lines.join("\n")) }
    });
}

#[test]
fn changes_and_failed_logins_are_logged_and_other_sites_are_refused() {
    let (cluster, _folder) = node_with_users();
    let node = &cluster.nodes[0];
    assert_eq!(status(node.at.http, "GET", "/metrics", "Bearer mistyped"), 401);
    wait_audit_line(node, &["credentials are missing or wrong", "127.0.0.1:", "path=/metrics"]);

    for origin in ["http://attacker.example", "http://127.0.0.1:9", "null"] {
        let refused = route(node, "forged", origin);
        assert_eq!(refused.status, 403, "{origin}");
        assert!(refused.body.contains("pages of other sites"), "{refused:?}");
    }

    let routed = route(node, "moved", &format!("http://{}", node.at.http));
    assert_eq!(routed.status, 200, "{routed:?}");
    wait_audit_line(node, &["a change is asked for", "user=ops", "127.0.0.1:", "/moved/route"]);
    wait_audit_line(node, &["the change was answered", "user=ops", "status=200", "/moved/route"]);

    let log = node.log_text();
    for credentials in ["mistyped", OPS.trim_start_matches("Basic ")] {
        assert!(!log.contains(credentials), "{log}");
    }
}
