//! Other programs read granary: Thanos Query by the StoreAPI, and Prometheus by remote read and
//! `/federate`. They get the samples that PromQL shows.

mod churn;
pub mod client;
mod notices;
mod pairs;
mod prometheus;
mod ranges;
mod store_api;
mod users;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use prost::Message;
use proto::remote_read::read_request::ResponseType;
use proto::remote_read::{LabelMatcher, Query, ReadRequest};
use serde_json::Value;
use tests::clock::wait_for;
use tests::query::{self, LabelMap, seconds};
use tests::samples::Written;
use tests::{Cluster, ClusterPlan, Node, parts, ports, write};

const LIMIT: Duration = Duration::from_secs(60);

/// The samples of each series. A native histogram stands there with its count.
type Found = BTreeMap<LabelMap, Vec<(i64, f64)>>;

/// The body of a remote read of one metric. The answer is in chunks, whose labels are plain text.
pub fn remote_read_of(metric: &str) -> Vec<u8> {
    let matcher = LabelMatcher { r#type: 0, name: "__name__".into(), value: metric.into() };
    let query = Query { end_timestamp_ms: i64::MAX, matchers: vec![matcher], ..Query::default() };
    let request = ReadRequest {
        queries: vec![query.encode_to_vec().into()],
        accepted_response_types: vec![ResponseType::StreamedXorChunks.into()],
    };
    write::compressed(&request.encode_to_vec())
}

/// Starts the nodes, the first one with the StoreAPI. Returns its address too.
fn start(mut cluster: Cluster) -> (Cluster, SocketAddr) {
    let address = ports::free();
    cluster.nodes[0].flags.push(format!("--thanos.address={address}"));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    (cluster, address)
}

/// A node with a bucket that a real Thanos wrote: HA pairs, native histograms, downsampled blocks.
fn start_with_thanos_bucket() -> Option<(Cluster, SocketAddr)> {
    adopt_thanos_bucket(ClusterPlan::of(1))
}

fn adopt_thanos_bucket(plan: ClusterPlan) -> Option<(Cluster, SocketAddr)> {
    let folder = parts::data("THANOSBUCKET_DIR")?;
    let cluster = plan.flag("--sync-block-duration=500ms").make();
    let mut copy = Command::new("cp");
    copy.args(["-r", "--no-preserve=mode"]).arg(folder.join("bucket")).arg(cluster.bucket());
    assert!(copy.status().is_ok_and(|status| status.success()));
    let (cluster, address) = start(cluster);
    let node = &cluster.nodes[0];
    node.ask_json(&["bucket", "adopt", "--tenant=infra"]);
    wait_for("the blocks to be adopted", LIMIT, || {
        let shown = node.ask_json(&["bucket", "show"])["bucket"].clone();
        let is_done = shown["left_out"] == 0 && shown["blocks"].as_u64() > Some(0);
        is_done.then_some(()).ok_or(shown.to_string())
    });
    Some((cluster, address))
}

/// Repeats a write after 503, as a sender does: a new node may not know its peers yet.
fn send(node: &Node, tenant: &str, series: &[Written]) {
    wait_for("a write", LIMIT, || {
        let response = write::write(node.at.write, Some(tenant), series)?;
        if response.is_success() { Ok(()) } else { Err(response.body) }
    });
}

/// The result of a complete answer to an instant query.
fn result_of(http: SocketAddr, text: &str, time_ms: i64, more: &[(&str, &str)]) -> Vec<Value> {
    let mut form = vec![("query", text.to_owned()), ("time", seconds(time_ms))];
    form.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
    let answer =
        wait_for(text, LIMIT, || query::ask(http, "/api/v1/query", &form, &[])?.complete());
    answer.data["result"].as_array().expect("a list of series").clone()
}

/// The samples in the result of a range selector.
fn samples_of(result: &[Value]) -> Found {
    let mut found = Found::new();
    for series in result {
        let labels = serde_json::from_value(series["metric"].clone()).expect("labels");
        let lists = ["values", "histograms"].into_iter().filter_map(|key| series[key].as_array());
        let samples = lists.flatten().map(|sample| {
            let time_ms = (sample[0].as_f64().expect("seconds") * 1000.0).round() as i64;
            let value = sample[1].get("count").unwrap_or(&sample[1]).as_str().expect("a text");
            (time_ms, value.parse().expect("a number"))
        });
        found.insert(labels, samples.collect());
    }
    found
}
