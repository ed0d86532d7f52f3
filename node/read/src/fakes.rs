//! Replicas in memory, for tests.

#![allow(dead_code, reason = "the tests of `read` and of `api` each use a part")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use async_trait::async_trait;
use bytes::Bytes;
use cluster::ClusterState;
use cluster::state::Effect;
use journal::Blocking;
use parking_lot::Mutex;
use proto::rpc::{HeadPage, HeadPosition};
use proto::{Exemplar, Labels, Matcher, MetadataEntry, MetricType, NodeId, SeriesId, TenantName};
use query::Workers;
use read::context::{
    Budget, ChangeToken, Completeness, FamilyMetadata, LabelRules, LocalReplica, LocalSeries,
    MetadataPage, MetadataSelection, NodeChanges, Notice, PartialResponse, QuerySlot, ReadContext,
    ReadError, ReadView, ReaderRequest, RemoteReplicas, RingReplicas, Sources, TenantScope,
    TenantView, TimeRange, Views,
};
use read::select::Pipeline;
use read::sources::convert::{completeness_in, completeness_out};
use storage::changes::ChangeLog;
use storage::chunk::{Aggregates, ENCODING_AGGREGATES};
use storage::erase::TenantTombstones;
use storage::head::{ENCODING_EXEMPLARS, TenantStats};
use storage::packed::SeriesPacker;
use storage::shards::ShardFilter;
use storage::{Chunk, PackedSeries, Selection, SeriesChunks, StorageError};
use tokio::time::Instant;
use ulid::Ulid;

#[derive(Clone, Default)]
pub struct FakeReplica {
    pub(super) series: Vec<SeriesChunks>,
    /// Downsampled series, which every selection gets.
    pub(super) downsampled: Vec<PackedSeries>,
    pub(super) exemplars: Vec<SeriesChunks>,
    /// What a read of it notes. Only a remote node does this.
    pub(super) notice: Option<Notice>,
    pub(super) external_labels: BTreeMap<String, String>,
    /// Blocks that it claims to have.
    pub blocks: Vec<Ulid>,
    /// Blocks that it claims to have read.
    pub blocks_read: Vec<Ulid>,
    /// Whether it never answers. Only a remote node does this.
    pub hangs: bool,
    /// Samples before this time may be only in the bucket.
    pub kept_since_ms: i64,
    /// Why its answers are incomplete.
    pub partial: Option<String>,
    /// What has changed through [`FakeReplica::add`].
    pub(super) changes: Arc<ChangeLog>,
    pub(super) process: u64,
    pub(super) lacks_tokens: bool,
    /// Its pool; `None` for the caller's thread.
    pub blocking: Option<Blocking>,
}

impl FakeReplica {
    pub fn add(&mut self, tenant: &str, labels: &[(&str, &str)], samples: &[(i64, f64)]) {
        let chunk = storage::chunk::encode(samples.iter().copied()).unwrap();
        if let Some(it) = &chunk {
            self.changes.add(&TenantName::new(tenant).unwrap(), it.min_ms..=it.max_ms);
        }
        self.series.push(SeriesChunks {
            tenant: TenantName::new(tenant).unwrap(),
            id: SeriesId(0),
            labels: Labels::from_pairs(labels.iter().copied()).unwrap(),
            chunks: chunk.into_iter().collect(),
        });
    }

    pub fn add_exemplar(&mut self, tenant: &str, labels: &[(&str, &str)], time_ms: i64) {
        let mut data = Vec::new();
        Exemplar { timestamp_ms: time_ms, value: 1.0, labels: Labels::empty() }.encode(&mut data);
        let encoding = ENCODING_EXEMPLARS;
        self.exemplars.push(SeriesChunks {
            tenant: TenantName::new(tenant).unwrap(),
            id: SeriesId(0),
            labels: Labels::from_pairs(labels.iter().copied()).unwrap(),
            chunks: vec![Chunk { min_ms: time_ms, max_ms: time_ms, encoding, data: data.into() }],
        });
    }

    /// Adds a series that is downsampled to five minutes, with windows of ten samples of 1.
    pub fn add_downsampled(&mut self, tenant: &str, labels: &[(&str, &str)], ends_ms: &[i64]) {
        let [ten, one] = [10.0, 1.0].map(|value| {
            storage::chunk::encode(ends_ms.iter().map(|ms| (*ms, value))).unwrap().unwrap()
        });
        let [count, min] = [&ten, &one].map(|chunk| Some(chunk.view()));
        let data = Aggregates { count, sum: count, min, max: min, counter: min }.encode();
        let chunk = storage::ChunkView { encoding: ENCODING_AGGREGATES, data: &data, ..one.view() };
        let labels = Labels::from_pairs(labels.iter().copied()).unwrap();
        let tenant = TenantName::new(tenant).unwrap();
        let mut packer = SeriesPacker::default();
        packer.add(&tenant, SeriesId(0), labels.as_bytes(), [chunk].into_iter()).unwrap();
        self.downsampled.push(packer.finish_at(300_000));
    }

    fn takes<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = &'a SeriesChunks> {
        let all = if selection.exemplars { &self.exemplars } else { &self.series };
        all.iter().filter(|series| {
            selection.takes_tenant(&series.tenant)
                && selection.takes_labels(&series.labels)
                && series.chunks.iter().any(|c| c.overlaps(selection.start_ms, selection.end_ms))
        })
    }
}

impl FakeReplica {
    /// Each metric is a gauge whose help is its tenant's name.
    fn metadata(&self, tenants: &[Matcher]) -> Result<Vec<FamilyMetadata>, StorageError> {
        Ok(self
            .series
            .iter()
            .filter(|s| tenants.iter().all(|m| m.matches(s.tenant.as_str())))
            .map(|series| FamilyMetadata {
                tenant: series.tenant.clone(),
                entry: MetadataEntry {
                    family: series.labels.metric_name().to_owned(),
                    metric_type: MetricType::Gauge,
                    help: series.tenant.to_string(),
                    unit: String::new(),
                },
            })
            .collect())
    }
}

impl LocalReplica for FakeReplica {
    fn external_labels(&self) -> BTreeMap<String, String> {
        self.external_labels.clone()
    }

    fn blocks(&self, _selection: &Selection) -> BTreeSet<Ulid> {
        self.blocks.iter().copied().collect()
    }

    fn select(&self, selection: &Selection) -> Result<LocalSeries, StorageError> {
        let mut found: Vec<SeriesChunks> = self.takes(selection).cloned().collect();
        if selection.labels_only {
            found.iter_mut().for_each(|series| series.chunks.clear());
        }
        if let Some(budget) = &selection.budget {
            budget.take_series(&found)?;
        }
        Ok(LocalSeries {
            series: [PackedSeries::pack(found)]
                .into_iter()
                .chain(self.downsampled.clone())
                .collect(),
            blocks: self.blocks_read.iter().copied().collect(),
        })
    }

    fn label_names(&self, selection: &Selection) -> Result<BTreeSet<String>, StorageError> {
        let labels = self.takes(selection).flat_map(|series| series.labels.iter());
        Ok(labels.map(|(name, _)| name.to_owned()).collect())
    }

    fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, StorageError> {
        let values = self.takes(selection).filter_map(|series| series.labels.get(name));
        Ok(values.map(str::to_owned).collect())
    }

    fn tenant_stats(&self) -> Result<Vec<TenantStats>, StorageError> {
        let mut tenants: BTreeMap<TenantName, u64> = BTreeMap::new();
        self.series.iter().for_each(|s| *tenants.entry(s.tenant.clone()).or_default() += 1);
        Ok(tenants
            .into_iter()
            .map(|(tenant, series)| TenantStats { tenant, series, samples: series })
            .collect())
    }

    fn completeness(&self, _times: TimeRange) -> Completeness {
        let completeness =
            self.partial.clone().map_or_else(Completeness::complete, Completeness::partial);
        let completeness = Completeness { kept_since_ms: self.kept_since_ms, ..completeness };
        completeness_in(Some(completeness_out(completeness)))
    }

    fn changes(&self, selection: &Selection, since: Option<ChangeToken>) -> Option<NodeChanges> {
        let changed = self.changes.since(since.map(|it| it.head), selection);
        let token = ChangeToken { process: self.process, head: changed.token, blocks: 0 };
        let restarted_ms = since.filter(|it| it.process != self.process).map(|_| i64::MIN);
        let first_ms = restarted_ms.or(changed.first_ms);
        (!self.lacks_tokens).then_some(NodeChanges { token, first_ms })
    }

    fn blocking(&self) -> Blocking {
        self.blocking.clone().unwrap_or_else(Blocking::inline)
    }

    fn workers(&self) -> Workers {
        Workers::one()
    }

    fn select_shards(
        &self,
        selection: &Selection,
        filter: &ShardFilter,
    ) -> Result<LocalSeries, StorageError> {
        let mut found = self.select(selection)?;
        found.series.iter_mut().for_each(|packed| packed.retain_shards(filter));
        Ok(found)
    }

    fn metadata_page(&self, selection: &MetadataSelection) -> Result<MetadataPage, StorageError> {
        let families = self.metadata(&selection.tenants)?;
        if let Some(budget) = &selection.budget {
            budget.take(families.iter().map(FamilyMetadata::bytes).sum())?;
        }
        Ok(MetadataPage { families, has_more: false })
    }

    fn head_page(
        &self,
        _tenants: &[Matcher],
        _from: &HeadPosition,
    ) -> Result<HeadPage, StorageError> {
        Err(StorageError::Invalid("a fake has no head".to_owned()))
    }
}

/// The other nodes. A node that is missing here is down.
#[derive(Default)]
pub struct FakeRemotes(pub BTreeMap<NodeId, FakeReplica>);

impl FakeRemotes {
    async fn replica(&self, node: NodeId) -> Result<&FakeReplica, ReadError> {
        let replica = self.0.get(&node);
        if replica.is_some_and(|replica| replica.hangs) {
            std::future::pending::<()>().await;
        }
        replica.ok_or_else(|| ReadError::Unavailable("connection refused".to_owned()))
    }
}

#[async_trait]
impl RemoteReplicas for FakeRemotes {
    async fn select(
        &self,
        node: NodeId,
        selection: &Selection,
        slot: &Arc<QuerySlot>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        let replica = self.replica(node).await?;
        slot.note(replica.notice.clone());
        Ok((replica.select(selection)?.series, replica.completeness(TimeRange::ALWAYS)))
    }

    async fn labels(
        &self,
        node: NodeId,
        name: &str,
        selection: &Selection,
        slot: &QuerySlot,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError> {
        let replica = self.replica(node).await?;
        slot.note(replica.notice.clone());
        let found = read::server::names_or_values(replica, name, selection)?;
        Ok((found, replica.completeness(TimeRange::ALWAYS)))
    }

    async fn changes(
        &self,
        node: NodeId,
        selection: &Selection,
        since: Option<ChangeToken>,
    ) -> Result<(Option<NodeChanges>, Completeness), ReadError> {
        let replica = self.replica(node).await?;
        Ok((replica.changes(selection, since), replica.completeness(TimeRange::ALWAYS)))
    }

    async fn metadata_page(
        &self,
        node: NodeId,
        selection: &MetadataSelection,
    ) -> Result<(MetadataPage, Completeness), ReadError> {
        let replica = self.replica(node).await?;
        Ok((replica.metadata_page(selection)?, replica.completeness(TimeRange::ALWAYS)))
    }

    fn restarted_ms(&self, _node: NodeId) -> i64 {
        i64::MIN
    }

    async fn head_page(
        &self,
        _node: NodeId,
        _tenants: &[Matcher],
        _from: HeadPosition,
        _slot: &QuerySlot,
    ) -> Result<(Bytes, Completeness), ReadError> {
        Err(ReadError::Unavailable("a fake has no head".to_owned()))
    }
}

/// A cluster without a bucket, whose view is the same for all tenants and times.
pub struct FakeViews {
    pub view: ReadView,
    pub state: Mutex<Option<Arc<ClusterState>>>,
    pub tombstones: TenantTombstones,
    /// A ring that has nothing of the selected tenants.
    pub empty_ring: Option<&'static str>,
}

impl FakeViews {
    pub fn of(view: ReadView) -> FakeViews {
        let (state, tombstones) = Default::default();
        FakeViews { view, state, tombstones, empty_ring: None }
    }

    pub fn with_state(view: ReadView, state: Arc<ClusterState>) -> FakeViews {
        FakeViews { state: Mutex::new(Some(state)), ..FakeViews::of(view) }
    }
}

impl Views for FakeViews {
    fn view_for(&self, _: TimeRange, _: &[Matcher]) -> TenantView {
        let (domains, owners) = Default::default();
        TenantView { view: self.view.clone(), domains, is_narrowed: false, owners }
    }

    fn may_have(&self, ring: &str, _: &[Matcher], _: TimeRange) -> bool {
        self.empty_ring != Some(ring)
    }

    fn deleted_tenants(&self) -> Vec<String> {
        Vec::new()
    }

    fn tenants_to_clear(&self, _: Option<NodeId>) -> Vec<String> {
        Vec::new()
    }

    fn tombstones(&self, _: &[Matcher], _: Effect) -> TenantTombstones {
        self.tombstones.clone()
    }

    fn state(&self) -> Option<Arc<ClusterState>> {
        self.state.lock().clone()
    }

    fn corrected_ms(&self, _: &TenantName, _: TimeRange) -> Option<i64> {
        None
    }

    fn has_bucket(&self) -> bool {
        false
    }

    fn accepted_damage(&self) -> BTreeMap<NodeId, i64> {
        BTreeMap::new()
    }

    fn has_imports(&self, _: TimeRange) -> bool {
        false
    }

    fn why_time_is_uncertain(&self) -> Option<String> {
        None
    }

    fn is_drained(&self) -> bool {
        false
    }

    fn has_caught_up(&self) -> bool {
        true
    }

    fn why_stray(&self) -> Option<String> {
        None
    }
}

/// One reader's access to all sources.
#[derive(Clone)]
pub struct Fanout {
    pub sources: Sources,
    /// The tenants that the reader may see.
    pub scope: TenantScope,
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
}

/// A reader of all tenants that takes incomplete answers.
pub fn fanout(sources: Sources, bytes_max: u64) -> Fanout {
    Fanout {
        sources,
        scope: TenantScope::All,
        tenant_label: "tenant_id".to_owned(),
        replica_labels: Vec::new(),
        resolution_max_ms: 0,
        partial_response: true,
        deadline: Instant::now() + std::time::Duration::from_secs(30),
        slot: Arc::new(QuerySlot::within(Budget::new(bytes_max))),
    }
}

/// Nodes 1 to `nodes` in one ring that acknowledges with `ack_copies`. This node is node 1. Nodes
/// without a replica are down.
pub fn sources(nodes: u64, ack_copies: usize, replicas: Vec<(u64, FakeReplica)>) -> Sources {
    let mut replicas: BTreeMap<NodeId, FakeReplica> =
        replicas.into_iter().map(|(node, replica)| (NodeId(node), replica)).collect();
    let local = replicas.remove(&NodeId(1)).unwrap_or_default();
    let all: BTreeSet<NodeId> = (1..=nodes).map(NodeId).collect();
    let ring = RingReplicas::of("default", ack_copies, all.clone());
    let view = ReadView {
        own: NodeId(1),
        is_lease_valid: true,
        rings: vec![ring],
        live: all.clone(),
        names: all.into_iter().map(|id| (id, format!("node-{}", id.0))).collect(),
    };
    Sources {
        local: Arc::new(local),
        remote: Arc::new(FakeRemotes(replicas)),
        bucket: None,
        bucket_until_ms: Arc::new(AtomicI64::new(i64::MIN)),
        views: Arc::new(FakeViews::of(view)),
    }
}
