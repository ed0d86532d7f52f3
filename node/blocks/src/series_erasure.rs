//! Searches for the samples of deleted series, and erases them from local blocks. Jobs erase them
//! from the bucket. See docs/dev/adr/0040.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::ClusterState;
use cluster::state::{
    DeletionPhase, Effect, Findings, ForeignBlocks, NodeSettings, SeriesDeletion,
};
use env::error::NodeError;
use env::run_blocking;
use proto::labels::METRIC_NAME;
use proto::tombstones::Tombstone;
use proto::{Matcher, TenantName};
use storage::block::{BlockMeta, ReadOptions};
use storage::erase::{TenantTombstones, may_have};
use storage::head::{DeletedInHead, Head};
use storage::{Selection, StorageError};
use telemetry::metrics::Metrics;
use ulid::Ulid;

use super::Blocks;
use super::agreed::foreign_blocks;
use super::permit::{CleanDisk, Permit, Replace};

mod bucket;
mod set_aside;

pub use bucket::BucketSearch;

/// Most blocks that a report names for one cause.
const NAMED_MAX: usize = 3;

/// The final deletions of one state of the cluster.
pub struct Erasures {
    pub state: Arc<ClusterState>,
    pub tombstones: TenantTombstones,
    /// The log entry that made each of them final.
    entries: BTreeMap<String, u64>,
    /// The last of these entries.
    pub through: u64,
}

/// What was found in blocks. A block never changes, so it is searched once for each deletion.
#[derive(Default)]
pub struct Searched(BTreeMap<Ulid, (u64, BTreeSet<String>)>);

/// The blocks that have the samples of each deletion, by the reason why they are still there.
#[derive(Default)]
pub struct Remnants(BTreeMap<(String, &'static str), BTreeSet<Ulid>>);

impl Erasures {
    /// `None` if no deletion is final.
    pub fn of(state: Arc<ClusterState>) -> Option<Erasures> {
        let all = state.series_deletions().filter(|deletion| deletion.has(Effect::Erased));
        let entries: BTreeMap<_, _> = all.map(|one| (one.id.clone(), one.final_entry)).collect();
        let through = *entries.values().max()?;
        let tombstones = state.all_tombstones(Effect::Erased, |_| true);
        Some(Erasures { state, tombstones, entries, through })
    }

    /// The tombstones of a tenant, or of all, that became final after a log entry.
    fn after(&self, entry: u64, tenant: Option<&TenantName>) -> Vec<&Tombstone> {
        let own = self.tombstones.iter().filter(|(name, _)| tenant.is_none_or(|it| it == *name));
        let all = own.flat_map(|(_, tombstones)| tombstones.all());
        all.filter(|tombstone| self.entries.get(&tombstone.deletion) > Some(&entry)).collect()
    }

    /// A block that cannot be read holds up only these. The others were searched for before.
    fn are_open(&self, tombstones: &[&Tombstone]) -> BTreeSet<String> {
        let open = self.state.series_deletions().filter(|it| it.phase == DeletionPhase::Erasing);
        let ids = open.map(|deletion| deletion.id.clone());
        ids.filter(|id| tombstones.iter().any(|tombstone| tombstone.deletion == *id)).collect()
    }

    /// The IDs of those that a disk is not clear of, by its last report.
    pub fn not_cleared(&self, report: &Findings) -> BTreeSet<String> {
        let all = self.state.series_deletions().filter(|it| it.has(Effect::Erased));
        all.filter(|it| !report.is_clear_of(it)).map(|it| it.id.clone()).collect()
    }

    /// The call blocks.
    pub fn find_in(&self, head: &Head) -> Result<DeletedInHead, StorageError> {
        let mut found = DeletedInHead::default();
        for (tenant, tombstones) in &self.tombstones {
            head.find_deleted(tenant, tombstones, &mut found)?;
        }
        Ok(found)
    }

    pub fn nothing_found(&self) -> Findings {
        Findings { through: self.through, ..Findings::default() }
    }
}

impl Searched {
    fn through(&self, block: Ulid) -> u64 {
        self.0.get(&block).map_or(0, |(through, _)| *through)
    }

    /// Returns all deletions whose samples the block has.
    fn add(&mut self, block: Ulid, through: u64, found: BTreeSet<String>) -> BTreeSet<String> {
        let known = self.0.entry(block).or_default();
        known.0 = through;
        known.1.extend(found);
        known.1.clone()
    }

    fn keep(&mut self, blocks: &BTreeSet<Ulid>) {
        self.0.retain(|block, _| blocks.contains(block));
    }
}

impl Remnants {
    fn add(&mut self, deletions: BTreeSet<String>, block: Ulid, why: &'static str) {
        deletions.into_iter().for_each(|id| _ = self.0.entry((id, why)).or_default().insert(block));
    }

    pub fn report(self, findings: &mut Findings) {
        for ((id, why), blocks) in self.0 {
            let named = Vec::from_iter(blocks.iter().take(NAMED_MAX).map(Ulid::to_string));
            let text = match blocks.len() {
                1 => format!("block {}: {why}", named[0]),
                count if count <= NAMED_MAX => format!("blocks {}: {why}", named.join(", ")),
                count => format!("{count} blocks, such as {}: {why}", named[0]),
            };
            findings.left.entry(id).or_default().push(text);
        }
    }
}

/// Whether a merge has written `result` from all sources of `block`.
fn covers(result: &BlockMeta, block: &BlockMeta) -> bool {
    result.is_result() && block.origins().all(|source| result.origins().any(|it| it == source))
}

impl Blocks {
    /// The tombstones that a block of this tenant must honor when it is written.
    pub(super) fn final_tombstones(&self, meta: &BlockMeta) -> Vec<Tombstone> {
        let Ok(tenant) = meta.tenant(&self.tenant_label, None) else { return Vec::new() };
        let state = self.cluster.state();
        let own = state.tombstones(tenant.as_str(), Effect::Erased);
        let mut all = own.map(|tombstones| tombstones.all().to_vec()).unwrap_or_default();
        all.extend(self.cutoffs_after(meta));
        let must_clear = state.must_clear(self.cluster.node_id(), tenant.as_str());
        if let Some(end_ms) = state.spared_after_ms(tenant.as_str()).filter(|_| must_clear) {
            let any = Matcher::equal(METRIC_NAME, "").negated();
            all.push(Tombstone::new("tenant", vec![any], i64::MIN, end_ms));
        }
        all
    }

    /// Rewrites the local blocks that have deleted samples. Returns those that remain.
    pub async fn erase_from_blocks(
        self: &Arc<Self>,
        _: &Permit<CleanDisk>,
        erasures: &Erasures,
        searched: &mut Searched,
        metrics: &Metrics,
    ) -> Result<Remnants, NodeError> {
        let mut remnants = Remnants::default();
        let metas = self.local.list();
        searched.keep(&metas.iter().map(|meta| meta.ulid).collect());
        let (mut clean, mut affected) = (Vec::new(), Vec::new());
        for meta in metas {
            let found = self.search_local(&meta, erasures, searched.through(meta.ulid)).await?;
            match found.map(|found| searched.add(meta.ulid, erasures.through, found)) {
                Some(found) if found.is_empty() => clean.push(meta),
                Some(found) => affected.push((meta, found)),
                None => {}
            }
        }
        for (meta, found) in affected {
            let ulid = meta.ulid;
            if let Err(why) = self.rewrite(meta, &clean, metrics).await {
                remnants.add(found, ulid, why);
            }
        }
        for (tenant, tombstones) in &erasures.tombstones {
            for tombstone in tombstones.all() {
                let selection = Selection {
                    tenants: vec![Matcher::equal(&self.tenant_label, tenant.as_str())],
                    start_ms: tombstone.start_ms,
                    end_ms: tombstone.end_ms,
                    ..Selection::default()
                };
                for (ulid, _) in self.local.damaged_for(&selection) {
                    let (local, open) = (self.local.clone(), erasures.are_open(&[tombstone]));
                    // An operator may have moved it away.
                    if !open.is_empty()
                        && run_blocking(&*self.threads, move || local.has_files(ulid)).await??
                    {
                        remnants.add(open, ulid, "damaged");
                    }
                }
            }
        }
        Ok(remnants)
    }

    /// Replaces a block by one without its deleted and expired samples, or says why it stays.
    /// `clean` are blocks that have none.
    pub(super) async fn rewrite(
        self: &Arc<Self>,
        meta: Arc<BlockMeta>,
        clean: &[Arc<BlockMeta>],
        metrics: &Metrics,
    ) -> Result<(), &'static str> {
        let ulid = meta.ulid;
        let damaged = self.damaged_blocks();
        if damaged.contains(&ulid) || self.local.meta(ulid).is_none() {
            return Ok(());
        }
        // The result stands in for the block only if the bucket has that.
        let waits = self.shipping.iter().any(|shipping| shipping.waiting().contains(&ulid));
        if waits || self.custody().check::<Replace>().is_err() {
            return Err("not rewritten before the node's uploads are finished");
        }
        // If only the removal has failed, each new rewrite would take more of the disk.
        let earlier = clean.iter().find(|it| !damaged.contains(&it.ulid) && covers(it, &meta));
        let rewritten = match earlier {
            Some(result) => self.replace(result.ulid, vec![ulid]).await,
            None => self.merge(vec![meta]).await,
        };
        metrics.count_job("disk", rewritten.is_ok());
        if let Err(error) = rewritten {
            tracing::error!(block = %ulid, %error, "deleted series could not be erased");
        }
        self.local.meta(ulid).map_or(Ok(()), |_| Err("the rewrite failed (see the node's log)"))
    }

    /// The deletions after a log entry whose samples a block has; `None` if it is damaged or gone.
    async fn search_local(
        &self,
        meta: &BlockMeta,
        erasures: &Erasures,
        after: u64,
    ) -> Result<Option<BTreeSet<String>>, NodeError> {
        let Ok(tenant) = meta.tenant(&self.tenant_label, None) else { return Ok(None) };
        let mut new = erasures.after(after, Some(&tenant));
        new.retain(|tombstone| may_have(tombstone, meta.min_time, meta.max_time, 0));
        if new.is_empty() {
            return Ok(Some(BTreeSet::new()));
        }
        let (local, ulid) = (self.local.clone(), meta.ulid);
        let new = Vec::from_iter(new.into_iter().cloned());
        let found = run_blocking(&*self.threads, move || {
            let block = local.block(ulid)?;
            let mut found = BTreeSet::new();
            for tombstone in new {
                found.extend(block.has_deleted(&tombstone)?.then_some(tombstone.deletion));
            }
            Ok::<_, StorageError>(found)
        });
        let error = match found.await? {
            Ok(found) => return Ok(Some(found)),
            Err(error) => error,
        };
        if !self.damaged_blocks().contains(&ulid) {
            self.local.verify(ulid).await;
        }
        let is_excused = self.local.meta(ulid).is_none() || self.damaged_blocks().contains(&ulid);
        if is_excused { Ok(None) } else { Err(error.into()) }
    }

    /// Lets the search see blocks that a failed cut or merge has left. No cut may be running. The
    /// call blocks.
    pub fn add_unlisted(&self, tombstones: &TenantTombstones) -> Result<(), StorageError> {
        self.local.add_unlisted(|tenant| tombstones.contains_key(tenant))
    }

    /// Drops cached pages of unlisted blocks. Returns the deletions that may still be cached.
    pub fn erase_from_cache(&self, erasures: &Erasures) -> BTreeSet<String> {
        let Some(shipping) = &self.shipping else { return BTreeSet::new() };
        let is_fresh = shipping.listings().why_stale().is_none();
        if is_fresh {
            self.pages.keep_only(&shipping.index().list().into_iter().collect());
        }
        let is_current = is_fresh && self.pages.is_tidy();
        let state = &erasures.state;
        let own = self.cluster.node_id();
        let bucket = state.findings_in_bucket_of(own);
        // Other blocks come and go all the time, so one moment with a tidy cache must be enough.
        let was_clear = |deletion: &SeriesDeletion| {
            state.findings_on_disks().any(|(node, found)| {
                node == own && found.is_clear_of(deletion) && !found.cached.contains(&deletion.id)
            })
        };
        let open = state.series_deletions().filter(|it| it.phase == DeletionPhase::Erasing);
        let cached = open.filter(|it| {
            !(is_current || was_clear(it)) || bucket.is_some_and(|all| !all.is_clear_of(it))
        });
        cached.map(|deletion| deletion.id.clone()).collect()
    }

    /// Of the retentions that all nodes must share.
    pub(super) fn retention_checksum(&self) -> u64 {
        match &self.compactor {
            Some(compactor) => compactor.retention_checksum(),
            None => self.limits.retention_rules().1,
        }
    }

    /// How long a deletion can be undone: `--delete-delay`, or the longest one of all nodes.
    pub fn undo_delay_ms(&self) -> i64 {
        config::millis(match &self.compactor {
            Some(compactor) => compactor.agreed_delete_delay(),
            None => self
                .cluster
                .state()
                .longest_delete_delay(self.retention_checksum())
                .max(self.delete_delay),
        })
    }

    /// What this node reports of the bucket's retention and of its delete delay.
    pub fn reported_retention(&self) -> u64 {
        match &self.compactor {
            Some(compactor) => compactor.reported_retention(),
            None => NodeSettings::bucket_retention_of(self.retention_checksum(), self.delete_delay),
        }
    }

    /// Cluster time by a clock that never jumps ahead.
    pub(super) fn guarded_ms(&self, now_ms: i64) -> i64 {
        match &self.compactor {
            Some(compactor) => compactor.guarded_ms(now_ms),
            None => self.expiry.lock().advance(now_ms),
        }
    }

    /// The pending deletions whose time for an undo is over.
    pub fn due_deletions(&self, state: &ClusterState, now_ms: i64) -> Vec<String> {
        let pending = state.series_deletions().filter(|it| it.phase == DeletionPhase::Pending);
        let mut due = Vec::from_iter(pending.filter(|deletion| deletion.final_ms <= now_ms));
        if !due.is_empty() {
            let guarded_ms = self.guarded_ms(now_ms);
            due.retain(|deletion| deletion.final_ms <= guarded_ms);
        }
        due.into_iter().map(|deletion| deletion.id.clone()).collect()
    }

    /// Refuses an adoption under which blocks with deleted samples would show again.
    pub fn check_adoption(&self, next: Option<&ForeignBlocks>) -> Result<(), String> {
        let Some(shipping) = &self.shipping else { return Ok(()) };
        let state = self.cluster.state();
        let tombstones = state.all_tombstones(Effect::Stored, |_| true);
        let is_same =
            next.map(|it| &it.tenant) == state.foreign_blocks.as_ref().map(|it| &it.tenant);
        if journal::planted!("adoption-undoes-deletions") {
            return Ok(());
        }
        if tombstones.is_empty() || is_same {
            return Ok(());
        }
        if let Some(why) = shipping.listings().why_stale() {
            return Err(format!("try again: the list of the bucket is stale: {why}"));
        }
        let listing = shipping.index().listing();
        let [now, then] = [state.foreign_blocks.as_ref(), next].map(|rule| ReadOptions {
            foreign: rule.and_then(foreign_blocks),
            ..Arc::unwrap_or_clone(shipping.index().options())
        });
        let later = listing.blocks_with_tenants(&then).map(|(block, tenant)| (block.ulid, tenant));
        let later = BTreeMap::from_iter(later);
        for (block, tenant) in listing.blocks_with_tenants(&now) {
            let leaving = tenant.as_ref().filter(|_| later.get(&block.ulid) != Some(&tenant));
            let own = leaving.and_then(|tenant| tombstones.get_key_value(tenant));
            let Some((tenant, own)) = own else { continue };
            if let Some(found) = own.all().iter().find(|it| block.may_have_deleted(it)) {
                return Err(format!(
                    "the deletion {} of tenant {tenant} covers adopted blocks, whose samples would \
                     show again: undo it, or wait until `granary series ls` says that it is done",
                    found.deletion
                ));
            }
        }
        Ok(())
    }
}
