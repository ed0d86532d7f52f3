//! Mimir's API, and what the rules of one tenant may do.

use tests::ClusterPlan;
use tests::clock::now_ms;
use tests::http::{self, Framing, Request};
use tests::write::{labels, write};

use super::*;
use crate::users::{USERS, digest_of};

/// Status and body.
pub(super) fn call(
    http: SocketAddr,
    method: &str,
    path: &str,
    tenant: &str,
    body: &str,
) -> (u16, String) {
    let path = format!("/prometheus/config/v1/rules{path}");
    let headers = [("X-Scope-OrgID", tenant)];
    let request = Request {
        method,
        path: &path,
        headers: &headers,
        body: body.as_bytes(),
        framing: Framing::Length,
    };
    let response = http::send(http, &request).expect("an answer");
    (response.status, response.body)
}

#[test]
fn groups_are_set_listed_and_removed_as_in_mimir() {
    let folder = tempfile::tempdir().unwrap();
    let limits = folder.path().join("limits.yml");
    std::fs::write(&limits, "rules: {tenants: {a: {ruler_max_rule_groups_per_tenant: 2, ruler_max_rules_per_rule_group: 1}}}").unwrap();
    let cluster = ClusterPlan::of(1)
        .flag(&format!("--receive.limits-config-file={}", limits.display()))
        .start();
    let http = cluster.nodes[0].at.http;
    assert_eq!(call(http, "GET", "", "a", ""), (200, "{}\n".to_owned()));
    assert_eq!(
        call(http, "GET", "/test/test", "a", ""),
        (404, "group does not exist\n".to_owned())
    );
    for name in ["one", "t/wo"] {
        let group = format!(
            "name: {name}\nrules:\n- {{alert: A, expr: 'up  ==  0', for: 90s, labels: {{n: '1'}}}}"
        );
        assert_eq!(call(http, "POST", "/alloy%2Fx", "a", &group).0, 202);
    }
    let (status, text) = call(http, "GET", "/alloy%2Fx/t%2Fwo", "a", "");
    assert!(status == 200 && text.contains("up  ==  0") && text.contains("for: 90s"), "{text}");
    assert_eq!(call(http, "POST", "/alloy%2Fx", "a", &text).0, 202);
    assert!(call(http, "GET", "", "a", "").1.starts_with("alloy/x:\n"));
    assert_eq!(call(http, "GET", "", "b", "").1, "{}\n");
    let (status, why) = call(http, "POST", "/PrometheusRule:b%2Fx", "b", &text);
    assert!(status == 403 && why.contains("change the rules there"), "{why}");
    let of_b = ask_by_get(http, "/api/v1/rules", &[], &[("X-Scope-OrgID", "b")]).unwrap();
    assert_eq!(of_b.data["groups"], serde_json::json!([]));

    for (group, cause) in [
        ("name: three\nrules: [{record: x, expr: up}]", "ruler_max_rule_groups_per_tenant"),
        (
            "name: one\nrules: [{record: x, expr: up}, {record: y, expr: up}]",
            "ruler_max_rules_per_rule_group",
        ),
        ("name: one\ninterval: 1s\nrules: []", "5s or more"),
        ("name: one\nrules:\n- record: x\n  expr: sum(", r#"line 3, group "one", rule 1 "x""#),
        ("name: one\nrules: [{alert: A, expr: up, labels: {a: '{{ end }}'}}]", "unexpected"),
        ("name: one\nsource_tenants: [b/c]\nrules: []", "source_tenants"),
    ] {
        let (status, text) = call(http, "POST", "/alloy%2Fx", "a", group);
        assert!(status == 400 && text.contains(cause), "{status} {text}");
    }

    let first = wait_for("an evaluator", LIMIT, || {
        ask_by_get(http, "/api/v1/rules", &[("group_limit", "1".to_owned())], &[])?.complete()
    });
    let token = first.data["groupNextToken"].as_str().unwrap().to_owned();
    assert_eq!(
        groups(http, &[("group_limit", "1".to_owned()), ("group_next_token", token)]).unwrap()[0]["name"],
        "t/wo"
    );
    for (name, value, count) in [
        ("type", "record", 0),
        ("match[]", "{n='1'}", 2),
        ("rule_group[]", "one", 1),
        ("tenant", "b", 0),
    ] {
        assert_eq!(groups(http, &[(name, value.to_owned())]).unwrap().len(), count, "{name}");
    }

    assert_eq!(
        call(http, "DELETE", "/alloy%2Fx", "b", ""),
        (404, "group namespace does not exist\n".to_owned())
    );
    assert_eq!(call(http, "DELETE", "/alloy%2Fx/one", "a", "").0, 202);
    assert_eq!(groups(http, &[]).map(|groups| groups.len()), Ok(1));
    assert_eq!(call(http, "DELETE", "/alloy%2Fx", "a", "").0, 202);
    assert_eq!(call(http, "GET", "", "a", "").1, "{}\n");
}

#[test]
fn the_metadata_of_a_rule_shows_to_its_tenant_while_the_rule_exists() {
    let cluster = ClusterPlan::of(1).start();
    let http = cluster.nodes[0].at.http;
    let get =
        |path, tenant| ask_by_get(http, path, &[], &[("X-Scope-OrgID", tenant)]).unwrap().data;
    let features = get("/api/v1/features", "a");
    assert_eq!(features["rules"]["recording_rule_metadata"], true);
    assert_eq!(features["promql_functions"]["integral"], true);
    assert_eq!(features["api"]["query_cost"], false);

    let rule = "{record: ready, expr: node.flags bitand 1, metadata: {type: gauge, help: Ready.}}";
    assert_eq!(call(http, "POST", "/n", "a", &format!("{{name: g, rules: [{rule}]}}")).0, 202);
    let expected = serde_json::json!({"ready": [{"type": "gauge", "help": "Ready.", "unit": ""}]});
    assert_eq!(get("/api/v1/metadata", "a"), expected);
    assert_eq!(get("/api/v1/metadata", "b"), serde_json::json!({}));
    assert_eq!(call(http, "DELETE", "/n", "a", "").0, 202);
    assert_eq!(get("/api/v1/metadata", "a"), serde_json::json!({}));
}

#[test]
fn rules_see_no_other_tenant_and_stay_within_the_limits() {
    let folder = tempfile::tempdir().unwrap();
    let limits = folder.path().join("limits.yml");
    std::fs::write(&limits, "write: {tenants: {full: {head_series_limit: 1}}}").unwrap();
    let cluster = ClusterPlan::of(1)
        .flag(&format!("--receive.limits-config-file={}", limits.display()))
        .start();
    let at = cluster.nodes[0].at;
    let group = r#"
name: g
interval: 5s
rules:
- {record: seen, expr: 'sum by (tenant_id) (secret or secret{tenant_id="b"})'}
- {alert: A, expr: seen / count(secret), annotations: {all: '{{ range query "secret" }}{{ .Value }} {{ end }}'}}
"#;
    for (tenant, value) in [("a", 1.0), ("b", 2.0), ("full", 3.0)] {
        let series = [(labels(&[("__name__", "secret")]), vec![(now_ms(), value)])];
        wait_for("the write", LIMIT, || {
            write(at.write, Some(tenant), &series)?
                .is_success()
                .then_some(())
                .ok_or_else(String::new)
        });
    }
    for tenant in ["a", "full"] {
        assert_eq!(call(at.http, "POST", "/n", tenant, group).0, 202);
    }
    wait_values(at.http, "count(granary_rule_group_data_lag_seconds)", &["2"]);
    let seen = query::instant(at.http, "seen", None).unwrap().series();
    assert_eq!(seen.iter().map(|series| series.labels.len()).collect::<Vec<_>>(), [2], "{seen:?}");
    wait_values(at.http, "seen{tenant_id='a'}", &["1"]);
    let alerts = ask_by_get(at.http, "/api/v1/alerts", &[], &[]).unwrap().data;
    assert_eq!(alerts["alerts"][0]["annotations"]["all"], "1 ", "{alerts}");
    wait_for("the error", LIMIT, || {
        let rule = groups(at.http, &[("tenant", "full".to_owned())])?[0]["rules"][0].to_string();
        if rule.contains("head_series_limit") { Ok(()) } else { Err(rule) }
    });
}

#[test]
fn only_a_user_with_the_permission_changes_rules_and_only_of_its_tenants() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("web.yml");
    let digest = digest_of("editor");
    let editor = "username: editor, tenants: [a], permissions: [read, rules], bearer_token_sha256";
    std::fs::write(&path, format!("{USERS}- {{{editor}: {digest}}}\n")).unwrap();
    let cluster = ClusterPlan::of(1).flag(&format!("--http.config={}", path.display())).start();
    for (user, method, tenant, status) in [
        ("nobody", "POST", "a", 401),
        ("writer", "POST", "a", 403),
        ("reader", "POST", "a", 403),
        ("editor", "POST", "b", 403),
        ("editor", "POST", "", 202),
        ("writer", "GET", "a", 403),
        ("reader", "GET", "b", 403),
        ("reader", "GET", "a", 200),
        ("viewer", "GET", "", 401),
        ("viewer", "DELETE", "a", 403),
        ("editor", "DELETE", "a", 202),
    ] {
        let login = format!("Bearer {user}");
        let headers = [("Authorization", login.as_str()), ("X-Scope-OrgID", tenant)];
        let body = if method == "POST" { "name: g\nrules: []" } else { "" }.as_bytes();
        let request = Request {
            method,
            path: "/config/v1/rules/n",
            headers: &headers,
            body,
            framing: Framing::Length,
        };
        let response = http::send(cluster.nodes[0].at.http, &request).unwrap();
        assert_eq!(response.status, status, "{user} {method} {tenant}: {}", response.body);
    }
    for (login, may_change) in [("Bearer reader", "false"), ("Bearer editor", "true")] {
        let headers = [("Authorization", login)];
        let info = ask_by_get(cluster.nodes[0].at.http, "/api/v1/status/buildinfo", &[], &headers);
        assert_eq!(info.unwrap().data["features"]["ruler_config_api"], may_change, "{login}");
    }
}

#[test]
fn go_clients_can_read_any_group_also_one_of_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("rules.yml");
    let group = r#"{name: g, rules: [{record: r, expr: "\tup\n\tor up\n"}]}"#;
    std::fs::write(&file, format!("groups: [{group}]")).unwrap();
    let cluster = ClusterPlan::of(1).flag(&format!("--rule-file=a={}", file.display())).start();
    let http = cluster.nodes[0].at.http;
    assert_eq!(call(http, "POST", "/sent", "a", group).0, 202);
    let of_file = format!("/{}/g", http::encoded(&file.display().to_string()));
    for path in ["/sent/g", &of_file] {
        let text = wait_for(path, LIMIT, || match call(http, "GET", path, "a", "") {
            (200, text) => Ok(text),
            other => Err(format!("{other:?}")),
        });
        assert!(text.contains(r#"expr: "\tup\n\tor up\n""#), "{text}");
    }
    assert_eq!(call(http, "DELETE", &of_file, "a", "").0, 403);
    assert!(!call(http, "GET", "", "a", "").1.contains("rules.yml"));
}
