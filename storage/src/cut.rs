//! Cuts parts of the head into local blocks, one for each tenant.
//!
//! A cut can be repeated after any crash: a block carries its node, the incarnation of the head,
//! the window and the part, so a block that exists is not written again.

mod paced;
mod plan;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use proto::tombstones::Tombstones;
use proto::{Epoch, NodeId, TenantName};
use ulid::Ulid;

use crate::StorageError;
use crate::block::{BlockMeta, BlockSpec, BlockWriter, CREATION_SUFFIX, LocalBlocks};
use crate::chunk::merge_chunks;
use crate::erase::{self, TenantTombstones};
use crate::head::{Head, PartId};
use crate::series::SeriesChunks;

pub use paced::{PacedFiles, Pause};
pub use plan::{CutPolicy, Due, plan, turn_ms};

/// Where the blocks of a cut go, and what identifies them.
pub struct CutTarget<'a> {
    pub files: Arc<dyn Files>,
    pub blocks: &'a LocalBlocks,
    pub node: NodeId,
    /// Epoch of the hashring that the node knows.
    pub epoch: Epoch,
    /// External labels except the tenant's: those of the replica and of the operator.
    pub labels: BTreeMap<String, String>,
    pub tenant_label: &'a str,
    pub draw_ulid: &'a mut dyn FnMut() -> Ulid,
    /// Whether the block of a tenant may be written now; see [`turn_ms`].
    pub has_turn: &'a dyn Fn(&TenantName) -> bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PartBlocks {
    /// All durable blocks of the part, also those of earlier calls.
    pub blocks: Vec<Arc<BlockMeta>>,
    /// How many of them this call wrote.
    pub written: usize,
    /// Tenants whose turn has not come yet. If there are none, call [`Head::drop_part`].
    pub waiting: usize,
}

/// Writes a block for each tenant of a part whose turn has come, without the samples that
/// tombstones cover. The part must be durably closed, see [`Head::close_part`]. The call blocks on
/// the disk.
///
/// # Errors
/// `Invalid`: the part is not durably closed. Otherwise the first error of a tenant; the blocks of
/// the other tenants are written. Do not drop the part; retry.
pub fn cut_part(
    head: &Head,
    id: PartId,
    target: &mut CutTarget<'_>,
    tombstones: &TenantTombstones,
) -> Result<PartBlocks, StorageError> {
    head.check_part(id)?;
    let earlier = blocks_of_part(head, id, target);
    let mut part = PartBlocks::default();
    let mut failed = None;
    for tenant in head.tenants_of_part(id) {
        if earlier.contains_key(&tenant) {
            continue;
        }
        if !(target.has_turn)(&tenant) {
            part.waiting += 1;
            continue;
        }
        match cut_tenant(head, id, &tenant, tombstones.get(&tenant).map(Arc::as_ref), target) {
            Ok(meta) => part.blocks.extend(meta),
            Err(error) => {
                tracing::error!(%tenant, %error, "a tenant's block could not be cut");
                failed.get_or_insert(error);
            }
        }
    }
    part.written = part.blocks.len();
    part.blocks.extend(earlier.into_values());
    if failed.is_none() && part.waiting == 0 {
        head.rely_on_blocks(target.blocks.revision());
    }
    failed.map_or(Ok(part), Err)
}

/// Checks at a start that head and blocks are of the same moment, which a copy of a running node's
/// files may not be. Blocks that may be missing count as [damage](LocalBlocks::damaged).
///
/// # Errors
/// `Io`: a mismatch could not be recorded; do not use the head.
pub fn reconcile(head: &Head, blocks: &LocalBlocks) -> Result<(), StorageError> {
    let metas = blocks.list();
    let mut parts = metas.iter().filter_map(|meta| part_of(meta, head.incarnation()));
    // In an older head the part is still open. Its cut would find the block, and drop new samples.
    if parts.any(|id| head.check_part(id).is_err()) {
        head.next_incarnation()?;
    }
    blocks.require_revision(head.blocks_revision(), head.closed_until_ms())
}

/// The part that a block was cut from, if it is of this incarnation of the head.
fn part_of(meta: &BlockMeta, incarnation: u64) -> Option<PartId> {
    let section = meta.extension()?;
    let window_start_ms = section.get("window_start")?.as_i64()?;
    let number = section.get("part")?.as_u64()?.try_into().ok()?;
    let is_own = section.get("head")?.as_str()? == format!("{incarnation:016x}");
    is_own.then_some(PartId { window_start_ms, number })
}

/// Blocks that an earlier cut of this part has written, by tenant.
fn blocks_of_part(
    head: &Head,
    id: PartId,
    target: &CutTarget<'_>,
) -> BTreeMap<TenantName, Arc<BlockMeta>> {
    let section = section(head, id, target);
    let metas = target.blocks.list();
    let mut blocks = BTreeMap::new();
    for meta in metas {
        let Some(found) = meta.extension() else { continue };
        let keys = ["node", "head", "window_start", "part"];
        if keys.iter().all(|key| found.get(key) == section.get(key))
            && let Ok(tenant) = meta.tenant(target.tenant_label, None)
        {
            blocks.insert(tenant, meta);
        }
    }
    blocks
}

/// Granary's section of `meta.json`. Numbers of 64 bits are text, since those of JSON are doubles.
fn section(head: &Head, id: PartId, target: &CutTarget<'_>) -> serde_json::Value {
    serde_json::json!({
        "node": target.node.to_string(),
        "head": format!("{:016x}", head.incarnation()),
        "window_start": id.window_start_ms,
        "part": id.number,
        "epoch": target.epoch.0.to_string(),
    })
}

fn cut_tenant(
    head: &Head,
    id: PartId,
    tenant: &TenantName,
    tombstones: Option<&Tombstones>,
    target: &mut CutTarget<'_>,
) -> Result<Option<Arc<BlockMeta>>, StorageError> {
    let mut series = head.cut(id, tenant)?.peekable();
    if series.peek().is_none() {
        return Ok(None);
    }
    let mut labels = target.labels.clone();
    labels.insert(target.tenant_label.to_owned(), tenant.to_string());
    let ulid = (target.draw_ulid)();
    let spec = BlockSpec { ulid, labels, extension: section(head, id, target) };
    let dir = target.blocks.dir();
    let written =
        write_series(target.files.clone(), dir, spec, series, tombstones).inspect_err(|_| {
            // The next attempt draws another ULID. If this fails, the next start cleans up.
            let _ = target.files.remove_dir_all(&dir.join(format!("{ulid}{CREATION_SUFFIX}")));
        })?;
    written.map(|meta| target.blocks.add(meta.ulid)).transpose()
}

fn write_series(
    files: Arc<dyn Files>,
    dir: &Path,
    spec: BlockSpec,
    series: impl Iterator<Item = Result<SeriesChunks, StorageError>>,
    tombstones: Option<&Tombstones>,
) -> Result<Option<BlockMeta>, StorageError> {
    let mut writer = BlockWriter::create(files, dir, spec)?;
    for series in series {
        let SeriesChunks { labels, mut chunks, .. } = series?;
        let deleted = tombstones.map(|tombstones| tombstones.times_of(labels.as_bytes()));
        if let Some(deleted) = deleted.filter(|deleted| !deleted.is_empty()) {
            // Merged first, or the writer might join chunks across a deleted range.
            chunks = erase::trim(merge_chunks(chunks)?, &deleted, 0)?;
        }
        writer.add(&labels, chunks)?;
    }
    writer.finish()
}

#[cfg(test)]
mod tests;
