//! Deletes the blocks of a data directory, and sets damaged ones aside.

use std::io;
use std::io::ErrorKind::{DirectoryNotEmpty, NotADirectory, NotFound, PermissionDenied};
use std::path::{Path, PathBuf};

use journal::files::Files;
use proto::TenantName;
use ulid::Ulid;

use super::metas::tenant_of;
use super::{DELETION_SUFFIX, LocalBlocks};
use crate::StorageError;
use crate::block::damage::{Damage, is_damage};
use crate::block::inventory::unless_gone;
use crate::block::{BlockMeta, CREATION_SUFFIX, META_FILE, read_meta};

/// Suffix of a damaged block that is not read any more.
const DAMAGED_SUFFIX: &str = ".damaged";

impl LocalBlocks {
    /// Deletes a block durably, if it exists. Reads that have it open can finish.
    pub fn delete(&self, ulid: Ulid) -> Result<(), StorageError> {
        let _removing = self.removing.lock();
        self.remove_from_inventory(ulid)?;
        let known = self.state.lock().metas.remove(ulid, &self.options);
        let Some(meta) = known else { return Ok(()) };
        self.open.remove(ulid);
        let doomed = self.doomed_path(ulid);
        let failed = StorageError::failed("delete the block", ulid);
        if let Err(error) = unless_gone(self.files.rename(&self.path(ulid), &doomed)) {
            self.state.lock().metas.insert(meta, &self.options);
            if error.kind() == DirectoryNotEmpty {
                // Or the next attempt would fail too.
                remove_entry(&*self.files, &doomed).map_err(&failed)?;
            }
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
        let aside = self.aside_path(ulid);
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
        tracing::warn!(path = %aside.display(), "set a damaged block aside; it is not read any more");
        Ok(())
    }

    /// Deletes the blocks that were set aside and are older than this.
    pub fn delete_set_aside(&self, before_ms: i64) -> Result<(), StorageError> {
        let mut old = self.named_with(DAMAGED_SUFFIX)?;
        old.retain(|ulid| i64::try_from(ulid.timestamp_ms()).is_ok_and(|ms| ms < before_ms));
        old.into_iter().try_for_each(|ulid| self.remove_set_aside(ulid))
    }

    /// The blocks that were set aside, with their metas unless those are damaged too.
    pub fn list_set_aside(&self) -> Result<Vec<(Ulid, Option<BlockMeta>)>, StorageError> {
        let mut found = Vec::new();
        for ulid in self.named_with(DAMAGED_SUFFIX)? {
            match self.read_set_aside(ulid) {
                Ok(meta) => found.push((ulid, Some(meta))),
                Err(_) if !self.is_filled(&self.aside_path(ulid))? => {}
                Err(error) if is_damage(&error) => found.push((ulid, None)),
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Deletes a block that was set aside, durably.
    pub fn remove_set_aside(&self, ulid: Ulid) -> Result<(), StorageError> {
        let (aside, doomed) = (self.aside_path(ulid), self.doomed_path(ulid));
        let _removing = self.removing.lock();
        // Renamed first, or a crash could leave the samples without the meta of their tenant.
        let remove = || {
            remove_entry(&*self.files, &doomed)?;
            unless_gone(self.files.rename(&aside, &doomed))?;
            self.files.sync_dir(&self.dir)?;
            remove_entry(&*self.files, &doomed)?;
            self.files.sync_dir(&self.dir)
        };
        remove().map_err(StorageError::failed("delete", aside.display()))?;
        tracing::warn!(path = %aside.display(), "deleted a damaged block that was set aside");
        Ok(())
    }

    /// Durably removes the blocks that are half written or half deleted, except those that are
    /// `in_use`. No cut may be running.
    pub fn remove_leftovers(&self, in_use: impl Fn(Ulid) -> bool) -> Result<(), StorageError> {
        let failed = StorageError::failed("remove unfinished blocks in", self.dir.display());
        let _removing = self.removing.lock();
        for suffix in [CREATION_SUFFIX, DELETION_SUFFIX] {
            for ulid in self.named_with(suffix)?.into_iter().filter(|ulid| !in_use(*ulid)) {
                let directory = format!("{ulid}{suffix}");
                tracing::info!(directory, "removing a block that is half written or half deleted");
                remove_entry(&*self.files, &self.dir.join(directory)).map_err(&failed)?;
            }
        }
        self.files.sync_dir(&self.dir).map_err(&failed)
    }

    /// Whether anything is left in a block's directory.
    pub fn has_files(&self, ulid: Ulid) -> Result<bool, StorageError> {
        self.is_filled(&self.path(ulid))
    }

    /// Deletes the blocks of a tenant, also those that were set aside and still name it.
    pub fn delete_tenant(&self, tenant: &TenantName) -> Result<(), StorageError> {
        self.add_unlisted(|owner| owner == tenant)?;
        self.add_damaged_of(tenant)?;
        self.of_tenant(tenant).into_iter().try_for_each(|ulid| self.delete(ulid))?;
        for ulid in self.named_with(DAMAGED_SUFFIX)? {
            match self.read_set_aside(ulid).map(|meta| tenant_of(&meta, &self.options)) {
                Ok(owner) if owner.as_ref() == Some(tenant) => self.remove_set_aside(ulid)?,
                Ok(_) => {}
                Err(error) if is_lasting(&error) => {
                    warn_of_unknown_owner(tenant, &self.aside_path(ulid), &error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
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
                // It never was in the list, so nothing is lost.
                Err(_) if !self.has_files(ulid)? => {}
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
                Err(error) => warn_of_unknown_owner(tenant, &self.path(ulid), &error),
            }
        }
        Ok(())
    }

    fn unlisted(&self) -> Result<Vec<Ulid>, StorageError> {
        let mut ulids = self.named_with("")?;
        ulids.retain(|ulid| self.meta(*ulid).is_none());
        Ok(ulids)
    }

    fn named_with(&self, suffix: &str) -> Result<Vec<Ulid>, StorageError> {
        let failed = StorageError::failed("list the blocks in", self.dir.display());
        let entries = self.files.list(&self.dir).map_err(failed)?;
        let stems = entries.iter().filter_map(|entry| entry.name.strip_suffix(suffix));
        let own = |stem: &str| Ulid::from_string(stem).ok().filter(|it| it.to_string() == stem);
        Ok(stems.filter_map(own).collect())
    }

    fn read_tenant(&self, ulid: Ulid) -> Result<Option<TenantName>, StorageError> {
        Ok(tenant_of(&read_meta(self.files.as_ref(), &self.path(ulid))?, &self.options))
    }

    fn is_filled(&self, dir: &Path) -> Result<bool, StorageError> {
        match self.files.list(dir) {
            Ok(entries) => Ok(!entries.is_empty()),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(false),
            Err(error) => Err(StorageError::failed("list", dir.display())(error)),
        }
    }

    fn read_set_aside(&self, ulid: Ulid) -> Result<BlockMeta, StorageError> {
        let path = self.aside_path(ulid).join(META_FILE);
        let json = self.files.read(&path).map_err(StorageError::failed("read", path.display()))?;
        BlockMeta::parse(META_FILE, &json)
    }

    fn aside_path(&self, ulid: Ulid) -> PathBuf {
        self.dir.join(format!("{ulid}{DAMAGED_SUFFIX}"))
    }

    fn doomed_path(&self, ulid: Ulid) -> PathBuf {
        self.dir.join(format!("{ulid}{DELETION_SUFFIX}"))
    }

    fn remove_from_inventory(&self, ulid: Ulid) -> Result<(), StorageError> {
        let removed = self.inventory.iter().try_for_each(|inventory| inventory.remove(ulid));
        removed.map_err(StorageError::failed("remove from the inventory the block", ulid))
    }
}

/// Removes a directory or a file, if it exists.
pub(super) fn remove_entry(files: &dyn Files, path: &Path) -> io::Result<()> {
    match files.remove_dir_all(path) {
        Err(error) if error.kind() == NotADirectory => files.remove_file(path),
        removed => unless_gone(removed),
    }
}

/// Whether another attempt would fail too, unless an operator steps in.
fn is_lasting(error: &StorageError) -> bool {
    let StorageError::Io { source, .. } = error else { return is_damage(error) };
    is_damage(error) || matches!(source.kind(), NotADirectory | PermissionDenied)
}

fn warn_of_unknown_owner(tenant: &TenantName, block: &Path, error: &StorageError) {
    tracing::warn!(
        %tenant, path = %block.display(), %error,
        "cannot tell whether a damaged block belongs to the tenant that is being deleted; the \
         block stays on the disk"
    );
}
