//! Much metadata is answered whole, or refused within the node's memory.

use proto::record::{MetadataEntry, MetricType};
use proto::remote_write::RequestWriter;
use tests::clock::{beside, now_ms, wait_for};
use tests::http::{self, Framing};
use tests::query::ask_by_get;
use tests::{ClusterPlan, Node, write};

use super::{LIMIT, wait_written};

const PATH: &str = "/api/v1/metadata";

/// Sends a tenant so many thousand families.
fn send(node: &Node, tenant: &str, thousands: usize) {
    for thousand in 0..thousands {
        let mut request = RequestWriter::default();
        for number in 0..1_000 {
            request.metadata(&MetadataEntry {
                family: format!("{tenant}_{thousand}_{number}"),
                metric_type: MetricType::Counter,
                help: "What this family counts, in words.".to_owned(),
                unit: String::new(),
            });
        }
        let body = write::compressed(request.as_bytes());
        wait_written(|| write::post(node.at.write, Some(tenant), &body, Framing::Length));
    }
}

#[test]
fn a_peer_gives_all_its_metadata_in_pages() {
    let cluster = ClusterPlan::of(2).flag("--receive.replication-factor=1").start();
    for tenant in ["a", "b", "c"] {
        send(&cluster.nodes[0], tenant, 6);
    }
    for node in &cluster.nodes {
        for (form, families) in [(vec![], 18_000), (vec![("metric", "b_5_7".to_owned())], 1)] {
            let answer = wait_for("a complete answer", LIMIT, || {
                ask_by_get(node.at.http, PATH, &form, &[])?.complete()
            });
            let data = answer.data;
            assert_eq!(data.as_object().map(serde_json::Map::len), Some(families));
            assert_eq!(data["b_5_7"][0]["type"], "counter");
        }
    }
}

#[test]
fn many_calls_for_all_metadata_stay_within_the_memory_limit() {
    let mut cluster = ClusterPlan::of(1).flag("--memory.limit=512MiB").start();
    let node = &mut cluster.nodes[0];
    for tenant in ["a", "b", "c", "d", "e"] {
        send(node, tenant, 20);
    }
    let address = node.at.http;
    let began_ms = now_ms();
    let calls: Vec<_> = (0..12).map(|_| beside(move || http::get(address, PATH))).collect();
    for call in calls {
        let response = call.join().expect("no panic").expect("an answer");
        assert!([200, 503].contains(&response.status), "{response:?}");
    }
    println!("{} ms for 12 calls", now_ms() - began_ms);
    // A call may free its memory after its client has the answer.
    wait_for("an answer to a single call", LIMIT, || {
        let response = http::get(address, PATH)?;
        if response.status == 200 { Ok(()) } else { Err(response.body) }
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.process().pid()));
    let status = status.expect("the node runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    let peak_kib: u64 = peak.trim_end_matches("kB").trim().parse().expect("a number");
    assert!(peak_kib < 512 << 10, "{peak_kib} KiB");
}
