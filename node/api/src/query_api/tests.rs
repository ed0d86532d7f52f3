//! Requests to a test server that reads replicas in memory.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{App, HttpMessage, test, web};
use cluster::WallClock;
use config::QueryConfig;
use journal::Blocking;
use read::sources::ReadView;
use read::{Admission, Sources};
use serde_json::{Value, json};
use tenants::users::Caller;

use super::*;
use crate::fakes::{FakeReplica, FakeViews, sources};

mod exports;
mod limits;
mod requests;
mod users;

#[derive(Debug)]
struct Clock;

impl WallClock for Clock {
    fn now_ms(&self) -> i64 {
        60_000
    }
}

/// Bytes of all queries together. A single one may hold half of them.
const BYTES_MAX: u64 = 2 << 20;

fn parts(sources: Sources) -> QueryParts {
    QueryParts {
        sources,
        clock: Arc::new(Clock),
        blocking: Blocking::inline(),
        tenant_label: "tenant_id".to_owned(),
        tenant_header: "X-Team".to_owned(),
        settings: QueryConfig {
            replica_labels: vec!["prometheus_replica".to_owned()],
            partial_response: true,
            timeout: Duration::from_secs(60),
            lookback: Duration::from_secs(300),
            subquery_step: Duration::from_secs(30),
            samples_max: 1_000_000,
            bytes_max: BYTES_MAX,
            ..QueryConfig::default()
        },
        admission: Admission::of_queries(2, BYTES_MAX, 1),
        limits: Arc::default(),
        metrics: Arc::default(),
        workers: query::Workers::one(),
    }
}

/// A query may hold so many bytes.
fn parts_within(bytes_max: u64, sources: Sources) -> QueryParts {
    let mut parts = parts(sources);
    parts.settings.bytes_max = 2 * bytes_max;
    parts.admission = Admission::of_queries(2, 2 * bytes_max, 1);
    parts
}

fn replica() -> FakeReplica {
    let mut replica = FakeReplica::default();
    for tenant in ["a", "b"] {
        let own = format!("only_{tenant}");
        replica.add(tenant, &[("__name__", "up"), ("job", "x")], &[(50_000, 1.0)]);
        replica.add(tenant, &[("__name__", "up"), ("job", &own)], &[(50_000, 1.0)]);
    }
    replica
}

fn three(replicas: &[u64]) -> Sources {
    sources(3, 2, replicas.iter().map(|n| (*n, replica())).collect())
}

/// Status and body of a GET, with the tenant in `X-Team`.
async fn get_as(parts: QueryParts, uri: &str, tenant: Option<&str>) -> (StatusCode, String) {
    let mut request = test::TestRequest::get().uri(uri);
    if let Some(tenant) = tenant {
        request = request.insert_header(("X-Team", tenant));
    }
    call(parts, request).await
}

/// A request as the guard passes it on.
fn as_caller(request: test::TestRequest, caller: Caller) -> actix_http::Request {
    let request = request.to_request();
    request.extensions_mut().insert(Arc::new(caller));
    request
}

async fn call(parts: QueryParts, request: test::TestRequest) -> (StatusCode, String) {
    call_as(parts, request, Caller::anyone()).await
}

async fn call_as(
    parts: QueryParts,
    request: test::TestRequest,
    caller: Caller,
) -> (StatusCode, String) {
    let api = web::Data::new(QueryApi::new(parts));
    let app = test::init_service(App::new().app_data(api).configure(configure)).await;
    let response = test::call_service(&app, as_caller(request, caller)).await;
    let status = response.status();
    (status, String::from_utf8(test::read_body(response).await.to_vec()).unwrap())
}

async fn get(sources: Sources, uri: &str) -> (StatusCode, Value) {
    let (status, body) = get_as(parts(sources), uri, None).await;
    (status, serde_json::from_str(&body).unwrap_or(Value::String(body)))
}

const COUNT: &str = "/api/v1/query?query=count(up)+by+(tenant_id)&tenant_label=true";

fn counts(body: &Value) -> Vec<(&str, &str)> {
    let result = body["data"]["result"].as_array().unwrap().iter();
    let mut counts: Vec<_> = result
        .map(|r| (r["metric"]["tenant_id"].as_str().unwrap(), r["value"][1].as_str().unwrap()))
        .collect();
    counts.sort_unstable();
    counts
}

#[actix_web::test]
async fn copies_count_once_and_one_of_three_may_be_down() {
    for up in [&[1, 2, 3][..], &[1, 2]] {
        let (status, body) = get(three(up), COUNT).await;
        assert_eq!((status, counts(&body)), (StatusCode::OK, vec![("a", "2"), ("b", "2")]));
        assert!(body.get("warnings").is_none(), "{body}");
    }
}

#[actix_web::test]
async fn an_answer_that_may_be_short_says_so_or_fails() {
    let (status, body) = get(three(&[1]), COUNT).await;
    assert_eq!((status, counts(&body).len()), (StatusCode::OK, 2));
    let text = body["warnings"][0].as_str().unwrap();
    assert!(text.contains("\"default\"") && text.contains("node-2 (connection refused)"), "{text}");
    for uri in [COUNT, "/api/v1/labels?", "/api/v1/series?match[]=up", "/api/v1/metadata?"] {
        let (status, body) = get(three(&[1]), &format!("{uri}&partial_response=false")).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{uri}");
        assert_eq!(body["errorType"], "unavailable", "{uri}");
    }
}

#[actix_web::test]
async fn without_a_lease_or_all_data_answers_are_flagged() {
    let mut cut_off = three(&[1, 2, 3]);
    let view = ReadView { is_lease_valid: false, ..cut_off.views.view() };
    cut_off.views = Arc::new(FakeViews::of(view));
    assert!(get(cut_off, COUNT).await.1["warnings"][0].as_str().unwrap().contains("majority"));
    let mut replaying = replica();
    replaying.partial = Some("it replays".to_owned());
    let alone = sources(1, 1, vec![(1, replaying)]);
    let (_, body) = get(alone, COUNT).await;
    assert!(body["warnings"][0].as_str().unwrap().contains("it replays"), "{body}");
}

fn enforced() -> QueryParts {
    let mut parts = parts(three(&[1, 2, 3]));
    parts.settings.enforce_tenancy = true;
    parts
}

#[actix_web::test]
async fn nothing_of_another_tenant_is_seen_when_tenancy_is_enforced() {
    let selectors = [
        "up",
        "up%7Btenant_id%3D~%22.*%22%7D",
        "up%7Btenant_id%3D%22b%22%7D",
        "%7Bjob%3D~%22.%2B%22%7D",
    ];
    let mut uris = vec![
        "/api/v1/labels".to_owned(),
        "/api/v1/label/job/values".to_owned(),
        "/api/v1/label/tenant_id/values".to_owned(),
        "/api/v1/metadata".to_owned(),
    ];
    for selector in selectors {
        uris.push(format!("/api/v1/query?query={selector}"));
        uris.push(format!("/api/v1/query_range?query={selector}&start=50&end=60&step=5"));
        uris.push(format!("/api/v1/series?match[]={selector}"));
        uris.push(format!("/api/v1/labels?match[]={selector}"));
        uris.push(format!("/api/v1/label/tenant_id/values?match[]={selector}"));
        uris.push(format!("/api/v1/label/job/values?match[]={selector}"));
    }
    let labeled = uris
        .iter()
        .map(|uri| format!("{uri}{}tenant_label=true", if uri.contains('?') { '&' } else { '?' }));
    for uri in [Vec::from_iter(labeled), uris].concat() {
        let (status, body) = get_as(enforced(), &uri, Some("a")).await;
        assert_eq!(status, StatusCode::OK, "{uri}: {body}");
        assert!(!body.contains("only_b") && !body.contains("\"b\""), "{uri}: {body}");
        for nobody in [None, Some("")] {
            let (status, body) = get_as(enforced(), &uri, nobody).await;
            assert_eq!(status, StatusCode::UNAUTHORIZED, "{uri}");
            assert!(body.contains("X-Team"), "{body}");
        }
    }
}

#[actix_web::test]
async fn only_the_configured_header_meets_enforced_tenancy() {
    let request = test::TestRequest::get().uri(COUNT).insert_header(("THANOS-TENANT", "a"));
    assert_eq!(call(enforced(), request).await.0, StatusCode::UNAUTHORIZED);
    let (status, _) = get_as(enforced(), &format!("{COUNT}&tenant=b"), Some("a")).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
}

#[actix_web::test]
async fn the_parameter_tenant_narrows() {
    let (_, body) = get(three(&[1, 2, 3]), &format!("{COUNT}&tenant=b")).await;
    assert_eq!(counts(&body), [("b", "2")]);
    let (_, body) = get(three(&[1, 2, 3]), "/api/v1/label/job/values?tenant=b").await;
    assert_eq!(body["data"], json!(["only_b", "x"]));
    let (_, body) = get(three(&[1, 2, 3]), "/api/v1/label/tenant_id/values").await;
    assert_eq!(body["data"], json!(["a", "b"]));
}

#[actix_web::test]
async fn replicas_are_one_series_unless_dedup_is_off() {
    let mut replica = FakeReplica::default();
    for (server, value) in [("0", 1.0), ("1", 2.0)] {
        let labels = [("__name__", "up"), ("prometheus_replica", server)];
        replica.add("a", &labels, &[(50_000, value)]);
    }
    let one = sources(1, 1, vec![(1, replica)]);
    let (_, body) = get(one.clone(), "/api/v1/query?query=up").await;
    assert_eq!(body["data"]["result"][0]["metric"], json!({"__name__": "up", "tenant_id": "a"}));
    assert_eq!(body["data"]["result"][0]["value"], json!([60, "1"]));
    assert_eq!(body["data"]["result"].as_array().unwrap().len(), 1);
    let (_, body) = get(one, "/api/v1/query?query=up&dedup=false").await;
    assert_eq!(body["data"]["result"].as_array().unwrap().len(), 2);
}

#[actix_web::test]
async fn of_conflicting_copies_every_node_takes_the_same() {
    for (here, there) in [(1.0, 2.0), (2.0, 1.0)] {
        let mut replicas = Vec::new();
        for (node, value) in [(1, here), (2, there)] {
            let mut replica = FakeReplica::default();
            replica.add("a", &[("__name__", "up")], &[(50_000, value)]);
            replicas.push((node, replica));
        }
        let (_, body) = get(sources(2, 2, replicas), "/api/v1/query?query=up").await;
        assert_eq!(body["data"]["result"][0]["value"][1], "2");
    }
}

#[actix_web::test]
async fn forms_work_like_urls() {
    let request = test::TestRequest::post()
        .uri("/api/v1/query_range")
        .insert_header(("Content-Type", "application/x-www-form-urlencoded"))
        .set_payload("query=sum(up)&start=50&end=60&step=5&dedup=true&partial_response=true");
    let (status, body) = call(parts(three(&[1, 2, 3])), request).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    let values = r#""values":[[50,"4"],[55,"4"],[60,"4"]]"#;
    assert!(body.contains(values), "{body}");
}

fn form(body: impl Into<web::Bytes>) -> test::TestRequest {
    test::TestRequest::post()
        .uri("/api/v1/query")
        .insert_header(("Content-Type", "application/x-www-form-urlencoded"))
        .set_payload(body)
}

#[actix_web::test]
async fn forms_are_bounded_and_never_decompressed() {
    let large = format!("query=up&x={}", "x".repeat(1 << 20));
    let (status, body) = call(parts(three(&[1, 2, 3])), form(large)).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE, "{body}");
    for path in ["query", "query_range", "series", "labels", "format_query", "query_exemplars"] {
        let uri = format!("/api/v1/{path}?query=up&match[]=up");
        let request = form("query=up").uri(&uri).insert_header(("Content-Encoding", "gzip"));
        let (status, body) = call(parts(three(&[1, 2, 3])), request).await;
        assert_eq!(status, StatusCode::UNSUPPORTED_MEDIA_TYPE, "{path}: {body}");
    }
}

#[actix_web::test]
async fn wrong_parameters_are_bad_data_and_unknown_paths_not_found() {
    for uri in [
        "/api/v1/query",
        "/api/v1/query?query=up{",
        "/api/v1/query?query=up&time=x",
        "/api/v1/query?query=up&timeout=x",
        "/api/v1/query?query=up&dedup=maybe",
        "/api/v1/query?query=up&storeMatch[]=x",
        "/api/v1/query?query=up&max_series=10",
        "/api/v1/query_range?query=up&start=0&end=1&step=1&max_samples_read=10",
        "/api/v1/query?query=up&tenant=a/b",
        "/api/v1/query_range?query=up&start=0&end=1",
        "/api/v1/query_range?query=up&start=1&end=0&step=1",
        "/api/v1/query_range?query=up&start=0&end=11001&step=1",
        "/api/v1/series",
        "/api/v1/series?match[]=rate(up[5m])",
        "/api/v1/labels?limit=x",
    ] {
        let (status, body) = get(three(&[1, 2, 3]), uri).await;
        assert_eq!(
            (status, &body["errorType"]),
            (StatusCode::BAD_REQUEST, &json!("bad_data")),
            "{uri}"
        );
    }
    for uri in ["/api/v1/nothing", "/config/v1/rules"] {
        let (status, body) = get(three(&[1, 2, 3]), uri).await;
        assert_eq!((status, body), (StatusCode::NOT_FOUND, json!("404 page not found\n")));
    }
}

#[actix_web::test]
async fn subqueries_without_a_step_take_the_one_of_the_settings() {
    let uri = "/api/v1/query?query=count_over_time(vector(1)[2m:])";
    let (_, body) = get(three(&[1, 2, 3]), uri).await;
    assert_eq!(body["data"]["result"][0]["value"], json!([60, "4"]));
}

/// A single node with series that share a label of 1 KiB.
fn wide(series: usize) -> Sources {
    sources(1, 1, vec![(1, wide_replica(series))])
}

fn wide_replica(series: usize) -> FakeReplica {
    let mut replica = FakeReplica::default();
    let long = "x".repeat(1 << 10);
    for number in 0..series {
        let labels = [("__name__", "wide"), ("long", &long), ("number", &number.to_string())];
        replica.add("a", &labels, &[(50_000, 1.0)]);
    }
    replica
}

#[actix_web::test]
async fn large_answers_are_written_on_the_blocking_pool() {
    for (path, series, expected) in [
        ("series?match[]=wide", 600, 2),
        ("series?match[]=wide", 6, 1),
        ("label/number/values?match[]=wide", 20_000, 3),
        ("label/number/values?match[]=wide", 600, 1),
    ] {
        let done = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let counted = done.clone();
        let blocking = Blocking::new(move |work| {
            counted.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            work();
        });
        let mut replica = wide_replica(series);
        replica.blocking = Some(blocking.clone());
        let parts = parts_within(64 << 20, sources(1, 1, vec![(1, replica)]));
        let parts = QueryParts { blocking, ..parts };
        let (status, _) = get_as(parts, &format!("/api/v1/{path}"), None).await;
        assert_eq!(status, StatusCode::OK);
        // To read, to merge, and to write. Series are merged and written in one go.
        assert_eq!(done.load(std::sync::atomic::Ordering::Relaxed), expected, "{path} {series}");
    }
}

#[actix_web::test]
async fn a_request_that_ends_cancels_its_work() {
    let api = QueryApi::new(parts(three(&[1, 2, 3])));
    let request = test::TestRequest::get().to_http_request();
    let params = params::Params::of(&request, &[]).unwrap();
    let running = api.querier.admit(api.options(&request, &params).unwrap()).await.unwrap();
    let work = running.slot().clone();
    assert!(work.check().is_ok());
    drop(running);
    assert!(work.check().is_err());
    assert_eq!(api.parts().admission.slots_used(), 1, "the work that still runs holds the slot");
    drop(work);
    assert_eq!(api.parts().admission.slots_used(), 0);
}

#[actix_web::test]
async fn a_merge_is_not_awaited_after_the_timeout() {
    for (uri, series) in [
        ("query?query=wide", 600),
        ("series?match[]=wide", 600),
        ("label/number/values?match[]=wide", 9_000),
    ] {
        // The pool reads the series and leaves the merge undone.
        let merges = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let parked = merges.clone();
        let has_read = std::sync::atomic::AtomicBool::new(false);
        let mut replica = wide_replica(series);
        replica.blocking = Some(Blocking::new(move |work| {
            match has_read.swap(true, std::sync::atomic::Ordering::Relaxed) {
                false => work(),
                true => parked.lock().push(work),
            }
        }));
        let parts = parts_within(4 << 20, sources(1, 1, vec![(1, replica)]));
        let (status, body) = get_as(parts, &format!("/api/v1/{uri}&timeout=50ms"), None).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{uri}: {body}");
        assert!(body.contains("\"errorType\":\"timeout\""), "{uri}: {body}");
        assert_eq!(merges.lock().len(), 1, "{uri}");
    }
}

#[actix_web::test]
async fn long_queries_and_patterns_are_parsed_on_the_blocking_pool() {
    let turns = async |path: &str, text: &str| {
        let done = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let counted = done.clone();
        let blocking = Blocking::new(move |work| {
            counted.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            work();
        });
        let uri = format!("/api/v1/{path}?query={text}&match[]={text}");
        let (status, _) =
            get_as(QueryParts { blocking, ..parts(three(&[1, 2, 3])) }, &uri, None).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}");
        done.load(std::sync::atomic::Ordering::Relaxed)
    };
    for path in ["query", "format_query", "parse_query", "query_exemplars", "series", "labels"] {
        assert_eq!(turns(path, "up{a=~'b{9}").await, 1, "{path}");
        assert_eq!(turns(path, &"(".repeat(161)).await, 1, "{path}");
    }
    for path in ["query", "series", "labels"] {
        assert_eq!(turns(path, &"(".repeat(160)).await, 0, "{path}");
        assert_eq!(turns(path, "up{a=~'b.*").await, 0, "{path}");
    }
}

#[actix_web::test]
async fn requests_of_grafana_are_answered() {
    for (uri, data) in [
        ("/api/v1/rules", json!({"groups": []})),
        ("/api/v1/alerts", json!({"alerts": []})),
        ("/api/v1/query_exemplars?query=up", json!([])),
        ("/api/v1/status/flags", json!({})),
        ("/api/v1/query?query=1%2B1", json!({"resultType": "scalar", "result": [60, "2"]})),
        ("/api/v1/labels?match[]=up", json!(["__name__", "job", "tenant_id"])),
        ("/api/v1/metadata?limit=1&metric=none", json!({})),
    ] {
        let (status, body) = get(three(&[1, 2, 3]), uri).await;
        assert_eq!((status, &body["data"]), (StatusCode::OK, &data), "{uri}");
    }
    let (_, body) = get(three(&[1, 2, 3]), "/api/v1/status/buildinfo").await;
    assert_eq!(body["data"]["features"]["ruler_config_api"], "true");
    assert_eq!(body["data"]["version"].as_str().unwrap().split('.').count(), 3);
    let (_, body) = get(three(&[1, 2, 3]), "/api/v1/series?match[]=up&match[]=up&tenant=a").await;
    assert_eq!(body["data"].as_array().unwrap().len(), 2);
    let (_, body) = get(three(&[1, 2]), "/api/v1/stores").await;
    assert_eq!(body["data"]["receive"].as_array().unwrap().len(), 3);
}

mod wording;
