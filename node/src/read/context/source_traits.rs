//! The traits of the sources: this node, its peers, the bucket, and the view of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster::state::Effect;
use cluster::{Domains, Loss};
use journal::Blocking;
use proto::rpc::{HeadPage, HeadPosition};
use proto::{Matcher, MetadataEntry, NodeId, TenantName};
use query::Workers;
use serde::{Deserialize, Serialize};
use storage::bucket::ListedBlock;
use storage::erase::TenantTombstones;
use storage::head::TenantStats;
use storage::shards::ShardFilter;
use storage::{PackedSeries, Selection, StorageError};
use ulid::Ulid;

use super::{Budget, QuerySlot, ReadError};

pub(crate) const NO_HEAD_PAGES: &str = "its build cannot list the series in memory";

/// All sources of a node.
#[derive(Clone)]
pub struct Sources {
    /// This node.
    pub local: Arc<dyn LocalReplica>,
    /// Its peers.
    pub remote: Arc<dyn RemoteReplicas>,
    /// The bucket, if this node reads it.
    pub bucket: Option<Arc<dyn BucketReader>>,
    /// The last read needed the bucket for samples before this time. The next read uses it as a
    /// guess, so that it can query the bucket without waiting for the nodes.
    pub bucket_until_ms: Arc<AtomicI64>,
    /// The cluster's rings and members.
    pub views: Arc<dyn Views>,
}

/// Only `fetch/replicas.rs` and its modules read the sources' data. Other code uses these methods.
impl Sources {
    pub(crate) fn workers(&self) -> Workers {
        self.local.workers()
    }

    /// See [`BucketReader::list_version`]; `None` if this node reads no bucket.
    pub(crate) fn list_version(&self) -> Option<(i64, u64)> {
        self.bucket.as_ref().map(|bucket| bucket.list_version())
    }

    pub(crate) fn has_lost_list(&self) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| bucket.has_lost_list())
    }

    /// See [`BucketReader::times_of`].
    pub(crate) fn times_in_bucket(&self, of: &Selection, share: BucketShare) -> Option<TimeRange> {
        self.bucket.as_ref()?.times_of(of, share)
    }

    pub(crate) fn with_bucket_if(&self, is_read: bool) -> Sources {
        Sources { bucket: self.bucket.clone().filter(|_| is_read), ..self.clone() }
    }
}

/// A range of times, milliseconds since the Unix epoch, both ends inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    /// First time.
    pub start_ms: i64,
    /// Last time.
    pub end_ms: i64,
}

impl TimeRange {
    /// All times.
    pub const ALWAYS: TimeRange = TimeRange { start_ms: i64::MIN, end_ms: i64::MAX };
    /// For metadata, which has no time and is in no block.
    pub const TIMELESS: TimeRange = TimeRange { start_ms: i64::MAX, end_ms: i64::MAX };

    /// The times whose samples a selection needs. Exemplars, like metadata, need none.
    pub(crate) fn of_samples(selection: &Selection) -> TimeRange {
        let Selection { start_ms, end_ms, exemplars, .. } = *selection;
        if exemplars { TimeRange::TIMELESS } else { TimeRange { start_ms, end_ms } }
    }
}

/// Whether a replica's response counts towards a complete result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completeness {
    /// Whether the response has everything that this replica acknowledged.
    pub complete: bool,
    /// Why it may lack something; "" if it is complete.
    pub reason: String,
    /// Samples before this time may be only in the bucket; see [`LocalBlocks::kept_since_ms`].
    ///
    /// [`LocalBlocks::kept_since_ms`]: storage::block::LocalBlocks::kept_since_ms
    pub kept_since_ms: i64,
}

impl Completeness {
    /// The replica has everything.
    pub fn complete() -> Completeness {
        Completeness { complete: true, reason: String::new(), kept_since_ms: i64::MIN }
    }

    /// Combines two responses: the result is complete only if both are.
    pub fn and(self, other: Completeness) -> Completeness {
        let kept_since_ms = self.kept_since_ms.max(other.kept_since_ms);
        let worse = if self.complete { other } else { self };
        Completeness { kept_since_ms, ..worse }
    }

    /// The replica may lack something, for this reason.
    pub fn partial(reason: impl Into<String>) -> Completeness {
        Completeness { complete: false, reason: reason.into(), ..Completeness::complete() }
    }
}

/// A subset of the bucket's blocks: the blocks that begin in `from_ms..until_ms`. Blocks that may
/// have samples which are on no node's disk belong to the share that begins at `i64::MIN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketShare {
    /// First time, milliseconds since the Unix epoch.
    pub from_ms: i64,
    /// End, exclusive.
    pub until_ms: i64,
}

impl BucketShare {
    /// Whether a block belongs to this share.
    pub fn has(&self, block: &ListedBlock) -> bool {
        if block.has_only_samples_of_nodes() {
            (self.from_ms..self.until_ms).contains(&block.min_time)
        } else {
            self.from_ms == i64::MIN
        }
    }
}

/// Metadata of one metric family of one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FamilyMetadata {
    /// The tenant.
    pub tenant: TenantName,
    /// The family's name, type, help and unit.
    pub entry: MetadataEntry,
}

impl FamilyMetadata {
    /// Its size in memory.
    pub fn bytes(&self) -> u64 {
        let MetadataEntry { family, help, unit, .. } = &self.entry;
        (size_of::<FamilyMetadata>() + family.len() + help.len() + unit.len()) as u64
    }
}

/// Selects metadata.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetadataSelection {
    /// Matchers on the tenant's name; all must match.
    pub tenants: Vec<Matcher>,
    /// Only this metric family.
    pub family: Option<String>,
    /// Pagination cursor: only entries after this tenant and family.
    pub after: Option<(String, String)>,
    /// A page may end once it reaches this size.
    pub page_bytes: u64,
    /// Each entry is charged to this budget before it is copied.
    pub budget: Option<Arc<Budget>>,
}

impl MetadataSelection {
    /// All families of the tenants that match, on one page.
    pub fn of(tenants: Vec<Matcher>) -> MetadataSelection {
        MetadataSelection { tenants, family: None, after: None, page_bytes: u64::MAX, budget: None }
    }

    pub(crate) fn takes_tenant(&self, tenant: &TenantName) -> bool {
        self.tenants.iter().all(|matcher| matcher.matches(tenant.as_str()))
    }
}

/// Metadata in order of tenants and families.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct MetadataPage {
    /// The entries. They may include some that the selection does not match.
    pub families: Vec<FamilyMetadata>,
    /// Whether more entries come after the last one.
    pub has_more: bool,
}

/// Series that a local replica found.
#[derive(Clone, Debug, Default)]
pub struct LocalSeries {
    /// Series in any order; one may occur more than once.
    pub series: Vec<PackedSeries>,
    /// Blocks that were read.
    pub blocks: BTreeSet<Ulid>,
}

/// Head and local blocks of this node. The calls may block on the disk, so make them on
/// [`LocalReplica::blocking`].
pub trait LocalReplica: Send + Sync {
    /// Selected series, within the selection's budget.
    fn select(&self, selection: &Selection) -> Result<LocalSeries, StorageError>;
    /// Like `select`, but only the series in the filter's shards.
    fn select_shards(
        &self,
        selection: &Selection,
        filter: &ShardFilter,
    ) -> Result<LocalSeries, StorageError> {
        let mut found = self.select(selection)?;
        found.series.iter_mut().for_each(|packed| packed.retain_shards(filter));
        Ok(found)
    }
    /// Local blocks that the selection covers.
    fn blocks(&self, selection: &Selection) -> BTreeSet<Ulid>;
    /// Label names of the selected series, sorted.
    fn label_names(&self, selection: &Selection) -> Result<BTreeSet<String>, StorageError>;
    /// Values of one label of the selected series, sorted.
    fn label_values(
        &self,
        name: &str,
        selection: &Selection,
    ) -> Result<BTreeSet<String>, StorageError>;
    /// Metadata of the tenants that match.
    fn metadata(&self, tenants: &[Matcher]) -> Result<Vec<FamilyMetadata>, StorageError>;
    /// A page of the selected metadata, within the selection's budget.
    fn metadata_page(&self, selection: &MetadataSelection) -> Result<MetadataPage, StorageError> {
        let families = self.metadata(&selection.tenants)?;
        if let Some(budget) = &selection.budget {
            budget.take(families.iter().map(FamilyMetadata::bytes).sum())?;
        }
        Ok(MetadataPage { families, has_more: false })
    }
    /// A page of the series in the head, of the tenants that match.
    fn head_page(
        &self,
        _tenants: &[Matcher],
        _from: &HeadPosition,
    ) -> Result<HeadPage, StorageError> {
        Err(StorageError::Invalid(NO_HEAD_PAGES.to_owned()))
    }
    /// This node's external labels. Its results show them on all series, even those of peers.
    fn external_labels(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }
    /// Series and samples of each tenant.
    fn tenant_stats(&self) -> Result<Vec<TenantStats>, StorageError>;
    /// Whether a read of these times is complete. Call it before the read, as a replay may end
    /// during it, and again afterwards, as the read may find damage.
    fn completeness(&self, times: TimeRange) -> Completeness;
    /// The pool for the calls above.
    fn blocking(&self) -> Blocking;
    /// Threads for one such call, and for merging the responses.
    fn workers(&self) -> Workers;
}

/// The other replicas. There is no deadline here: a caller that no longer waits drops the future.
#[async_trait]
pub trait RemoteReplicas: Send + Sync {
    /// Selected series of a node, within the selection's budget.
    async fn select(
        &self,
        node: NodeId,
        selection: &Selection,
        slot: &Arc<QuerySlot>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError>;
    /// Values of a label, or the label names if `name` is "".
    async fn labels(
        &self,
        node: NodeId,
        name: &str,
        selection: &Selection,
        slot: &QuerySlot,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError>;
    /// Metadata of the tenants that match.
    async fn metadata(
        &self,
        node: NodeId,
        tenants: &[Matcher],
    ) -> Result<(Vec<FamilyMetadata>, Completeness), ReadError>;
    /// A page of the selected metadata of a node.
    async fn metadata_page(
        &self,
        node: NodeId,
        selection: &MetadataSelection,
    ) -> Result<(MetadataPage, Completeness), ReadError> {
        let (families, completeness) = self.metadata(node, &selection.tenants).await?;
        Ok((MetadataPage { families, has_more: false }, completeness))
    }
    /// The latest sample time that a node (this one included) may have held before its last
    /// restart. The value is up to date once the node has responded.
    fn restarted_ms(&self, _node: NodeId) -> i64 {
        i64::MIN
    }
    /// An encoded [`HeadPage`] of a node.
    async fn head_page(
        &self,
        _node: NodeId,
        _tenants: &[Matcher],
        _from: HeadPosition,
        _slot: &QuerySlot,
    ) -> Result<(Bytes, Completeness), ReadError> {
        Err(ReadError::Unavailable(NO_HEAD_PAGES.to_owned()))
    }
}

/// The bucket's blocks.
#[async_trait]
pub trait BucketReader: Send + Sync {
    /// Increases whenever blocks are added or removed. Two reads can be combined only if they saw
    /// the same version: a compaction may have moved samples from one read's blocks to the other's.
    fn version(&self) -> u64;
    /// The cluster time of the bucket listing, and a digest of its set of blocks.
    fn list_version(&self) -> (i64, u64) {
        (0, 0)
    }
    /// Whether other nodes' lists were missing recently: this may be a copy of their bucket.
    fn has_lost_list(&self) -> bool {
        false
    }
    /// Why the bucket shows that this node must not serve queries.
    fn why_no_queries(&self) -> Option<String> {
        None
    }
    /// A former cluster whose rules or deletions are in the bucket, but not in effect.
    fn unrestored_cluster(&self) -> Option<String> {
        None
    }
    /// A tenant whose shortened retention hides selected blocks that are not deleted yet.
    fn cut_off_tenant(&self, _selection: &Selection) -> Option<TenantName> {
        None
    }
    /// The pool on which to poll a read of this share, if the read may use much CPU.
    fn pool(&self, _selection: &Selection, _share: BucketShare) -> Option<Blocking> {
        None
    }
    /// The time range of the share's blocks that the selection needs; `None` if it needs none.
    fn times_of(&self, _selection: &Selection, _share: BucketShare) -> Option<TimeRange> {
        None
    }
    /// The value for [`Selection::except_blocks`].
    fn mixed_sources(&self, _selection: &Selection) -> BTreeSet<Ulid> {
        BTreeSet::new()
    }
    /// Selected series of a share's blocks, without the blocks in `except`.
    async fn select(
        &self,
        selection: &Selection,
        share: BucketShare,
        except: &BTreeSet<Ulid>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError>;
    /// Selected series of a share's blocks, only those in `blocks`.
    async fn select_only(
        &self,
        selection: &Selection,
        share: BucketShare,
        blocks: &BTreeSet<Ulid>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError>;
    /// Values of a label in a share's blocks, or the label names if `name` is "".
    async fn labels(
        &self,
        name: &str,
        selection: &Selection,
        share: BucketShare,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError>;
}

/// One hashring and its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingReplicas {
    /// Its name.
    pub name: String,
    /// The minimum number of copies of an acknowledged write (W).
    pub ack_copies: usize,
    /// All nodes that may hold its samples.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes whose disks count as lost. Reads do not query them.
    pub lost: BTreeSet<NodeId>,
    /// For each removed replica, the latest sample time that it may have held; newest first.
    pub removed_ms: Vec<i64>,
    /// Acknowledged samples that may be gone.
    pub loss: Option<Loss>,
}

impl RingReplicas {
    /// A ring that never lost or removed a node.
    #[cfg(test)]
    pub fn of(name: &str, ack_copies: usize, nodes: BTreeSet<NodeId>) -> RingReplicas {
        RingReplicas {
            name: name.to_owned(),
            ack_copies,
            nodes,
            lost: BTreeSet::new(),
            removed_ms: Vec::new(),
            loss: None,
        }
    }
}

/// The cluster as a read needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadView {
    /// This node.
    pub own: NodeId,
    /// Whether this node has a lease. Without one it may not know all replicas, so no result is
    /// complete.
    pub is_lease_valid: bool,
    /// All rings.
    pub rings: Vec<RingReplicas>,
    /// The nodes that the leader believes to be alive.
    pub live: BTreeSet<NodeId>,
    /// Names of the members, for warnings.
    pub names: BTreeMap<NodeId, String>,
}

impl ReadView {
    /// The other nodes that a read may query: all replicas whose disks are not lost.
    pub fn remote_replicas(&self) -> BTreeSet<NodeId> {
        let all = self.rings.iter().flat_map(|ring| ring.nodes.difference(&ring.lost).copied());
        all.filter(|node| *node != self.own).collect()
    }

    /// The node's name, or its id if it has none.
    pub fn name_of(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }
}

/// The cluster as a read of some tenants needs it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TenantView {
    /// A hashring appears once for each set of nodes that these tenants live on.
    pub view: ReadView,
    /// The failure domains (nodes or zones) at the time of the view.
    pub domains: Domains,
    /// Whether a hashring appears with only some of its nodes.
    pub is_narrowed: bool,
    /// For tenants that are placed on some nodes, the shard owners. Their other nodes hold little.
    pub owners: BTreeSet<NodeId>,
}

/// Gives reads access to the current cluster state.
pub trait Views: Send + Sync {
    /// The current view.
    fn view(&self) -> ReadView;
    /// The current view for a read of these times.
    fn view_of(&self, _times: TimeRange) -> ReadView {
        self.view()
    }
    /// The current view for a read of these times, and of the tenants that the matchers select.
    fn view_for(&self, times: TimeRange, _tenants: &[Matcher]) -> TenantView {
        let (domains, owners) = Default::default();
        TenantView { view: self.view_of(times), domains, is_narrowed: false, owners }
    }
    /// Whether a ring may have samples of these times of a tenant that the matchers select.
    fn may_have(&self, _ring: &str, _tenants: &[Matcher], _times: TimeRange) -> bool {
        true
    }
    /// The tenants that are being deleted. No source may show them.
    fn deleted_tenants(&self) -> Vec<String> {
        Vec::new()
    }
    /// The deleted tenants whose old samples a node still has to clear; `None` is this node.
    fn tenants_to_clear(&self, _node: Option<NodeId>) -> Vec<String> {
        Vec::new()
    }
    /// The tombstones of the tenants that the matchers select. The default is for a view without
    /// deletions: a view that wraps another one must forward this, or deleted series show again.
    fn tombstones(&self, _tenants: &[Matcher], _effect: Effect) -> TenantTombstones {
        TenantTombstones::new()
    }
    /// The state with the cutoffs of retention rules. A view that wraps another must forward it.
    fn state(&self) -> Option<Arc<cluster::ClusterState>> {
        None
    }
    /// When the tenant's last correction that overlaps these times took effect.
    fn corrected_ms(&self, _tenant: &TenantName, _times: TimeRange) -> Option<i64> {
        None
    }
    /// Whether all nodes support exemplar queries. Until they do, no exemplars are stored.
    fn stores_exemplars(&self) -> bool {
        true
    }
    /// Whether the cluster has a bucket, whatever this node's flags say.
    fn has_bucket(&self) -> bool {
        false
    }
    /// The nodes whose data loss an operator has accepted and no shared bucket makes up for, each
    /// with the time before which its samples have expired.
    fn accepted_damage(&self) -> BTreeMap<NodeId, i64> {
        BTreeMap::new()
    }
    /// Whether the cluster has listed imported or adopted blocks of these times.
    fn has_imports(&self, _times: TimeRange) -> bool {
        false
    }
    /// Whether an HA pair of the selected tenants has been changing its elected server `within`
    /// this time, which can affect a read that ends at `end_ms`.
    fn is_switching(&self, _tenants: &[Matcher], _end_ms: i64, _within: Duration) -> bool {
        false
    }
    /// Why the default evaluation time of a query ("now") may be wrong.
    fn why_time_is_uncertain(&self) -> Option<String> {
        None
    }
    /// Whether this node is leaving the cluster, or has left it.
    fn is_drained(&self) -> bool {
        false
    }
    /// Whether this process has ever had a lease. Until then its state may miss deletions.
    fn has_caught_up(&self) -> bool {
        true
    }
}
