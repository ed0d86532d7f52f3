//! What an operator does when a query or a metric hurts, on three nodes with users.

mod alerts;
mod metrics;
mod protocols;
mod queries;
mod relabeling;
mod rules;
mod senders;

use std::time::Duration;

use proto::Labels;
use serde_json::{Value, json};
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::write::{self, TENANT_HEADER};
use tests::{Cluster, ClusterPlan, Node, query};

use crate::users::digest_of;

const LIMIT: Duration = Duration::from_secs(90);

/// A user's token is its name. `ops` may do everything, and the others may use their tenants.
/// `admin_a` is also an administrator, and refuses partial responses.
fn start(limits: &str, flags: &[&str]) -> Cluster {
    start_nodes(3, limits, flags)
}

fn start_nodes(count: usize, limits: &str, flags: &[&str]) -> Cluster {
    let plan = flags.iter().fold(ClusterPlan::of(count), |plan, flag| plan.flag(flag));
    let mut cluster = plan.make();
    let users = [("ops", "*"), ("a", "a"), ("b", "b"), ("ab", "a b"), ("admin_a", "a")];
    let users = users.map(|(name, tenants)| {
        let permissions = ["read", "write", "rules", "admin"];
        json!({
            "username": name, "bearer_token_sha256": digest_of(name),
            "tenants": Vec::from_iter(tenants.split(' ')),
            "permissions": permissions[..if ["ops", "admin_a"].contains(&name) { 4 } else { 3 }],
            "partial_response": name != "admin_a",
        })
    });
    let login = json!({"authorization": {"credentials": "ops"}});
    let files = [
        ("users.yml", json!({"users": users}).to_string()),
        ("login.yml", login.to_string()),
        ("limits.yml", limits.to_owned()),
    ];
    let [users, _, limits] = files.map(|(name, text)| {
        let path = cluster.folder().join(name);
        std::fs::write(&path, text).expect("the folder is writable");
        path.display().to_string()
    });
    for node in &mut cluster.nodes {
        node.flags.push(format!("--http.config={users}"));
        node.flags.push(format!("--receive.limits-config-file={limits}"));
        node.start();
    }
    cluster.nodes.iter_mut().for_each(Node::wait_readiness_probe);
    cluster
}

/// Replaces the limits file, and returns the status of each node's reload.
fn reload(cluster: &Cluster, limits: &str) -> Vec<u16> {
    std::fs::write(cluster.folder().join("limits.yml"), limits).expect("the folder is writable");
    cluster.nodes.iter().map(|node| call(node, "ops", "POST", "/-/reload").status).collect()
}

fn request(
    address: std::net::SocketAddr,
    user: &str,
    method_and_path: [&str; 2],
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response, String> {
    let [method, path] = method_and_path;
    let token = format!("Bearer {user}");
    let headers = &[&[("Authorization", token.as_str())], headers].concat();
    http::send(address, &Request { method, path, headers, body, framing: Framing::Length })
}

fn call(node: &Node, user: &str, method: &str, path: &str) -> Response {
    request(node.at.http, user, [method, path], &[], &[]).expect("a response")
}

fn get(node: &Node, user: &str, path: &str) -> Value {
    let response = call(node, user, "GET", path);
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    serde_json::from_str(&response.body).expect("JSON")
}

fn instant(node: &Node, user: &str, query: &str) -> Response {
    call(node, user, "GET", &format!("/api/v1/query?query={}", http::encoded(query)))
}

/// The labels of the series that a selector finds, without the tenant label.
fn stored(node: &Node, user: &str, selector: &str) -> Vec<Labels> {
    let found = query::answer(instant(node, user, selector)).and_then(query::Answer::complete);
    let series = found.expect("a complete response").series().into_iter();
    let labels = series.map(|it| it.labels.into_iter().filter(|(name, _)| name != "tenant_id"));
    let mut all = Vec::from_iter(labels.map(|it| Labels::from_pairs(it).expect("valid labels")));
    all.sort();
    all
}

/// Sends a body until the node accepts or rejects it.
fn post(node: &Node, user: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    wait_for("a final response to a write", LIMIT, || {
        let response = request(node.at.write, user, ["POST", path], headers, body)?;
        if response.status == 503 { Err(response.body) } else { Ok(response) }
    })
}

/// Writes one sample of each series.
fn send(node: &Node, user: &str, tenant: &str, series: &[Labels]) -> Response {
    let now = now_ms();
    let body = write::body(&Vec::from_iter(series.iter().map(|it| (it.clone(), vec![(now, 1.0)]))));
    post(node, user, write::RECEIVE, &[(TENANT_HEADER, tenant)], &body)
}

/// Runs a command as `ops`, and returns its output.
fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    let login = format!("--http.config.file={}", cluster.folder().join("login.yml").display());
    let output = cluster.nodes[2].ask(&[arguments, &[&login]].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn add_rule(node: &Node, user: &str, record: &str, expr: &str) {
    let rules = [json!({"record": record, "expr": expr})];
    add_group(node, user, &json!({"name": record, "interval": "5s", "rules": rules}));
}

fn add_group(node: &Node, user: &str, group: &Value) {
    wait_for("the rule to be accepted", LIMIT, || {
        let target = ["POST", "/config/v1/rules/team"];
        let response = request(node.at.http, user, target, &[], group.to_string().as_bytes())?;
        if response.status == 202 { Ok(()) } else { Err(response.body) }
    });
}

/// The values of the series on all nodes' pages of metrics that begin with this text.
fn metric_values(cluster: &Cluster, start: &str) -> Vec<f64> {
    let pages = cluster.nodes.iter().map(|node| call(node, "ops", "GET", "/metrics").body);
    let text: String = pages.collect();
    let lines = text.lines().filter(|line| line.starts_with(start));
    lines.filter_map(|line| line.rsplit_once(' ')?.1.parse().ok()).collect()
}

fn assert_logged(node: &Node, texts: &[&str]) {
    wait_for(&format!("a line with {texts:?}"), LIMIT, || {
        let log = node.log_text();
        let is_there = log.lines().any(|line| texts.iter().all(|text| line.contains(text)));
        if is_there { Ok(()) } else { Err(log) }
    });
}
