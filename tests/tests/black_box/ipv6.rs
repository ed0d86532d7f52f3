//! Nodes listen on IPv6, and form a cluster there.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use tests::clock::{now_ms, wait_for};
use tests::node::Addresses;
use tests::write::{labels, write};
use tests::{ClusterPlan, http, query};

const LIMIT: Duration = Duration::from_secs(60);

fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// Writes one series with the label `case`, and waits until the node acknowledges it.
fn write_case(address: SocketAddr, case: &str) {
    let series = [(labels(&[("__name__", "up"), ("case", case)]), vec![(now_ms(), 1.0)])];
    wait_for("an acknowledged write", LIMIT, || {
        let response = write(address, None, &series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

fn cases(address: SocketAddr) -> Vec<String> {
    let result =
        wait_for("a complete result", LIMIT, || query::instant(address, "up", None)?.complete());
    result.by_label("case").into_keys().collect()
}

#[test]
fn three_nodes_form_a_cluster_and_serve_on_the_ipv6_loopback() {
    if tests::parts::found_or_skipped("the address ::1", has_ipv6().then_some(())).is_none() {
        return;
    }
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").make();
    for node in &mut cluster.nodes {
        for address in [&mut node.at.http, &mut node.at.grpc, &mut node.at.write] {
            address.set_ip(Ipv6Addr::LOCALHOST.into());
        }
        for flag in node.flags.iter_mut().filter(|flag| flag.starts_with("--cluster.seeds=")) {
            *flag = flag.replace("127.0.0.1", "[::1]");
        }
        node.start();
    }
    cluster.wait_ready();
    for node in &cluster.nodes {
        write_case(node.at.write, &node.name);
    }
    for node in &cluster.nodes {
        assert_eq!(cases(node.at.http), ["default-0", "default-1", "default-2"]);
    }
    let status = cluster.nodes[0].ask_json(&["status"]);
    assert_eq!(status["cluster"]["members"].as_array().map(Vec::len), Some(3), "{status}");
    assert!(status.to_string().contains(&cluster.nodes[2].at.grpc.to_string()), "{status}");
}

#[test]
fn a_port_without_a_host_accepts_each_family_that_the_machine_has() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let at = Addresses::free();
    let thanos = tests::ports::free();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "5f".repeat(32)).expect("it is writable");
    let mut command = tests::node::granary();
    command.args(["node", "--http.anonymous", "--receive.replication-factor=1"]);
    command.arg("--tsdb.wal-segment-size=4MiB").args([
        format!("--tsdb.path={}", folder.path().join("data").display()),
        format!("--http-address=:{}", at.http.port()),
        format!("--remote-write.address=:{}", at.write.port()),
        format!("--grpc-address=:{}", at.grpc.port()),
        format!("--thanos.address=:{}", thanos.port()),
        format!("--cluster.advertise-address=localhost:{}", at.grpc.port()),
        format!("--cluster.secret-file={}", secret.display()),
    ]);
    let _node = tests::process::Process::start("node", &mut command, &folder.path().join("log"));
    wait_for("the node to be ready", LIMIT, || {
        let response = http::get(at.http, "/-/ready")?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
    let ipv6 = has_ipv6().then_some(IpAddr::from(Ipv6Addr::LOCALHOST));
    for ip in [IpAddr::from(Ipv4Addr::LOCALHOST)].into_iter().chain(ipv6) {
        for port in [at.http, at.write, at.grpc, thanos].map(|address| address.port()) {
            TcpStream::connect((ip, port)).unwrap_or_else(|error| panic!("{ip} {port}: {error}"));
        }
        write_case((ip, at.write.port()).into(), &ip.to_string());
        assert!(cases((ip, at.http.port()).into()).contains(&ip.to_string()));
    }
}
