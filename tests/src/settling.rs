//! A node that has just become ready may still lack its peers, its first listing of the bucket and
//! its first retention pass. Until it has them, writes can get 503 and queries can get warnings.

use serde_json::Value;

use crate::clock::wait_for;
use crate::node::READY_LIMIT;
use crate::{Node, http};

/// Waits until these running nodes have settled and see each other. Panics if they never do.
pub(crate) fn wait(nodes: &[Node]) {
    wait_for("the nodes to settle", READY_LIMIT, || {
        check(&Vec::from_iter(nodes.iter().filter_map(status_of)))
    });
}

/// Whether the nodes with these statuses have settled. An error says what one of them lacks.
pub fn check(statuses: &[Value]) -> Result<(), String> {
    for status in statuses {
        if let Some(missing) = missing(status, statuses) {
            return Err(format!("{} lacks {missing}", status["node"]["name"]));
        }
    }
    Ok(())
}

/// `None` if the status is behind a login or a prefix.
fn status_of(node: &Node) -> Option<Value> {
    // Tests count and read the failed logins of such nodes.
    if node.flags.iter().any(|flag| flag.starts_with("--http.config")) {
        return None;
    }
    let response = http::get(node.at.http, "/api/v1/granary/status").ok()?;
    serde_json::from_str(&response.body).ok().filter(|_| response.is_success())
}

/// A key that an earlier release does not have is not waited for.
fn missing(status: &Value, all: &[Value]) -> Option<String> {
    let is_null = |pointer| status.pointer(pointer) == Some(&Value::Null);
    if is_null("/bucket/listed_seconds_ago") && is_null("/bucket/error") {
        return Some("a listing of the bucket".to_owned());
    }
    if is_null("/blocks/kept_since_ms") {
        return Some("a retention pass".to_owned());
    }
    let mut peers = all.iter().filter(|peer| peer["cluster"]["id"] == status["cluster"]["id"]);
    let unseen = peers.find(|peer| !sees(status, &peer["node"]["id"]))?;
    Some(format!("its peer {}", unseen["node"]["name"]))
}

fn sees(status: &Value, id: &Value) -> bool {
    let mut members = status["cluster"]["members"].as_array().into_iter().flatten();
    members.any(|one| one["id"] == *id && one["live"] == true && one["state"] != "joining")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_has_settled_when_it_has_a_listing_a_retention_pass_and_its_peers() {
        let peer = json!({"node": {"id": "b", "name": "b"}, "cluster": {"id": "c"}});
        let stranger = json!({"node": {"id": "x", "name": "x"}, "cluster": {"id": "other"}});
        let settled = json!({
            "bucket": {"listed_seconds_ago": 0, "error": null},
            "blocks": {"kept_since_ms": 0},
            "cluster": {"id": "c", "members": [{"id": "b", "live": true, "state": "active"}]},
        });
        for (pointer, value, expected) in [
            ("/bucket/listed_seconds_ago", json!(7), None),
            ("/bucket/listed_seconds_ago", json!(null), Some("a listing of the bucket")),
            ("/bucket", json!({"listed_seconds_ago": null, "error": "it is down"}), None),
            ("/bucket", json!(null), None),
            ("/blocks/kept_since_ms", json!(null), Some("a retention pass")),
            ("/blocks", json!({}), None),
            ("/cluster/members/0/live", json!(false), Some("its peer \"b\"")),
            ("/cluster/members/0/state", json!("joining"), Some("its peer \"b\"")),
            ("/cluster/members", json!([]), Some("its peer \"b\"")),
        ] {
            let mut status = settled.clone();
            *status.pointer_mut(pointer).unwrap() = value;
            let found = missing(&status, &[peer.clone(), stranger.clone()]);
            assert_eq!(found.as_deref(), expected, "{status}");
        }
    }
}
