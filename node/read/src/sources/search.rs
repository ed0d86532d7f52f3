//! Finds the shards in which this node has series of a selection, for a distributed query.

use std::collections::BTreeMap;

use proto::TenantName;
use serde::{Deserialize, Serialize};
use storage::shards::{Found, ShardFilter, Shards};
use storage::{Selection, StorageError};

use super::server::judged;
use crate::context::{Completeness, LocalReplica, TimeRange};

/// A node's matching shards by tenant (`None` if it skipped the search), and its completeness.
pub type SearchResult = (Option<BTreeMap<TenantName, Found>>, Completeness);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct ShardSearch {
    pub cluster_seed: u64,
    /// The node searches only if it has kept all samples since this time.
    pub kept_since_ms: Option<i64>,
}

impl ShardSearch {
    pub fn run(
        self,
        replica: &dyn LocalReplica,
        selection: &Selection,
    ) -> Result<SearchResult, StorageError> {
        let times = TimeRange::of_samples(selection);
        judged(replica, times, || {
            if Some(replica.completeness(times).kept_since_ms) > self.kept_since_ms {
                return Ok(None);
            }
            let filter = ShardFilter::new(Shards::default(), self.cluster_seed);
            replica
                .select_shards(&Selection { labels_only: true, ..selection.clone() }, &filter)?;
            Ok(Some(filter.take_found()))
        })
    }
}
