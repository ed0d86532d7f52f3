//! What operators and tenants see of HA pairs.

use super::*;

const PAIRS: &str = "/api/v1/granary/pairs";
const STATUS: &str = "/api/v1/granary/status";

/// 100 series of a server of the Prometheus Operator. Shards have different ones.
fn series_of(pair: &str, server: &str, shard: usize) -> Vec<Labels> {
    let each = (0..100).map(|number| {
        write::labels(&[
            ("__name__", &format!("m{shard}_{number}")),
            ("prometheus", pair),
            ("prometheus_replica", server),
        ])
    });
    each.collect()
}

fn wait_for_pair(node: &Node, is_ready: impl Fn(&Value) -> bool) -> Value {
    wait_for("the pair", LIMIT, || {
        let pair = get(node, "ops", PAIRS)["tenants"][0]["pairs"][0].clone();
        if is_ready(&pair) { Ok(pair) } else { Err(pair.to_string()) }
    })
}

#[test]
fn a_tenant_follows_the_advice_and_sees_its_pair_until_it_switches_the_election_off() {
    let cluster = start("write: {}", &[]);
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    for (shard, server) in ["k8s-0", "k8s-1"].into_iter().enumerate() {
        assert_eq!(send(first, "a", "a", &series_of("ns/k8s", server, 0)).status, 204);
        assert_eq!(send(first, "b", "b", &series_of("shards", server, shard)).status, 204);
    }
    assert_eq!(get(second, "ops", PAIRS)["tenants"], json!([]), "no estimate without a demand");
    let savings = format!("{PAIRS}?savings=true");
    assert_eq!(get(second, "b", &savings)["tenants"], json!([]));
    let text = run(&cluster, &["pairs"]);
    assert!(text.contains("a stores HA pairs twice") && !text.contains("b stores"), "{text}");
    assert!(text.contains("about 100 of its 200 series (50%)"), "{text}");

    let (_, limits) = text.split_once("limits file:\n").expect("the lines");
    assert_eq!(reload(&cluster, limits), [200; 3]);
    // The election begins once the nodes have heard that all have the same file.
    wait_for("the election", LIMIT, || {
        assert_eq!(send(first, "a", "a", &series_of("ns/k8s", "k8s-0", 0)).status, 204);
        let pair = get(first, "ops", PAIRS)["tenants"][0]["pairs"][0].clone();
        if pair["elected"] == "k8s-0" { Ok(()) } else { Err(pair.to_string()) }
    });
    assert_eq!(send(first, "a", "a", &series_of("ns/k8s", "k8s-1", 0)).status, 204);
    let pair = wait_for_pair(third, |pair| pair["standbys"][0]["name"] == "k8s-1");
    assert_eq!(
        [&pair["name"], &pair["elected"], &pair["state"]],
        ["ns/k8s", "k8s-0", "stored_once"]
    );
    let text = run(&cluster, &["pairs", "--tenant=a"]);
    assert!(text.contains("ns/k8s  stored once  k8s-0 (") && !text.contains("twice"), "{text}");
    assert!(metric_values(&cluster, "granary_tenant_pairs{tenant=\"a\"}").contains(&1.0));
    assert_eq!(get(third, "b", PAIRS)["tenants"], json!([]));
    assert_eq!(call(third, "b", "GET", &format!("{PAIRS}?tenant=a")).status, 403);
    assert_eq!(call(third, "a", "GET", &format!("{PAIRS}?savings=maybe")).status, 400);

    let pair = wait_for("the standby to take over", LIMIT, || {
        send(first, "a", "a", &series_of("ns/k8s", "k8s-1", 0));
        let pair = get(third, "a", PAIRS)["tenants"][0]["pairs"][0].clone();
        if pair["elected"] == "k8s-1" { Ok(pair) } else { Err(pair.to_string()) }
    });
    assert!(pair["switches"] == 1 && pair["last_switch_ms"].is_i64(), "{pair}");
    assert!(metric_values(&cluster, "granary_tenant_pair_recent_switches{").contains(&1.0));

    assert_eq!(reload(&cluster, "write: {}"), [200; 3]);
    assert_eq!(get(third, "ops", PAIRS)["tenants"], json!([]));
    assert_eq!(metric_values(&cluster, "granary_tenant_pairs{"), [0.0; 0]);
}

#[test]
fn shards_that_pose_as_a_pair_are_named_only_to_users_of_their_tenant() {
    let limits = "write: {default: {accept_ha_samples: true, ha_cluster_label: prometheus, \
                  ha_replica_label: prometheus_replica, ha_max_clusters: 1}}";
    let cluster = start_nodes(1, limits, &[]);
    let node = &cluster.nodes[0];
    // A standby's samples are checked once the elected server is well past them.
    assert_eq!(send(node, "b", "b", &series_of("secret", "k8s-0", 0)).status, 204);
    let from_ms = now_ms() - 50_000;
    let series = series_of("secret", "k8s-1", 1).into_iter().map(|it| (it, vec![(from_ms, 1.0)]));
    let body = write::body(&Vec::from_iter(series));
    assert_eq!(post(node, "b", write::RECEIVE, &[], &body).status, 204);
    wait_for("a failed check", LIMIT, || {
        send(node, "b", "b", &series_of("secret", "k8s-0", 0));
        let pair = get(node, "b", PAIRS)["tenants"][0]["pairs"][0].clone();
        if pair["state"] == "stored_twice" { Ok(()) } else { Err(pair.to_string()) }
    });
    assert_eq!(send(node, "b", "b", &series_of("one-too-many", "k8s-0", 0)).status, 204);
    let text = get(node, "b", PAIRS)["tenants"][0]["doubled"].to_string();
    assert!(text.contains("not_twins") && text.contains("ha_max_clusters"), "{text}");
    assert_eq!(metric_values(&cluster, "granary_tenant_pair_differing_servers{"), [1.0]);
    let text = get(node, "ops", STATUS)["warnings"].to_string();
    assert!(text.contains("secret") && text.contains("is no twin of"), "{text}");
    assert!(get(node, "admin_a", STATUS).to_string().contains("problems of HA pairs: 1"));
    for path in [STATUS, PAIRS, "/api/v1/granary/pairs?tenant=b&savings=true"] {
        let text = get(node, "admin_a", path).to_string();
        assert!(!text.contains("k8s-") && !text.contains("\\\"secret"), "{path}: {text}");
    }
}
