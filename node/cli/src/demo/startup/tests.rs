//! Reads the rings of a node.

use super::*;

fn rings(json: serde_json::Value) -> Rings {
    serde_json::from_value(json).unwrap()
}

fn ring(name: &str, nodes: usize, owners: &[&str], tenants: &[&str]) -> serde_json::Value {
    let nodes: Vec<_> = (0..nodes)
        .map(|n| serde_json::json!({"id": n.to_string(), "address": "x:1", "state": "active"}))
        .collect();
    serde_json::json!({"name": name, "epoch": 3, "replication_factor": 2, "tenants": tenants,
        "nodes": nodes, "shards": [owners, owners]})
}

#[test]
fn rings_are_whole_with_all_nodes_and_owners() {
    for (hard, is_whole) in [
        (ring("hashring-0", 3, &["4", "5"], &[]), true),
        (ring("hashring-0", 2, &["4", "5"], &[]), false),
        (ring("hashring-0", 3, &[], &[]), false),
        (ring("other", 3, &["4", "5"], &[]), false),
    ] {
        let default = ring("default", 3, &["1", "2"], &[]);
        let found = rings(serde_json::json!({"hashrings": [default, hard]}));
        assert_eq!(found.whole(), is_whole, "{hard}");
    }
}

#[test]
fn a_tenant_is_routed_when_the_hard_ring_lists_it() {
    let rings = rings(serde_json::json!({"hashrings": [
        ring("default", 3, &["1"], &["b"]), ring("hashring-0", 3, &["4"], &["a"])]}));
    assert!(rings.routed("a"));
    assert!(!rings.routed("b"));
}
