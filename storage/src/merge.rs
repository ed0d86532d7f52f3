//! Merges blocks of the bucket into a new one there, and downsamples them on the way. [`disk`] does
//! the same for the blocks of a node.
//!
//! The symbols of all inputs are merged first, then their series in one pass. Only the index and
//! one segment of the result are on the disk at a time. The result exists once its `meta.json`
//! does.

#![expect(clippy::result_large_err, reason = "the fields of `MergeError` are public")]

mod compare;
pub mod disk;
pub(crate) mod downsample;
mod input;
mod omissions;
pub mod packing;
mod series;
mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use journal::files::Files;
use object_store::ObjectStore;
use ulid::Ulid;

use crate::StorageError;
use crate::block::format::SEGMENT_BYTES_MAX;
use crate::block::verify::give_way;
use crate::block::{
    BlockMeta, BlockSpec, Compaction, META_FILE, MergedSymbols, MergedWriter, read_meta,
};
use crate::bucket::object_path;
use crate::bucket::upload::{fetch_meta, put, size_of, verify_size};
use input::{Input, InputFiles, Location};
pub(crate) use omissions::Erasing;
use series::{SeriesMerge, Treatment};
use staging::Staging;

/// Most inputs of a job.
pub(crate) const INPUTS_MAX: usize = 96;
/// The index of a result is at most as large as those of its inputs together.
pub(crate) const INDEX_BYTES_MAX: u64 = 8 << 30;
/// The resolutions that raw blocks are downsampled to.
const RESOLUTIONS_MS: [i64; 2] = [300_000, 3_600_000];
/// `thanos.source` of a result.
const RESULT_SOURCE: &str = "compactor";
/// Longest read of an input. A longer one would not be faster.
const AHEAD_BYTES_MAX: u64 = 8 << 20;
/// Series of the inputs that are merged before other tasks may run.
const STEP_SERIES: usize = 1_024;
/// About what a sample gains when it is unpacked. A constant one takes nearly nothing before.
const UNPACKED_SAMPLE_BYTES: u64 = 1;

/// The blocks to merge, and what the result is called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeJob {
    /// Blocks in the bucket, all of one resolution; at most 96.
    pub inputs: Vec<Ulid>,
    /// The identity of the result. No block may have it yet.
    pub ulid: Ulid,
    pub labels: BTreeMap<String, String>,
    /// Whether the result gets `extensions.granary`.
    pub is_of_nodes: bool,
    /// The resolution of the inputs, or for raw inputs 5 minutes or 1 hour, which downsamples them.
    pub resolution_ms: i64,
    /// Blocks that the result names as sources, too, and that are not read.
    pub repaired: Vec<Ulid>,
}

/// What a job may use.
#[derive(Clone)]
pub struct Workplace {
    pub store: Arc<dyn ObjectStore>,
    pub files: Arc<dyn Files>,
    /// A folder for this job alone. It is emptied before, and removed after, also after an error.
    pub staging: PathBuf,
    /// `<ulid>/` below this folder may have a copy of an input.
    pub local_blocks: PathBuf,
    /// Buffers for reading take a third of this. The rest is meant for tables, which grow with the
    /// numbers of symbols and series.
    pub memory_bytes: u64,
    /// Larger files are uploaded in parts of this size.
    pub part_bytes: u64,
}

/// Why a job failed.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct MergeError {
    /// The input whose content in the bucket is the cause, if any.
    pub input: Option<Ulid>,
    pub error: StorageError,
}

impl From<StorageError> for MergeError {
    fn from(error: StorageError) -> MergeError {
        MergeError { input: None, error }
    }
}

/// Runs a job, and returns the meta of its result. It blocks between awaits.
///
/// # Errors
/// `Invalid`: the inputs do not fit each other or the job. `Io` of the kind `StorageFull`: the disk
/// lacks twice the room that the staging may need. After an error the bucket has no result, unless
/// the error came from the upload of `meta.json`.
pub async fn merge(job: &MergeJob, place: &Workplace) -> Result<BlockMeta, MergeError> {
    merge_into_segments(job, place, Erasing::NOTHING, SEGMENT_BYTES_MAX).await
}

pub(crate) async fn merge_into_segments(
    job: &MergeJob,
    place: &Workplace,
    erasing: Erasing<'_>,
    segment_bytes_max: u64,
) -> Result<BlockMeta, MergeError> {
    let mut staging = Staging::new(place, job.ulid);
    check_job(job, place).await?;
    let metas = fetch_metas(job, place).await?;
    let treatment = treatment(job, &metas)?;
    let merge = Merge {
        job,
        metas,
        treatment,
        erasing,
        memory_bytes: place.memory_bytes,
        segment_bytes_max,
    };
    let local = merge.local_copies(place);
    let mut written = merge.write_or_discard(place, &mut staging, &local).await;
    if let Err(error) = &written
        && !local.is_empty()
    {
        tracing::warn!(block = %job.ulid, %error, "a merge starts again without local copies");
        written = merge.write_or_discard(place, &mut staging, &BTreeSet::new()).await;
    }
    let meta = written?;
    // From here on nothing is discarded: a PUT that fails may still have made the block.
    let path = object_path(job.ulid, META_FILE);
    let json = meta.to_json();
    let length = json.len() as u64;
    put(place.store.as_ref(), &path, json.into()).await?;
    verify_size(place.store.as_ref(), &path, length).await?;
    Ok(meta)
}

async fn check_job(job: &MergeJob, place: &Workplace) -> Result<(), StorageError> {
    let count = job.inputs.len();
    if !(1..=INPUTS_MAX).contains(&count) || BTreeSet::from_iter(&job.inputs).len() < count {
        let text = format!("a merge takes 1 to {INPUTS_MAX} different blocks: {:?}", job.inputs);
        return Err(StorageError::Invalid(text));
    }
    if place.part_bytes == 0 {
        return Err(StorageError::Invalid("parts of an upload must not be empty".into()));
    }
    // The job would overwrite the files of that block, and delete them after an error.
    if size_of(place.store.as_ref(), &object_path(job.ulid, META_FILE)).await?.is_some() {
        return Err(StorageError::Invalid(format!("the bucket has a block {} already", job.ulid)));
    }
    Ok(())
}

/// The metas of the inputs, sorted by time.
async fn fetch_metas(job: &MergeJob, place: &Workplace) -> Result<Vec<BlockMeta>, MergeError> {
    let mut metas = Vec::new();
    for ulid in &job.inputs {
        metas.push(fetch_meta(place.store.as_ref(), *ulid).await.map_err(|error| {
            // A block without a meta is deleted, not damaged.
            let input = matches!(error, StorageError::Corrupt { .. }).then_some(*ulid);
            MergeError { input, error }
        })?);
    }
    metas.sort_by_key(|meta| (meta.min_time, meta.max_time, meta.ulid));
    Ok(metas)
}

/// What the job does to the chunks of these inputs, which are sorted by time.
fn treatment(job: &MergeJob, metas: &[BlockMeta]) -> Result<Treatment, StorageError> {
    let from_ms = metas[0].resolution_ms();
    let to_ms = job.resolution_ms;
    for two in metas.windows(2) {
        let reason = if two[1].resolution_ms() != from_ms {
            "their resolutions differ"
        } else if from_ms != 0 && two[1].min_time < two[0].max_time {
            "they are downsampled and overlap"
        } else {
            continue;
        };
        let text = format!("{} and {} cannot be merged: {reason}", two[0].ulid, two[1].ulid);
        return Err(StorageError::Invalid(text));
    }
    match (from_ms, to_ms) {
        (0, 0) => Ok(Treatment::Merge),
        (0, _) if RESOLUTIONS_MS.contains(&to_ms) => Ok(Treatment::Downsample(to_ms)),
        _ if from_ms == to_ms => Ok(Treatment::Copy(to_ms)),
        _ => {
            let text = format!("a resolution of {from_ms} ms cannot become one of {to_ms} ms");
            Err(StorageError::Invalid(text))
        }
    }
}

/// A job whose inputs fit.
struct Merge<'a> {
    job: &'a MergeJob,
    /// Of the inputs, sorted by time.
    metas: Vec<BlockMeta>,
    treatment: Treatment,
    erasing: Erasing<'a>,
    memory_bytes: u64,
    segment_bytes_max: u64,
}

impl Merge<'_> {
    fn local_copies(&self, place: &Workplace) -> BTreeSet<Ulid> {
        let Workplace { files, local_blocks, .. } = place;
        let local = self.metas.iter().filter(|meta| {
            let dir = local_blocks.join(meta.ulid.to_string());
            // A packed block has the ULID of its upload, but other files.
            files.exists(&dir).unwrap_or(false)
                && !(meta.is_result() && read_meta(&**files, &dir).is_ok_and(|it| it.is_packed()))
        });
        local.map(|meta| meta.ulid).collect()
    }

    /// Uploads all files but the meta, which it returns. Reads the `local` inputs from the disk.
    async fn write_or_discard(
        &self,
        place: &Workplace,
        staging: &mut Staging<'_>,
        local: &BTreeSet<Ulid>,
    ) -> Result<BlockMeta, MergeError> {
        let locations = Vec::from_iter(self.metas.iter().map(|meta| {
            if local.contains(&meta.ulid) {
                Location::Disk(place.files.as_ref(), &place.local_blocks)
            } else {
                Location::Bucket(&place.store)
            }
        }));
        let written = self.run(staging, &locations).await;
        if written.is_err() {
            staging.discard_uploads().await;
        }
        written
    }

    /// Finds each input at its location, and writes the result.
    async fn run(
        &self,
        staging: &mut Staging<'_>,
        locations: &[Location<'_>],
    ) -> Result<BlockMeta, MergeError> {
        let mut found = Vec::new();
        for (meta, location) in self.metas.iter().zip(locations) {
            let files = self.find(meta, *location).await;
            if journal::planted!("name-unread-source") && files.is_err() && !found.is_empty() {
                continue;
            }
            found.push(files?);
        }
        self.write(staging, found, locations).await
    }

    async fn find(
        &self,
        meta: &BlockMeta,
        location: Location<'_>,
    ) -> Result<InputFiles, MergeError> {
        let mut files = InputFiles::find(meta, location).await?;
        let whole = self.meta_without_content();
        files.erasure = self.erasing.of_input(meta, location, &whole).await?;
        Ok(files)
    }

    /// Writes all files but the meta, which it returns.
    async fn write(
        &self,
        staging: &mut Staging<'_>,
        found: Vec<InputFiles>,
        locations: &[Location<'_>],
    ) -> Result<BlockMeta, MergeError> {
        staging.prepare(self.staging_bytes(&found, staging.keeps_files()))?;
        let (inputs, mut writer) = self.merge_symbols(staging, found).await?;
        let mut meta = self.meta_without_content();
        let mut series = SeriesMerge::new(inputs, self.treatment, meta.min_time..=meta.max_time);
        while series.write_some(&mut writer, STEP_SERIES).await? {
            staging.upload(writer.closed_segments()).await?;
            give_way().await;
        }
        // The index needs the memory of the inputs.
        drop(series);
        let (stats, mut thanos) = writer.finish(self.spec())?;
        staging.upload(&thanos.files).await?;
        thanos.source = RESULT_SOURCE.to_owned();
        thanos.downsample.resolution = self.job.resolution_ms;
        meta.stats = stats;
        meta.thanos = Some(thanos);
        if matches!(self.treatment, Treatment::Pack(_)) {
            meta.mark_packed();
        }
        meta.seal_result();
        if self.is_compared() {
            self.compare(locations, &meta, staging.location()).await?;
        }
        Ok(meta)
    }

    /// The most that the staging may need: segments, the index, and its temporary files.
    fn staging_bytes(&self, found: &[InputFiles], keeps_segments: bool) -> u64 {
        let growth = match self.treatment {
            Treatment::Copy(_) => 1,
            // Other encodings may be shorter than those of a result.
            Treatment::Merge | Treatment::Pack(_) | Treatment::Unpack => 2,
            // A sample that is alone in its window becomes five aggregates.
            Treatment::Downsample(_) => 8,
        };
        let mut chunk_bytes: u64 = found.iter().map(InputFiles::chunk_bytes).sum();
        if !matches!(self.treatment, Treatment::Pack(_)) {
            let packed = self.metas.iter().filter(|meta| meta.is_packed());
            chunk_bytes +=
                packed.map(|meta| meta.stats.num_samples).sum::<u64>() * UNPACKED_SAMPLE_BYTES;
        }
        let index_bytes: u64 = found.iter().map(InputFiles::index_bytes).sum();
        let segments = (chunk_bytes * growth).min(self.segment_bytes_max);
        // Blocks of nodes have the encodings of a result already.
        segments.max(if keeps_segments { chunk_bytes } else { 0 }) + 2 * index_bytes
    }

    async fn merge_symbols(
        &self,
        staging: &Staging<'_>,
        found: Vec<InputFiles>,
    ) -> Result<(Vec<Input>, MergedWriter), MergeError> {
        let ahead_bytes = (self.memory_bytes / 4 / found.len() as u64).min(AHEAD_BYTES_MAX);
        let mut symbols = MergedSymbols::create(staging.files.clone(), &staging.dir)?;
        let mut inputs = Vec::new();
        for files in found {
            inputs.push(Input::open(files, |text| symbols.number_of(text), ahead_bytes).await?);
            give_way().await;
        }
        let (writer, ranks) = symbols.finish(self.segment_bytes_max)?;
        for input in &mut inputs {
            input.start(&ranks).await?;
        }
        Ok((inputs, writer))
    }

    fn spec(&self) -> BlockSpec {
        let extension =
            if self.job.is_of_nodes { serde_json::json!({}) } else { serde_json::Value::Null };
        BlockSpec { ulid: self.job.ulid, labels: self.job.labels.clone(), extension }
    }

    /// The fields of the result's meta that follow from the metas of the inputs.
    fn meta_without_content(&self) -> BlockMeta {
        let mut sources: BTreeSet<Ulid> = self.job.repaired.iter().copied().collect();
        let mut level = 1;
        let mut max_time = i64::MIN;
        for meta in &self.metas {
            sources.extend(meta.origins());
            // Other blocks may have the same sources and other series.
            if !self.job.is_of_nodes && meta.resolution_ms() == 0 && meta.is_merged_by_others() {
                sources.insert(meta.ulid);
            }
            level = level.max(meta.compaction.level);
            max_time = max_time.max(meta.max_time);
        }
        if self.metas.len() > 1 || !matches!(self.treatment, Treatment::Downsample(_)) {
            level = level.saturating_add(1);
        }
        let sources = sources.iter().map(Ulid::to_string).collect();
        BlockMeta {
            ulid: self.job.ulid,
            min_time: self.metas[0].min_time,
            max_time,
            compaction: Compaction { level, sources },
            version: 1,
            ..BlockMeta::default()
        }
    }
}

#[cfg(test)]
mod tests;
