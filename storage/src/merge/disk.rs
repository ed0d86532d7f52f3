//! Merges the blocks on a node's disk, so that long queries open few of them.
//!
//! As in the bucket there are two steps: one adds the result, and a later one deletes its sources.
//! A crash in between leaves two copies of some samples, and the next plan has the second step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::Files;
use proto::tombstones::Tombstone;
use ulid::Ulid;

use super::input::Location;
use super::series::Treatment;
use super::staging::Staging;
use super::{Erasing, INDEX_BYTES_MAX, INPUTS_MAX, Merge, MergeError, MergeJob};
use crate::StorageError;
use crate::block::format::{INDEX_FILE, SEGMENT_BYTES_MAX};
use crate::block::{BlockMeta, CREATION_SUFFIX, publish};
use crate::chunk::Packing;

/// Short ranges in a long one: 8 hours in 2 days.
const SHORT_RANGES: i64 = 6;

/// What a plan depends on beside the blocks.
#[derive(Clone, Copy, Debug)]
pub struct DiskRules {
    /// The long range, aligned to 1970.
    pub range_ms: i64,
    /// No range is merged that is longer than this.
    pub range_ms_max: i64,
    /// Cluster time, milliseconds since 1970.
    pub now_ms: i64,
}

/// A step on a node's disk.
#[derive(Clone, Debug, PartialEq)]
pub enum DiskJob {
    /// Adds a block with the samples of these, which are sorted by time.
    Merge(Vec<Arc<BlockMeta>>),
    /// Deletes blocks whose sources the result has, once it has passed all checksums.
    Replace {
        /// The block that stays.
        result: Ulid,
        /// Those that go.
        replaced: Vec<Ulid>,
    },
}

/// The steps that are due, the oldest range first. `metas` are the blocks that are not damaged. A
/// range waits until each of its blocks `is_ready`.
pub fn plan_disk(
    metas: &[Arc<BlockMeta>],
    rules: DiskRules,
    is_ready: impl Fn(&BlockMeta) -> bool,
) -> Vec<DiskJob> {
    let mut ranges: BTreeMap<_, Vec<&Arc<BlockMeta>>> = BTreeMap::new();
    for meta in metas.iter().filter(|meta| meta.extension().is_some() || meta.is_result()) {
        let labels = meta.thanos.as_ref().map(|thanos| &thanos.labels);
        if let Some(end_ms) = end_of_range(meta, rules.range_ms) {
            ranges.entry((end_ms, labels)).or_default().push(meta);
        }
    }
    let mut jobs = Vec::new();
    for ((end_ms, _), mut blocks) in ranges {
        blocks.sort_by_key(|meta| (meta.min_time, meta.ulid));
        if let Some(job) = replacement(&blocks) {
            jobs.push(job);
            continue;
        }
        // As in the bucket: 14 hours, since nodes take late samples for 12.
        let is_closed = end_ms.saturating_add(rules.range_ms * 14 / 48) <= rules.now_ms;
        let runs = if is_closed && rules.range_ms <= rules.range_ms_max {
            vec![blocks]
        } else {
            short_runs(&blocks, rules)
        };
        let ready = runs.iter().filter(|run| run.len() > 1 && run.iter().all(|m| is_ready(m)));
        jobs.extend(ready.map(|run| fitting(run)).filter(|run| run.len() > 1).map(DiskJob::Merge));
    }
    jobs
}

/// `None` if the block reaches into the next range.
fn end_of_range(meta: &BlockMeta, range_ms: i64) -> Option<i64> {
    let end_ms = (meta.min_time.checked_div_euclid(range_ms)? + 1).saturating_mul(range_ms);
    (meta.max_time <= end_ms).then_some(end_ms)
}

/// The blocks of each short range that is over. Results are left out, or each late block would make
/// the node write its range again.
fn short_runs<'m>(blocks: &[&'m Arc<BlockMeta>], rules: DiskRules) -> Vec<Vec<&'m Arc<BlockMeta>>> {
    let short_ms = rules.range_ms / SHORT_RANGES;
    let mut runs: BTreeMap<i64, Vec<_>> = BTreeMap::new();
    for meta in blocks.iter().filter(|meta| short_ms <= rules.range_ms_max && !meta.is_result()) {
        // By then the last window is cut.
        let is_over = |end_ms: &i64| end_ms.saturating_add(short_ms / 4) <= rules.now_ms;
        if let Some(end_ms) = end_of_range(meta, short_ms).filter(is_over) {
            runs.entry(end_ms).or_default().push(*meta);
        }
    }
    runs.into_values().collect()
}

fn replacement(blocks: &[&Arc<BlockMeta>]) -> Option<DiskJob> {
    blocks.iter().filter(|meta| meta.is_result()).find_map(|result| {
        let sources: BTreeSet<Ulid> = result.origins().collect();
        let others = blocks.iter().filter(|other| other.ulid != result.ulid);
        let covered = others.filter(|other| other.origins().all(|s| sources.contains(&s)));
        let replaced: Vec<Ulid> = covered.map(|other| other.ulid).collect();
        (!replaced.is_empty()).then_some(DiskJob::Replace { result: result.ulid, replaced })
    })
}

/// The first blocks, as many as one merge takes.
fn fitting(blocks: &[&Arc<BlockMeta>]) -> Vec<Arc<BlockMeta>> {
    let mut bytes = 0;
    let first = blocks.iter().take(INPUTS_MAX).take_while(|meta| {
        bytes += meta.file_bytes().get(INDEX_FILE).unwrap_or(&0);
        bytes <= INDEX_BYTES_MAX
    });
    first.map(|meta| Arc::clone(meta)).collect()
}

/// A result whose files are written. They are removed if it is dropped.
pub struct StagedBlock {
    staging: Staging<'static>,
    dir: PathBuf,
    meta: BlockMeta,
}

impl StagedBlock {
    /// Makes it a block of its directory, durably.
    pub fn publish(self) -> Result<BlockMeta, StorageError> {
        publish(self.staging.files.as_ref(), &self.staging.dir, &self.dir, &self.meta)?;
        Ok(self.meta)
    }
}

/// Writes the result of a [`DiskJob::Merge`] of blocks in `dir`, without the samples that the
/// tombstones of its tenant cover. It blocks between awaits.
pub async fn merge_on_disk(
    files: Arc<dyn Files>,
    dir: &Path,
    inputs: &[Arc<BlockMeta>],
    ulid: Ulid,
    memory_bytes: u64,
    tombstones: &[Tombstone],
    packing: Packing,
) -> Result<StagedBlock, MergeError> {
    let metas = Vec::from_iter(inputs.iter().map(|meta| BlockMeta::clone(meta)));
    let merge = Merge {
        job: &job_of(&metas, ulid)?,
        metas,
        treatment: if packing == Packing::Off {
            Treatment::Merge
        } else {
            Treatment::Pack(packing)
        },
        erasing: Erasing { tombstones, options: None },
        memory_bytes,
        segment_bytes_max: SEGMENT_BYTES_MAX,
    };
    let locations = vec![Location::Disk(files.as_ref(), dir); inputs.len()];
    // The next start removes a folder of this name.
    let mut staging = Staging::on_disk(files.clone(), dir.join(format!("{ulid}{CREATION_SUFFIX}")));
    let meta = merge.run(&mut staging, &locations).await?;
    Ok(StagedBlock { staging, dir: dir.to_owned(), meta })
}

pub(super) fn job_of(inputs: &[BlockMeta], ulid: Ulid) -> Result<MergeJob, StorageError> {
    let first = inputs.first().and_then(|meta| meta.thanos.as_ref());
    let first = first.ok_or_else(|| StorageError::Invalid("a merge needs blocks".to_owned()))?;
    Ok(MergeJob {
        inputs: inputs.iter().map(|meta| meta.ulid).collect(),
        ulid,
        labels: first.labels.clone(),
        is_of_nodes: true,
        resolution_ms: 0,
        repaired: Vec::new(),
    })
}

#[cfg(test)]
mod tests;
