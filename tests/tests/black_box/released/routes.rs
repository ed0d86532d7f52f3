//! Routes of releases still answer, with all keys of their JSON.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request, Response};
use tests::{Node, query, write};

use super::{LIMIT, UpgradedNode, assert_none, is_removed, read, releases};

/// Adds every path into a value, with and without its type.
fn add_keys(keys: &mut BTreeSet<String>, value: &Value, path: &str) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| add_keys(keys, item, &format!("{path}[]")));
            "array"
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(key, field)| add_keys(keys, field, &format!("{path}.{key}")));
            "object"
        }
    };
    keys.extend([path.to_owned(), format!("{path} {kind}")]);
}

/// `http::send` would miss the body that the answer to HEAD announces.
fn send_head(node: &Node, path: &str) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(node.at.http)?;
    stream.set_read_timeout(Some(LIMIT))?;
    write!(stream, "HEAD {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut head = String::new();
    stream.read_to_string(&mut head)?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
    Ok(Response { status, head, body: String::new() })
}

fn send(node: &Node, port: &str, method: &str, path: &str) -> Result<Response, String> {
    let framing = Framing::Length;
    match (port, method) {
        ("write", _) => write::post_to(path, node.at.write, None, &write::body(&[]), framing),
        (_, "HEAD") => send_head(node, path).map_err(|error| error.to_string()),
        _ => http::send(node.at.http, &Request { method, path, headers: &[], body: &[], framing }),
    }
}

/// Sends the requests of a `routes.txt`, and returns what their answers lack.
fn differences(node: &Node, recorded: &str) -> Vec<String> {
    let mut differences = Vec::new();
    let mut lines = recorded.lines().peekable();
    while let Some(request) = lines.next() {
        let words: Vec<&str> = request.split(' ').collect();
        let [port, method, path, status] = words[..] else { panic!("no request: {request}") };
        let response = send(node, port, method, path).expect("an answer");
        // Remote write allows any 2xx.
        let is_accepted = port == "write" && response.is_success();
        if !is_accepted && response.status.to_string() != status {
            differences.push(format!("{request}: now {} {}", response.status, response.body));
        }
        let mut keys = BTreeSet::new();
        add_keys(&mut keys, &serde_json::from_str(&response.body).unwrap_or_default(), "$");
        while let Some(key) = lines.next_if(|line| line.starts_with(' ')).map(str::trim) {
            if !keys.contains(key) {
                differences.push(format!("{request}: no {key}"));
            }
        }
    }
    differences
}

#[test]
fn every_route_answers_with_all_its_keys() {
    for release in releases() {
        let mut upgraded = UpgradedNode::unpack(&release, &["data", "bucket"]);
        upgraded.start(&["--sync-block-duration=1s"]);
        upgraded.wait_ready();
        let node = &upgraded.node;
        wait_for("a list of the bucket", LIMIT, || {
            query::instant(node.at.http, "up", Some(0))?.complete()
        });
        // The release had active series too.
        let labels = write::labels(&[("__name__", "up"), ("place", "all")]);
        let written =
            write::write(node.at.write, Some("team-a"), &[(labels, vec![(now_ms(), 1.0)])]);
        assert!(written.expect("an answer").is_success());
        let recorded = read(&release.folder.join("routes.txt"));
        let mut changed = differences(node, &recorded);
        changed.retain(|line| !is_removed(line));
        assert_none("released routes that changed", &changed);
    }
}
