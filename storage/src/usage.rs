//! Divides the bytes of a block among the values of a label, from its index alone. See ADR 0066.

use std::sync::Arc;

use futures::FutureExt;
use proto::Matcher;
use proto::tombstones::Tombstones;
use ulid::Ulid;

use crate::block::LocalBlocks;
use crate::block::cache::Cache;
use crate::bucket::BucketIndex;
use crate::{Budget, StorageError};

const CACHE_BYTES_MAX: usize = 32 << 20;
/// Memory of a group or a cached block, beside its text.
pub(crate) const GROUP_BYTES: usize = 160;

/// Which series of a tenant count, and what groups them.
#[derive(Clone, Debug, Default)]
pub struct Grouping {
    /// Series without this label are in the group of the empty value.
    pub label: String,
    /// A series counts if it matches all matchers of any list.
    pub selectors: Vec<Vec<Matcher>>,
    /// A series whose samples in the block are all deleted is in no group.
    pub tombstones: Arc<Tombstones>,
}

/// The series of a block with one value of the label.
#[derive(Debug, PartialEq, Eq)]
pub struct Group {
    pub value: String,
    pub series: u64,
    /// Their chunks, and their share of the index.
    pub bytes: u64,
    /// The times of their first and last sample.
    pub times_ms: (i64, i64),
}

/// What the selected series take in one block.
#[derive(Debug, Default)]
pub struct BlockUsage {
    /// Sorted by value.
    pub groups: Vec<Group>,
    /// The bytes of series that are deleted, but not erased yet.
    pub deleted_bytes: u64,
}

/// Measures blocks, and keeps the results. Blocks never change, so no result becomes stale.
pub struct UsageCache(Cache<(Ulid, String), BlockUsage>);

impl Grouping {
    /// The group of a series with these label names and values; `None` if it does not count.
    pub fn value_of<'l>(&self, labels: &[[&'l [u8]; 2]]) -> Option<&'l [u8]> {
        let is_selected = self.selectors.iter().any(|matchers| {
            matchers.iter().all(|matcher| matcher.matches_bytes(value_in(labels, matcher.name())))
        });
        is_selected.then(|| value_in(labels, &self.label))
    }

    fn key(&self) -> String {
        // A matcher prints its name without quotes, so two selectors could look the same.
        let names = Vec::from_iter(self.selectors.iter().flatten().map(Matcher::name));
        format!("{:?} {names:?} {:?} {:?}", self.label, self.selectors, self.tombstones.all())
    }
}

fn value_in<'l>(labels: &[[&'l [u8]; 2]], wanted: &str) -> &'l [u8] {
    labels.iter().find(|[name, _]| *name == wanted.as_bytes()).map_or(&[], |[_, value]| value)
}

impl Default for UsageCache {
    fn default() -> UsageCache {
        UsageCache(Cache::new(CACHE_BYTES_MAX, usize::MAX))
    }
}

impl UsageCache {
    /// Measures a listed block of the bucket.
    pub async fn in_bucket(
        &self,
        index: &BucketIndex,
        ulid: Ulid,
        grouping: &Grouping,
        budget: &Arc<Budget>,
    ) -> Result<Arc<BlockUsage>, StorageError> {
        // The adoption rule decides which external labels the series get.
        let key = format!("{} {:?}", grouping.key(), index.options().foreign);
        let measure = async { index.open_listed(ulid).await?.usage(grouping, budget).await };
        self.cached(ulid, key, measure).await
    }

    /// Measures a local block. It blocks on the disk.
    pub fn on_disk(
        &self,
        blocks: &LocalBlocks,
        ulid: Ulid,
        grouping: &Grouping,
        budget: &Arc<Budget>,
    ) -> Result<Arc<BlockUsage>, StorageError> {
        let measure = async { blocks.block(ulid)?.reader.usage(grouping, budget).await };
        let measured = self.cached(ulid, grouping.key(), measure).now_or_never();
        measured.expect("reads of local files never wait for a task")
    }

    async fn cached(
        &self,
        ulid: Ulid,
        key: String,
        measure: impl Future<Output = Result<BlockUsage, StorageError>>,
    ) -> Result<Arc<BlockUsage>, StorageError> {
        let key = (ulid, key);
        if let Some(known) = self.0.get(&key) {
            return Ok(known);
        }
        let usage = Arc::new(measure.await?);
        let groups = usage.groups.iter().map(|group| size_of::<Group>() + group.value.len());
        let bytes = groups.sum::<usize>() + 2 * (GROUP_BYTES + key.1.len());
        self.0.put(key, usage.clone(), bytes);
        Ok(usage)
    }
}
