//! `/api/v1/granary/bucket`, the routes below it, and `/api/v1/granary/retention/apply`.

use std::collections::BTreeMap;

use blocks::listings::BucketStatus;
use blocks::snapshot::Folder;
use cluster::state::ForeignBlocks;
use serde::{Deserialize, Serialize};
use storage::bucket::Trash;
use storage::survey::{Amount, ForeignSummary};

#[derive(Debug, Serialize, Deserialize)]
pub struct BucketOverview {
    pub bucket: Option<BucketStatus>,
    /// Only with the parameter `tenant`.
    pub import: Option<ImportRules>,
    pub adopted: Option<ForeignBlocks>,
    pub owned: bool,
    /// Why no job runs.
    pub idle: Option<String>,
    pub set_aside: Vec<String>,
}

/// What an import for one tenant must know.
#[derive(Debug, Serialize, Deserialize)]
pub struct ImportRules {
    pub cluster: Option<String>,
    pub tenant_label: String,
    pub deleting: bool,
    /// Raw, 5 minutes and 1 hour; 0 is for ever.
    pub retention_ms: [i64; 3],
    /// `None` if the caller may not read the tenant.
    pub recorded: Option<Vec<LoadedRule>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LoadedRule {
    pub name: String,
    pub is_alert: bool,
    /// Since when it writes results.
    pub from_ms: i64,
    /// Earlier times that have results, as from a backfill. The importer looks them up itself.
    #[serde(skip)]
    pub earlier_ms: Vec<(i64, i64)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Claimed {
    pub claimed: Option<String>,
    pub missing: Vec<String>,
    pub to_be_deleted: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Adopted {
    pub adopted: Option<ForeignBlocks>,
    pub to_be_deleted: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ClaimPreview {
    pub bucket: String,
    /// The cluster that would be taken over.
    pub from: Option<String>,
    pub ran_until_ms: Option<i64>,
    pub deletions: Vec<String>,
    pub lacking: Option<BTreeMap<String, Amount>>,
    pub other_bucket_in_use: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TrashList {
    pub trash: Vec<Trash>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct JobPlan {
    /// Why no job runs.
    pub idle: Option<String>,
    pub jobs: usize,
    pub problems: Vec<String>,
    pub next: Vec<DueJob>,
    pub set_aside: Vec<String>,
    pub mixed: usize,
    pub retention_agreed: Option<bool>,
    pub listed_ms: i64,
    pub own: OwnPreview,
    pub owned: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DueJob {
    pub kind: String,
    pub tenant: String,
    pub start_ms: i64,
    pub blocks: usize,
}

/// What `granary bucket own` would hand over and delete.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnPreview {
    pub refusal: Option<String>,
    pub delete_delay: String,
    pub tenants: BTreeMap<String, ForeignSummary>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ListRequested {
    pub since_ms: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ExpiredBlocks {
    pub applied: bool,
    pub checksum: String,
    pub tenants: BTreeMap<String, Amount>,
    pub blocks_left: usize,
    pub disk: Option<Amount>,
    pub snapshots: Vec<Folder>,
    pub disk_retention_ms: BTreeMap<String, i64>,
    pub has_pending_rules: bool,
}
