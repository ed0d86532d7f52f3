//! The texts of `granary ring`.

use super::table::tenants_of;
use super::*;

fn rings() -> Rings {
    let text = r#"{"node":"n1","lease_valid":true,"has_left":false,"members":[],
        "hashrings":[{"name":"default","epoch":7,
        "ack_copies":2,"read_copies":2,"failure_domain":"node","takes_writes":true,"problems":[],
        "tenant_globs":[],"has_tenants":true,"failure_domain_reason":"a has none",
        "replication_factor":2,"disks_spare":0,"loss":null,"tenants":[],"nodes":[
        {"id":"n1","name":"a","address":"a:1","zone":"","state":"active","live":true,
        "votes":true,"uploads":true,"uploaded":false},
        {"id":"n2","name":"b","address":"b:1","zone":"z","state":"lost","live":false,
        "votes":false,"uploads":false,"uploaded":false}],
        "shards":[["n1","n2"],["n2","n1"],["n1","n2"]]},
        {"name":"h0","epoch":1,
        "ack_copies":2,"read_copies":2,"failure_domain":"node","takes_writes":true,"problems":[],
        "tenant_globs":[],"has_tenants":true,"replication_factor":1,"disks_spare":1,
        "loss":{"times":{"from_ms":1,"to_ms":2},"nodes":["x","y"]},"tenants":["a","b"],
        "nodes":[],"shards":[]}]}"#;
    serde_json::from_str(text).expect("valid")
}

#[test]
fn a_node_without_a_hashring_is_removed_once_it_is_no_member() {
    assert_eq!(progress(&rings(), "q"), Progress::Removed);
    let rings = Rings { members: vec!["q".to_owned()], ..rings() };
    assert!(matches!(progress(&rings, "q"), Progress::Waits(_)));
}

#[test]
fn a_removal_that_may_have_lost_samples_says_so() {
    let text = |name| removed("remove", name, &rings()).unwrap();
    assert!(text("b").contains("the bucket has all samples"));
    assert!(text("y").contains("lost with the disks of x, y"));
    assert!(removed("drain", "y", &rings()).is_err());
}

#[test]
fn a_drain_without_a_bucket_fails_if_samples_may_be_lost() {
    let text = |change, name| expiring(change, name, "q", &rings(), 5);
    assert!(text("drain", "b").unwrap().contains("Keep it running"));
    let error = text("drain", "y").unwrap_err().to_string();
    assert!(error.contains("Keep it running") && error.contains("may be lost"), "{error}");
    assert!(text("remove", "y").unwrap().contains("may be lost"));
}

#[test]
fn a_route_to_the_default_ring_does_not_hide_its_other_tenants() {
    let mut all = rings();
    all.hashrings[0].tenants.push("c".to_owned());
    assert!(tenants_of(&all.hashrings[0], &all).starts_with("c, and every tenant"));
    all.hashrings[1].tenant_globs.push("*".to_owned());
    assert_eq!(tenants_of(&all.hashrings[0], &all), "c");
}

#[test]
fn a_ring_shows_who_owns_how_much() {
    assert_eq!(
        table(&rings()),
        "hashring default: epoch 7, replication factor 2, 3 shards; no disk may be lost now; \
         tenants: every tenant that is not routed elsewhere\n\
         Failure domain: node, not zone: a has none\n\
         NODE  ID  ADDRESS  ZONE  STATE   LIVE  VOTES  SHARDS  PRIMARY  UPLOADS\n\
         a     n1  a:1      -     active  yes   yes    3       2        yes\n\
         b     n2  b:1      z     lost    no    no     3       1        no\n\
         \n\
         hashring h0: epoch 1, replication factor 1, 0 shards; 1 disk may be lost; \
         tenants: a, b\n\
         It may have lost samples with the disks of x, y: granary ring accept-loss h0\n\
         NODE  ID  ADDRESS  ZONE  STATE  LIVE  VOTES  SHARDS  PRIMARY  UPLOADS\n"
    );
}

#[test]
fn the_removal_of_a_node_ends_when_it_is_in_no_ring() {
    let mut rings = rings();
    let waits = |rings: &Rings, node| match progress(rings, node) {
        Progress::Waits(text) => text,
        other => panic!("{node}: {other:?}"),
    };
    assert!(waits(&rings, "n2").contains("blocks of a"));
    assert_eq!(progress(&rings, "n1"), Progress::TakesPart);
    assert_eq!(progress(&rings, "n3"), Progress::Removed);
    rings.lease_valid = false;
    assert!(waits(&rings, "n3").contains("in touch"), "it may know of no removal");
    rings.hashrings[0].nodes[0].state = "leaving".to_owned();
    assert!(waits(&rings, "n1").contains("blocks of a"), "it has not uploaded all");
    rings.hashrings[0].nodes[0].uploaded = true;
    assert!(waits(&rings, "n1").contains("waits"), "a lost lease is no removal");
    rings.has_left = true;
    assert_eq!(progress(&rings, "n1"), Progress::Removed);
    rings.hashrings[0].nodes[1].removal_ms = Some(5);
    assert_eq!(progress(&rings, "n2"), Progress::Expires(5));
}
