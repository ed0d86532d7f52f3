//! What happens to a cluster over the years, under one load: nodes are updated, crash, hang, join,
//! are drained, lose their disks and go for good; copies and routes change. No write is refused,
//! every answer is complete, and no acknowledged sample is missing, there twice or wrong.
//!
//! `YEARS=long` runs the long form: 200,000 series, and all disks are lost. `YEARS_BEFORE=FILE`
//! names an earlier build of granary that the nodes are updated from.

use std::path::PathBuf;
use std::time::Duration;

use tests::balancer::Balancer;
use tests::clock::{now_ms, pause, wait_for};
use tests::node::granary;
use tests::process::Process;
use tests::{Cluster, ClusterPlan, Node, query};

/// Longest wait for a step of the cluster.
const LIMIT: Duration = Duration::from_secs(600);
const BETWEEN: Duration = Duration::from_secs(2);
const RINGS: [&str; 2] = ["default", "hashring-0"];

/// How much the long and the short form do.
struct Scale {
    series: &'static str,
    interval_ms: &'static str,
    /// `--cluster.replace-after`
    replace_after: &'static str,
    /// `--tsdb.wal-segment-size`
    segment_size: &'static str,
    /// How long a node hangs.
    hang: Duration,
    /// Nodes that lose their disks in turn.
    disks: usize,
    /// Nodes that go for good without a drain.
    gone: usize,
}

const SHORT: Scale = Scale {
    series: "1000",
    interval_ms: "1000",
    replace_after: "15s",
    segment_size: "4MiB",
    hang: Duration::from_secs(12),
    disks: 1,
    gone: 1,
};

const LONG: Scale = Scale {
    series: "100000",
    interval_ms: "15000",
    replace_after: "2m",
    segment_size: "128MiB",
    hang: Duration::from_secs(60),
    disks: 6,
    gone: 2,
};

/// The cluster at work.
struct Years {
    scale: Scale,
    cluster: Cluster,
    balancer: Balancer,
    began_ms: i64,
}

fn wait_ready(node: &Node) {
    wait_for(&format!("{} to be ready", node.name), LIMIT, || node.is_ready());
}

impl Years {
    /// Six nodes of the build that `YEARS_BEFORE` names.
    fn begin(scale: Scale) -> Years {
        let plan = ClusterPlan::of(3).ring(RINGS[1], 3).flag("--receive.replication-factor=2");
        let plan = plan.flag(&format!("--tsdb.wal-segment-size={}", scale.segment_size));
        let mut cluster = plan.make();
        let before = std::env::var_os("YEARS_BEFORE").map(PathBuf::from);
        for node in &mut cluster.nodes {
            node.program.clone_from(&before);
            node.start();
        }
        cluster.nodes.iter().for_each(wait_ready);
        let balancer = Balancer::start(cluster.nodes.iter().map(|node| node.at).collect());
        Years { scale, cluster, balancer, began_ms: now_ms() }
    }

    /// The load: two tenants, whose samples are read back in the end. Returns when both have
    /// written, because the first write into a hashring must wait for all nodes.
    fn load(&self) -> Process {
        let mut command = granary();
        command.args(["bench", "write", "--real-time", "--tenants=2", "--duration=24h"]);
        command.arg(format!("--series={}", self.scale.series));
        command.arg(format!("--interval-ms={}", self.scale.interval_ms));
        command.arg(format!("--url=http://{}/api/v1/receive", self.balancer.write));
        command.arg(format!("--verify=http://{}", self.balancer.http));
        let load = Process::start("bench", &mut command, &self.cluster.folder().join("bench.log"));
        wait_for("both tenants to write", LIMIT, || {
            let form = [("match[]", "{__name__=~'.+'}".to_owned())];
            let path = "/api/v1/label/tenant_id/values";
            let tenants = query::ask_by_get(self.cluster.nodes[0].at.http, path, &form, &[])?.data;
            match tenants.as_array().map(Vec::len) {
                Some(2) => Ok(()),
                _ => Err(tenants.to_string()),
            }
        });
        load
    }

    /// Lets the load run for a moment before the next step.
    fn say(&self, what: &str) {
        pause(BETWEEN);
        println!("{:>6} s  {what}", (now_ms() - self.began_ms) / 1000);
    }

    /// Runs a command that changes the cluster.
    fn change(&self, arguments: &[&str]) {
        let output = self.cluster.nodes[0].ask(arguments);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "granary {arguments:?}: {error}");
    }

    /// Stops each node, and starts it with the build under test.
    fn update_all(&mut self) {
        for node in &mut self.cluster.nodes {
            self.balancer.remove(node.at);
            node.terminate();
            node.wait_end();
            node.program = None;
            node.flags.push(format!("--cluster.replace-after={}", self.scale.replace_after));
            node.start();
            wait_ready(node);
            self.balancer.add(node.at);
        }
    }

    fn crash_one(&mut self) {
        let node = &mut self.cluster.nodes[1];
        node.kill();
        node.start();
        wait_ready(node);
    }

    fn hang_one(&mut self) {
        let node = &mut self.cluster.nodes[2];
        node.suspend();
        pause(self.scale.hang);
        // The node has lost its lease, and would rightly refuse a request that still waits for it.
        self.balancer.remove(node.at);
        node.resume();
        wait_ready(node);
        self.balancer.add(node.at);
    }

    /// Starts two more nodes of the ring `default`.
    fn add_two(&mut self) -> Vec<Node> {
        let mut flags = self.cluster.nodes[0].flags.clone();
        flags.retain(|flag| !flag.starts_with("--cluster.bootstrap-expect"));
        let names = ["default-3", "default-4"].into_iter();
        let folder = self.cluster.folder();
        let mut added: Vec<Node> =
            names.map(|name| Node::new(name, RINGS[0], folder, flags.clone())).collect();
        added.iter_mut().for_each(Node::start);
        for node in &added {
            wait_ready(node);
            self.balancer.add(node.at);
        }
        added
    }

    fn drain(&mut self, added: Vec<Node>) {
        for node in added.into_iter().rev() {
            self.change(&["ring", "drain", &node.name]);
            self.balancer.remove(node.at);
            let data = node.data.clone();
            drop(node);
            std::fs::remove_dir_all(data).expect("the disk is not needed");
        }
    }

    /// Loses nodes with their disks, the next one when one more disk may be lost.
    fn lose_for_good(&mut self, mut added: Vec<Node>) {
        for node in added.iter_mut().take(self.scale.gone) {
            let id = node.id();
            node.kill();
            std::fs::remove_dir_all(&node.data).expect("the disk of a dead node can be deleted");
            let asked = &self.cluster.nodes[0];
            wait_for(&format!("{} to be replaced by the others", node.name), LIMIT, || {
                let shown = asked.ask_json(&["ring", "show"]);
                let ring = &shown["hashrings"][0];
                let mut nodes = ring["nodes"].as_array().into_iter().flatten();
                match nodes.any(|node| node["id"] == id.as_str()) || ring["disks_spare"] != 1 {
                    true => Err(ring["nodes"].to_string()),
                    false => Ok(()),
                }
            });
            self.balancer.remove(node.at);
        }
        self.drain(added.split_off(self.scale.gone));
    }

    fn change_copies(&self) {
        self.change(&["ring", "set", RINGS[0], "--replication-factor=3"]);
        pause(BETWEEN);
        self.change(&["ring", "set", RINGS[0], "--replication-factor=2"]);
    }

    fn move_a_tenant(&self) {
        self.change(&["tenant", "route", "bench-1", RINGS[1]]);
        pause(BETWEEN);
        self.change(&["tenant", "route", "bench-1", RINGS[0]]);
    }

    /// Loses one disk after the other, the next one when the empty node is ready.
    fn lose_disks(&mut self) {
        for node in self.cluster.nodes.iter_mut().rev().take(self.scale.disks) {
            node.kill();
            std::fs::remove_dir_all(&node.data).expect("the disk of a dead node can be deleted");
            let began_ms = now_ms();
            node.start();
            wait_ready(node);
            println!("          {} is ready after {} ms", node.name, now_ms() - began_ms);
        }
    }
}

#[test]
#[ignore = "runs up to eight nodes for minutes; .ci/nightly runs it"]
fn nobody_notices_what_happens_over_the_years() {
    let is_long = std::env::var("YEARS").is_ok_and(|form| form == "long");
    let mut years = Years::begin(if is_long { LONG } else { SHORT });
    let mut load = years.load();
    years.say("all nodes are updated");
    years.update_all();
    years.say("a node crashes");
    years.crash_one();
    years.say("a node hangs");
    years.hang_one();
    if is_long {
        years.say("two nodes join and are drained");
        let added = years.add_two();
        years.drain(added);
    }
    years.say("disks are lost");
    years.lose_disks();
    years.say("two nodes join, and go for good or are drained");
    let added = years.add_two();
    years.lose_for_good(added);
    years.say("three copies, and two again");
    years.change_copies();
    years.say("a tenant moves to another hashring and back");
    years.move_a_tenant();
    years.say("the load ends");
    load.assert_runs();
    load.signal(libc::SIGINT);
    let ended = load.wait_end(LIMIT);
    println!("{}", load.log_text());
    assert!(ended.success(), "something is refused, incomplete, missing, there twice or wrong");
}
