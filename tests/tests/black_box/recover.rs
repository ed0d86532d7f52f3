//! Three of five nodes are gone for good, with their disks. `granary cluster recover` brings the
//! cluster back on the two survivors, with every sample that they had.

use std::process::Command;
use std::time::Duration;

use tests::clock::wait_for;
use tests::node::granary;
use tests::workload::Workload;
use tests::{ClusterPlan, Node};

const TENANTS: [&str; 1] = ["one"];
const SERIES: usize = 20;
const WRITES: usize = 50;
const LIMIT: Duration = Duration::from_secs(60);

/// Runs the command on a stopped node, and returns what it says.
fn recover(node: &Node) -> String {
    let path = format!("--tsdb.path={}", node.data.display());
    let output = granary().args(["cluster", "recover", &path, "--yes"]).output();
    let output = output.expect("granary can be run");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{error}");
    error + &String::from_utf8_lossy(&output.stdout)
}

/// Runs a command that changes the cluster until it works: a new leader has to notice first who is
/// gone.
fn change(node: &Node, arguments: &[&str]) {
    let what = format!("granary {}", arguments.join(" "));
    wait_for(&what, LIMIT, || {
        let output = node.ask(arguments);
        match output.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    });
}

fn appended(node: &Node) -> Result<usize, String> {
    let count = node.status()?["head"]["samples_appended"].as_u64();
    Ok(count.expect("the status has the count") as usize)
}

/// Runs a script on a node's data directory, and returns its output.
fn on_data(node: &Node, script: &str) -> String {
    let output = Command::new("sh").args(["-c", script]).current_dir(&node.data).output();
    String::from_utf8(output.expect("sh can be run").stdout).expect("it prints text")
}

#[test]
fn under_sudo_the_new_files_belong_to_the_user_of_the_node_or_there_is_a_warning() {
    let mut cluster = ClusterPlan::of(1).start();
    let node = &mut cluster.nodes[0];
    node.kill();
    // Without root, chown fails and all runs as the owner.
    let owner = on_data(node, "chown -R 65532:65533 .; chmod 755 ..; stat --printf %u .");
    let is_root = owner == "65532";
    let remedy = "chown -R 65532:65533";
    assert!(!recover(node).contains(remedy));
    assert_eq!(on_data(node, &format!("find . ! -uid {owner}")), "");
    node.start();
    node.wait_ready();
    assert_eq!(node.log_text().contains(remedy), is_root, "{}", node.log_text());
    node.kill();
    on_data(node, "chmod 700 ..");
    assert_eq!(recover(node).contains(remedy), is_root);
}

#[test]
fn two_survivors_of_five_go_on() {
    let plan = ClusterPlan::of(5).flag("--receive.replication-factor=5");
    // Every step of the recovery retries, so a needless election on a busy machine does no harm.
    let mut cluster = plan.flag("--debug.speed-up=2").start();
    let writes: Vec<_> = cluster.nodes.iter().map(|node| node.at.write).collect();
    let workload = Workload::start(writes.clone(), &TENANTS, SERIES);
    workload.wait_more(WRITES);
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    for node in &cluster.nodes {
        wait_for("every sample to be read", LIMIT, || history.is_read_by(node.at.http));
    }
    // All five get a copy of each sample, the last ones after the ack.
    wait_for("a survivor to have every sample", LIMIT, || {
        let counts = cluster.nodes[..2].iter().map(appended).collect::<Result<Vec<_>, _>>()?;
        counts.contains(&history.samples()).then_some(()).ok_or(format!("{counts:?}"))
    });
    let gone: Vec<Node> = cluster.nodes.drain(2..).collect();
    for mut node in gone {
        node.kill();
        std::fs::remove_dir_all(&node.data).expect("the disk of a dead node can be deleted");
    }
    cluster.nodes.iter_mut().for_each(Node::kill);

    let said = recover(&cluster.nodes[0]);
    assert!(said.contains("The last entry") && said.contains("goes on as cluster"), "{said}");
    cluster.nodes.iter_mut().for_each(Node::start);
    let follower = &mut cluster.nodes[1];
    assert!(!follower.wait_end().success(), "it ends once");
    assert!(follower.log_text().contains("start this node again"), "{}", follower.log_text());
    follower.start();

    let node = &cluster.nodes[0];
    change(node, &["ring", "remove", "default-2", "default-3", "default-4"]);
    change(node, &["ring", "accept-loss", "default"]);
    change(node, &["ring", "set", "default", "--replication-factor=2"]);
    cluster.wait_ready();
    for node in &cluster.nodes {
        let what = format!("{} to read every acknowledged sample", node.name);
        wait_for(&what, LIMIT, || history.is_read_by(node.at.http));
    }
    let workload = Workload::start(writes[..2].to_vec(), &TENANTS, SERIES);
    workload.wait_more(WRITES);
    assert_eq!(workload.finish().refused, Vec::<String>::new());
}
