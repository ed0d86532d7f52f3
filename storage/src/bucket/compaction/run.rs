//! Runs a job. The list behind it may be old, so each step that loses something asks the bucket.

#![expect(clippy::result_large_err, reason = "the fields of `JobError` are public")]

use futures::TryStreamExt;
use object_store::path::Path as ObjectPath;
use proto::tombstones::Tombstone;
use ulid::Ulid;

use super::plan::UPLOAD_MS_MAX;
use super::{ERASE, Job, Output, Rules, Work};
use crate::StorageError;
use crate::block::damage::is_damage;
use crate::block::format::{INDEX_FILE, SEGMENT_BYTES_MAX};
use crate::block::{META_FILE, tagged, tagged_as_backdated, tagged_as_import};
use crate::bucket::deleted::erasure::{JOB_FILE, delete_job_note, put_job_note};
use crate::bucket::listing::files_of;
use crate::bucket::marks::{Reason, deletion_mark, mark, unmark};
use crate::bucket::upload::delete_unmarked;
use crate::bucket::verify::verify_one;
use crate::bucket::{delete_block, is_marked};
use crate::merge::{Erasing, MergeError, MergeJob, Workplace, merge_into_segments};
use crate::objstore::Bucket;

pub struct JobContext {
    pub bucket: Bucket,
    /// Disk and memory for a merge.
    pub place: Workplace,
    /// The rules of its plan, with the times of now.
    pub rules: Rules,
    /// For the block that it may write.
    pub ulid: Ulid,
}

#[derive(Debug)]
pub struct JobError {
    /// The block whose content is the cause, if any.
    pub block: Option<Ulid>,
    pub error: StorageError,
}

impl From<StorageError> for JobError {
    fn from(error: StorageError) -> JobError {
        JobError { block: None, error }
    }
}

/// Runs a job, and returns the bytes of the block that it wrote. That block lacks the samples that
/// the tombstones cover. The job may be canceled at any await.
pub async fn run_job(
    job: &Job,
    context: &JobContext,
    tombstones: &[Tombstone],
) -> Result<u64, JobError> {
    let store = context.bucket.store().as_ref();
    match &job.work {
        Work::Write(output) => return write(job, output, context, tombstones).await,
        Work::Mark { reason, is_cut_off, proofs } => {
            let mut proofs = proofs.as_slice();
            if journal::planted!("mark-before-read-back") {
                proofs = &[];
            }
            prove(&context.bucket, proofs).await?;
            for ulid in &job.blocks {
                // A mark must not make a folder for a block that another node has deleted.
                if files_of(&context.bucket, *ulid).await?.contains_key(META_FILE) {
                    let now_ms = context.rules.now_ms;
                    mark(store, *ulid, *reason, *is_cut_off, &job.tenant, now_ms).await?;
                }
            }
        }
        Work::Delete { proofs, delay_ms } => delete(job, proofs, *delay_ms, context).await?,
        Work::DeleteConfirmed { proofs } => delete_confirmed(job, proofs, context).await?,
        Work::Unmark => {
            for ulid in &job.blocks {
                unmark(store, *ulid).await?;
            }
        }
        Work::Clean => {
            for ulid in &job.blocks {
                clean(*ulid, context).await?;
            }
        }
    }
    Ok(0)
}

async fn write(
    job: &Job,
    output: &Output,
    context: &JobContext,
    tombstones: &[Tombstone],
) -> Result<u64, JobError> {
    let mut ulid = context.ulid;
    let mut repaired = output.repaired.clone();
    // A downsampled block with a source that no other resolution has could never expire. So it
    // replaces the damaged ones by the lower ULID. So does a rewrite, which keeps its sources.
    if (output.resolution_ms > 0 || output.kind == ERASE)
        && let Some(oldest) = repaired.drain(..).min()
    {
        let time_ms = oldest.timestamp_ms().saturating_sub(1);
        ulid = tagged_as_backdated(Ulid::from_parts(time_ms, ulid.random()));
    }
    // A repair names it as a source, where the tag says whose samples it has.
    if output.is_of_nodes {
        ulid = tagged(ulid);
    } else if output.is_imported {
        ulid = tagged_as_import(ulid);
    }
    let merge_job = MergeJob {
        inputs: job.blocks.clone(),
        ulid,
        labels: output.labels.clone(),
        is_of_nodes: output.is_of_nodes,
        resolution_ms: output.resolution_ms,
        repaired,
    };
    let store = context.bucket.store().as_ref();
    let deletions = tombstones.iter().map(|tombstone| tombstone.deletion.as_str()).collect();
    put_job_note(store, ulid, &job.tenant, output.kind, &deletions).await?;
    let erasing = Erasing { tombstones, options: Some(&context.rules.options) };
    let merged = merge_into_segments(&merge_job, &context.place, erasing, SEGMENT_BYTES_MAX).await;
    if let Err(error) = delete_job_note(store, ulid, merged.is_ok()).await {
        tracing::warn!(block = %ulid, %error, "the note of a job stays in the bucket");
    }
    match merged {
        Ok(meta) => Ok(meta.file_bytes().values().sum()),
        Err(MergeError { input, error }) => Err(blame(&context.bucket, input, error).await),
    }
}

/// Checks that blocks are whole and stay.
async fn prove(bucket: &Bucket, proofs: &[Ulid]) -> Result<(), JobError> {
    for ulid in proofs {
        if let Err(error) = verify_one(bucket, *ulid).await {
            return Err(blame(bucket, is_damage(&error).then_some(*ulid), error).await);
        }
    }
    for ulid in proofs {
        if is_marked(bucket.store().as_ref(), *ulid).await? {
            let text = format!("the block {ulid} has been marked for deletion since the last list");
            return Err(StorageError::Invalid(text).into());
        }
    }
    Ok(())
}

/// A block that was deleted since the list is not damaged.
async fn blame(bucket: &Bucket, block: Option<Ulid>, error: StorageError) -> JobError {
    let Some(ulid) = block else { return error.into() };
    let is_there = files_of(bucket, ulid).await.is_ok_and(|files| files.contains_key(META_FILE));
    JobError { block: block.filter(|_| is_there), error }
}

async fn delete(
    job: &Job,
    proofs: &[Ulid],
    delay_ms: Option<i64>,
    context: &JobContext,
) -> Result<(), JobError> {
    let store = context.bucket.store().as_ref();
    let mut proofs = proofs;
    if journal::planted!("delete-without-second-look") {
        proofs = &[];
    }
    if let Err(failure) = prove(&context.bucket, proofs).await {
        // Queries must read these blocks again, and no other compactor may delete them.
        for ulid in job.blocks.iter().filter(|_| failure.block.is_some()) {
            unmark(store, *ulid).await?;
        }
        return Err(failure);
    }
    // A block that the bucket refuses to delete must not keep the others there.
    let mut outcome = Ok(());
    for ulid in &job.blocks {
        let mark = deletion_mark(store, *ulid).await?;
        if mark.is_some_and(|mark| context.rules.is_due_after(mark.time_s, delay_ms)) {
            outcome = outcome.and(delete_block(store, *ulid).await);
        }
    }
    Ok(outcome?)
}

async fn delete_confirmed(
    job: &Job,
    proofs: &[Ulid],
    context: &JobContext,
) -> Result<(), JobError> {
    let store = context.bucket.store().as_ref();
    prove(&context.bucket, proofs).await?;
    let mut outcome = Ok(());
    for ulid in &job.blocks {
        // The mark lets `clean` finish an interrupted deletion.
        let marked =
            mark(store, *ulid, Reason::Expired, false, &job.tenant, context.rules.now_ms).await;
        outcome = outcome.and(match marked {
            Ok(()) => delete_block(store, *ulid).await,
            Err(_) => delete_unmarked(store, *ulid).await,
        });
    }
    Ok(outcome?)
}

/// Deletes what an upload or a deletion has left.
async fn clean(ulid: Ulid, context: &JobContext) -> Result<(), StorageError> {
    let bucket = &context.bucket;
    let store = bucket.store().as_ref();
    let listed = store.list(Some(&ObjectPath::from(ulid.to_string()))).try_collect().await;
    let objects: Vec<_> = listed.map_err(|error| bucket.explain(error))?;
    let has = |name| objects.iter().any(|object| object.location.filename() == Some(name));
    let touched_ms = objects.iter().map(|object| object.last_modified.timestamp_millis()).max();
    let is_old = touched_ms.is_some_and(|at_ms| at_ms + UPLOAD_MS_MAX < context.rules.guarded_ms);
    if has(META_FILE) || !is_old {
        return Ok(());
    }
    // With its index the block is whole but for its meta, which somebody may have removed.
    if !has(INDEX_FILE) || has(JOB_FILE) || deletion_mark(store, ulid).await?.is_some() {
        delete_block(store, ulid).await?;
    }
    Ok(())
}
