//! A deletion ends only when nothing of the tenant is left, whatever happens meanwhile.

use tests::clock::wait_for;
use tests::gcs::Gcs;
use tests::node::granary;
use tests::{Cluster, ClusterPlan, Node, http, parts};

use super::{DAY_MS, History, LIMIT, plan};

/// A node on a mock of GCS. The tenant `gone` has two imported blocks.
fn imported(gcs: &Gcs, plan: ClusterPlan) -> Option<Cluster> {
    let yaml = super::kinds::gcs_yaml(&parts::program("openssl")?, "");
    let emulator = ("STORAGE_EMULATOR_HOST".to_owned(), gcs.address.to_string());
    let mut cluster = plan.objstore(&yaml).flag("--web.enable-admin-api").make();
    cluster.nodes[0].variables.push(emulator.clone());
    cluster.nodes[0].start();
    cluster.wait_ready();
    let config = cluster.folder().join("bucket.yml");
    let samples = cluster.folder().join("samples");
    let start_s = History::new("gone", 2, 1).times_ms.start / 1_000;
    let text = format!("m 1 {start_s}\nm 2 {}\n", start_s + 2 * DAY_MS / 1_000);
    std::fs::write(&config, yaml).and(std::fs::write(&samples, text)).expect("room for files");
    let mut import = granary();
    import.args(["import", "--tenant=gone", "--objstore.config-file"]).arg(config).arg(samples);
    let output = import.envs([emulator]).output().expect("granary can be run");
    assert!(output.status.success(), "{output:?}");
    Some(cluster)
}

fn begin_deletion(node: &Node) {
    wait_for("the deletion to begin", LIMIT, || {
        let output = node.ask(&["tenant", "delete", "gone", "--yes"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
}

fn has_ended(node: &Node) -> Result<(), String> {
    let text = String::from_utf8_lossy(&node.ask(&["tenant", "ls"]).stdout).into_owned();
    text.contains("gone was deleted").then_some(()).ok_or(text)
}

fn files_of_blocks(gcs: &Gcs) -> Vec<String> {
    gcs.keys().into_iter().filter(|key| !key.starts_with("granary/")).collect()
}

#[test]
fn a_deletion_waits_for_a_running_job_and_removes_its_result() {
    let gcs = Gcs::start();
    gcs.hold_uploads_with(Some("granary_result_crc32c"));
    let Some(cluster) = imported(&gcs, plan(1)) else { return };
    let node = &cluster.nodes[0];
    wait_for("a job to upload its meta", LIMIT, || {
        (gcs.faults() > 0).then_some(()).ok_or(format!("{:?}", gcs.keys()))
    });
    begin_deletion(node);
    wait_for("the sources to be deleted", LIMIT, || {
        let left = files_of_blocks(&gcs);
        left.iter().all(|key| !key.ends_with("meta.json")).then_some(()).ok_or(format!("{left:?}"))
    });
    // A deletion that does not wait needs a few passes, and then a barrier.
    (0..4).for_each(|_| node.wait_pass("deletion"));
    node.wait_heartbeats(3);
    assert!(has_ended(node).is_err(), "it ended while the job ran");
    gcs.hold_uploads_with(None);
    wait_for("the end", LIMIT, || has_ended(node));
    assert_eq!(files_of_blocks(&gcs), [""; 0]);
}

#[test]
fn a_deletion_removes_what_a_failed_request_and_a_killed_job_have_left() {
    let gcs = Gcs::start();
    let Some(cluster) = imported(&gcs, plan(1).flag("--compact=off")) else { return };
    let mut kept = Vec::new();
    for (block, tenant) in
        [("01ARZ3NDEKTSV4RRFFQ69G5FA0", "gone"), ("01ARZ3NDEKTSV4RRFFQ69G5FA1", "b")]
    {
        kept = vec![format!("{block}/granary-job.json"), format!("{block}/index")];
        kept.iter().for_each(|key| gcs.put(key, format!("{{\"tenant\":{tenant:?}}}").as_bytes()));
    }
    gcs.refuse_deletions_of(Some("chunks/000001"));
    begin_deletion(&cluster.nodes[0]);
    wait_for("a refusal", LIMIT, || (gcs.faults() > 0).then_some(()).ok_or("none".to_owned()));
    gcs.refuse_deletions_of(None);
    wait_for("the end", LIMIT, || has_ended(&cluster.nodes[0]));
    assert_eq!(files_of_blocks(&gcs), kept);
}

#[test]
fn no_deletion_begins_while_the_bucket_belongs_to_another_cluster() {
    let owner = plan(1).start();
    wait_for("the marker of the owner", LIMIT, || {
        owner.bucket().join("granary").read_dir().map(drop).map_err(|error| error.to_string())
    });
    let plan = plan(1).flag("--web.enable-admin-api");
    let mut other = plan.objstore(&tests::cluster::bucket_yaml(&owner.bucket())).make();
    let node = &mut other.nodes[0];
    node.start();
    wait_for("the refusal", LIMIT, || {
        let response = http::post_form(node.at.http, "/api/v1/granary/tenants/gone/delete", "")?;
        assert!(!response.is_success(), "{response:?}");
        response.body.contains("belongs to the cluster").then_some(()).ok_or(response.body)
    });
}
