//! Slots, memory and what is refused without them.

use proto::TenantName;
use tenants::limits_file::Limits;

use super::*;

#[actix_web::test]
async fn limits_are_named() {
    let small = parts_within(100, three(&[1, 2, 3]));
    let (status, body) = get_as(small, COUNT, None).await;
    assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY);
    assert!(body.contains("100 bytes") && body.contains("--query.max-bytes"), "{body}");
    let (_, body) = get(three(&[1, 2, 3]), "/api/v1/label/job/values?limit=1").await;
    assert_eq!(body["data"], json!(["only_a"]));
    assert_eq!(body["warnings"], json!(["results truncated due to limit"]));
}

#[actix_web::test]
async fn the_answer_of_series_is_bounded_too() {
    for (bytes_max, expected) in [(4 << 20, 200), (1 << 20, 422)] {
        let parts = parts_within(bytes_max, wide(600));
        let (status, body) = get_as(parts, "/api/v1/series?match[]=wide", None).await;
        assert_eq!(status.as_u16(), expected, "{bytes_max}");
        assert_eq!(body.contains("--query.max-bytes"), expected == 422);
    }
}

#[actix_web::test]
async fn a_query_waits_for_a_slot_until_its_timeout() {
    let api = web::Data::new(QueryApi::new(parts(three(&[1, 2, 3]))));
    let admission = &api.parts().admission;
    let mut running = Vec::new();
    for _ in 0..2 {
        running.push(admission.enter(&None, None, 0, Vec::new()).await);
    }
    let app = test::init_service(App::new().app_data(api.clone()).configure(configure)).await;
    for uri in [
        "query?query=1",
        "query_range?query=1&start=0&end=1&step=1",
        "series?match[]=up",
        "labels?match[]=up",
        "labels?dedup=true",
        "label/job/values?match[]=up",
        "metadata?metric=up",
        "format_query?query=1",
        "parse_query?query=1",
        "query_exemplars?query=1",
    ] {
        let uri = format!("/api/v1/{uri}&timeout=10ms");
        let request = test::TestRequest::get().uri(&uri).to_request();
        let response = test::call_service(&app, request).await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "{uri}");
        assert_eq!(response.headers().get("Retry-After").unwrap(), "1", "{uri}");
    }
}

#[actix_web::test]
async fn slots_are_free_after_the_answer() {
    let api = web::Data::new(QueryApi::new(parts(three(&[1, 2, 3]))));
    let app = test::init_service(App::new().app_data(api.clone()).configure(configure)).await;
    for (uri, status) in [
        ("query?query=up", 200),
        ("query?query=up{", 400),
        ("series?match[]=up", 200),
        ("series?match[]=up{", 400),
        ("labels", 200),
        ("label/job/values", 200),
        ("metadata", 200),
        ("format_query?query=up", 200),
        ("format_query?query=up{", 400),
        ("parse_query?query=up", 200),
    ] {
        let request = test::TestRequest::get().uri(&format!("/api/v1/{uri}")).to_request();
        let response = test::call_service(&app, request).await;
        assert_eq!(response.status().as_u16(), status, "{uri}");
        assert_eq!(api.parts().admission.slots_used(), 0, "{uri}");
    }
}

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).unwrap()
}

/// A server where requests name their tenants, with this limits file.
fn limited(file: &str, sources: Sources) -> QueryParts {
    let mut parts = parts_within(4 << 20, sources);
    parts.settings.enforce_tenancy = true;
    let limits = if file.is_empty() { Limits::default() } else { Limits::fixed(file).unwrap() };
    parts.limits = Arc::new(limits);
    parts
}

#[actix_web::test]
async fn a_tenant_with_as_many_queries_as_it_may_run_waits_alone() {
    let file = "read: {tenants: {a: {max_concurrent_queries: 1}}}";
    let api = web::Data::new(QueryApi::new(limited(file, three(&[1, 2, 3]))));
    let options = api.querier.options(read::TenantScope::Only([tenant("a")].into()));
    let running = api.querier.admit(options).await.unwrap();
    let app = test::init_service(App::new().app_data(api.clone()).configure(configure)).await;
    for (tenant, expected) in [("a", 503), ("b", 200)] {
        let request = test::TestRequest::get().uri("/api/v1/query?query=up&timeout=10ms");
        let request = as_caller(request.insert_header(("X-Team", tenant)), Caller::anyone());
        let response = test::call_service(&app, request).await;
        assert_eq!(response.status().as_u16(), expected, "{tenant}");
        let body = test::read_body(response).await;
        let text = String::from_utf8_lossy(&body);
        assert_eq!(text.contains("(max_concurrent_queries)"), expected == 503, "{text}");
    }
    drop(running);
}

#[actix_web::test]
async fn a_query_has_the_least_bytes_of_its_tenants() {
    let file = "read: {tenants: {a: {max_fetched_chunk_bytes_per_query: 100}}}";
    for (tenants, expected) in [("a", 422), ("b", 200), ("a|b", 422)] {
        let mut parts = limited(file, three(&[1, 2, 3]));
        parts.settings.enforce_tenancy = false;
        let own = tenants.split('|').map(tenant).collect();
        let caller = Caller { tenants: tenants::users::Tenants::Some(own), ..Caller::anyone() };
        let (status, body) = call_as(parts, test::TestRequest::get().uri(COUNT), caller).await;
        assert_eq!(status.as_u16(), expected, "{tenants}: {body}");
        let is_named = body.contains("100 bytes (max_fetched_chunk_bytes_per_query");
        assert_eq!(is_named, expected == 422, "{body}");
    }
}

#[actix_web::test]
async fn a_large_query_is_split_unless_it_reads_more_than_its_tenant_may() {
    let limit =
        |bytes| format!("read: {{default: {{max_fetched_chunk_bytes_per_query: {bytes}}}}}");
    let table = [
        (String::new(), None),
        (limit(0), None),
        (limit(99_000_000), None),
        (limit(9_000_000), Some("9000000 bytes (max_fetched_chunk_bytes_per_query")),
        (limit(4_000_000), Some("4000000 bytes (max_fetched_chunk_bytes_per_query")),
    ];
    for (file, refusal) in table {
        let api = "/api/v1/query?query=count(wide)&stats=true";
        let (status, body) = get_as(limited(&file, wide(12_000)), api, Some("a")).await;
        assert_eq!(status.as_u16(), if refusal.is_some() { 422 } else { 200 }, "{file}: {body}");
        assert!(body.contains(refusal.unwrap_or("\"12000\"")), "{file}: {body}");
        assert_eq!(body.contains("\"pieces\""), refusal.is_none(), "{file}: {body}");
    }
}

#[actix_web::test]
async fn when_others_use_the_memory_small_queries_go_on_and_large_ones_may_retry() {
    let parts = limited("", wide(1_200));
    let other = parts.admission.enter(&Some(tenant("b")), None, u64::MAX, Vec::new()).await;
    while other.budget.take(64 << 10).is_ok() {}
    let api = web::Data::new(QueryApi::new(parts));
    let app = test::init_service(App::new().app_data(api).configure(configure)).await;
    for (selector, expected) in [("wide{number=\"7\"}", 200), ("wide", 503)] {
        let selector = selector.replace('"', "%22").replace('{', "%7B").replace('}', "%7D");
        let uri = format!("/api/v1/series?match[]={selector}");
        let request = test::TestRequest::get().uri(&uri).insert_header(("X-Team", "a"));
        let response = test::call_service(&app, as_caller(request, Caller::anyone())).await;
        assert_eq!(response.status().as_u16(), expected, "{selector}");
        assert_eq!(response.headers().contains_key("Retry-After"), expected == 503);
        let body = test::read_body(response).await;
        let text = String::from_utf8_lossy(&body);
        assert_eq!(text.contains("(--query.max-bytes)"), expected == 503, "{text}");
    }
}

#[actix_web::test]
async fn queries_are_counted_for_their_tenant() {
    let parts = limited("", three(&[1, 2, 3]));
    let metrics = parts.metrics.clone();
    get_as(parts, COUNT, Some("a")).await;
    let page = metrics.page().unwrap();
    assert!(page.contains("granary_tenant_queries_total{tenant=\"a\"} 1"), "{page}");
    assert!(page.contains("granary_tenant_query_seconds_total{tenant=\"a\"}"), "{page}");
}
