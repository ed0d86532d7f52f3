//! Released types for programs that read without a [`Querier`](super::Querier). The node itself
//! does not use them.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use proto::Labels;
use query::{Dictionary, Memory, Queryable, SelectRequest, SeriesSet, SourceError};
use tokio::time::Instant;

use super::context::{
    Found, LabelRules, PartialResponse, QuerySlot, ReadContext, ReadError, ReaderKind,
    ReaderRequest, Selectors, Sources, TenantScope, TimeRange,
};
use super::evaluation::queryable::select_noting;
use super::lookups::cardinality::{self, Cardinality};
use super::lookups::names::{self, Families};
use super::select::Pipeline;

/// One reader's access to all sources.
#[derive(Clone)]
pub struct Fanout {
    /// The sources.
    pub sources: Sources,
    /// The tenants that the reader may see.
    pub scope: TenantScope,
    /// Label that shows the tenant.
    pub tenant_label: String,
    /// Labels that only tell replicas apart and are dropped. If empty, replicas stay apart.
    pub replica_labels: Vec<String>,
    /// The resolution to which data may be downsampled, in milliseconds; 0 for raw samples.
    pub resolution_max_ms: i64,
    /// Whether the reader takes an incomplete answer, with warnings, instead of an error.
    pub partial_response: bool,
    /// When the request times out.
    pub deadline: Instant,
    /// The query's slot and memory, shared by all work for it.
    pub slot: Arc<QuerySlot>,
}

/// Parts of an answer, one for each source that answered.
#[derive(Debug)]
pub struct Answer<T> {
    /// The parts, in order of the sources.
    pub parts: Vec<T>,
    /// Why it may be incomplete; empty if it is complete.
    pub warnings: Vec<String>,
}

impl Fanout {
    pub(super) fn pipeline(&self) -> Pipeline {
        let Fanout { sources, scope, tenant_label, replica_labels, .. } = self.clone();
        let labels = LabelRules::of(tenant_label, replica_labels, &sources);
        let mut request = ReaderRequest::new(scope, labels, &sources);
        request.resolution_max_ms = self.resolution_max_ms;
        if self.partial_response {
            request.partial = PartialResponse::Accepted;
        }
        let slot = self.slot.clone();
        let context =
            ReadContext { request: request.into(), sources, slot, deadline: self.deadline };
        Pipeline { context, endpoints: None }
    }

    /// Label sets of all series, in Prometheus' order.
    pub async fn label_sets(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<Vec<Labels>>, ReadError> {
        names::label_sets(&self.pipeline(), selectors, times, names::as_labels(&self.slot)).await
    }

    /// Names of all labels. If there are any, those that this node adds are among them.
    pub async fn label_names(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        self.pipeline().strings("", selectors, times).await
    }

    /// Values of one label. Those of a replica label are the servers, although series lose it.
    pub async fn label_values(
        &self,
        name: &str,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<Found<BTreeSet<String>>, ReadError> {
        names::label_values(&self.pipeline(), name, selectors, times).await
    }

    /// Metadata of all metric families in the reader's scope, or of one family.
    pub async fn metadata(&self, family: Option<&str>) -> Result<Found<Families>, ReadError> {
        names::families(&self.pipeline(), family).await
    }

    /// The series in memory of the reader's tenants, with lists of at most `limit` entries.
    pub async fn cardinality(&self, limit: usize) -> Result<Found<Cardinality>, ReadError> {
        let context = self.pipeline().context;
        cardinality::count(&context, context.split(&[]).0, Vec::new(), limit).await
    }
}

#[async_trait]
impl Queryable for Fanout {
    async fn select(
        &self,
        request: &SelectRequest,
        dictionary: &Dictionary,
    ) -> Result<SeriesSet, SourceError> {
        let pipeline = self.pipeline();
        let rules = &pipeline.context.request.labels;
        let (mut set, notices) = select_noting(&pipeline, rules, request, dictionary).await?;
        notices.write(ReaderKind::Query, &mut set.warnings, &mut set.infos);
        Ok(set)
    }

    fn memory(&self) -> Option<Arc<dyn Memory>> {
        Some(self.slot.clone())
    }
}
