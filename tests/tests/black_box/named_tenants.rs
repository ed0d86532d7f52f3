//! A request that names a tenant gets that tenant or an error, on every route and for every user.

use proto::remote_write::RequestWriter;
use tests::clock::now_ms;
use tests::http::{self, Framing, Request, Response};
use tests::{ClusterPlan, Node, query, write};

type Headers<'a> = &'a [(&'a str, &'a str)];

const THANOS: &str = "THANOS-TENANT";
const MIMIR: &str = "X-Scope-OrgID";
/// Only the series of the tenant `other` have this text.
const SECRET: &str = "secret";

fn send(node: &Node, parameters: &str, headers: Headers<'_>, job: &str) -> Response {
    let mut request = RequestWriter::default();
    request.series(&write::labels(&[("__name__", "up"), ("job", job)]), &[(now_ms(), 1.0)]);
    let body = &write::compressed(request.as_bytes());
    let path = &format!("/api/v1/push?{parameters}");
    let request = Request { method: "POST", path, headers, body, framing: Framing::Length };
    http::send(node.at.write, &request).expect("a response")
}

fn call(node: &Node, method: &str, path: &str, headers: Headers<'_>) -> Response {
    let request = Request { method, path, headers, body: &[], framing: Framing::Length };
    http::send(node.at.http, &request).expect("a response")
}

#[test]
fn a_write_goes_to_the_tenant_that_it_names() {
    let cluster = ClusterPlan::of(1).start();
    let node = &cluster.nodes[0];
    for (job, parameters, headers, status) in [
        ("default-tenant", "", &[(THANOS, "")][..], 204),
        ("a", "", &[(MIMIR, "a")], 204),
        ("b", "tenant=b", &[], 204),
        ("c", "tenant=c", &[(MIMIR, "c"), (THANOS, "c")], 204),
        ("differing", "", &[(MIMIR, "a"), (THANOS, "b")], 400),
        ("outside", "tenant=b", &[(THANOS, "a")], 400),
        ("several", "", &[(MIMIR, "a|b")], 400),
        ("invalid", "tenant=a/b", &[], 400),
    ] {
        assert_eq!(send(node, parameters, headers, job).status, status, "{job}");
    }
    let form = [("query", "up".to_owned()), ("tenant_label", "true".to_owned())];
    let found = query::ask(node.at.http, "/api/v1/query", &form, &[]).unwrap().series();
    assert_eq!(found.len(), 4, "{found:?}");
    assert!(found.iter().all(|it| it.labels["tenant_id"] == it.labels["job"]), "{found:?}");
}

#[test]
fn a_request_that_names_a_tenant_sees_and_changes_no_other() {
    let cluster = ClusterPlan::of(1).flag("--web.enable-admin-api").start();
    let node = &cluster.nodes[0];
    assert!(send(node, "tenant=own", &[], "visible").is_success());
    assert!(send(node, "tenant=other", &[], SECRET).is_success());
    assert!(
        call(node, "POST", "/api/v1/granary/tenants/other/route?hashring=default", &[])
            .is_success()
    );
    for (parameter, headers) in
        [("", &[(THANOS, "own")][..]), ("", &[(MIMIR, "own")]), ("tenant=own", &[])]
    {
        for (path, own) in [
            ("/api/v1/query?query=up&", "visible"),
            ("/api/v1/series?match[]=up&", "visible"),
            ("/api/v1/label/job/values?", "visible"),
            ("/api/v1/status/tsdb?", "visible"),
            ("/api/v1/cardinality/label_values?label_names[]=job&", "visible"),
            ("/federate?match[]=up&", "visible"),
            ("/api/v1/granary/tenants?", "\"own\""),
            ("/api/v1/granary/usage?", "\"own\""),
            ("/api/v1/granary/ring?", "default"),
        ] {
            let is_foreign = |body: &str| body.contains(SECRET) || body.contains("\"other\"");
            assert!(is_foreign(&call(node, "GET", path, &[]).body), "{path}");
            let Response { status, body, .. } =
                call(node, "GET", &format!("{path}{parameter}"), headers);
            let is_obeyed = status == 200 && body.contains(own) && !is_foreign(&body);
            assert!(is_obeyed, "{path}{parameter} {headers:?}: {status} {body}");
        }
        for (method, path) in [
            ("GET", "/metrics"),
            ("GET", "/api/v1/granary/bucket/plan"),
            ("POST", "/api/v1/granary/tenants/other/delete"),
            ("POST", "/api/v1/granary/tenants/other/unroute"),
        ] {
            let refused = call(node, method, &format!("{path}?{parameter}"), headers);
            assert!(refused.status == 403 && refused.body.contains("whole cluster"), "{refused:?}");
        }
        let path = format!(
            "/api/v1/admin/tsdb/delete_series?match[]=up&dry_run=true{}",
            parameter.replace("tenant", "&tenant")
        );
        let preview = call(node, "POST", &path, headers).body;
        assert!(preview.contains("visible") && !preview.contains(SECRET), "{preview}");
    }
    for (parameters, headers, status) in [
        ("", &[(THANOS, "own"), (MIMIR, "other")][..], 400),
        ("&tenant=other", &[(MIMIR, "own")], 400),
        ("&tenant=own&tenant=other", &[], 400),
        ("", &[("X-ID-Token", "of.a.person")], 401),
    ] {
        let refused = call(node, "GET", &format!("/api/v1/query?query=up{parameters}"), headers);
        assert_eq!(refused.status, status, "{parameters} {headers:?}: {refused:?}");
    }
}
