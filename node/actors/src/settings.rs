//! Replication's worker: reports this node's flags to the cluster, and holds them against the
//! cluster's settings.

use std::sync::Arc;
use std::time::Duration;

use blocks::Blocks;
use cluster::state::{BucketKind, NodeSettings};
use cluster::{Cluster, ClusterState, Command, MemberState};
use tenants::hashrings_file::HashringsFile;
use tokio::sync::mpsc;

use super::periodic::{Passed, Periodic};

/// Time between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct SettingsActor {
    pub cluster: Cluster,
    pub blocks: Arc<Blocks>,
    pub own: NodeSettings,
    pub hashrings_file: Arc<HashringsFile>,
    pub fatal: mpsc::UnboundedSender<String>,
}

impl Periodic for SettingsActor {
    type State = ();

    async fn pass(&self, _: &mut ()) -> Passed {
        let state = self.cluster.state();
        let node = self.cluster.node_id();
        if let Err(why) = check_tenant_label(&state, &self.own.tenant_label) {
            // This fails only while the node is ending anyway.
            let _ = self.fatal.send(why);
            return Ok(Duration::MAX);
        }
        let may_report = self.cluster.lease().valid();
        // Files may change at any time.
        let compactor = self.blocks.compactor();
        let settings = NodeSettings {
            compacts: self.own.compacts && compactor.is_some(),
            bucket_retention: self.blocks.reported_retention(),
            hashrings_file: self.hashrings_file.routes().map(|routes| routes.checksum),
            ..self.own.clone()
        };
        if may_report && state.settings.of_nodes.get(&node) != Some(&settings) {
            let report = Command::ReportSettings { node, settings };
            if let Err(error) = self.cluster.propose(report).await {
                tracing::debug!(%error, "the settings were not reported");
            }
        }
        Ok(CHECK_EVERY)
    }
}

fn check_tenant_label(state: &ClusterState, own: &str) -> Result<(), String> {
    match state.settings.tenant_label.as_deref().filter(|agreed| *agreed != own) {
        None => Ok(()),
        Some(agreed) => Err(format!(
            "--receive.tenant-label-name={own} would hide the cluster's blocks, which name their \
             tenant in the label {agreed}: set --receive.tenant-label-name={agreed}"
        )),
    }
}

/// Refuses flags that contradict the state that this node has stored.
pub fn check_start(cluster: &Cluster, own: &NodeSettings, receives: bool) -> Result<(), String> {
    let state = cluster.state();
    check_tenant_label(&state, &own.tenant_label)?;
    let id = cluster.node_id();
    let ring = state.ring_with(id).filter(|ring| ring.used && !receives);
    match (ring, state.members.get(&id)) {
        (Some(ring), Some(member)) if member.state == MemberState::Active => Err(format!(
            "this node owns shards of hashring {:?}, so it needs --role=receive. To change its \
             role, run `granary ring drain {}` first",
            ring.name, member.name
        )),
        _ => Ok(()),
    }
}

/// Why a node that has just started must not serve with its flags.
pub(super) fn obstacle(cluster: &Cluster, blocks: &Blocks) -> Option<String> {
    let state = cluster.state();
    // Else `granary retention apply` after a restart could confirm the previous one.
    let reported = state.settings.of_nodes.get(&cluster.node_id());
    if reported.is_some_and(|reported| reported.retention_ms != blocks.retention_ms) {
        return Some("its new --tsdb.retention takes effect in a moment".to_owned());
    }
    let is_private = blocks.shipping().map(|shipping| shipping.is_private());
    match (state.bucket(), is_private) {
        (Some(_), None) => {
            let text = "the cluster has a bucket, and this node has none: set --objstore.config or \
                        --objstore.config-file as on the others. To give up the bucket and its \
                        history, run `granary bucket forget`";
            Some(text.to_owned())
        }
        (Some(BucketKind::Shared), Some(true)) if state.members.len() > 1 => {
            let text = "the other nodes share their bucket: mount the same directory, and set \
                        --objstore.shared-directory";
            Some(text.to_owned())
        }
        _ => other_tenant_label(cluster, &state),
    }
}

fn other_tenant_label(cluster: &Cluster, state: &ClusterState) -> Option<String> {
    // Once the cluster has agreed on a name, a node with another one ends.
    if state.settings.tenant_label.is_some() {
        return None;
    }
    let own = &state.settings.of_nodes.get(&cluster.node_id())?.tenant_label;
    let mut others = state.settings.of_nodes.iter();
    let (node, other) = others.find(|(_, other)| other.tenant_label != *own)?;
    Some(format!(
        "--receive.tenant-label-name is {own} here and {} on node {node}: all nodes need one name",
        other.tenant_label
    ))
}
