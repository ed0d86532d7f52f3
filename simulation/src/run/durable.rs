//! Reads the head and the local blocks that a node would find on a disk.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use config::Config;
use journal::files::Files;
use journal::files::memory::MemoryFiles;
use proto::SeriesId;
use storage::StorageError;
use storage::block::{Block, ReadOptions};
use storage::head::{Head, HeadOptions};
use storage::series::{Selection, SeriesChunks};
use ulid::Ulid;

use crate::invariants::i09_bucket_whole::{DELETED_TENANT, has_packed_chunk};
use crate::invariants::{Contents, add_samples};
use crate::workload::{SeriesKey, histogram};
use crate::world::clock::as_ms;

/// Directory of the head.
pub const HEAD: &str = "/data/head";
/// Directory of the local blocks.
pub const BLOCKS: &str = "/data/blocks";

/// A range of timestamps.
pub type Times = RangeInclusive<i64>;
pub const ALWAYS: Times = i64::MIN..=i64::MAX;

/// A local block as it was when it was first read.
#[derive(Clone, Debug, Default)]
pub struct SeenBlock {
    pub contents: Contents,
    /// The end of its times, exclusive.
    pub max_time_ms: i64,
    /// Whether it is a later part of its window.
    pub is_late: bool,
    pub is_packed: bool,
    /// The blocks that it was made of, or itself.
    pub origins: Vec<Ulid>,
}

/// Replays the head of a disk. This writes to the disk, so pass a copy.
pub fn open_head(files: &MemoryFiles, config: &Config) -> Result<Head, StorageError> {
    let options = HeadOptions {
        partitions: config.head.partitions,
        window_ms: as_ms(config.tsdb.window),
        bytes_max: config.head.bytes_max,
        incarnation: 1,
        journal: journal::Options {
            segment_bytes: config.tsdb.wal_segment_bytes,
            spare_segments_max: 0,
            ballast_bytes: 0,
            ..journal::Options::default()
        },
    };
    let head = Head::open(Arc::new(files.clone()), Path::new(HEAD), options, Arc::default())?;
    // A damaged chunk costs only its own samples.
    head.record_lost_chunks_with(|_| Ok(()))?;
    Ok(head)
}

/// Reads the samples of a head.
pub fn contents_of(head: &Head, times: &Times) -> Result<Contents, StorageError> {
    let mut contents = Contents::new();
    add_all(&mut contents, &head.select(&selection(times))?)?;
    Ok(contents)
}

/// The series of a head with their ids.
pub fn ids_of(head: &Head) -> Result<Vec<(SeriesKey, SeriesId)>, StorageError> {
    let all = head.select(&Selection { labels_only: true, ..selection(&ALWAYS) })?.into_iter();
    Ok(all.map(|one| (SeriesKey { tenant: one.tenant, labels: one.labels }, one.id)).collect())
}

/// Reads a local block of a disk.
pub fn read_block(
    files: &dyn Files,
    ulid: &str,
    options: &ReadOptions,
) -> Result<SeenBlock, StorageError> {
    let block = Block::open_dir(files, &Path::new(BLOCKS).join(ulid), options)?;
    let mut contents = Contents::new();
    let all = block.select(&selection(&ALWAYS))?;
    add_all(&mut contents, &all)?;
    let is_packed = has_packed_chunk(&all);
    let part = block.meta().extension().and_then(|section| section.get("part")?.as_u64());
    let is_late = part.is_some_and(|number| number > 0);
    let origins = block.meta().origins().collect();
    Ok(SeenBlock { contents, max_time_ms: block.meta().max_time, is_late, is_packed, origins })
}

/// Adds the samples of `from` with these times to `to`.
pub fn add_contents(to: &mut Contents, from: &Contents, times: &Times) {
    for (key, samples) in from {
        add_samples(to, key, samples.range(times.clone()).map(|(t, bits)| (*t, *bits)));
    }
}

fn selection(times: &Times) -> Selection {
    Selection { start_ms: *times.start(), end_ms: *times.end(), ..Selection::default() }
}

fn add_all(contents: &mut Contents, all: &[SeriesChunks]) -> Result<(), StorageError> {
    for series in all.iter().filter(|series| series.tenant.as_str() != DELETED_TENANT) {
        let key = SeriesKey { tenant: series.tenant.clone(), labels: series.labels.clone() };
        contents.entry(key.clone()).or_default();
        for chunk in &series.chunks {
            let samples = histogram::samples_of(chunk)
                .map_err(|error| StorageError::corrupt(key.to_string(), error.to_string()))?;
            add_samples(contents, &key, samples);
        }
    }
    Ok(())
}
