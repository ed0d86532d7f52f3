//! Rule groups with `source_tenants`.

use std::collections::BTreeMap;

use tests::clock::now_ms;
use tests::http::{self, Framing, Request};
use tests::write::{labels, write};
use tests::{Cluster, ClusterPlan};

use super::*;
use crate::users::digest_of;

const ROOT: [(&str, &str); 1] = [("Authorization", "Bearer root")];

/// A node at which the tenants `cluster`, `a`, `b` and `team-x` have one to four series `up`.
fn start() -> Cluster {
    let cluster = ClusterPlan::of(1).flag("--debug.reload-interval=100ms").start();
    for (count, tenant) in (1..).zip(["cluster", "a", "b", "team-x"]) {
        let series = (0..count).map(|n: u32| {
            (labels(&[("__name__", "up"), ("instance", &n.to_string())]), vec![(now_ms(), 1.0)])
        });
        let sent = (labels(&[("__name__", "x"), ("tenant_id", "b")]), vec![(now_ms(), 5.0)]);
        let series = Vec::from_iter(series.chain((tenant == "a").then_some(sent)));
        wait_for("the write", LIMIT, || {
            let response = write(cluster.nodes[0].at.write, Some(tenant), &series)?;
            if response.is_success() { Ok(()) } else { Err(response.body) }
        });
    }
    cluster
}

fn restart_with(cluster: &mut Cluster, flags: &[String]) -> SocketAddr {
    let node = &mut cluster.nodes[0];
    node.terminate();
    node.wait_end();
    node.flags.extend_from_slice(flags);
    node.start();
    node.wait_readiness_probe();
    node.at.http
}

/// Status and body.
fn call(http: SocketAddr, token: &str, method: &str, body: &str) -> (u16, String) {
    let headers = [("X-Scope-OrgID", "cluster"), ("Authorization", &format!("Bearer {token}"))];
    let path = "/config/v1/rules/n";
    let request = Request {
        method,
        path,
        headers: &headers,
        body: body.as_bytes(),
        framing: Framing::Length,
    };
    let response = http::send(http, &request).expect("a response");
    (response.status, response.body)
}

fn wait_rows(http: SocketAddr, query: &str, expected: &[(&str, &str)]) {
    let expected =
        BTreeMap::from_iter(expected.iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
    wait_for(query, LIMIT, || {
        let form = [("query", query.to_owned())];
        let answer = ask_by_get(http, "/api/v1/query", &form, &ROOT)?;
        let rows = answer.complete()?.by_label("exported_tenant_id");
        if rows == expected { Ok(()) } else { Err(format!("{rows:?}")) }
    });
}

#[test]
fn a_group_of_a_file_counts_each_tenant() {
    let mut cluster = start();
    let path = cluster.folder().join("rules.yml");
    let text = "groups:
- {name: all, interval: 5s, source_tenants: ['*'],
   rules: [{record: all, expr: count(up) by (tenant_id)}]}
- {name: some, interval: 5s, source_tenants: [team-*, a],
   rules: [{record: some, expr: count(up) by (tenant_id)}]}
- {name: one, interval: 5s, source_tenants: [b, cluster],
   rules: [{alert: A, expr: count(up) by (tenant_id)}]}
- {name: sum, interval: 5s, source_tenants: ['*'], rules: [{record: x, expr: sum(x)}]}
- {name: sent, interval: 5s, source_tenants: [a], rules: [{record: copy, expr: x}]}
- {name: own, interval: 5s,
   rules: [{record: large, expr: 'all{tenant_id=~\"b|team-x\"}'}]}";
    std::fs::write(&path, text).unwrap();
    let http = restart_with(&mut cluster, &[format!("--rule-file=cluster={}", path.display())]);
    let all = [("cluster", "1"), ("a", "2"), ("b", "3"), ("team-x", "4")];
    wait_rows(http, "all{tenant_id='cluster'}", &all);
    wait_rows(http, "some{tenant_id='cluster'}", &[all[1], all[3]]);
    wait_rows(http, "large{tenant_id='cluster'}", &all[2..]);
    wait_rows(http, "ALERTS{tenant_id='cluster'}", &[("b", "1"), ("cluster", "1")]);
    wait_rows(http, "copy", &[("a", "5")]);
    let twice = "max_over_time(x{tenant_id='cluster'}[1h]) and count_over_time(x[1h]) > 1";
    wait_rows(http, twice, &[("", "5")]);
    let listed = ask_by_get(http, "/api/v1/rules", &[], &ROOT).unwrap().warnings;
    assert!(matches!(&listed[..], [it] if it.contains("\"sum\" does not read x")), "{listed:?}");
    let (status, text) = call(http, "", "POST", "{name: g, source_tenants: [a], rules: []}");
    assert!(status == 403 && text.contains("--rules.tenant-federation"), "{status} {text}");
}

#[test]
fn a_group_reads_only_what_its_author_may_read_now() {
    let mut cluster = start();
    let path = cluster.folder().join("web.yml");
    let set_tenants = |tenants: &str| {
        let users = [("root", "'*'"), ("ann", tenants)].map(|(name, tenants)| {
            let keys = format!("tenants: [{tenants}], permissions: [read, rules]");
            format!("{{username: {name}, bearer_token_sha256: '{}', {keys}}}", digest_of(name))
        });
        tests::tls::replace(&path, &format!("users: [{}]", users.join(", ")));
    };
    set_tenants("cluster, a");
    let flags = [format!("--http.config={}", path.display()), "--rules.tenant-federation".into()];
    let http = restart_with(&mut cluster, &flags);
    let group = |keys: &str| {
        format!(
            "{{name: g, interval: 5s, {keys}, rules: [{{record: n, expr: count(up) by (tenant_id)}}]}}"
        )
    };
    for keys in [
        "source_tenants: [a, b]",
        "source_tenants: ['a*']",
        "source_tenants: [b], granary_author: root",
    ] {
        assert_eq!(call(http, "ann", "POST", &group(keys)).0, 403, "{keys}");
    }
    let allowed = group("source_tenants: [a], granary_author: root");
    assert_eq!(call(http, "ann", "POST", &allowed).0, 202);
    let shown = call(http, "ann", "GET", "").1;
    assert!(shown.contains("source_tenants") && !shown.contains("author"), "{shown}");
    wait_rows(http, "n", &[("a", "2")]);
    set_tenants("cluster");
    let path = "/api/v1/status/top_queries?tenant=a";
    let request =
        Request { method: "GET", path, headers: &ROOT, body: &[], framing: Framing::Length };
    let top = http::send(http, &request).unwrap();
    assert!(top.status == 200 && !top.body.contains("count(up)"), "a source sees the rule");
    wait_for("the error", LIMIT, || {
        let rules = ask_by_get(http, "/api/v1/rules", &[], &ROOT)?;
        let text = rules.data.to_string();
        if text.contains("user ann may not read") { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_label_tells_the_results_of_a_group_from_the_series_of_its_own_tenant() {
    let mut cluster = start();
    let path = cluster.folder().join("rules.yml");
    let rule = "{record: up, expr: count(up), labels: {scope: global}}";
    let group = format!("{{name: g, interval: 2s, source_tenants: [a, b], rules: [{rule}]}}");
    std::fs::write(&path, format!("groups: [{group}]")).unwrap();
    let http = restart_with(&mut cluster, &[format!("--rule-file=a={}", path.display())]);
    let all = "up{scope='global'}[1h]";
    wait_rows(http, &format!("max_over_time({all}) and count_over_time({all}) > 1"), &[("", "5")]);
}
