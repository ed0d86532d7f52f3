//! Grafana's recording rules write to the URL of their data source, and its editor sends Mimir's
//! keys.

use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::{ClusterPlan, query};

use super::*;
use crate::users::digest_of;

fn post(address: SocketAddr, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    let request = Request { method: "POST", path, headers, body, framing: Framing::Length };
    http::send(address, &request).expect("a response")
}

fn result_of(path: &str) -> Vec<u8> {
    let labels = write::labels(&[("__name__", "r"), ("path", path), ("tenant_id", "a")]);
    write::body(&[(labels, vec![(now_ms(), 1.0)])])
}

#[test]
fn the_query_port_accepts_writes_only_from_a_user_who_may_write() {
    let mut cluster = ClusterPlan::of(1).start();
    for path in ["/api/v1/write", "/api/v1/push"] {
        let refused = post(cluster.nodes[0].at.http, path, &[], &result_of("anonymous"));
        assert!(refused.status == 404 && refused.body.contains("permission write"), "{refused:?}");
    }
    let users =
        [("reader", vec!["read"]), ("both", vec!["read", "write"])].map(|(name, rights)| {
            json!({"username": name, "bearer_token_sha256": digest_of(name), "tenants": ["a"],
            "permissions": rights})
        });
    let file = cluster.folder().join("users.yml");
    std::fs::write(&file, json!({"users": users}).to_string()).unwrap();
    let node = &mut cluster.nodes[0];
    node.kill();
    node.flags.push(format!("--http.config={}", file.display()));
    node.start();
    node.wait_ready();
    let both = ("Authorization", "Bearer both");
    for path in ["/api/v1/write", "/api/v1/push"] {
        for (headers, status) in [
            (&[][..], 401),
            (&[("Authorization", "Bearer reader")], 403),
            (&[both, ("THANOS-TENANT", "b")], 403),
            (&[both, ("Origin", "http://other.example")], 403),
        ] {
            let response = post(node.at.http, path, headers, &result_of("refused"));
            assert_eq!(response.status, status, "{headers:?}: {response:?}");
        }
        wait_for("a write", Duration::from_secs(30), || {
            let response = post(node.at.http, path, &[both], &result_of(path));
            if response.status == 204 { Ok(()) } else { Err(format!("{response:?}")) }
        });
    }
    let form = [("query", r#"r{exported_tenant_id=""}"#.into()), ("tenant_label", "1".into())];
    let found = query::ask(node.at.http, "/api/v1/query", &form, &[both]);
    let paths = Vec::from_iter(found.unwrap().by_label("path").into_keys());
    assert_eq!(paths, ["/api/v1/push", "/api/v1/write"]);
}

#[test]
fn an_aligned_group_runs_at_the_multiples_of_its_interval() {
    let cluster = ClusterPlan::of(1).start();
    let at = cluster.nodes[0].at.http;
    let headers = [("X-Scope-OrgID", "a")];
    for name in ["one", "two", "three", "four"] {
        let group = format!(
            "{{name: {name}, interval: 7s, align_evaluation_time_on_interval: true, rules: \
             [{{record: r, expr: 'vector(time() % 7)', labels: {{group: {name}}}}}]}}"
        );
        let response = post(at, "/config/v1/rules/n", &headers, group.as_bytes());
        assert!(response.is_success(), "{response:?}");
    }
    let path = "/config/v1/rules/n/one";
    let request =
        Request { method: "GET", path, headers: &headers, body: &[], framing: Framing::Length };
    assert!(
        http::send(at, &request).unwrap().body.contains("align_evaluation_time_on_interval: true")
    );
    let values = wait_for("their results", Duration::from_secs(60), || {
        let found = query::instant(at, "r", None)?.by_label("group");
        if found.len() == 4 { Ok(found) } else { Err(format!("{found:?}")) }
    });
    assert_eq!(Vec::from_iter(values.into_values()), ["0"; 4]);
}
