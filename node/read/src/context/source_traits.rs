//! The traits of the sources: this node, its peers and the bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use async_trait::async_trait;
use bytes::Bytes;
use journal::Blocking;
use proto::rpc::{HeadPage, HeadPosition};
use proto::{Matcher, MetadataEntry, NodeId, TenantName};
use query::Workers;
use serde::{Deserialize, Serialize};
use storage::bucket::ListedBlock;
use storage::changes::Changed;
use storage::head::TenantStats;
use storage::shards::ShardFilter;
use storage::{PackedSeries, Selection, StorageError};
use ulid::Ulid;

use super::{Budget, ChangeToken, NodeChanges, QuerySlot, ReadError, Views};

#[derive(Clone)]
pub struct Sources {
    pub local: Arc<dyn LocalReplica>,
    pub remote: Arc<dyn RemoteReplicas>,
    pub bucket: Option<Arc<dyn BucketReader>>,
    /// The last read needed the bucket for samples before this time. The next read uses it as a
    /// guess, so that it can query the bucket without waiting for the nodes.
    pub bucket_until_ms: Arc<AtomicI64>,
    /// The cluster's rings and members.
    pub views: Arc<dyn Views>,
}

/// Only `fetch/replicas.rs` and its modules read the sources' data. Other code uses these methods.
impl Sources {
    pub fn workers(&self) -> Workers {
        self.local.workers()
    }

    /// See [`BucketReader::list_version`]; `None` if this node reads no bucket.
    pub fn list_version(&self) -> Option<(i64, u64)> {
        self.bucket.as_ref().map(|bucket| bucket.list_version())
    }

    pub fn has_lost_list(&self) -> bool {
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
    pub start_ms: i64,
    pub end_ms: i64,
}

impl TimeRange {
    pub const ALWAYS: TimeRange = TimeRange { start_ms: i64::MIN, end_ms: i64::MAX };
    /// For metadata, which has no time and is in no block.
    pub(crate) const TIMELESS: TimeRange = TimeRange { start_ms: i64::MAX, end_ms: i64::MAX };

    /// The times whose samples a selection needs. Exemplars, like metadata, need none.
    pub(crate) fn of_samples(selection: &Selection) -> TimeRange {
        let Selection { start_ms, end_ms, exemplars, .. } = *selection;
        if exemplars { TimeRange::TIMELESS } else { TimeRange { start_ms, end_ms } }
    }

    /// The part of these times that is in the window, or else the one that is nearest to it.
    pub(crate) fn clamped_to(self, window: TimeRange) -> TimeRange {
        if self.start_ms > self.end_ms {
            return self;
        }
        let clamp = |ms: i64| ms.clamp(self.start_ms, self.end_ms);
        TimeRange { start_ms: clamp(window.start_ms), end_ms: clamp(window.end_ms) }
    }
}

/// Whether a replica's response counts towards a complete result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completeness {
    /// Whether the response has everything that this replica acknowledged.
    pub complete: bool,
    /// Why it may lack something; "" if it is complete.
    pub reason: String,
    /// Whether the reason is damage: the replica has sent all that is left of its data.
    pub is_damaged: bool,
    /// Samples before this time may be only in the bucket; see [`LocalBlocks::kept_since_ms`].
    ///
    /// [`LocalBlocks::kept_since_ms`]: storage::block::LocalBlocks::kept_since_ms
    pub kept_since_ms: i64,
}

impl Completeness {
    /// The replica has everything.
    pub fn complete() -> Completeness {
        Completeness {
            complete: true,
            reason: String::new(),
            is_damaged: false,
            kept_since_ms: i64::MIN,
        }
    }

    /// Combines two responses: the result is complete only if both are.
    pub fn and(self, other: Completeness) -> Completeness {
        let kept_since_ms = self.kept_since_ms.max(other.kept_since_ms);
        let worse = if self.complete { other } else { self };
        Completeness { kept_since_ms, ..worse }
    }

    pub fn damaged(reason: String) -> Completeness {
        Completeness { is_damaged: true, ..Completeness::partial(reason) }
    }

    /// The replica may lack something, for this reason.
    pub fn partial(reason: impl Into<String>) -> Completeness {
        Completeness { complete: false, reason: reason.into(), ..Completeness::complete() }
    }
}

/// A subset of the bucket's blocks: those of the nodes that begin in `from_ms..until_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketShare {
    /// First time, milliseconds since the Unix epoch.
    pub from_ms: i64,
    /// End, exclusive.
    pub until_ms: i64,
    /// Whether it also has all blocks with samples that may be on no node's disk.
    pub has_others: bool,
}

impl BucketShare {
    /// The share of a read from `start_ms` on, if the nodes have all samples since `kept_since_ms`.
    /// A read of later times needs no block of the nodes, not even one that reaches into its range.
    pub fn needed(start_ms: i64, kept_since_ms: i64) -> BucketShare {
        let until_ms = if start_ms < kept_since_ms { kept_since_ms } else { i64::MIN };
        BucketShare { from_ms: i64::MIN, until_ms, has_others: true }
    }

    pub fn has(&self, block: &ListedBlock) -> bool {
        if block.was_on_nodes() {
            (self.from_ms..self.until_ms).contains(&block.min_time)
        } else {
            self.has_others
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FamilyMetadata {
    pub tenant: TenantName,
    /// The family's name, type, help and unit.
    pub entry: MetadataEntry,
}

impl FamilyMetadata {
    pub fn bytes(&self) -> u64 {
        let MetadataEntry { family, help, unit, .. } = &self.entry;
        (size_of::<FamilyMetadata>() + family.len() + help.len() + unit.len()) as u64
    }
}

#[derive(Clone, Debug)]
pub struct MetadataSelection {
    /// Matchers on the tenant's name; all must match.
    pub tenants: Vec<Matcher>,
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

    pub fn takes_tenant(&self, tenant: &TenantName) -> bool {
        self.tenants.iter().all(|matcher| matcher.matches(tenant.as_str()))
    }
}

/// Metadata in order of tenants and families.
#[derive(Debug, Default)]
pub struct MetadataPage {
    /// The entries. They may include some that the selection does not match.
    pub families: Vec<FamilyMetadata>,
    /// Whether more entries come after the last one.
    pub has_more: bool,
}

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
    ) -> Result<LocalSeries, StorageError>;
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
    /// A page of the selected metadata, within the selection's budget.
    fn metadata_page(&self, selection: &MetadataSelection) -> Result<MetadataPage, StorageError>;
    fn head_page(&self, tenants: &[Matcher], from: &HeadPosition)
    -> Result<HeadPage, StorageError>;
    /// This node's external labels. Its results show them on all series, even those of peers.
    fn external_labels(&self) -> BTreeMap<String, String>;
    /// Series and samples of each tenant.
    fn tenant_stats(&self) -> Result<Vec<TenantStats>, StorageError>;
    /// Whether a read of these times is complete. Call it before the read, as a replay may end
    /// during it, and again afterwards, as the read may find damage.
    fn completeness(&self, times: TimeRange) -> Completeness;
    /// The changes of a selection's tenants and times since a token; `None` if it cannot tell.
    /// This call does not block.
    fn changes(&self, selection: &Selection, since: Option<ChangeToken>) -> Option<NodeChanges>;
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
    async fn metadata_page(
        &self,
        node: NodeId,
        selection: &MetadataSelection,
    ) -> Result<(MetadataPage, Completeness), ReadError>;
    /// [`LocalReplica::changes`] of a node, and whether a read of it would be complete.
    async fn changes(
        &self,
        node: NodeId,
        selection: &Selection,
        since: Option<ChangeToken>,
    ) -> Result<(Option<NodeChanges>, Completeness), ReadError>;
    /// The latest sample time that a node (this one included) may have held before its last
    /// restart. The value is up to date once the node has responded.
    fn restarted_ms(&self, node: NodeId) -> i64;
    async fn head_page(
        &self,
        node: NodeId,
        tenants: &[Matcher],
        from: HeadPosition,
        slot: &QuerySlot,
    ) -> Result<(Bytes, Completeness), ReadError>;
}

#[async_trait]
pub trait BucketReader: Send + Sync {
    /// Increases whenever blocks are added or removed. Two reads can be combined only if they saw
    /// the same version: a compaction may have moved samples from one read's blocks to the other's.
    fn version(&self) -> u64;
    /// The cluster time of the bucket listing, and a digest of its set of blocks.
    fn list_version(&self) -> (i64, u64);
    /// Whether other nodes' lists were missing recently: this may be a copy of their bucket.
    fn has_lost_list(&self) -> bool;
    /// Why the bucket shows that this node must not serve queries.
    fn why_no_queries(&self) -> Option<String>;
    /// A former cluster that ran until this time or later, and whose rules or deletions are in the
    /// bucket, but not in effect.
    fn unrestored_cluster(&self, since_ms: i64) -> Option<String>;
    /// A tenant whose shortened retention hides selected blocks that are not deleted yet.
    fn cut_off_tenant(&self, selection: &Selection) -> Option<TenantName>;
    /// The pool on which to poll a read of this share, if the read may use much CPU.
    fn pool(&self, selection: &Selection, share: BucketShare) -> Option<Blocking>;
    /// The time range of the share's blocks that the selection needs; `None` if it needs none.
    fn times_of(&self, selection: &Selection, share: BucketShare) -> Option<TimeRange>;
    /// The value for [`Selection::except_blocks`].
    fn mixed_sources(&self, selection: &Selection) -> BTreeSet<Ulid>;
    /// The changes of a selection's tenants and times since a token; `None` if it cannot tell.
    fn changes(&self, selection: &Selection, since: Option<u64>) -> Option<Changed>;
    /// Whether a read of a share's blocks would be complete, as far as that is known without it.
    fn completeness(&self, selection: &Selection, share: BucketShare) -> Completeness;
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
