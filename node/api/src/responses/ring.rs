//! `/api/v1/granary/ring`, and the changes of hashrings and nodes.

use cluster::state::Loss;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct Rings {
    pub node: String,
    pub lease_valid: bool,
    /// Whether that node was drained and is removed.
    pub has_left: bool,
    /// Includes the nodes that are in no hashring.
    pub members: Vec<String>,
    pub hashrings: Vec<Ring>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Ring {
    pub name: String,
    pub epoch: u64,
    pub replication_factor: u32,
    /// Copies that an acknowledgement needs now.
    pub ack_copies: u32,
    /// Copies that queries rely on.
    pub read_copies: u32,
    /// When they are equal again, if that waits for samples to expire.
    pub copies_settle_ms: Option<i64>,
    pub disks_spare: u32,
    /// `zone` or `node`.
    pub failure_domain: String,
    pub failure_domain_reason: Option<String>,
    pub takes_writes: bool,
    pub problems: Vec<String>,
    pub loss: Option<Loss>,
    pub tenants: Vec<String>,
    pub tenant_globs: Vec<String>,
    pub has_tenants: bool,
    pub nodes: Vec<RingNode>,
    /// IDs of the owners of each shard, the primary first.
    pub shards: Vec<Vec<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RingNode {
    pub id: String,
    pub name: String,
    pub address: String,
    pub zone: String,
    pub state: String,
    pub live: bool,
    pub votes: bool,
    /// Whether it still uploads what it has because another replica is gone, or because it leaves.
    pub uploads: bool,
    /// Whether the bucket has all that would be missing without it, as it leaves or is lost.
    pub uploaded: bool,
    /// When it is removed, if that waits for its samples to expire.
    pub removal_ms: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ChangedNode {
    pub id: String,
    pub state: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AcceptedLoss {
    pub hashring: String,
    /// Whether it has damage that nothing repairs.
    pub damaged: bool,
    pub damaged_in_bucket: usize,
}
