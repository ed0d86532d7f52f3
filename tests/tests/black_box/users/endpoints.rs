//! Every user asks every endpoint for every tenant.

use proto::record::{MetadataEntry, MetricType};
use proto::remote_write::RequestWriter;
use tests::clock::now_ms;
use tests::http::{self, Framing, Request, Response};
use tests::query::seconds;
use tests::write::{self, TENANT_HEADER};
use tests::{Cluster, ClusterPlan, Node, parts};

use super::digest_of;

const TENANTS: [&str; 3] = ["team-a", "team-b", "team-c"];

/// A user's token is its name.
struct User {
    name: &'static str,
    tenants: &'static [&'static str],
    permissions: &'static [&'static str],
}

const USERS: [User; 9] = [
    User { name: "deletes-one", tenants: &["team-a"], permissions: &["delete"] },
    User { name: "writes-one", tenants: &["team-a"], permissions: &["write"] },
    User { name: "writes-two", tenants: &["team-a", "team-b"], permissions: &["write"] },
    User { name: "writes-all", tenants: &["*"], permissions: &["write"] },
    User { name: "reads-one", tenants: &["team-a"], permissions: &["read"] },
    User { name: "reads-two", tenants: &["team-a", "team-b"], permissions: &["read"] },
    User { name: "reads-all", tenants: &["*"], permissions: &["read"] },
    User { name: "admin", tenants: &["team-a"], permissions: &["admin"] },
    User { name: "ops", tenants: &["*"], permissions: &["read", "write", "admin"] },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Open,
    /// For any user.
    Own,
    Write,
    /// A read that shows data of tenants.
    Data,
    /// A read that checks the tenant, and has no data of it to show here.
    Language,
    /// A read with the same answer for all tenants.
    Fixed,
    Tenants,
    /// Shows or cancels the queries of the user's own tenants, or shows their HA pairs.
    Queries,
    Cluster,
    Change,
    /// A change that may destroy samples of tenants that only `*` covers.
    Destruction,
    /// Deletes series.
    Deletion,
    /// No route has the path.
    Unknown,
}

/// Each path, and its status for a user who may ask it.
const ENDPOINTS: &[(&str, Kind, u16)] = &[
    ("/", Kind::Open, 302),
    ("/-/healthy", Kind::Open, 200),
    ("/-/ready", Kind::Open, 200),
    ("/graph", Kind::Open, 200),
    ("/query", Kind::Open, 200),
    ("/cluster", Kind::Open, 200),
    ("/tenants", Kind::Open, 200),
    ("/queries", Kind::Open, 200),
    ("/cardinality", Kind::Open, 200),
    ("/usage", Kind::Open, 200),
    ("/blocks", Kind::Open, 200),
    ("/alerts", Kind::Open, 200),
    ("/flags", Kind::Open, 200),
    ("/assets/favicon.svg", Kind::Open, 200),
    ("/login", Kind::Open, 404),
    ("/login/callback", Kind::Open, 404),
    ("/api/v1/granary/login", Kind::Open, 404),
    ("/api/v1/granary/session", Kind::Open, 405),
    ("/api/v1/granary/logout", Kind::Own, 405),
    ("/api/v1/granary/whoami", Kind::Own, 200),
    ("/login-with-password", Kind::Own, 302),
    ("/api/v1/receive", Kind::Write, 204),
    ("/api/v1/write", Kind::Write, 204),
    ("/api/v1/push", Kind::Write, 204),
    ("/api/v1/query", Kind::Data, 200),
    ("/api/v1/query_range", Kind::Data, 200),
    ("/api/v1/series", Kind::Data, 200),
    ("/api/v1/labels", Kind::Data, 200),
    ("/api/v1/label/job/values", Kind::Data, 200),
    ("/api/v1/label/tenant_id/values", Kind::Data, 200),
    ("/api/v1/metadata", Kind::Data, 200),
    ("/api/v1/cardinality/label_names", Kind::Data, 200),
    ("/api/v1/cardinality/label_values", Kind::Data, 200),
    ("/api/v1/cardinality/active_series", Kind::Data, 200),
    ("/api/v1/status/tsdb", Kind::Data, 200),
    ("/api/v1/status/usage", Kind::Data, 200),
    ("/api/v1/read", Kind::Data, 200),
    ("/federate", Kind::Data, 200),
    ("/api/v1/query_exemplars", Kind::Language, 200),
    ("/api/v1/format_query", Kind::Language, 200),
    ("/api/v1/parse_query", Kind::Language, 200),
    ("/api/v1/rules", Kind::Language, 200),
    ("/api/v1/alerts", Kind::Language, 200),
    ("/api/v1/features", Kind::Fixed, 200),
    ("/api/v1/targets", Kind::Fixed, 200),
    ("/api/v1/targets/metadata", Kind::Fixed, 200),
    ("/api/v1/scrape_pools", Kind::Fixed, 200),
    ("/api/v1/alertmanagers", Kind::Language, 200),
    ("/api/v1/status/metric_names_stats", Kind::Language, 200),
    ("/api/v1/status/runtimeinfo", Kind::Fixed, 200),
    ("/api/v1/granary/rules/backfill", Kind::Language, 400),
    ("/api/v1/granary/rules/backfill/results", Kind::Language, 400),
    ("/api/v1/granary/tenants", Kind::Tenants, 200),
    ("/api/v1/granary/usage", Kind::Tenants, 200),
    ("/api/v1/granary/blocks", Kind::Tenants, 200),
    ("/api/v1/status/active_queries", Kind::Queries, 200),
    ("/api/v1/status/top_queries", Kind::Queries, 200),
    ("/api/v1/granary/queries/0/cancel", Kind::Queries, 404),
    ("/api/v1/granary/status", Kind::Cluster, 200),
    ("/api/v1/granary/ring", Kind::Cluster, 200),
    ("/api/v1/granary/bucket", Kind::Cluster, 200),
    ("/api/v1/granary/bucket/plan", Kind::Cluster, 200),
    ("/api/v1/granary/bucket/trash", Kind::Cluster, 200),
    ("/api/v1/stores", Kind::Cluster, 200),
    ("/metrics", Kind::Cluster, 200),
    ("/api/v1/granary/tenants/team-a/unroute", Kind::Change, 200),
    ("/api/v1/granary/tenants/x/unroute", Kind::Destruction, 200),
    ("/api/v1/granary/ring/default", Kind::Destruction, 400),
    ("/api/v1/granary/bucket/trash/keep", Kind::Destruction, 400),
    ("/api/v1/granary/nodes/x/undrain", Kind::Change, 404),
    ("/api/v1/granary/bucket/forget", Kind::Destruction, 200),
    ("/api/v1/granary/snapshot", Kind::Destruction, 400),
    ("/api/v1/granary/bucket/compact", Kind::Change, 200),
    ("/api/v1/granary/bucket/own", Kind::Destruction, 200),
    ("/api/v1/granary/cluster/restore", Kind::Destruction, 409),
    ("/api/v1/granary/bucket/adopt", Kind::Destruction, 400),
    ("/api/v1/granary/nodes/x/remove", Kind::Destruction, 404),
    // The other parameters are refused, so nothing is deleted.
    ("/api/v1/granary/tenants/x/delete", Kind::Destruction, 400),
    ("/api/v1/granary/tenants/team-a/delete", Kind::Change, 400),
    ("/api/v1/admin/tsdb/delete_series", Kind::Deletion, 400),
    ("/api/v1/admin/tsdb/%64elete_series", Kind::Deletion, 400),
    ("/api/v1/admin/tsdb/cancel_delete_request", Kind::Deletion, 400),
    ("/api/v1/admin/tsdb/clean_tombstones", Kind::Deletion, 400),
    ("/unknown", Kind::Unknown, 404),
];

/// The routes of the cluster that accept a tenant header.
const WITH_A_TENANT: [&str; 4] =
    ["/api/v1/granary/status", "/api/v1/granary/ring", "/api/v1/granary/bucket", "/api/v1/stores"];

impl User {
    fn may(&self, permission: &str) -> bool {
        self.permissions.contains(&permission)
    }

    fn has_all(&self) -> bool {
        self.tenants == ["*"]
    }

    fn has(&self, tenant: &str) -> bool {
        self.has_all() || self.tenants.contains(&tenant)
    }

    /// The status that refuses this user with this tenant in the header.
    fn refusal(&self, path: &str, kind: Kind, named: Option<&str>) -> Option<u16> {
        let is_own = named.is_none_or(|tenant| self.has(tenant));
        let is_allowed = match kind {
            Kind::Open | Kind::Own | Kind::Unknown => true,
            Kind::Write => self.may("write") && is_own,
            Kind::Data | Kind::Language => self.may("read") && is_own,
            Kind::Fixed => self.may("read"),
            Kind::Tenants | Kind::Queries => {
                // The list of tenants is empty instead.
                let is_listed = is_own || path == "/api/v1/granary/tenants";
                self.may("read") && is_listed || self.may("admin")
            }
            Kind::Cluster if path == "/api/v1/stores" && !is_own => false,
            Kind::Cluster | Kind::Change | Kind::Destruction
                if named.is_some() && !WITH_A_TENANT.contains(&path) =>
            {
                false
            }
            Kind::Cluster => self.may("admin") || self.may("read") && self.has_all(),
            Kind::Deletion => self.may("delete"),
            Kind::Change => self.may("admin"),
            Kind::Destruction => self.may("admin") && self.has_all(),
        };
        let is_unclear = kind == Kind::Write && named.is_none() && self.tenants.len() > 1;
        if is_allowed { is_unclear.then_some(400) } else { Some(403) }
    }

    /// Whether an answer shows a tenant; `None` if it may or may not.
    fn sees(&self, tenant: &str, kind: Kind, named: Option<&str>) -> Option<bool> {
        match kind {
            _ if kind != Kind::Own && named.is_some_and(|named| named != tenant) => Some(false),
            Kind::Data => Some(self.has(tenant)),
            Kind::Tenants => Some(self.has(tenant) || self.may("admin")),
            Kind::Queries | Kind::Change | Kind::Own => (!self.has(tenant)).then_some(false),
            Kind::Cluster => None,
            Kind::Open | Kind::Write | Kind::Language | Kind::Fixed => Some(false),
            Kind::Destruction | Kind::Deletion | Kind::Unknown => Some(false),
        }
    }
}

/// A write that has the tenant's name in a label name, a label value and its metadata.
pub fn body_of(tenant: &str) -> Vec<u8> {
    let name = tenant.replace('-', "_");
    let labels = write::labels(&[("__name__", "up"), ("job", tenant), (name.as_str(), "1")]);
    let mut request = RequestWriter::default();
    request.series(&labels, &[(now_ms() - 1_000, 1.0)]);
    request.metadata(&MetadataEntry {
        family: name,
        metric_type: MetricType::Counter,
        help: "A counter.".to_owned(),
        unit: String::new(),
    });
    write::compressed(request.as_bytes())
}

/// The tenants whose names are anywhere in an answer.
pub fn tenants_in(body: &str) -> Vec<&'static str> {
    let body = body.replace('_', "-");
    TENANTS.into_iter().filter(|tenant| body.contains(*tenant)).collect()
}

fn node_with_tenants() -> Cluster {
    let mut text = "users:\n".to_owned();
    for User { name, tenants, permissions } in USERS {
        text += &format!(
            "- {{username: {name}, bearer_token_sha256: '{}', tenants: {tenants:?}, \
             permissions: {permissions:?}}}\n",
            digest_of(name)
        );
    }
    let mut cluster = ClusterPlan::of(1).make();
    let path = cluster.folder().join("web.yml");
    std::fs::write(&path, text).expect("a temporary directory is writable");
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--http.config={}", path.display()));
    node.start();
    node.wait_ready();
    for tenant in TENANTS {
        let response = ask(node, "ops", write::RECEIVE, Kind::Write, &[(TENANT_HEADER, tenant)]);
        assert_eq!(response.status, 204, "{response:?}");
    }
    cluster
}

/// Asks with a token, `""` for none, and with these tenant headers.
fn ask(node: &Node, token: &str, path: &str, kind: Kind, named: &[(&str, &str)]) -> Response {
    let authorization = format!("Bearer {token}");
    let mut headers = named.to_vec();
    if !token.is_empty() {
        headers.push(("Authorization", authorization.as_str()));
    }
    let framing = Framing::Length;
    if kind == Kind::Write {
        headers.push(("Content-Encoding", "snappy"));
        // A write that went to another tenant than the named one shows in the reads after it.
        let known = TENANTS.into_iter().find(|tenant| named.iter().any(|pair| pair.1 == *tenant));
        let body = body_of(known.unwrap_or("unnamed"));
        let request = Request { method: "POST", path, headers: &headers, body: &body, framing };
        return http::send(node.at.write, &request).expect("an answer");
    }
    if path == "/api/v1/read" {
        let body = crate::readers::remote_read_of("up");
        let request = Request { method: "POST", path, headers: &headers, body: &body, framing };
        return http::send(node.at.http, &request).expect("an answer");
    }
    let now = now_ms();
    let times = format!("start={}&end={}&step=60", seconds(now - 300_000), seconds(now));
    let selector = match path {
        "/api/v1/series" | "/federate" => "match%5B%5D=up",
        _ if path.starts_with("/api/v1/cardinality/") => "selector=up&label_names%5B%5D=job",
        "/api/v1/label/tenant_id/values" => "tenant_label=true",
        _ => "query=up",
    };
    let is_post = matches!(kind, Kind::Change | Kind::Destruction | Kind::Deletion)
        || path.ends_with("/cancel");
    let path = format!("{path}?{selector}&{times}");
    let method = if is_post { "POST" } else { "GET" };
    let request = Request { method, path: &path, headers: &headers, body: &[], framing };
    http::send(node.at.http, &request).expect("an answer")
}

#[test]
fn each_user_gets_only_its_tenants_from_each_endpoint() {
    let cluster = node_with_tenants();
    let node = &cluster.nodes[0];
    for &(path, kind, allowed) in ENDPOINTS {
        for named in TENANTS.map(Some).into_iter().chain([None]) {
            let header = named.map(|tenant| (TENANT_HEADER, tenant));
            for token in ["", "wrong"] {
                let status = ask(node, token, path, kind, header.as_slice()).status;
                let expected = if kind == Kind::Open { allowed } else { 401 };
                assert_eq!(status, expected, "{token:?} {named:?} {path}");
            }
            for user in &USERS {
                let response = ask(node, user.name, path, kind, header.as_slice());
                let what = format!("{} {named:?} {path}: {}", user.name, response.body);
                let refusal = user.refusal(path, kind, named);
                assert_eq!(response.status, refusal.unwrap_or(allowed), "{what}");
                let shown = tenants_in(&response.body);
                if refusal.is_some() {
                    assert!(shown.iter().all(|tenant| named == Some(*tenant)), "{what}");
                    continue;
                }
                for tenant in TENANTS {
                    // No tenant has a block here.
                    let is_empty = path == "/api/v1/granary/blocks";
                    let sees = user.sees(tenant, kind, named).map(|sees| sees && !is_empty);
                    let is_shown = shown.contains(&tenant);
                    assert!(sees.is_none_or(|sees| sees == is_shown), "{tenant} for {what}");
                }
            }
        }
    }
    odd_headers_open_no_other_tenant(node);
}

fn odd_headers_open_no_other_tenant(node: &Node) {
    let upper = TENANT_HEADER;
    let lower = "thanos-tenant";
    // The headers, the statuses of a write and of a read, and the tenants that the read shows.
    for (headers, written, read, shown) in [
        (vec![(upper, "team-a"), (upper, "team-a")], 400, 400, ""),
        (vec![(upper, "team-a"), (lower, "team-c")], 400, 400, ""),
        (vec![(upper, ""), (upper, "team-c")], 400, 400, ""),
        (vec![(upper, "")], 400, 200, "team-a team-b"),
        (vec![(lower, "team-b")], 204, 200, "team-b"),
        (vec![(lower, "team-c")], 403, 403, ""),
        (vec![(upper, "TEAM-A")], 403, 403, ""),
        (vec![(upper, "team-a|team-b")], 400, 200, "team-a team-b"),
        (vec![(upper, "team-a|team-c")], 400, 403, ""),
    ] {
        for &(path, kind, _) in ENDPOINTS {
            let (user, expected) = match kind {
                Kind::Write => ("writes-two", written),
                Kind::Data => ("reads-two", read),
                _ => continue,
            };
            let response = ask(node, user, path, kind, &headers);
            let what = format!("{headers:?} {path}: {}", response.body);
            assert_eq!(response.status, expected, "{what}");
            if expected == 200 {
                assert_eq!(tenants_in(&response.body).join(" "), shown, "{what}");
            }
        }
    }
}

#[test]
fn each_row_of_the_guard_is_asked() {
    let source = parts::repository().join("node/env/src/server/endpoints.rs");
    let source = std::fs::read_to_string(source).expect("the guard's source");
    let (_, rest) = source.split_once("const ENDPOINTS").expect("the table");
    let (table, _) = rest.split_once("];").expect("its end");
    for row in table.split('"').skip(1).step_by(2) {
        let is_asked = ENDPOINTS.iter().any(|(path, ..)| match row.strip_suffix('*') {
            Some(start) => path.starts_with(start),
            None => *path == row,
        });
        assert!(is_asked, "add {row} to ENDPOINTS of this test");
    }
}
