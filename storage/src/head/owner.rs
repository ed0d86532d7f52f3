//! The handle that can take samples and series out of a head.

use std::ops::Deref;
use std::sync::Arc;

use journal::Position;
use proto::TenantName;
use proto::tombstones::Tombstones;

use super::{Head, PartId, StorageError};

/// Only the code that has opened a head can make this, and it chooses who gets it. Everyone else
/// has an `Arc<Head>`, which reads and appends.
#[derive(Clone)]
pub struct HeadOwner(Arc<Head>);

impl HeadOwner {
    pub fn new(head: Head) -> HeadOwner {
        HeadOwner(Arc::new(head))
    }

    pub fn shared(&self) -> &Arc<Head> {
        &self.0
    }

    pub fn close_part(&self, id: PartId) -> Result<Position, StorageError> {
        self.0.close_part(id)
    }

    pub fn close(&self, window_start_ms: i64) -> Result<(PartId, Position), StorageError> {
        self.0.close(window_start_ms)
    }

    pub fn drop_part(&self, id: PartId) -> Result<(), StorageError> {
        self.0.drop_part(id)
    }

    pub fn forget_idle(&self) -> Result<(), StorageError> {
        self.0.forget_idle()
    }

    pub fn forget_tenant(&self, tenant: &TenantName) -> Result<(), StorageError> {
        self.0.forget_tenant(tenant)
    }

    pub fn forget_deleted(
        &self,
        tenant: &TenantName,
        tombstones: &Tombstones,
    ) -> Result<(), StorageError> {
        self.0.forget_deleted(tenant, tombstones)
    }
}

impl Deref for HeadOwner {
    type Target = Head;

    fn deref(&self) -> &Head {
        &self.0
    }
}
