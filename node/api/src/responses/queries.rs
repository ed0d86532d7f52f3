//! The running and the most expensive queries.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use telemetry::tracking::ActiveQuery;
use telemetry::tracking::top::TopQuery;

/// The keys that all responses have which are gathered from the nodes.
#[derive(Serialize, Deserialize)]
pub struct Coverage {
    pub time_ms: i64,
    pub nodes_missing: usize,
    pub nodes_missing_names: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ActiveQueries {
    #[serde(flatten)]
    pub coverage: Coverage,
    pub status: String,
    pub total: usize,
    pub data: Vec<ActiveQuery>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopQueries {
    #[serde(flatten)]
    pub coverage: Coverage,
    pub top_n: String,
    pub max_lifetime: String,
    /// By the names in [`telemetry::tracking::top::ORDERS`].
    #[serde(flatten)]
    pub lists: BTreeMap<String, Vec<TopQuery>>,
}
