//! Deletes the blocks of a data directory, and sets damaged ones aside.

use proto::TenantName;
use ulid::Ulid;

use super::metas::tenant_of;
use super::{DELETION_SUFFIX, LocalBlocks};
use crate::StorageError;
use crate::block::damage::{Damage, is_damage};
use crate::block::inventory::unless_gone;
use crate::block::{BlockMeta, META_FILE, read_meta};

/// Suffix of a damaged block whose samples are in the bucket.
const DAMAGED_SUFFIX: &str = ".damaged";

impl LocalBlocks {
    /// Deletes a block durably, if it exists. Reads that have it open can finish.
    pub fn delete(&self, ulid: Ulid) -> Result<(), StorageError> {
        let _removing = self.removing.lock();
        self.remove_from_inventory(ulid)?;
        let known = self.state.lock().metas.remove(ulid, &self.options);
        let Some(meta) = known else { return Ok(()) };
        self.open.remove(ulid);
        let doomed = self.dir.join(format!("{ulid}{DELETION_SUFFIX}"));
        let failed = StorageError::failed("delete the block", ulid);
        if let Err(error) = unless_gone(self.files.rename(&self.path(ulid), &doomed)) {
            self.state.lock().metas.insert(meta, &self.options);
            return Err(failed(error));
        }
        let mut state = self.state.lock();
        state.damaged.remove(ulid);
        state.uploaded.remove(&ulid);
        drop(state);
        self.files.sync_dir(&self.dir).map_err(&failed)?;
        unless_gone(self.files.remove_dir_all(&doomed)).map_err(&failed)?;
        self.files.sync_dir(&self.dir).map_err(&failed)
    }

    /// Moves a damaged block aside, under a name that is not read any more. Somebody may want to
    /// save what is left of it, until [`LocalBlocks::delete_set_aside`].
    pub fn set_aside(&self, ulid: Ulid) -> Result<(), StorageError> {
        let failed = StorageError::failed("set aside the block", ulid);
        let aside = self.dir.join(format!("{ulid}{DAMAGED_SUFFIX}"));
        let _removing = self.removing.lock();
        self.remove_from_inventory(ulid)?;
        // Somebody may have removed the block, or set it aside by hand.
        if self.files.exists(&self.path(ulid)).map_err(&failed)? {
            if self.files.exists(&aside).map_err(&failed)? {
                self.files.remove_dir_all(&aside).map_err(&failed)?;
            }
            self.files.rename(&self.path(ulid), &aside).map_err(&failed)?;
        }
        self.files.sync_dir(&self.dir).map_err(&failed)?;
        self.open.remove(ulid);
        let mut state = self.state.lock();
        state.metas.remove(ulid, &self.options);
        state.missing.remove(&ulid);
        state.damaged.remove(ulid);
        state.uploaded.remove(&ulid);
        tracing::warn!(path = %aside.display(), "a damaged block is not needed any more");
        Ok(())
    }

    /// Deletes the blocks that were set aside and are older than this.
    pub fn delete_set_aside(&self, before_ms: i64) -> Result<(), StorageError> {
        let failed = StorageError::failed("delete damaged blocks in", self.dir.display());
        for entry in self.files.list(&self.dir).map_err(&failed)? {
            let stem = entry.name.strip_suffix(DAMAGED_SUFFIX);
            let ulid = stem.and_then(|stem| Ulid::from_string(stem).ok());
            let made_ms = ulid.map(|ulid| i64::try_from(ulid.timestamp_ms()).unwrap_or(i64::MAX));
            if made_ms.is_some_and(|made_ms| made_ms < before_ms) {
                self.files.remove_dir_all(&self.dir.join(&entry.name)).map_err(&failed)?;
            }
        }
        Ok(())
    }

    /// Deletes the blocks of a tenant, also those that were set aside and still name it.
    pub fn delete_tenant(&self, tenant: &TenantName) -> Result<(), StorageError> {
        self.add_unlisted(|owner| owner == tenant)?;
        self.add_damaged_of(tenant)?;
        self.of_tenant(tenant).into_iter().try_for_each(|ulid| self.delete(ulid))?;
        self.delete_set_aside_of(|owner| owner == Some(tenant))
    }

    /// Adds the blocks of the `wanted` tenants that a disk error kept out of the list after they
    /// were written. A deletion must not miss them, since the next start would find them. No block
    /// may be in the making meanwhile.
    pub fn add_unlisted(&self, wanted: impl Fn(&TenantName) -> bool) -> Result<(), StorageError> {
        let _removing = self.removing.lock();
        for ulid in self.unlisted()? {
            if self.state.lock().damaged.has(ulid) {
                continue;
            }
            match self.read_tenant(ulid) {
                Ok(tenant) if tenant.as_ref().is_some_and(&wanted) => {
                    // The error may have come before the block's name was durable.
                    let synced = self.files.sync_dir(&self.dir);
                    synced.map_err(StorageError::failed("add the block", ulid))?;
                    self.add(ulid)?;
                }
                Ok(_) => {}
                Err(error) if is_damage(&error) => {
                    self.state.lock().damaged.add(ulid, Damage::unknown(&error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Adds a tenant's damaged blocks whose metas have become readable.
    fn add_damaged_of(&self, tenant: &TenantName) -> Result<(), StorageError> {
        let _removing = self.removing.lock();
        for ulid in self.unlisted()? {
            match self.read_tenant(ulid) {
                Ok(owner) if owner.as_ref() == Some(tenant) => _ = self.add(ulid)?,
                Ok(_) => {}
                // Permanent damage must not hold up all deletions.
                Err(error) => tracing::warn!(
                    %tenant, path = %self.path(ulid).display(), %error,
                    "cannot tell whether a damaged block belongs to the tenant that is being \
                     deleted; the block stays on the disk"
                ),
            }
        }
        Ok(())
    }

    fn unlisted(&self) -> Result<Vec<Ulid>, StorageError> {
        let failed = StorageError::failed("list the blocks in", self.dir.display());
        let entries = self.files.list(&self.dir).map_err(failed)?;
        let ulids = entries.iter().filter_map(|entry| Ulid::from_string(&entry.name).ok());
        Ok(ulids.filter(|ulid| self.meta(*ulid).is_none()).collect())
    }

    fn read_tenant(&self, ulid: Ulid) -> Result<Option<TenantName>, StorageError> {
        Ok(tenant_of(&read_meta(self.files.as_ref(), &self.path(ulid))?, &self.options))
    }

    /// Deletes the blocks that were set aside and whose tenant is `wanted`. That is `None` if their
    /// meta no longer tells.
    pub fn delete_set_aside_of(
        &self,
        wanted: impl Fn(Option<&TenantName>) -> bool,
    ) -> Result<(), StorageError> {
        let failed = StorageError::failed("delete damaged blocks in", self.dir.display());
        let entries = self.files.list(&self.dir).map_err(&failed)?;
        for entry in entries.iter().filter(|entry| entry.name.ends_with(DAMAGED_SUFFIX)) {
            let dir = self.dir.join(&entry.name);
            let json = self.files.read(&dir.join(META_FILE)).unwrap_or_default();
            let meta = BlockMeta::parse(META_FILE, &json).ok();
            if wanted(meta.and_then(|meta| tenant_of(&meta, &self.options)).as_ref()) {
                self.files.remove_dir_all(&dir).map_err(&failed)?;
            }
        }
        Ok(())
    }

    fn remove_from_inventory(&self, ulid: Ulid) -> Result<(), StorageError> {
        let removed = self.inventory.iter().try_for_each(|inventory| inventory.remove(ulid));
        removed.map_err(StorageError::failed("remove from the inventory the block", ulid))
    }
}
