//! `/api/v1/granary/status`.

use std::collections::BTreeMap;

use blocks::listings::BucketStatus;
use blocks::snapshot::Folder;
use read::sources::endpoints::EndpointStatus;
use serde::{Deserialize, Serialize};
use telemetry::tracking::Resources;

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: OwnNode,
    pub cluster: ClusterSummary,
    pub head: HeadSummary,
    pub blocks: BlockCounts,
    pub bucket: Option<BucketStatus>,
    /// Only those with tenants.
    pub hashrings: BTreeMap<String, RingHealth>,
    /// `None` without a hashrings file.
    pub routes: Option<FileRoutes>,
    pub refused_files: BTreeMap<String, String>,
    pub warnings: Vec<String>,
    pub endpoints: Vec<EndpointStatus>,
    pub snapshots: Vec<Folder>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct OwnNode {
    pub id: String,
    pub name: String,
    pub version: String,
    pub ready: bool,
    /// `ready`, or why it is not.
    pub phase: String,
    pub hashring: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterSummary {
    /// `None` until the node has joined.
    pub id: Option<String>,
    pub leader: Option<String>,
    pub term: u64,
    pub applied: u64,
    pub lease_valid: bool,
    pub lease_left_ms: i64,
    pub cluster_time_ms: Option<i64>,
    pub members: Vec<MemberStatus>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MemberStatus {
    pub id: String,
    pub name: String,
    pub address: String,
    pub hashring: String,
    pub state: String,
    pub live: bool,
    /// A short hash for each kind of file.
    pub files: BTreeMap<String, String>,
    /// Only with `resources=true`, and null if the member does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<Option<Resources>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HeadSummary {
    pub series: u64,
    pub samples_appended: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BlockCounts {
    pub local: i64,
    pub unshipped: i64,
    pub kept_since_ms: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct FileRoutes {
    /// Why they are not in effect yet.
    pub waits: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RingHealth {
    pub takes_writes: bool,
    /// Disks that may be lost now without losing a sample or the majority of the voters.
    /// If the failure domain is the zone, each stands for all disks of a zone.
    pub disks_spare: u32,
    /// Why the failure domain is the node; `None` if it is the zone.
    pub why_not_zones: Option<String>,
    /// What an operator should know, the worst first.
    pub problems: Vec<String>,
}
