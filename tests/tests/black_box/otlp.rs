//! OpenTelemetry writes to nodes.

mod answers;
mod deltas;
mod sdk;
mod senders;

use std::net::SocketAddr;

use serde_json::{Value, json};
use tests::http::{self, Framing, Request, Response};
use tests::{Node, query};

const JSON: (&str, &str) = ("Content-Type", "application/json");

fn post(
    address: SocketAddr,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Response, String> {
    http::send(address, &Request { method: "POST", path, headers, body, framing: Framing::Length })
}

/// A request in JSON with these metrics.
fn request(metrics: &[Value]) -> Vec<u8> {
    json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string().into()
}

/// The value of a query that has one series, at a time or now.
fn value(node: &Node, expression: &str, time_ms: Option<i64>) -> Result<String, String> {
    match &query::instant(node.at.http, expression, time_ms)?.complete()?.series()[..] {
        [only] => Ok(only.points[0].1.clone()),
        other => Err(format!("{expression} has not one series: {other:?}")),
    }
}
