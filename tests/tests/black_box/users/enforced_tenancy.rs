//! With `--query.enforce-tenancy` only an administrator who has logged in may change the cluster.

use tests::ClusterPlan;

use super::{OPS, file, status};

const ENFORCED: &str = "--query.enforce-tenancy";

/// Each change, and its status for a caller who may ask for it. There is no node `x`.
const CHANGES: [(&str, u16); 6] = [
    ("tenants/x/route?hashring=default", 200),
    ("tenants/x/unroute", 200),
    ("nodes/x/drain", 404),
    ("nodes/x/undrain", 404),
    ("nodes/x/remove", 404),
    ("bucket/release", 200),
];

#[test]
fn an_administrator_changes_the_cluster_and_lists_tenants_without_a_header() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let users = folder.path().join("web.yml");
    std::fs::write(&users, file()).expect("a temporary directory is writable");
    let plan = ClusterPlan::of(1).flag(&format!("--http.config={}", users.display()));
    let cluster = plan.flag(ENFORCED).start();
    let at = cluster.nodes[0].at.http;
    for (change, expected) in CHANGES {
        let path = format!("/api/v1/granary/{change}");
        assert_eq!(status(at, "POST", &path, "Bearer viewer"), 403, "{change}");
        assert_eq!(status(at, "POST", &path, OPS), expected, "{change}");
    }
    for (user, expected) in [(OPS, 200), ("Bearer viewer", 401)] {
        assert_eq!(status(at, "GET", "/api/v1/granary/tenants", user), expected, "{user}");
    }
}

#[test]
fn without_users_nobody_changes_the_cluster() {
    let cluster = ClusterPlan::of(1).flag(ENFORCED).start();
    for (change, _) in CHANGES {
        let path = format!("/api/v1/granary/{change}");
        assert_eq!(status(cluster.nodes[0].at.http, "POST", &path, ""), 403, "{change}");
    }
}
