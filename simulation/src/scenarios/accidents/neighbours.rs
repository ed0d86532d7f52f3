//! A second cluster is started on a directory that is in use.

use super::*;

/// Starts a single node that takes a directory for its own.
fn single_node(bucket: &Bucket) -> Node {
    let [mut node] = quick(&[]);
    node.bucket = Some(bucket.clone());
    node.shares_bucket = false;
    node.start();
    node
}

fn why_idle(node: &Node) -> Option<String> {
    node.show("bucket")["idle"].as_str().map(str::to_owned)
}

#[test]
fn a_single_node_changes_nothing_in_the_directory_of_a_cluster() {
    simulate(|| {
        let [owner] = started(quick(&[]));
        let bucket = owner.bucket();
        write_aged(&owner, OLD_MS);
        wait_blocks(|| bucket.blocks(), 1);
        let trial = single_node(&bucket);
        trial.wait_unready("it belongs to the cluster");
        assert!(why_idle(&trial).is_some());
        let own = format!("granary/{}/", owner.cluster_id());
        let mut others = bucket.objects();
        others.retain(|path, _| path.starts_with("granary/") && !path.starts_with(&own));
        assert!(others.is_empty(), "the trial node has left a marker: {others:?}");
        assert_samples(&owner, SERIES);
    });
}

#[test]
fn beside_another_single_node_compaction_and_deletions_wait_for_a_claim() {
    simulate(|| {
        let bucket = Bucket::new("bucket");
        let first = single_node(&bucket);
        first.wait_ready();
        write_aged(&first, OLD_MS);
        wait_blocks(|| bucket.blocks(), 1);

        let second = single_node(&bucket);
        second.wait_unready("it belongs to the cluster");
        // Releases before 0.8 wrote this marker.
        let marker = format!("granary/{}/private.json", second.cluster_id());
        bucket.store.write_seen(&marker, r#"{"version":1}"#.into());
        second.wait_ready();
        wait_for("compaction to wait", || match why_idle(&second) {
            Some(why) if why.contains("granary bucket claim") => Ok(()),
            other => Err(format!("{other:?}")),
        });
        delete_tenant(&second, TENANT);
        second.wait_log("a deleted tenant is not gone yet", 1);
        assert_eq!(bucket.blocks().len(), 1);
        assert!(!bucket.objects().keys().any(|path| path.ends_with("deletion-mark.json")));

        second.command("bucket/claim").unwrap();
        wait_blocks(|| bucket.blocks(), 0);
        wait_warning(&first, "bucket claim");
    });
}
