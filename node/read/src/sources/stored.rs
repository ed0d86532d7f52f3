//! [`BucketReader`] over the real bucket.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use journal::Blocking;
use proto::TenantName;
use storage::bucket::{BucketIndex, ListedBlock};
use storage::changes::Changed;
use storage::{PackedSeries, Selection};
use ulid::Ulid;

use crate::context::{BucketReader, BucketShare, Completeness, ReadError, TimeRange};

/// Explains a block that is missing while the cluster moves to another bucket. Queries still warn,
/// because the nodes may have deleted the block from their disks.
pub const NOT_MOVED_YET: &str = "it is not in this node's bucket, and a node that still has \
    it will upload it; if you are moving to another bucket, restart the remaining nodes and repeat \
    the copy";

/// Says why the bucket's listing is stale, if it is. A stale listing may lack blocks that have left
/// the nodes' disks.
pub type StaleList = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// What else a node knows about its bucket listing.
pub trait ListStanding: Send + Sync {
    /// See [`BucketReader::why_no_queries`].
    fn why_no_queries(&self) -> Option<String>;
    /// See [`BucketReader::unrestored_cluster`].
    fn unrestored_cluster(&self, since_ms: i64) -> Option<String>;
    /// See [`BucketReader::has_lost_list`].
    fn has_lost_list(&self) -> bool;
    /// Whether the nodes may be moving to this node's bucket.
    fn may_be_moving(&self) -> bool;
    /// Why the list may lack imported or adopted blocks of these times.
    fn why_imports_lack(&self, start_ms: i64, end_ms: i64) -> Option<String>;
}

/// The bucket's blocks as of the last listing.
pub struct StoredBlocks {
    index: Arc<BucketIndex>,
    stale: StaleList,
    standing: Option<Arc<dyn ListStanding>>,
    pool: Option<Blocking>,
}

impl StoredBlocks {
    /// Reads through an index that the listing actor refreshes.
    pub fn new(index: Arc<BucketIndex>, stale: StaleList, pool: Option<Blocking>) -> StoredBlocks {
        StoredBlocks { index, stale, standing: None, pool }
    }

    pub fn knowing(self, standing: Arc<dyn ListStanding>) -> StoredBlocks {
        StoredBlocks { standing: Some(standing), ..self }
    }

    /// A stale listing matters only for times that the nodes have deleted, or never had.
    fn listed(&self, selection: &Selection, share: BucketShare) -> Completeness {
        let is_needed = selection.start_ms < share.until_ms;
        let stale = is_needed.then(|| (self.stale)()).flatten();
        let stale = stale.or_else(|| {
            self.standing.as_ref()?.why_imports_lack(selection.start_ms, selection.end_ms)
        });
        stale.map_or_else(Completeness::complete, Completeness::partial)
    }

    fn may_arrive(&self, block: Ulid) -> bool {
        self.standing.as_ref().is_some_and(|standing| standing.may_be_moving())
            && self.index.vanished().contains(&block)
    }

    /// Call this after the read, which detects damage. `repairs` is the count from before the read.
    fn undamaged(
        &self,
        selection: &Selection,
        wanted: impl Fn(&ListedBlock) -> bool,
        repairs: u64,
    ) -> Completeness {
        match self.index.damaged_for(selection, wanted).first() {
            Some((ulid, _)) if self.may_arrive(*ulid) => {
                Completeness::partial(format!("block {ulid} was not read: {NOT_MOVED_YET}"))
            }
            Some((ulid, why)) => Completeness::partial(format!("block {ulid} is damaged: {why}")),
            None if self.index.repairs() != repairs => {
                Completeness::partial("a damaged block was repaired or deleted during the query")
            }
            None => Completeness::complete(),
        }
    }
}

#[async_trait]
impl BucketReader for StoredBlocks {
    fn version(&self) -> u64 {
        self.index.version()
    }

    fn list_version(&self) -> (i64, u64) {
        let (listed_ms, digests) = self.index.digests();
        (listed_ms, digests.all)
    }

    fn has_lost_list(&self) -> bool {
        self.standing.as_ref().is_some_and(|standing| standing.has_lost_list())
    }

    fn why_no_queries(&self) -> Option<String> {
        self.standing.as_ref()?.why_no_queries()
    }

    fn unrestored_cluster(&self, since_ms: i64) -> Option<String> {
        self.standing.as_ref()?.unrestored_cluster(since_ms)
    }

    fn cut_off_tenant(&self, selection: &Selection) -> Option<TenantName> {
        self.index.cut_off_tenant(selection)
    }

    fn pool(&self, selection: &Selection, share: BucketShare) -> Option<Blocking> {
        self.pool.clone().filter(|_| self.index.has_blocks(selection, |block| share.has(block)))
    }

    fn times_of(&self, selection: &Selection, share: BucketShare) -> Option<TimeRange> {
        let (start_ms, end_ms) = self.index.times_of(selection, |block| share.has(block))?;
        Some(TimeRange { start_ms, end_ms })
    }

    fn mixed_sources(&self, selection: &Selection) -> BTreeSet<Ulid> {
        self.index.mixed_sources(selection)
    }

    fn changes(&self, selection: &Selection, since: Option<u64>) -> Option<Changed> {
        Some(self.index.changes().since(since, selection))
    }

    fn completeness(&self, selection: &Selection, share: BucketShare) -> Completeness {
        let whole = self.undamaged(selection, |block| share.has(block), self.index.repairs());
        self.listed(selection, share).and(whole)
    }

    async fn select(
        &self,
        selection: &Selection,
        share: BucketShare,
        except: &BTreeSet<Ulid>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        let listed = self.listed(selection, share);
        let repairs = self.index.repairs();
        let wanted = |block: &ListedBlock| share.has(block) && !except.contains(&block.ulid);
        let series = self.index.select(selection, wanted).await?;
        Ok((series, listed.and(self.undamaged(selection, wanted, repairs))))
    }

    async fn select_only(
        &self,
        selection: &Selection,
        share: BucketShare,
        blocks: &BTreeSet<Ulid>,
    ) -> Result<(Vec<PackedSeries>, Completeness), ReadError> {
        let repairs = self.index.repairs();
        let wanted = |block: &ListedBlock| share.has(block) && blocks.contains(&block.ulid);
        let series = self.index.select(selection, wanted).await?;
        Ok((series, self.undamaged(selection, wanted, repairs)))
    }

    async fn labels(
        &self,
        name: &str,
        selection: &Selection,
        share: BucketShare,
    ) -> Result<(BTreeSet<String>, Completeness), ReadError> {
        let listed = self.listed(selection, share);
        let repairs = self.index.repairs();
        let wanted = |block: &ListedBlock| share.has(block);
        let found = match name {
            "" => self.index.label_names(selection, wanted).await?,
            name => self.index.label_values(name, selection, wanted).await?,
        };
        Ok((found, listed.and(self.undamaged(selection, wanted, repairs))))
    }
}
