//! Nodes take calls only from nodes with the same secret, which can change under load.

mod lies;
mod pki;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use tests::clock::wait_for;
use tests::workload::Workload;
use tests::{ClusterPlan, Node};

/// Longest wait for a node to read a changed file.
const RELOAD_LIMIT: Duration = Duration::from_secs(30);
/// Writes with each state of the file.
const WRITES_BETWEEN: usize = 100;
/// Longest wait for a line of a log.
const LOG_LIMIT: Duration = Duration::from_secs(30);
/// How every HTTP/2 client begins, with empty settings.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The first byte of a TLS alert.
const ALERT: u8 = 21;

#[test]
fn strangers_get_no_answer() {
    let mut cluster = ClusterPlan::of(3).start();
    let mut stream = TcpStream::connect(cluster.nodes[0].at.grpc).expect("the port is open");
    stream.set_read_timeout(Some(LOG_LIMIT)).expect("a time limit");
    stream.write_all(HTTP2).expect("the node reads");
    let mut answer = Vec::new();
    // A reset is an answer, too.
    let _ = stream.read_to_end(&mut answer);
    assert!(answer.first().is_none_or(|byte| *byte == ALERT), "{answer:?}");

    let secret = cluster.folder().join("other-secret");
    std::fs::write(&secret, "e1".repeat(32)).expect("a temporary directory is writable");
    let mut flags = cluster.nodes[0].flags.clone();
    flags.retain(|flag| !flag.starts_with("--cluster.secret") && !flag.contains("bootstrap"));
    flags.push(format!("--cluster.secret-file={}", secret.display()));
    let mut stranger = Node::new("stranger", "default", cluster.folder(), flags);
    stranger.start();
    stranger.wait_log("no trust between this node and seed", LOG_LIMIT);
    cluster.nodes[0].wait_log("is not trusted", LOG_LIMIT);
    let status = cluster.nodes[0].status().expect("a status");
    assert_eq!(status["cluster"]["members"].as_array().map(Vec::len), Some(3), "{status}");
    wait_status(&stranger, "no trust");

    // Once it has run alone, it has a cluster of its own.
    stranger.kill();
    stranger.flags.retain(|flag| !flag.starts_with("--objstore"));
    let flags = std::mem::take(&mut stranger.flags);
    stranger.start();
    stranger.wait_ready();
    stranger.kill();
    stranger.flags = flags;
    stranger.start();
    wait_status(&stranger, "has another cluster secret");
}

/// Waits until `granary status` says why the node is not ready.
fn wait_status(node: &Node, reason: &str) {
    wait_for(reason, LOG_LIMIT, || {
        let output = node.ask(&["status"]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (said.contains("not ready") && said.contains(reason)).then_some(()).ok_or(said)
    });
}

/// Waits until all members report the same hash of their secrets, other than `before`.
fn wait_secret_hash(node: &Node, before: Option<&str>) -> String {
    wait_for("all nodes to load the secrets", RELOAD_LIMIT, || {
        let status = node.status()?;
        let members = status["cluster"]["members"].as_array().into_iter().flatten();
        let mut hashes: Vec<_> = members.map(|member| member["files"]["secret"].as_str()).collect();
        hashes.dedup();
        match hashes[..] {
            [Some(hash)] if Some(hash) != before => Ok(hash.to_owned()),
            _ => Err(format!("{hashes:?}")),
        }
    })
}

#[test]
fn a_new_secret_under_load_refuses_no_write() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").start();
    let workload = Workload::start(cluster.nodes.iter().map(|n| n.at.write).collect(), &["a"], 5);
    let secret = cluster.folder().join("secret");
    let old = std::fs::read_to_string(&secret).expect("the secret of the cluster");
    let new = "a7".repeat(32);
    let mut hash = wait_secret_hash(&cluster.nodes[0], None);
    for lines in [format!("{old}\n{new}"), format!("{new}\n{old}"), new] {
        std::fs::write(&secret, lines).expect("a temporary directory is writable");
        hash = wait_secret_hash(&cluster.nodes[0], Some(&hash));
        workload.wait_more(WRITES_BETWEEN);
    }
    // A restarted node knows the new secret only.
    workload.aim(cluster.nodes[..2].iter().map(|node| node.at.write).collect());
    cluster.nodes[2].terminate();
    cluster.nodes[2].wait_end();
    cluster.nodes[2].start();
    cluster.nodes[2].wait_ready();
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new(), "{} accepted", history.accepted);
}
