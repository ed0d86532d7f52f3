//! What a node needs in a pod: it holds a rollout back while it lacks memory, and its commands find
//! the bucket. `tests/kubernetes` has the same on real kubelets.

use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::cluster::bucket_yaml;
use tests::node::granary;
use tests::{ClusterPlan, write};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_node_whose_series_do_not_fit_stays_unready_while_the_others_serve() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    // Each node gets two thirds of these 36 MB of labels.
    for batch in 0..18 {
        let ids = (0..2_000).map(|id| format!("{:01000}", batch * 2_000 + id));
        let series =
            ids.map(|id| (write::labels(&[("__name__", "m"), ("id", &id)]), vec![(now_ms(), 1.0)]));
        let series = Vec::from_iter(series);
        wait_for("a write", LIMIT, || {
            let response = write::write(cluster.nodes[0].at.write, Some("t"), &series)?;
            if response.is_success() { Ok(()) } else { Err(response.body) }
        });
    }
    let small = &mut cluster.nodes[2];
    small.kill();
    small.flags.push("--head.bytes-max=16MiB".to_owned());
    small.start();
    small.wait_log("too little memory: its series fill --head.bytes-max=16MiB", LIMIT);
    small.wait_log("blocks were cut early", LIMIT);
    small.wait_heartbeats(3);
    assert!(small.is_ready().unwrap_err().contains("too little memory"));

    // Now the hashring needs it.
    cluster.nodes[1].kill();
    cluster.nodes[2].wait_readiness_probe();
}

#[test]
fn a_command_finds_the_bucket_in_the_variable_of_a_node() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = granary();
    let output = command.args(["bucket", "ls"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && text.contains("--objstore.config-file"), "{text}");
    let output =
        command.env("GRANARY_OBJSTORE_CONFIG", bucket_yaml(folder.path())).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn outside_a_pod_a_node_refuses_to_read_objects() {
    let cluster = ClusterPlan::of(1).flag("--rules.kubernetes").make();
    let output = cluster.nodes[0].command().env_remove("KUBERNETES_SERVICE_HOST").output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains("this works only in a pod"), "{text}");
}
