//! The handle that can change what an index has listed.

use std::ops::Deref;
use std::sync::Arc;

use super::{BucketIndex, DeletedTenants, Listing, Refreshed};
use crate::block::ForeignBlocks;

/// Only the code that has made an index can make this. Everyone else has an `Arc<BucketIndex>`,
/// which reads.
pub struct IndexOwner(Arc<BucketIndex>);

impl IndexOwner {
    pub fn new(index: BucketIndex) -> IndexOwner {
        IndexOwner(Arc::new(index))
    }

    pub fn shared(&self) -> &Arc<BucketIndex> {
        &self.0
    }

    pub fn set_foreign(&self, foreign: Option<ForeignBlocks>) -> Option<Refreshed> {
        self.0.set_foreign(foreign)
    }

    pub fn set_deleted(&self, deleted: DeletedTenants) -> Option<Refreshed> {
        self.0.set_deleted(deleted)
    }

    pub async fn recheck_withheld(&self) {
        self.0.recheck_withheld().await
    }

    pub fn adopt(&self, listing: Listing, listed_ms: i64) -> Refreshed {
        self.0.adopt(listing, listed_ms)
    }

    pub fn confirm(&self, listed_ms: i64) {
        self.0.confirm(listed_ms)
    }
}

impl Deref for IndexOwner {
    type Target = BucketIndex;

    fn deref(&self) -> &BucketIndex {
        &self.0
    }
}
