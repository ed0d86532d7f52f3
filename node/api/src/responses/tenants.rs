//! `/api/v1/granary/tenants`, and the changes of tenants.

use cluster::state::RouteSource;
use serde::{Deserialize, Serialize};
use tenants::roles::PlacementRow;

#[derive(Debug, Serialize, Deserialize)]
pub struct TenantRow {
    pub tenant: String,
    pub hashring: String,
    pub route: RouteSource,
    pub nodes: Vec<TenantOnNode>,
    /// `None` if the tenant uses its whole hashring.
    pub placement: Option<PlacementRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion: Option<DeletionRow>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TenantOnNode {
    pub id: String,
    pub name: String,
    pub series: u64,
    pub samples: u64,
    pub role: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DeletionRow {
    pub began_ms: i64,
    pub ended_ms: Option<i64>,
    /// Names of the members that it waits for.
    pub nodes_left: Vec<String>,
    pub blocks_left: usize,
    /// Those of Prometheus and Thanos. They are removed only if the bucket is owned.
    pub foreign_blocks_left: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Routed {
    pub tenant: String,
    pub hashring: String,
    pub route: RouteSource,
}

/// What the deletion of a tenant removes.
#[derive(Debug, Serialize, Deserialize)]
pub struct TenantData {
    pub tenant: String,
    pub nodes: Vec<TenantOnNode>,
    pub nodes_away: Vec<String>,
    pub blocks: usize,
    pub foreign_blocks: usize,
    pub owned: bool,
    pub deleting: bool,
}
