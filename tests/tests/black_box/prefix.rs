//! The page and the query API below a path.

use tests::{Cluster, ClusterPlan, http};

/// Path, status, and the `Location` of a redirect.
type Row<'a> = (&'a str, u16, Option<&'a str>);

fn check(cluster: &Cluster, rows: &[Row]) {
    for (path, status, location) in rows {
        let response = http::get(cluster.nodes[0].at.http, path).expect("the node runs");
        let found = (response.status, response.header("location"));
        assert_eq!(found, (*status, *location), "{path:.60}: {}", response.body);
    }
}

#[test]
fn routes_move_below_the_external_prefix() {
    let cluster = ClusterPlan::of(1).flag("--web.external-prefix=granary/").start();
    let long = format!("/granary/api/v1/query?query=1&pad={}", "x".repeat(70_000));
    check(
        &cluster,
        &[
            ("/granary/api/v1/query?query=1", 200, None),
            (&long, 200, None),
            ("/granary/graph", 200, None),
            ("/granary/assets/app.js", 200, None),
            ("/granary", 302, Some("/granary/graph")),
            ("/", 302, Some("/granary/graph")),
            ("/granary//api/v1/labels?a=b", 307, Some("/granary/api/v1/labels?a=b")),
            ("/api/v1/query?query=1", 404, None),
            ("/granary/-/ready", 200, None),
            ("/metrics", 200, None),
        ],
    );
    assert_eq!(cluster.nodes[0].ask_json(&["status"])["node"]["ready"], true);
}

#[test]
fn behind_a_proxy_that_strips_the_prefix_only_redirects_have_it() {
    let plan = ClusterPlan::of(1).flag("--web.external-prefix=/a/b").flag("--web.route-prefix=/");
    check(&plan.start(), &[("/", 302, Some("/a/b/graph")), ("/api/v1/labels", 200, None)]);
}
