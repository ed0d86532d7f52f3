//! Searches the bucket for deleted series. One node does that for all, and its report tells the
//! others which blocks to rewrite.

use std::collections::{BTreeMap, BTreeSet};

use cluster::state::{DeletionPhase, Effect, Findings, SeriesDeletion};
use storage::StorageError;
use storage::block::is_tagged_as_import;
use storage::bucket::compaction::mixed_blocks;
use storage::bucket::remnants::Obstacle;
use tokio::time::{Duration, Instant};

use super::{Erasures, Remnants, Searched};
use crate::Blocks;
use crate::shipping::Shipping;

/// A search pauses after this long, because its worker has other duties.
const STEP_MAX: Duration = Duration::from_secs(5);
/// Most blocks in a report. The others follow when these are gone.
const BLOCKS_MAX: usize = 2_000;
const LAST_LIST: &str = "it is searched once more when all nodes have finished";

/// What a node remembers from one search to the next.
#[derive(Default)]
pub struct BucketSearch {
    searched: Searched,
    /// By deletion, the cluster time since which no node has had any of it to upload.
    disks_clear_ms: BTreeMap<String, i64>,
    /// The time of the list and the log entry of the last complete search.
    last: Option<(i64, u64)>,
}

fn words(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::NotRewritten => "not rewritten yet",
        Obstacle::Replaced => "rewritten, and deleted once no query can read the old one",
        Obstacle::Marked => "marked for deletion, and kept for --delete-delay",
        Obstacle::NotOwned => "not owned by granary (remove, or see `granary bucket own`)",
        Obstacle::NoCompact => "protected by a no-compact-mark.json (remove that file)",
        Obstacle::Unfinished => "an upload without a meta.json (remove, unless it is in progress)",
        _ => "damaged or unreadable (repair or remove)",
    }
}

impl BucketSearch {
    /// `None` if there is nothing new to report, or the search is not complete yet.
    pub async fn advance(
        &mut self,
        blocks: &Blocks,
        shipping: &Shipping,
        erasures: &Erasures,
        now_ms: i64,
    ) -> Result<Option<Findings>, StorageError> {
        let listings = shipping.listings();
        let key = (listings.listed_ms(), blocks.cluster.applied());
        if self.last == Some(key) || listings.why_stale().is_some() || !listings.has_agreed_rule() {
            return Ok(None);
        }
        // Before the list is taken: a newer one may arrive in between.
        let unconfirmed = self.unconfirmed(blocks, shipping, erasures, now_ms);
        let mut findings = erasures.nothing_found();
        let Some(mut remnants) = self.search(shipping, erasures, &mut findings).await? else {
            return Ok(None);
        };
        let confirmed = Vec::from_iter(erasures.state.series_deletions().filter(|deletion| {
            deletion.phase == DeletionPhase::Erasing && !unconfirmed.contains(&deletion.id)
        }));
        if !confirmed.is_empty() {
            search_unfinished(blocks, shipping, erasures, &confirmed, &mut remnants).await?;
        }
        remnants.report(&mut findings);
        for id in unconfirmed {
            findings.left.entry(id).or_insert_with(|| vec![LAST_LIST.to_owned()]);
        }
        self.last = Some(key);
        Ok(Some(findings))
    }

    /// The report did not reach the cluster.
    pub fn repeat(&mut self) {
        self.last = None;
    }

    /// The deletions for which the list may lack a block that a node has uploaded since.
    fn unconfirmed(
        &mut self,
        blocks: &Blocks,
        shipping: &Shipping,
        erasures: &Erasures,
        now_ms: i64,
    ) -> BTreeSet<String> {
        let state = &erasures.state;
        let reported = state.findings_in_bucket_of(blocks.cluster.node_id());
        let before = std::mem::take(&mut self.disks_clear_ms);
        let mut unconfirmed = BTreeSet::new();
        for deletion in state.series_deletions().filter(|it| it.has(Effect::Erased)) {
            let id = deletion.id.clone();
            if !state.findings_on_disks().all(|(_, found)| found.is_clear_of(deletion)) {
                unconfirmed.insert(id);
            } else if reported.is_none_or(|found| !found.is_clear_of(deletion)) {
                // If cluster time was set back, no list would do for a long time.
                let since_ms = before.get(&id).map_or(now_ms, |since_ms| now_ms.min(*since_ms));
                self.disks_clear_ms.insert(id.clone(), since_ms);
                if !shipping.listings().request_list_since(since_ms + 1) {
                    unconfirmed.insert(id);
                }
            }
        }
        unconfirmed
    }

    async fn search(
        &mut self,
        shipping: &Shipping,
        erasures: &Erasures,
        findings: &mut Findings,
    ) -> Result<Option<Remnants>, StorageError> {
        let index = shipping.index();
        let (listing, options) = (index.listing(), index.options());
        self.searched.keep(&listing.ulids().collect());
        let mixed = BTreeSet::from_iter(mixed_blocks(&listing));
        let began = Instant::now();
        let mut remnants = Remnants::default();
        for (block, tenant) in Vec::from_iter(listing.blocks_with_tenants(&options)) {
            let ulid = block.ulid;
            if tenant.as_ref().is_some_and(|tenant| !erasures.tombstones.contains_key(tenant)) {
                continue;
            }
            let mut new = erasures.after(self.searched.through(ulid), tenant.as_ref());
            new.retain(|tombstone| block.may_have_deleted(tombstone));
            let found = match tenant {
                _ if new.is_empty() => Some(BTreeSet::new()),
                Some(_) => index.deletions_in(block, &new).await?,
                None => None,
            };
            let obstacle =
                block.obstacle(erasures.state.settings.owns_foreign, mixed.contains(&ulid));
            let Some(found) = found else {
                let is_leaving = matches!(obstacle, Obstacle::Replaced | Obstacle::Marked);
                let why = words(if is_leaving { obstacle } else { Obstacle::Damaged });
                remnants.add(erasures.are_open(&new), ulid, why);
                continue;
            };
            let found = self.searched.add(ulid, erasures.through, found);
            let is_for_jobs = matches!(obstacle, Obstacle::NotRewritten | Obstacle::Replaced);
            if !found.is_empty() && is_for_jobs && findings.blocks.len() < BLOCKS_MAX {
                findings.blocks.insert(ulid.to_string());
            }
            remnants.add(found, ulid, words(obstacle));
            if !new.is_empty() && began.elapsed() > STEP_MAX {
                return Ok(None);
            }
        }
        Ok(Some(remnants))
    }
}

/// Looks at the folders without a meta. All nodes have finished the jobs and uploads that they
/// began before these deletions were final, so what such a job has left is removed.
async fn search_unfinished(
    blocks: &Blocks,
    shipping: &Shipping,
    erasures: &Erasures,
    deletions: &[&SeriesDeletion],
    remnants: &mut Remnants,
) -> Result<(), StorageError> {
    let index = shipping.index();
    let listing = index.listing();
    let mut abandoned = BTreeMap::new();
    let with_tenant = listing.leftovers(index.bucket().store().as_ref()).await?;
    let mut without_tenant = Vec::from_iter(listing.unfinished_uploads());
    without_tenant.retain(|ulid| !with_tenant.contains_key(ulid));
    for (ulid, tenant) in with_tenant {
        let own = Vec::from_iter(deletions.iter().filter(|it| it.tenant == tenant.as_str()));
        if !own.is_empty() {
            let honored = index.deletions_of_earlier_job(ulid).await?;
            if honored.is_some_and(|honored| own.iter().any(|it| !honored.contains(&it.id))) {
                abandoned.insert(ulid, tenant);
            }
        }
    }
    blocks.erase_leftovers(abandoned).await?;
    for ulid in without_tenant {
        let mut tombstones = erasures.after(0, None);
        tombstones.retain(|tombstone| deletions.iter().any(|it| it.id == tombstone.deletion));
        let found = index.deletions_in_upload(ulid, &tombstones).await?;
        let mut found = found.unwrap_or_else(|| erasures.are_open(&tombstones));
        if is_tagged_as_import(ulid) {
            // Only its meta would say which revision it belongs to.
            found.extend(deletions.iter().filter(|it| it.is_of_revision()).map(|it| it.id.clone()));
        }
        remnants.add(found, ulid, words(Obstacle::Unfinished));
    }
    Ok(())
}
