//! What a user of an issuer gets as issuers, teams and refusals are added.

use futures::TryStreamExt;
use proto::thanos::metadata_client::MetadataClient;
use proto::thanos::status_client::StatusClient;
use serde_json::{Value, json};
use tests::clock::wait_for;
use tests::{Cluster, ClusterPlan, ports, tls};

use super::super::{RELOAD_LIMIT, USERS, write_status};
use super::{BASE64, Engine, KeyPair, call, claims, get, seeded, token};
use crate::readers::client;

const TEAMS: &str = "rules: [\
    {tenants_from: {claim: groups, regex: 'team-([^/]+)(?:/.*)?'}, \
     permissions: [read, write, delete]}, \
    {claims: {groups: viewers}, tenants: ['*'], permissions: [read]}, \
    {claims: {groups: shop}, tenants: [b], permissions: [read], selectors: ['{app=\"shop\"}']}]";

/// The views that cannot apply selectors.
const VIEWS: [&str; 10] = [
    "metadata",
    "rules",
    "alerts",
    "alertmanagers",
    "status/tsdb",
    "status/metric_names_stats",
    "status/active_queries",
    "status/top_queries",
    "granary/usage",
    "granary/blocks",
];

fn issuer(key: u8, more: &str) -> String {
    format!(
        "- {{name: i{key}, issuer: 'https://sso', keys_file: {key}.json, audiences: [granary], {more}}}\n"
    )
}

fn save(cluster: &Cluster, issuers: &str) {
    tls::replace(&cluster.folder().join("web.yml"), &format!("{USERS}issuers:\n{issuers}"));
}

/// A node with a series in each of the tenants `a` and `b`.
fn start(plan: ClusterPlan, issuers: &str) -> Cluster {
    let mut cluster = plan.make();
    for key in 1..=2 {
        let x = BASE64.encode(seeded(key).public_key());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]});
        tls::replace(&cluster.folder().join(format!("{key}.json")), &keys.to_string());
    }
    save(&cluster, issuers);
    let flag = format!("--http.config={}", cluster.folder().join("web.yml").display());
    let node = &mut cluster.nodes[0];
    node.flags.push(flag);
    node.start();
    node.wait_ready();
    assert_eq!(["a", "b"].map(|tenant| write_status(node, "Bearer gateway", &[tenant])), [204; 2]);
    cluster
}

fn signed(key: u8, changes: &Value) -> String {
    token(&json!({"alg": "EdDSA"}), &claims(changes), |text| {
        seeded(key).sign(text).as_ref().to_vec()
    })
}

#[test]
fn clusters_with_one_issuer_name_keep_their_own_rules() {
    let edge = "rules: [{claims: {groups: team-a}, tenants: [edge], permissions: [write]}]";
    let cluster = start(ClusterPlan::of(1), &(issuer(1, TEAMS) + &issuer(2, edge)));
    for (key, expected) in [(1, [204, 403]), (2, [403, 204]), (3, [503, 503])] {
        let bearer = format!("Bearer {}", signed(key, &json!({})));
        let found = ["a", "edge"].map(|tenant| write_status(&cluster.nodes[0], &bearer, &[tenant]));
        assert_eq!(found, expected, "key {key}");
    }
    save(&cluster, &(issuer(1, TEAMS) + &issuer(2, edge).replace("2.json", "1.json")));
    let file = format!("--http.config={}", cluster.folder().join("web.yml").display());
    let checked = tests::node::granary().args(["config", "check", &file]).output().unwrap();
    assert!(format!("{checked:?}").contains("the same issuer and keys"), "{checked:?}");
}

#[test]
fn a_member_of_two_teams_chooses_its_tenants_under_enforced_tenancy() {
    let plan = ClusterPlan::of(1).flag("--query.enforce-tenancy").flag("--web.enable-admin-api");
    let cluster = start(plan, &issuer(1, TEAMS));
    let node = &cluster.nodes[0];
    let member = signed(1, &json!({"groups": ["team-a/devs", "team-c"]}));
    let person = [("X-ID-Token", member.as_str())];
    for path in VIEWS.into_iter().chain(["labels", "admin/tsdb/delete_series"]) {
        let found = ["a", "b"]
            .map(|it| call(node, "GET", &format!("/api/v1/{path}?tenant={it}"), &person).status);
        assert_eq!(found, [200, 403], "{path}");
    }
    for path in ["label/tenant_id/values?tenant_label=true", "granary/tenants", "granary/usage"] {
        let seen = call(node, "GET", &format!("/api/v1/{path}"), &person).body;
        assert!(seen.contains("\"a\"") && !seen.contains("\"b\""), "{path}: {seen}");
    }
    let query = "/api/v1/query?query=up&tenant_label=true";
    for path in [query, "/api/v1/labels?tenant=a", "/api/v1/label/tenant_id/values"] {
        assert_eq!(get(node, path, &member).status, 401, "a proxy may have forgotten the header");
    }
    let seen = call(node, "GET", query, &[("X-ID-Token", &member)]).body;
    assert!(seen.contains("\"a\"") && !seen.contains("\"b\""), "{seen}");
    let viewer = signed(1, &json!({"groups": ["viewers"]}));
    assert_eq!(call(node, "GET", query, &[("X-ID-Token", &viewer)]).status, 401);
    assert_eq!(get(node, "/api/v1/labels?tenant=a", "viewer").status, 401);
    // The header of a proxy still limits the choice.
    let limited = [("X-ID-Token", member.as_str()), ("THANOS-TENANT", "c")];
    for (path, status) in [("labels", 400), ("granary/usage", 403)] {
        assert_eq!(call(node, "GET", &format!("/api/v1/{path}?tenant=a"), &limited).status, status);
    }
}

fn empty_call<T: Default>(token: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(T::default());
    let bearer = format!("Bearer {token}").parse().expect("ASCII");
    request.metadata_mut().insert("authorization", bearer);
    request
}

#[tokio::test]
async fn a_restricted_share_takes_no_view_away() {
    let thanos = ports::free();
    let plan = ClusterPlan::of(1).flag(&format!("--thanos.address={thanos}"));
    let cluster = start(plan, &issuer(1, TEAMS));
    let node = &cluster.nodes[0];
    let member = signed(1, &json!({"groups": ["team-a", "shop"]}));
    for path in VIEWS {
        let found = ["", "?tenant=a", "?tenant=b"].map(|choice| {
            let response = get(node, &format!("/api/v1/{path}{choice}"), &member);
            assert!(!response.body.contains("\"b\""), "{path}: {response:?}");
            (response.status, response.body.contains("are left out"))
        });
        assert_eq!(found, [(200, true), (200, false), (403, false)], "{path}");
    }
    assert!(get(node, "/api/v1/status/tsdb", &member).body.contains("\"numSeries\":1"));
    let channel = client::plain(thanos);
    let families = MetadataClient::new(channel.clone()).metric_metadata(empty_call(&member)).await;
    let families: Vec<_> = families.unwrap().into_inner().try_collect().await.unwrap();
    let counts = StatusClient::new(channel).tsdb_statistics(empty_call(&member)).await;
    let counts: Vec<_> = counts.unwrap().into_inner().try_collect().await.unwrap();
    let both = format!("{families:?} {counts:?}");
    assert!(both.matches("are left out").count() == 2 && both.contains("num_series: 1"), "{both}");
}

#[test]
fn a_refused_user_loses_a_token_that_was_accepted() {
    let cluster = start(ClusterPlan::of(1), &issuer(1, TEAMS));
    let tokens = [
        json!({"email": "Ann@example.org", "email_verified": false}),
        json!({"email": "bob@example.org", "sub": "007"}),
        json!({"sub": null, "azp": "sender"}),
        json!({"email": "joann@example.org", "azp": "sender"}),
    ];
    let tokens = tokens.map(|changes| signed(1, &changes));
    for (refused, expected) in
        [("", [200; 4]), ("'i1:ann@Example.org', 007, sender", [403, 403, 403, 200])]
    {
        save(&cluster, &issuer(1, &format!("{TEAMS}, refused_users: [{refused}]")));
        wait_for("the reload", RELOAD_LIMIT, || {
            let found =
                tokens.each_ref().map(|it| get(&cluster.nodes[0], "/api/v1/labels", it).status);
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }
}
