//! Deletions of series, and corrections.

use std::collections::BTreeMap;

use cluster::state::DeletionPhase;
use proto::Labels;
use serde::{Deserialize, Serialize};

pub type LabelPairs = BTreeMap<String, String>;

pub(crate) fn pairs_of(labels: &Labels) -> LabelPairs {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[derive(Default, Serialize, Deserialize)]
pub struct DeletionPreview {
    pub tenant: String,
    pub start_ms: Option<i64>,
    pub end_ms: i64,
    pub final_ms: i64,
    /// `None` if they are too many to count. Then `metrics` has their names.
    pub series: Option<usize>,
    pub active_series: Option<usize>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metrics: Vec<String>,
    pub examples: Vec<LabelPairs>,
    pub rules: Vec<ReadingRule>,
}

#[derive(Serialize, Deserialize)]
pub struct ReadingRule {
    pub namespace: String,
    pub group: String,
    pub name: String,
}

#[derive(Serialize, Deserialize)]
pub struct SeriesDeletionRow {
    pub request_id: String,
    pub tenant: String,
    pub selectors: Vec<String>,
    pub start_ms: Option<i64>,
    pub end_ms: i64,
    pub user: String,
    pub created_ms: i64,
    pub final_ms: i64,
    pub state: DeletionPhase,
    pub correction: Option<CorrectionStep>,
    pub waits_for: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CorrectionStep {
    Staging,
    Replacing,
    Withdrawing,
}

/// A correction whose revision is hidden until it is finished.
#[derive(Serialize, Deserialize)]
pub struct BegunCorrection {
    pub revision: String,
    pub began_ms: i64,
}

#[derive(Serialize, Deserialize)]
pub struct CorrectionCounts {
    pub series_before: usize,
    pub series_after: usize,
    pub cutoff_ms: Option<i64>,
}

/// What a revision lacks in one hour.
#[derive(Serialize, Deserialize)]
pub struct CorrectionGaps {
    /// The times of missing stale markers.
    pub markers: Vec<(LabelPairs, Vec<i64>)>,
    /// The first time at which a series loses samples without a replacement.
    pub holes: Vec<(LabelPairs, i64)>,
}
