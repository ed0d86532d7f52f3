//! Sidecars behind nginx, which balances calls and closes connections.

use std::net::TcpStream;
use std::process::Command;

use tests::parts;
use tests::process::Process;

use super::*;

/// A node with one endpoint for all these sidecars.
fn behind_nginx(sidecars: &[Sidecar]) -> Option<(Cluster, Process)> {
    let mut command = Command::new(parts::program("nginx")?);
    let plan = ClusterPlan::of(1).flag("--query.replica-label=cluster").make();
    let address = ports::free();
    let servers = String::from_iter(sidecars.iter().map(|it| format!("server {};", it.address)));
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|module| format!("{module}_temp_path {module};"))
        .concat();
    let text = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}
         http {{ {folders} access_log off; keepalive_requests 3; upstream all {{ {servers} }}
           server {{ listen {address} http2; location / {{ grpc_pass all; }} }} }}"
    );
    let file = plan.folder().join("nginx.conf");
    std::fs::write(&file, text).expect("room for a file");
    command.arg("-c").arg(file).arg("-p").arg(plan.folder());
    let nginx = Process::start("nginx", &mut command, &plan.folder().join("nginx.log"));
    wait_for("nginx", LIMIT, || TcpStream::connect(address).map_err(|error| error.to_string()));
    Some((start(plan, &[format!("--endpoint=a={address}")]), nginx))
}

#[test]
fn a_pair_behind_one_address_loses_no_query() {
    let sidecars = ["zone-a-0", "zone-b-0"].map(Sidecar::start);
    let Some((cluster, _nginx)) = behind_nginx(&sidecars) else { return };
    let node = &cluster.nodes[0];
    wait_rows(node, "up", "tenant_id", "a=1");
    std::thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| (0..25).for_each(|_| assert_eq!(warnings_of(node, "up"), "")));
        }
    });
    assert_ne!(warnings_of(node, "up{cluster='zone-a-0'}"), "");
}

#[test]
fn shards_behind_one_address_fail_strict_queries() {
    let sidecars = ["k8s-0", "k8s-shard-1-0"].map(Sidecar::start);
    let Some((cluster, _nginx)) = behind_nginx(&sidecars) else { return };
    let node = &cluster.nodes[0];
    wait_rows(node, "up{cluster='other'}", "cluster", "");
    for text in ["up", "up{cluster='k8s-0'}", "up{cluster='k8s-shard-1-0'}"] {
        let strict = ask(node, "query", &[("query", text), ("partial_response", "false")]);
        assert!(strict.unwrap_err().contains("different stores"), "{text}");
    }
    let status = String::from_utf8(node.ask(&["status"]).stdout).unwrap();
    assert!(status.contains("different stores"), "{status}");
}
