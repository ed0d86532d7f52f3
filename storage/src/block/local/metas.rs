//! The metas of a directory's blocks, by ULID and by tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::TenantName;
use ulid::Ulid;

use crate::block::{BlockMeta, ReadOptions};
use crate::changes::ChangeLog;
use crate::series::Selection;

/// About how much memory a block takes, with its entries in the node's other tables.
const BLOCK_BYTES: u64 = 4_500;
const SOURCE_BYTES: u64 = 64;

type ByUlid = BTreeMap<Ulid, Arc<BlockMeta>>;

#[derive(Default)]
pub(super) struct Metas {
    all: ByUlid,
    /// Without the blocks that name no tenant.
    by_tenant: BTreeMap<TenantName, ByUlid>,
    pub(super) changes: ChangeLog,
}

impl Metas {
    pub(super) fn all(&self) -> &ByUlid {
        &self.all
    }

    pub(super) fn insert(&mut self, meta: Arc<BlockMeta>, options: &ReadOptions) {
        if let Some(tenant) = tenant_of(&meta, options) {
            self.changes.add(&tenant, meta.min_time..=meta.max_time);
            self.by_tenant.entry(tenant).or_default().insert(meta.ulid, meta.clone());
        }
        self.all.insert(meta.ulid, meta);
    }

    pub(super) fn remove(&mut self, ulid: Ulid, options: &ReadOptions) -> Option<Arc<BlockMeta>> {
        let meta = self.all.remove(&ulid)?;
        if let Some(tenant) = tenant_of(&meta, options)
            && let Some(blocks) = self.by_tenant.get_mut(&tenant)
        {
            self.changes.add(&tenant, meta.min_time..=meta.max_time);
            blocks.remove(&ulid);
            if blocks.is_empty() {
                self.by_tenant.remove(&tenant);
            }
        }
        Some(meta)
    }

    pub(super) fn of_tenant(&self, tenant: &TenantName) -> Vec<Ulid> {
        self.by_tenant.get(tenant).into_iter().flat_map(ByUlid::keys).copied().collect()
    }

    pub(super) fn last_times_ms(&self) -> BTreeMap<TenantName, i64> {
        let tenants = self.by_tenant.iter().filter_map(|(tenant, blocks)| {
            let end_ms = blocks.values().map(|meta| meta.max_time).max()?;
            Some((tenant.clone(), end_ms.saturating_sub(1)))
        });
        tenants.collect()
    }

    /// Those of a selection's time and tenants.
    pub(super) fn select(&self, selection: &Selection) -> Vec<Arc<BlockMeta>> {
        let tenants = selection.tenants_in(&self.by_tenant).into_iter();
        let metas = tenants.flat_map(|(_, blocks)| blocks.values());
        metas.filter(|meta| meta.overlaps(selection.start_ms, selection.end_ms)).cloned().collect()
    }

    pub(super) fn held_bytes(&self) -> u64 {
        let sources = self.all.values().map(|meta| meta.compaction.sources.len() as u64);
        sources.map(|sources| BLOCK_BYTES + SOURCE_BYTES * sources).sum()
    }
}

pub(super) fn tenant_of(meta: &BlockMeta, options: &ReadOptions) -> Option<TenantName> {
    meta.tenant(&options.tenant_label, options.foreign.as_ref()).ok()
}
