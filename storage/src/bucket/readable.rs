//! The blocks of a list that queries read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::TenantName;
use ulid::Ulid;

use super::deleted::DeletedTenants;
use super::digests::Digests;
use super::listing::{ListedBlock, Listing};
use super::marks::Reason;
use super::origin::{Origin, split_blocks};
use super::resolution::needed;
use crate::block::damage::{Damage, DamagedBlocks};
use crate::block::{NoTenant, ReadOptions};
use crate::changes::ChangeLog;
use crate::series::Selection;

/// How long a block is read after it was marked for deletion, if no other has its samples. Thanos
/// does the same.
const MARKED_MS_MAX: i64 = 24 * 60 * 60 * 1_000;

/// Numbers of blocks that a refresh found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refreshed {
    /// Blocks that can be read.
    pub blocks: usize,
    /// Those of them that are new.
    pub added: usize,
    pub removed: usize,
    /// Unfinished uploads: blocks without a `meta.json`.
    pub partial: usize,
    pub marked: usize,
    /// Ignored blocks without an external label for the tenant.
    pub foreign: usize,
    /// Damaged blocks. Selections skip them.
    pub damaged: usize,
}

/// A block that can be read.
#[derive(Clone)]
pub(super) struct Readable {
    pub(super) block: Arc<ListedBlock>,
    tenant: TenantName,
    /// Sources are comparable only among blocks with the same number; see [`Streams`].
    stream: usize,
}

/// Numbers the sets of external labels of blocks of others. Blocks with samples of nodes have 0.
#[derive(Default)]
struct Streams {
    by_address: BTreeMap<*const BTreeMap<String, String>, usize>,
    by_labels: BTreeMap<BTreeMap<String, String>, usize>,
}

impl Streams {
    fn number_of(&mut self, block: &ListedBlock, options: &ReadOptions) -> usize {
        if block.is_of_nodes || block.origin.is_some() {
            return 0;
        }
        *self.by_address.entry(Arc::as_ptr(&block.labels)).or_insert_with(|| {
            let next = self.by_labels.len() + 1;
            *self.by_labels.entry(options.stream_of(&block.labels)).or_insert(next)
        })
    }
}

fn by_stream<'r>(
    blocks: impl Iterator<Item = &'r Readable>,
) -> impl Iterator<Item = Vec<&'r ListedBlock>> {
    let mut streams: BTreeMap<usize, Vec<&ListedBlock>> = BTreeMap::new();
    blocks.for_each(|readable| streams.entry(readable.stream).or_default().push(&readable.block));
    streams.into_values()
}

impl Readable {
    pub(super) fn may_have(&self, selection: &Selection) -> bool {
        self.is_in_time(selection) && selection.takes_tenant(&self.tenant)
    }

    fn is_in_time(&self, selection: &Selection) -> bool {
        let start_ms = selection.start_ms.saturating_sub(self.block.resolution_ms);
        self.block.overlaps(start_ms, selection.end_ms)
    }

    /// Damage that a reader found.
    pub(super) fn damage(&self, why: String) -> Damage {
        let times = (self.block.min_time, self.block.max_time.saturating_sub(1));
        Damage::new(why, Some(times), Some(self.tenant.clone()))
    }
}

#[derive(Default)]
pub(super) struct ReadableBlocks {
    /// How these blocks are read.
    pub(super) options: Arc<ReadOptions>,
    pub(super) blocks: BTreeMap<Ulid, Readable>,
    pub(super) by_tenant: BTreeMap<TenantName, Vec<Readable>>,
    /// Whose blocks are left out.
    pub(super) deleted: Arc<DeletedTenants>,
    /// Maps a merged block to the newest one that was made of it.
    pub(super) merged: BTreeMap<Ulid, Ulid>,
    /// Raw blocks that may have samples of the nodes, and give them external labels.
    pub(super) mixed: Vec<Readable>,
    /// See [`split_blocks`].
    pub(super) split: BTreeSet<Ulid>,
    /// Blocks that have left the bucket by accident.
    pub(super) vanished: Vec<Readable>,
    /// Blocks that a shortened retention has expired, and whose samples no other block has.
    pub(super) cut_off: Vec<Readable>,
    /// Number of blocks that are left out: no external label gives them a tenant.
    pub(super) foreign: usize,
    pub(super) damaged: DamagedBlocks,
    pub(super) listed_ms: i64,
    pub(super) digests: Digests,
    pub(super) version: u64,
    pub(super) repairs: u64,
}

impl ReadableBlocks {
    /// The readable blocks of a list that was made at `listed_ms`.
    pub(super) fn of(
        listing: &Listing,
        options: Arc<ReadOptions>,
        deleted: Arc<DeletedTenants>,
        listed_ms: i64,
    ) -> ReadableBlocks {
        let mut all = ReadableBlocks { options, deleted, listed_ms, ..ReadableBlocks::default() };
        let replaced = replaced(listing);
        // Most blocks have labels that others have, too.
        let mut tenants = BTreeMap::new();
        let mut streams = Streams::default();
        for (ulid, block) in &listing.blocks {
            if let Some(marked_s) = block.marked_s {
                let is_expired = match block.own_mark {
                    Some(Reason::Expired) => true,
                    // If its replacement is lost, the mark is taken back.
                    Some(Reason::Replaced) => false,
                    None => marked_s.saturating_mul(1_000) < listed_ms - MARKED_MS_MAX,
                };
                let mut is_replaced = block.origins().all(|source| replaced.contains(&source));
                if let Some(identity) = block.identity().filter(|_| block.own_mark.is_some()) {
                    is_replaced &= replaced.contains(&(0, identity));
                }
                if journal::planted!("drop-marked-blocks") {
                    is_replaced = true;
                }
                if is_expired || is_replaced {
                    continue;
                }
            }
            if !block.has_meta {
                let why = block.damage.clone().unwrap_or_default();
                all.damaged.add(*ulid, Damage::new(why, None, None));
                continue;
            }
            let tenant = tenants.entry(Arc::as_ptr(&block.labels));
            let Some(tenant) = tenant.or_insert_with(|| tenant_of(block, &all.options)).clone()
            else {
                all.foreign += 1;
                continue;
            };
            if all.deleted.has(&tenant, block, &all.options) {
                continue;
            }
            all.digests.add(block, &tenant);
            let stream = streams.number_of(block, &all.options);
            let readable = Readable { block: block.clone(), tenant, stream };
            if let Some(why) = &block.damage {
                all.damaged.add(*ulid, readable.damage(why.clone()));
                continue;
            }
            let has_labels = block.labels.keys().any(|name| *name != all.options.tenant_label);
            if block.origin == Some(Origin::Mixed) && block.resolution_ms == 0 && has_labels {
                all.mixed.push(readable.clone());
            }
            all.by_tenant.entry(readable.tenant.clone()).or_default().push(readable.clone());
            all.blocks.insert(*ulid, readable);
        }
        for gone in &listing.vanished.blocks {
            let block = Arc::new(gone.block.clone());
            let tenant = tenant_of(&block, &all.options);
            let tenant = tenant.filter(|tenant| !all.deleted.has(tenant, &block, &all.options));
            let stream = streams.number_of(&block, &all.options);
            all.vanished.extend(tenant.map(|tenant| Readable { block, tenant, stream }));
        }
        all.digests.add_vanished(all.vanished.len());
        let blocks = by_stream(all.blocks.values().chain(&all.vanished));
        all.split = blocks.flat_map(|blocks| split_blocks(blocks.into_iter())).collect();
        all.find_merged();
        all.find_cut_off(listing);
        all
    }

    /// Records the blocks in which it differs from an earlier list.
    pub(super) fn log_changes(&self, earlier: &ReadableBlocks, log: &ChangeLog) {
        if journal::planted!("cache-misses-the-bucket") {
            return;
        }
        if self.options != earlier.options {
            return log.add_everything();
        }
        for (own, other) in [(self, earlier), (earlier, self)] {
            let only_own = own.blocks.iter().filter(|(ulid, _)| !other.blocks.contains_key(ulid));
            for (_, Readable { block, tenant, .. }) in only_own {
                log.add(
                    tenant,
                    block.min_time..=block.max_time.saturating_add(block.resolution_ms),
                );
            }
        }
    }

    /// A tenant that lacks selected samples until its shortened retention is corrected.
    pub(super) fn cut_off_tenant(&self, selection: &Selection) -> Option<&TenantName> {
        self.cut_off.iter().find(|it| it.may_have(selection)).map(|it| &it.tenant)
    }

    fn find_cut_off(&mut self, listing: &Listing) {
        let mut marked = listing.blocks.values().filter(|block| block.is_cut_off).peekable();
        if marked.peek().is_none() {
            return;
        }
        let kept = BTreeSet::from_iter(self.blocks.values().flat_map(|it| &it.block.sources));
        for block in marked.filter(|block| !block.sources.iter().all(|it| kept.contains(it))) {
            let tenant = tenant_of(block, &self.options);
            let tenant = tenant.filter(|tenant| !self.deleted.has(tenant, block, &self.options));
            let readable =
                tenant.map(|tenant| Readable { block: block.clone(), tenant, stream: 0 });
            self.cut_off.extend(readable);
        }
    }

    /// The block with the samples of `ulid`: that block, or the one that a compactor made of it.
    /// One that is marked for deletion does not count.
    pub(super) fn with_samples_of(&self, ulid: Ulid) -> Option<&ListedBlock> {
        let own = self.blocks.get(&ulid).filter(|own| own.block.marked_s.is_none());
        own.or_else(|| self.blocks.get(self.merged.get(&ulid)?)).map(|own| own.block.as_ref())
    }

    /// Blocks that may have samples of a selection. Of blocks with the same samples in different
    /// resolutions there is only the best one.
    pub(super) fn blocks_for(&self, selection: &Selection) -> Vec<Readable> {
        let tenants = selection.tenants_in(&self.by_tenant);
        let of_tenants = tenants.iter().flat_map(|(_, blocks)| *blocks);
        let selected = of_tenants.clone().filter(|readable| readable.is_in_time(selection));
        let mut selected: Vec<Readable> = selected.cloned().collect();
        let mixed = self.mixed_sources(selection);
        selected.retain(|Readable { block, .. }| {
            let is_replaced = block.is_of_nodes
                && !block.sources.is_empty()
                && block.sources.iter().all(|source| mixed.contains(source));
            !is_replaced
        });
        if selected.iter().any(|readable| readable.block.resolution_ms > 0) {
            let needed = self.needed_among(&selected, of_tenants, selection, &BTreeSet::new());
            selected.retain(|readable| needed.contains(&readable.block.ulid));
        }
        selected
    }

    /// The vanished blocks that a selection would read if they were there.
    pub(super) fn vanished_for(&self, selection: &Selection) -> Vec<Readable> {
        let selected = self.vanished.iter().filter(|gone| gone.may_have(selection));
        let mut selected: Vec<Readable> = selected.cloned().collect();
        if selected.is_empty() {
            return selected;
        }
        let gone = selected.iter().map(|gone| gone.block.ulid).collect();
        let tenants = selection.tenants_in(&self.by_tenant);
        let all = tenants.iter().flat_map(|(_, blocks)| *blocks).chain(&selected);
        let needed = self.needed_among(&selected, all, selection, &gone);
        selected.retain(|gone| needed.contains(&gone.block.ulid));
        selected
    }

    /// The blocks around the `selected` ones for which no better resolution stands in.
    fn needed_among<'r>(
        &self,
        selected: &[Readable],
        all: impl Iterator<Item = &'r Readable>,
        selection: &Selection,
        gone: &BTreeSet<Ulid>,
    ) -> BTreeSet<Ulid> {
        // The sources of a block may also be in blocks before and after the selected time.
        let start_ms = selected.iter().map(|readable| readable.block.min_time).min().unwrap_or(0);
        let end_ms = selected.iter().map(|readable| readable.block.max_time).max().unwrap_or(0);
        let near = by_stream(all.filter(|readable| readable.block.overlaps(start_ms, end_ms)));
        near.flat_map(|blocks| {
            needed(blocks.into_iter(), selection.resolution_max_ms, &self.split, |ulid| {
                self.damaged.has(ulid) || gone.contains(&ulid)
            })
        })
        .collect()
    }

    /// The sources of the selection's mixed blocks. Their samples have other labels there than in
    /// the blocks of nodes, so a read of both would count them twice.
    pub(super) fn mixed_sources(&self, selection: &Selection) -> BTreeSet<Ulid> {
        let selected = self.mixed.iter().filter(|readable| readable.may_have(selection));
        let whole = selected.filter(|readable| !self.damaged.has(readable.block.ulid));
        whole.flat_map(|readable| readable.block.sources.iter().copied()).collect()
    }

    fn find_merged(&mut self) {
        // Aggregates do not replace the samples.
        let blocks = self.blocks.iter().map(|(ulid, readable)| (*ulid, &readable.block));
        let raw = blocks.filter(|(_, block)| block.resolution_ms == 0 && block.is_reliable());
        for (ulid, block) in raw {
            let sources = block.sources.iter().filter(|source| **source != ulid);
            self.merged.extend(sources.map(|source| (*source, ulid)));
        }
    }
}

/// `None` if the block is left out. That is no damage: it lacks in no tenant's answer.
fn tenant_of(block: &ListedBlock, options: &ReadOptions) -> Option<TenantName> {
    let tenant = options.tenant_of(&block.labels);
    if let Err(why @ NoTenant::Name { .. }) = &tenant {
        tracing::warn!(block = %block.ulid, %why, "blocks with these labels are left out");
    }
    tenant.ok()
}

/// The sources of reliable and of expired blocks, with their resolutions. Only a marked block needs
/// them.
fn replaced(listing: &Listing) -> BTreeSet<(i64, Ulid)> {
    let blocks = listing.blocks.values();
    if !blocks.clone().any(|block| block.marked_s.is_some()) {
        return BTreeSet::new();
    }
    let whole =
        blocks.filter(|block| block.is_reliable() || block.own_mark == Some(Reason::Expired));
    whole.flat_map(|block| block.origins()).collect()
}
