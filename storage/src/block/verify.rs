//! Verifies a whole block on the disk: its files, their sizes and all checksums.

use std::path::Path;
use std::task::Poll;

use journal::files::Files;
use proto::varint::take_uvarint;

use super::format::{CHUNKS_DIR, INDEX_FILE, Origin, SEGMENT_HEADER_BYTES, checked};
use super::index::Index;
use super::source::{FileSource, ReadAt, Source};
use super::{BlockMeta, check_segment_head};
use crate::StorageError;

/// Bytes of a segment that are read at once. No chunk entry may be longer.
const STEP_BYTES: u64 = 4 << 20;

/// Reads the whole block in `dir` by blocking calls of at most [`STEP_BYTES`], and lets other tasks
/// run between them. Returns the paths of its files below `dir`, without `meta.json`, chunks first.
pub(crate) async fn verify_block(
    files: &dyn Files,
    dir: &Path,
    meta: &BlockMeta,
) -> Result<Vec<String>, StorageError> {
    let names = block_files(files, dir)?;
    let mut chunks = 0;
    for name in &names {
        let source = FileSource::open(files, &dir.join(name))?;
        check_size(&source, name, meta)?;
        chunks += verify_file(Source::Local(Box::new(source)), name, meta).await?;
    }
    for name in meta.file_bytes().keys() {
        if !names.iter().any(|found| found == name) {
            let reason = format!("{name} is missing");
            return Err(StorageError::corrupt(dir.display().to_string(), reason));
        }
    }
    if chunks != meta.stats.num_chunks {
        let reason = format!("it has {chunks} chunks, the meta says {}", meta.stats.num_chunks);
        return Err(StorageError::corrupt(dir.display().to_string(), reason));
    }
    Ok(names)
}

fn block_files(files: &dyn Files, dir: &Path) -> Result<Vec<String>, StorageError> {
    let chunks = files
        .list(&dir.join(CHUNKS_DIR))
        .map_err(|e| StorageError::io(format!("list {}/{CHUNKS_DIR}", dir.display()), e))?;
    let segments = chunks.into_iter().filter(|entry| !entry.is_dir);
    let mut names: Vec<String> =
        segments.map(|entry| format!("{CHUNKS_DIR}/{}", entry.name)).collect();
    names.push(INDEX_FILE.to_owned());
    Ok(names)
}

fn check_size(source: &FileSource, name: &str, meta: &BlockMeta) -> Result<(), StorageError> {
    let named = meta.file_bytes().get(name).copied();
    if named == Some(source.size()) {
        return Ok(());
    }
    let reason = format!("it has {} bytes, the meta says {named:?}", source.size());
    Err(StorageError::corrupt(source.name(), reason))
}

/// Verifies the index or a segment of a block. Returns the number of its chunks.
pub(crate) async fn verify_file(
    source: Source,
    name: &str,
    meta: &BlockMeta,
) -> Result<u64, StorageError> {
    if name != INDEX_FILE {
        return verify_segment(&source, |_| Ok(())).await;
    }
    Index::open(source).await?.verify(&meta.stats).await?;
    Ok(0)
}

type EncodingCheck = fn(u8) -> Result<(), StorageError>;

/// Checks all chunks of a segment and returns their number.
pub(crate) async fn verify_segment(
    source: &Source,
    check: EncodingCheck,
) -> Result<u64, StorageError> {
    let head = source.read(0..SEGMENT_HEADER_BYTES).await?;
    check_segment_head(&head, source.name())?;
    let mut offset = SEGMENT_HEADER_BYTES;
    let mut chunks = 0;
    while offset < source.size() {
        let (bytes, more) = verify_step(source, offset, check).await?;
        offset += bytes;
        chunks += more;
        give_way().await;
    }
    Ok(chunks)
}

/// Checks the chunks that are whole within one step. Returns their bytes and number.
async fn verify_step(
    source: &Source,
    offset: u64,
    check: EncodingCheck,
) -> Result<(u64, u64), StorageError> {
    let end = (offset + STEP_BYTES).min(source.size());
    let bytes = source.read(offset..end).await?;
    let mut rest = bytes.as_ref();
    let mut chunks = 0;
    while let Some((framed, after)) = take_entry(rest) {
        let offset = offset + (bytes.len() - rest.len()) as u64;
        checked(framed, Origin { file: source.name(), offset })?;
        check(framed[0])?;
        rest = after;
        chunks += 1;
    }
    if chunks == 0 {
        let origin = Origin { file: source.name(), offset };
        return Err(origin.damaged("a chunk has no valid length"));
    }
    Ok(((bytes.len() - rest.len()) as u64, chunks))
}

/// Splits off encoding, data and checksum of the first chunk.
fn take_entry(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = usize::try_from(take_uvarint(&mut bytes)?).ok()?;
    bytes.split_at_checked(length.checked_add(1 + 4)?)
}

/// Lets other tasks of the thread run.
pub(crate) async fn give_way() {
    let mut given = false;
    std::future::poll_fn(|context| {
        if given {
            return Poll::Ready(());
        }
        given = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
