//! Odd requests that Prometheus answers, and the mark on answers that may be incomplete.

use env::server::request_metrics::IncompleteAnswer;

use super::*;

#[actix_web::test]
async fn a_form_may_be_multipart_or_name_the_identity_encoding() {
    let body = "--b\r\nContent-Disposition: form-data; name=\"query\"\r\n\r\n1+2\r\n--b--\r\n";
    for request in [
        form(body).insert_header(("Content-Type", "multipart/form-data; boundary=b")),
        form("query=1%2B2").insert_header(("Content-Encoding", "Identity")),
    ] {
        let (status, body) = call(parts(three(&[1, 2, 3])), request).await;
        assert!(status == StatusCode::OK && body.contains("[60,\"3\"]"), "{body}");
    }
}

#[actix_web::test]
async fn exactly_the_answers_that_may_lack_data_are_marked() {
    let mut replica = wide_replica(1_500);
    replica.add("a", &[("warnings", "the answer may be incomplete")], &[(50_000, 1.0)]);
    for partial in [None, Some("it replays".to_owned())] {
        let is_partial = partial.is_some();
        replica.partial = partial;
        let parts = parts_within(64 << 20, sources(1, 1, vec![(1, replica.clone())]));
        let api = web::Data::new(QueryApi::new(parts));
        let app = test::init_service(App::new().app_data(api).configure(configure)).await;
        for path in [
            "query?query=count(wide)",
            "query?query=rate(wide[5m])&stats=odd",
            "query_range?query=wide&start=50&end=60&step=5",
            "series?match[]=wide",
            "labels?limit=1",
            "label/warnings/values",
            "metadata",
        ] {
            let request = test::TestRequest::get().uri(&format!("/api/v1/{path}"));
            let response = test::call_service(&app, as_caller(request, Caller::anyone())).await;
            assert_eq!(response.status(), StatusCode::OK, "{path}");
            let is_marked = response.response().extensions().contains::<IncompleteAnswer>();
            assert_eq!(is_marked, is_partial, "{path}");
            let cache = response.headers().get("Cache-Control").map(|value| value.as_bytes());
            let warns = is_partial || path.ends_with("stats=odd") || path.ends_with("limit=1");
            assert_eq!(cache, warns.then_some(&b"no-store"[..]), "{path}");
        }
    }
}

#[actix_web::test]
async fn downsampled_data_gets_an_info_that_stops_neither_strict_callers_nor_caches() {
    let mut replica = FakeReplica::default();
    replica.add_downsampled("a", &[("__name__", "m_total")], &[299_999, 599_999]);
    let api = web::Data::new(QueryApi::new(parts(sources(1, 1, vec![(1, replica)]))));
    let app = test::init_service(App::new().app_data(api).configure(configure)).await;
    for (query, resolution, info, warns) in [
        ("count_over_time(m_total[1h])", "5m", "the result uses downsampled data", false),
        // It is empty because no window has ended yet.
        ("count_over_time(m_total[1h]+offset+9m)", "5m", "the result uses downsampled", false),
        ("count_over_time(m_total[1h])", "0s", "raw samples may be gone", false),
        ("irate(m_total[1h])", "5m", "raw samples may be gone", true),
    ] {
        let request = test::TestRequest::get().uri(&format!(
            "/api/v1/query?query={query}&time=600&max_source_resolution={resolution}\
             &partial_response={warns}"
        ));
        let response = test::call_service(&app, as_caller(request, Caller::anyone())).await;
        assert_eq!(response.headers().contains_key("Cache-Control"), warns, "{query}");
        let body: Value = test::read_body_json(response).await;
        assert!(body["infos"][0].as_str().is_some_and(|it| it.starts_with(info)), "{body}");
    }
}
