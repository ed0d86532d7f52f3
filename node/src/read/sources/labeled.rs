//! Wraps a [`LocalReplica`] to add the node's external labels, which results show on all series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use journal::Blocking;
use proto::Matcher;
use proto::rpc::{HeadPage, HeadPosition};
use query::Workers;
use storage::head::TenantStats;
use storage::shards::ShardFilter;
use storage::{Selection, StorageError};
use ulid::Ulid;

use crate::config::NodeConfig;
use crate::read::context::{
    Completeness, FamilyMetadata, LocalReplica, LocalSeries, MetadataPage, MetadataSelection,
    TimeRange,
};

/// The external label that identifies a node by default.
const NODE_LABEL: &str = "receive_replica";

pub(crate) struct LabeledReplica {
    replica: Arc<dyn LocalReplica>,
    labels: BTreeMap<String, String>,
}

impl LabeledReplica {
    /// Omits the labels that tell nodes apart: every node must return the same result.
    pub(crate) fn new(replica: Arc<dyn LocalReplica>, config: &NodeConfig) -> LabeledReplica {
        let mut labels = config.external_labels.clone();
        labels.retain(|name, value| {
            let is_of_node = name == NODE_LABEL
                || *value == config.node_name
                || config.query.replica_labels.contains(name);
            !is_of_node && !value.is_empty()
        });
        LabeledReplica { replica, labels }
    }
}

impl LocalReplica for LabeledReplica {
    fn external_labels(&self) -> BTreeMap<String, String> {
        self.labels.clone()
    }

    fn select(&self, selection: &Selection) -> Result<LocalSeries, StorageError> {
        self.replica.select(selection)
    }

    fn select_shards(
        &self,
        selection: &Selection,
        filter: &ShardFilter,
    ) -> Result<LocalSeries, StorageError> {
        self.replica.select_shards(selection, filter)
    }

    fn blocks(&self, selection: &Selection) -> BTreeSet<Ulid> {
        self.replica.blocks(selection)
    }

    fn label_names(&self, selection: &Selection) -> Result<BTreeSet<String>, StorageError> {
        self.replica.label_names(selection)
    }

    fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, StorageError> {
        self.replica.label_values(name, selection)
    }

    fn metadata(&self, tenants: &[Matcher]) -> Result<Vec<FamilyMetadata>, StorageError> {
        self.replica.metadata(tenants)
    }

    fn metadata_page(&self, selection: &MetadataSelection) -> Result<MetadataPage, StorageError> {
        self.replica.metadata_page(selection)
    }

    fn tenant_stats(&self) -> Result<Vec<TenantStats>, StorageError> {
        self.replica.tenant_stats()
    }

    fn completeness(&self, times: TimeRange) -> Completeness {
        self.replica.completeness(times)
    }

    fn head_page(
        &self,
        tenants: &[Matcher],
        from: &HeadPosition,
    ) -> Result<HeadPage, StorageError> {
        self.replica.head_page(tenants, from)
    }

    fn blocking(&self) -> Blocking {
        self.replica.blocking()
    }

    fn workers(&self) -> Workers {
        self.replica.workers()
    }
}
