//! The paths of both HTTP ports: what a caller needs for each, and its name in metrics.

use actix_web::http::header::{ALLOW, CONTENT_TYPE, HeaderValue, LOCATION};
use actix_web::http::{Method, Uri};
use actix_web::{HttpRequest, HttpResponse};
use otlp::Encoding;
use tenants::users::{Caller, Permission, Tenants};

use super::tenancy::{Named, has_tenant_header, names_tenants};

/// The handler of writes in metrics.
pub const RECEIVE: &str = "receive";
/// Where Prometheus, Thanos, Mimir and the Collector take OTLP.
pub const OTLP_PATHS: [&str; 4] =
    ["/api/v1/otlp/v1/metrics", "/api/v1/otlp", "/otlp/v1/metrics", "/v1/metrics"];

/// Where Mimir takes rules.
pub const RULES_PATHS: [&str; 2] = ["/config/v1/rules*", "/prometheus/config/v1/rules*"];

/// Where series are deleted, where that is undone, and where it is made final.
pub const DELETION_PATHS: [&str; 3] = [
    "/api/v1/admin/tsdb/delete_series",
    "/api/v1/admin/tsdb/cancel_delete_request",
    "/api/v1/admin/tsdb/clean_tombstones",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Nothing: no login either.
    Nothing,
    /// To be any user.
    Login,
    /// To send samples of the user's own tenants.
    Write,
    /// To read those of its own tenants.
    Read,
    /// To see the rules of its own tenants. The handler checks who may change them.
    Rules,
    /// To see its own tenants, or all of them as an administrator.
    Tenants,
    /// The same, to cancel one of their queries.
    Cancel,
    /// To delete series of its own tenants, or to see the deletions.
    Delete,
    /// To see the whole cluster: all tenants, or administration.
    Cluster,
    /// To change the cluster.
    Admin,
    /// To change the cluster in a way that may destroy the samples of any tenant.
    AdminOfAll,
}

/// The paths and what they need. `*` at the end stands for any rest. All other paths need
/// [`Need::Admin`].
const ENDPOINTS: &[(&str, Need)] = &[
    ("/", Need::Nothing),
    ("/-/healthy", Need::Nothing),
    ("/-/ready", Need::Nothing),
    ("/graph", Need::Nothing),
    ("/query", Need::Nothing),
    ("/cluster", Need::Nothing),
    ("/tenants", Need::Nothing),
    ("/cardinality", Need::Nothing),
    ("/usage", Need::Nothing),
    ("/blocks", Need::Nothing),
    ("/alerts", Need::Nothing),
    ("/queries", Need::Nothing),
    ("/flags", Need::Nothing),
    ("/assets/*", Need::Nothing),
    ("/login", Need::Nothing),
    ("/login/callback", Need::Nothing),
    ("/api/v1/granary/login", Need::Nothing),
    ("/api/v1/granary/session", Need::Nothing),
    ("/login-with-password", Need::Login),
    ("/api/v1/granary/logout", Need::Login),
    ("/api/v1/granary/whoami", Need::Login),
    ("/api/v1/receive", Need::Write),
    ("/api/v1/write", Need::Write),
    ("/api/v1/push", Need::Write),
    (OTLP_PATHS[0], Need::Write),
    (OTLP_PATHS[1], Need::Write),
    (OTLP_PATHS[2], Need::Write),
    (OTLP_PATHS[3], Need::Write),
    ("/api/v1/query", Need::Read),
    ("/api/v1/query_range", Need::Read),
    ("/api/v1/series", Need::Read),
    ("/api/v1/labels", Need::Read),
    ("/api/v1/label/*", Need::Read),
    ("/api/v1/metadata", Need::Read),
    ("/api/v1/cardinality/*", Need::Read),
    ("/api/v1/query_exemplars", Need::Read),
    ("/api/v1/read", Need::Read),
    ("/federate", Need::Read),
    ("/api/v1/format_query", Need::Read),
    ("/api/v1/parse_query", Need::Read),
    ("/api/v1/features", Need::Read),
    ("/api/v1/rules", Need::Read),
    ("/api/v1/alerts", Need::Read),
    ("/api/v1/targets", Need::Read),
    ("/api/v1/targets/metadata", Need::Read),
    ("/api/v1/scrape_pools", Need::Read),
    ("/api/v1/alertmanagers", Need::Read),
    ("/api/v1/status/active_queries", Need::Tenants),
    ("/api/v1/status/top_queries", Need::Tenants),
    ("/api/v1/status/*", Need::Read),
    (RULES_PATHS[0], Need::Rules),
    (RULES_PATHS[1], Need::Rules),
    (DELETION_PATHS[0], Need::Delete),
    (DELETION_PATHS[1], Need::Delete),
    (DELETION_PATHS[2], Need::Delete),
    ("/api/v1/granary/rules/backfill", Need::Read),
    ("/api/v1/granary/rules/backfill/results", Need::Read),
    ("/api/v1/granary/tenants", Need::Tenants),
    ("/api/v1/granary/usage", Need::Tenants),
    ("/api/v1/granary/blocks", Need::Tenants),
    ("/api/v1/granary/queries/*", Need::Cancel),
    ("/api/v1/granary/status", Need::Cluster),
    ("/api/v1/granary/ring", Need::Cluster),
    ("/api/v1/granary/bucket", Need::Cluster),
    ("/api/v1/granary/bucket/plan", Need::Cluster),
    ("/api/v1/granary/bucket/trash", Need::Cluster),
    ("/api/v1/granary/snapshot", Need::AdminOfAll),
    ("/api/v1/stores", Need::Cluster),
    ("/metrics", Need::Cluster),
];

/// The paths that a user may call whom selectors restrict. They show only the series that these
/// allow, or nothing of any series. All others refuse that user.
const RESTRICTABLE: &[&str] = &[
    "/api/v1/query",
    "/api/v1/query_range",
    "/api/v1/series",
    "/api/v1/labels",
    "/api/v1/label/*",
    "/api/v1/query_exemplars",
    "/api/v1/read",
    "/federate",
    "/api/v1/format_query",
    "/api/v1/parse_query",
    "/api/v1/features",
    "/api/v1/targets",
    "/api/v1/targets/metadata",
    "/api/v1/scrape_pools",
    "/api/v1/status/buildinfo",
    "/api/v1/status/runtimeinfo",
    "/api/v1/status/walreplay",
    "/api/v1/status/config",
    "/api/v1/status/flags",
    "/api/v1/status/usage",
];

/// The paths below `/api/v1/granary/` that need [`Need::AdminOfAll`]. `*` stands for one segment.
const DESTRUCTIVE: &[&str] = &[
    "bucket/adopt",
    "bucket/claim",
    "bucket/forget",
    "bucket/own",
    "bucket/release",
    "bucket/trash/keep",
    "cluster/restore",
    "nodes/*/remove",
    "retention/apply",
    "ring/*",
    "ring/*/accept-loss",
];

/// The routes of the cluster that leave out all other tenants if a request names some.
const CONFINABLE: &[&str] = &["/api/v1/granary/status", "/api/v1/granary/ring", "/api/v1/stores"];
/// The routes whose parameter `tenant` is their subject, and no restriction.
const ABOUT_A_TENANT: &[&str] = &[
    "/api/v1/granary/bucket",
    "/api/v1/granary/bucket/adopt",
    "/api/v1/granary/bucket/trash/keep",
];

/// Whether a request names tenants, although its route shows or changes the whole cluster.
pub(super) fn ignores_named_tenants(request: &HttpRequest, need: Need, own: &str) -> bool {
    let path = request.match_info().as_str();
    let is_of_cluster = matches!(need, Need::Cluster | Need::Admin | Need::AdminOfAll);
    if !is_of_cluster || CONFINABLE.contains(&path) || !is_routed(request) {
        return false;
    }
    if !ABOUT_A_TENANT.contains(&path) {
        return names_tenants(request, own);
    }
    // An import looks up its own tenant, also through a proxy that sets the header.
    let is_lookup = request.method() == Method::GET && Named::of_request(request, own).is_ok();
    has_tenant_header(request.headers(), own) && !is_lookup
}

impl Need {
    pub(super) fn of(path: &str) -> Need {
        endpoint_of(path).map_or(Need::Admin, |(_, need)| need)
    }

    /// Routes match the decoded path, so an encoded one must not need less.
    pub(super) fn of_request(request: &HttpRequest) -> Need {
        let decoded = request.match_info().as_str();
        if is_destructive(decoded) {
            Need::AdminOfAll
        } else if let need @ (Need::Delete | Need::Tenants) = Need::of(decoded) {
            need
        } else {
            Need::of(request.path())
        }
    }

    pub(super) fn is_change(self, method: &Method) -> bool {
        !matches!(self, Need::Nothing | Need::Write | Need::Read | Need::Tenants | Need::Cluster)
            && method != Method::GET
    }

    pub(super) fn words(self) -> &'static str {
        match self {
            Need::Write => "write",
            Need::Read | Need::Tenants | Need::Cancel => "read",
            Need::Rules => "see or change rules",
            Need::Delete => "delete series: that needs the permission delete",
            Need::Cluster => "see the whole cluster",
            Need::Nothing | Need::Login | Need::Admin => "administrate the cluster",
            Need::AdminOfAll => {
                "do this: it affects all tenants, and needs admin with tenants: [*]"
            }
        }
    }
}

/// Whether a caller meets [`Need::Cluster`].
pub fn sees_cluster(caller: &Caller) -> bool {
    caller.may(Permission::Admin) || caller.may(Permission::Read) && caller.tenants == Tenants::All
}

fn is_destructive(path: &str) -> bool {
    let Some(rest) = path.strip_prefix("/api/v1/granary/") else { return false };
    DESTRUCTIVE.iter().any(|known| {
        let mut pairs = known.split('/').zip(rest.split('/'));
        known.split('/').count() == rest.split('/').count()
            && pairs.all(|(known, given)| known == "*" || known == given)
    })
}

fn endpoint_of(path: &str) -> Option<(&'static str, Need)> {
    ENDPOINTS.iter().copied().find(|(known, _)| has_path(known, path))
}

pub(super) fn applies_selectors(path: &str) -> bool {
    RESTRICTABLE.iter().any(|known| has_path(known, path))
}

fn has_path(row: &str, path: &str) -> bool {
    row.strip_suffix('*').map_or(path == row, |start| path.starts_with(start))
}

/// The label `handler` of a request. No part of it comes from the client, so there are few.
pub fn handler_of(method: &Method, path: &str) -> &'static str {
    match endpoint_of(path) {
        Some((_, Need::Write)) if method == Method::POST => RECEIVE,
        Some(("/api/v1/label/*", _)) => "label_values",
        Some((known, _)) if known.starts_with("/api/v1/status/") => "status",
        Some(("/api/v1/cardinality/*", _)) => "cardinality",
        Some(("/federate", _)) => "federate",
        Some(("/metrics", _)) => "metrics",
        Some(("/-/healthy" | "/-/ready", _)) => "health",
        Some((_, Need::Nothing)) => "page",
        Some((_, Need::Rules)) => "rules_config",
        Some((_, Need::Delete)) => "admin",
        _ if path.starts_with("/api/v1/granary/") => "admin",
        Some((known, Need::Read | Need::Cluster)) => known.trim_start_matches("/api/v1/"),
        Some(_) | None => "other",
    }
}

/// Whether the app has a route for the path, with any method. The path is decoded as for routing.
pub(super) fn is_routed(request: &HttpRequest) -> bool {
    request.resource_map().has_resource(request.match_info().as_str())
}

/// Answers a request that no route takes.
pub async fn unrouted(request: HttpRequest) -> HttpResponse {
    if !is_routed(&request) {
        return not_found_at(request.path());
    }
    HttpResponse::MethodNotAllowed().insert_header((ALLOW, methods_of(request.path()))).finish()
}

fn methods_of(path: &str) -> &'static str {
    let names = path.split_once("/config/v1/rules").map(|(_, rest)| rest.split_terminator('/'));
    match (Need::of(path), names.map(|names| names.skip(1).count())) {
        (Need::Rules, Some(1)) => "GET, POST, DELETE",
        (Need::Rules, Some(2)) => "GET, DELETE",
        _ if path.starts_with("/debug/") => "GET",
        (Need::Write | Need::Admin | Need::Cancel | Need::Delete, _) => "POST",
        _ if ["/api/v1/read", "/api/v1/granary/session", "/api/v1/granary/logout"]
            .contains(&path) =>
        {
            "POST"
        }
        _ => "GET",
    }
}

/// Gives the refusal of a write its body: for OTLP a `google.rpc.Status` in the encoding of the
/// request, else a line of text.
pub fn write_refusal(request: &HttpRequest, mut response: HttpResponse, why: &str) -> HttpResponse {
    let (content_type, body) = if OTLP_PATHS.contains(&request.path()) {
        let sent = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        // A person who has sent another type can read JSON.
        let encoding = sent.and_then(Encoding::of).unwrap_or(Encoding::Json);
        (encoding.content_type(), encoding.status(response.status().as_u16(), why))
    } else {
        ("text/plain; charset=utf-8", format!("{why}\n").into_bytes())
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.set_body(body).map_into_boxed_body()
}

/// Grafana looks for this text.
pub(super) fn not_found() -> HttpResponse {
    HttpResponse::NotFound().content_type("text/plain; charset=utf-8").body("404 page not found\n")
}

/// Names the port of a path that the other one has.
fn not_found_at(path: &str) -> HttpResponse {
    let flag = match endpoint_of(path) {
        Some((_, Need::Write)) => "--remote-write.address",
        Some(("/api/v1/read" | "/federate", _)) => "--http-address",
        _ => return not_found(),
    };
    let text = format!("404 page not found\nthis path is on the port of {flag}\n");
    HttpResponse::NotFound().content_type("text/plain; charset=utf-8").body(text)
}

/// Redirects a known path with doubled slashes, which come from base URLs that end with one. To
/// serve it in place would get around a proxy's rules for paths.
pub(super) fn redirect(uri: &Uri) -> Option<HttpResponse> {
    if !uri.path().contains("//") {
        return None;
    }
    let parts: Vec<&str> = uri.path().split('/').filter(|part| !part.is_empty()).collect();
    let mut location = format!("/{}", parts.join("/"));
    // A browser reads some other paths as the name of a host.
    endpoint_of(&location)?;
    if let Some(query) = uri.query() {
        location = format!("{location}?{query}");
    }
    // With this status clients keep the method and the body.
    Some(HttpResponse::TemporaryRedirect().insert_header((LOCATION, location)).finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_table_names_is_open() {
        for (path, need) in [
            ("/-/ready", Need::Nothing),
            ("/-/ready/", Need::Admin),
            ("/assets/app.js", Need::Nothing),
            ("/api/v1/query", Need::Read),
            ("/api/v1/%71uery", Need::Admin),
            ("/api/v1/label/job/values", Need::Read),
            ("/api/v1/granary/ring", Need::Cluster),
            ("/api/v1/granary/ring/default", Need::Admin),
            ("/api/v1/granary/tenants/a/route", Need::Admin),
            ("/new", Need::Admin),
        ] {
            assert_eq!(Need::of(path), need, "{path}");
        }
    }

    #[test]
    fn changes_that_destroy_samples_need_all_tenants_however_their_path_is_spelled() {
        for (path, need) in [
            ("bucket/own", Need::AdminOfAll),
            ("bucket/%6fwn?a=b", Need::AdminOfAll),
            ("nodes/a%2Fb/remove", Need::AdminOfAll),
            ("ring/default/accept-loss", Need::AdminOfAll),
            ("retention/apply", Need::AdminOfAll),
            ("snapshot", Need::AdminOfAll),
            ("nodes/a/drain", Need::Admin),
            ("ring/default", Need::AdminOfAll),
            ("bucket", Need::Cluster),
        ] {
            let request =
                actix_web::test::TestRequest::with_uri(&format!("/api/v1/granary/{path}"));
            assert_eq!(Need::of_request(&request.to_http_request()), need, "{path}");
        }
    }

    #[test]
    fn a_wrong_method_hears_of_the_right_ones() {
        for (path, methods) in [
            ("/config/v1/rules", "GET"),
            ("/prometheus/config/v1/rules/n", "GET, POST, DELETE"),
            ("/config/v1/rules/n/g", "GET, DELETE"),
            ("/api/v1/read", "POST"),
            ("/api/v1/push", "POST"),
        ] {
            assert_eq!(methods_of(path), methods, "{path}");
        }
    }

    #[test]
    fn no_handler_has_a_name_that_the_client_chose() {
        for (method, path, handler) in [
            (Method::POST, "/api/v1/push", "receive"),
            (Method::GET, "/api/v1/push", "other"),
            (Method::POST, "/api/v1/query_range", "query_range"),
            (Method::GET, "/api/v1/label/mine/values", "label_values"),
            (Method::GET, "/api/v1/status/mine", "status"),
            (Method::GET, "/api/v1/granary/ring", "admin"),
            (Method::POST, "/api/v1/granary/tenants/mine/route", "admin"),
            (Method::GET, "/assets/mine", "page"),
            (Method::GET, "/api/v1/mine", "other"),
        ] {
            assert_eq!(handler_of(&method, path), handler, "{path}");
        }
    }

    #[test]
    fn doubled_slashes_lead_only_to_known_paths() {
        for (asked, location) in [
            ("//api/v1/query?query=a//b", Some("/api/v1/query?query=a//b")),
            ("/api///v1//labels", Some("/api/v1/labels")),
            ("//", Some("/")),
            ("/api/v1/query?query=a//b", None),
            ("//other.example/graph", None),
            ("//\\other.example", None),
        ] {
            let response = redirect(&asked.parse().unwrap());
            let found = response.as_ref().and_then(|r| r.headers().get(LOCATION)?.to_str().ok());
            assert_eq!(found, location, "{asked}");
        }
    }
}
