//! I9: every block of the bucket is whole.
//!
//! A block exists if it has a `meta.json`, which is uploaded last and deleted first. Then all files
//! that it names are there with their sizes, the index opens, every label finds its series, every
//! referenced chunk is there, and every checksum is right. The samples of each series are in order
//! and within the block's times, and there are as many as the meta says. No chunk of histograms
//! goes on over a counter reset: Prometheus and Thanos look for resets only between chunks.
//! No chunk is packed, since they could not read it.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::Matcher;
use storage::StorageError;
use storage::block::{Block, BlockMeta, META_FILE, MemorySource, ReadAt, ReadOptions};
use storage::chunk::ENCODING_DECIMAL;
use storage::series::{Selection, SeriesChunks};

use super::{Contents, add_samples};
use crate::violation::Violation;
use crate::workload::{SeriesKey, histogram};

/// The tenant that cluster runs delete. Only I22 reads its samples.
pub const DELETED_TENANT: &str = "gone";

/// Whether a block belongs to the [`DELETED_TENANT`].
pub fn is_of_deleted_tenant(meta: &[u8]) -> bool {
    let thanos = BlockMeta::parse(META_FILE, meta).ok().and_then(|meta| meta.thanos);
    thanos.is_some_and(|thanos| thanos.labels.values().any(|value| value == DELETED_TENANT))
}

/// The contents of the bucket.
#[derive(Clone, Debug, Default)]
pub struct Bucket {
    /// The meta of each block, by its ULID.
    pub blocks: BTreeMap<String, BlockMeta>,
    /// Samples of all blocks.
    pub contents: Contents,
}

/// Reads and checks every block. `objects` are all objects of the bucket by path at one time:
/// changes in between look like damage.
pub fn read_bucket(
    objects: &BTreeMap<String, Bytes>,
    options: &ReadOptions,
) -> Result<Bucket, Violation> {
    read_blocks(objects, options, |meta| !is_of_deleted_tenant(meta))
}

/// The same for the blocks whose `meta.json` is `wanted`.
pub fn read_blocks(
    objects: &BTreeMap<String, Bytes>,
    options: &ReadOptions,
    wanted: impl Fn(&[u8]) -> bool,
) -> Result<Bucket, Violation> {
    let mut bucket = Bucket::default();
    for (path, bytes) in objects {
        let Some((ulid, META_FILE)) = path.split_once('/') else { continue };
        if !wanted(bytes) {
            continue;
        }
        let meta = read_block(objects, ulid, bytes, options, &mut bucket.contents)
            .map_err(|why| Violation::new("I9", format!("block {ulid} of the bucket: {why}")))?;
        bucket.blocks.insert(ulid.to_owned(), meta);
    }
    Ok(bucket)
}

fn read_block(
    objects: &BTreeMap<String, Bytes>,
    ulid: &str,
    meta: &Bytes,
    options: &ReadOptions,
    contents: &mut Contents,
) -> Result<BlockMeta, String> {
    let meta = BlockMeta::parse(META_FILE, meta).map_err(text)?;
    if meta.ulid.to_string() != ulid {
        return Err(format!("its meta.json is of {}", meta.ulid));
    }
    check_files(objects, ulid, &meta)?;
    let block = open_block(objects, ulid, &meta, options)?;
    let all = block.select(&everything()).map_err(text)?;
    check_postings(&block, &all)?;
    if has_packed_chunk(&all) {
        return Err("it has a packed chunk".to_owned());
    }
    let mut samples = 0;
    for series in &all {
        samples += read_series(series, &meta, contents)?;
    }
    if samples != meta.stats.num_samples {
        return Err(format!("it has {samples} samples, not {}", meta.stats.num_samples));
    }
    Ok(meta)
}

pub(crate) fn has_packed_chunk(all: &[SeriesChunks]) -> bool {
    all.iter().flat_map(|series| &series.chunks).any(|chunk| chunk.encoding == ENCODING_DECIMAL)
}

/// Opens a block whose files are among the objects.
pub(crate) fn open_block(
    objects: &BTreeMap<String, Bytes>,
    ulid: &str,
    meta: &BlockMeta,
    options: &ReadOptions,
) -> Result<Block, String> {
    let index = objects.get(&format!("{ulid}/index")).ok_or("it has no index")?;
    let index = MemorySource::new("index", index.clone());
    let segments = (1..).map_while(|number| {
        let name = format!("chunks/{number:06}");
        let segment = objects.get(&format!("{ulid}/{name}"))?.clone();
        Some(Box::new(MemorySource::new(name, segment)) as Box<dyn ReadAt>)
    });
    Block::open(meta.clone(), options, index, segments.collect()).map_err(text)
}

pub(crate) fn check_files(
    objects: &BTreeMap<String, Bytes>,
    ulid: &str,
    meta: &BlockMeta,
) -> Result<(), String> {
    for (name, size) in meta.file_bytes() {
        match objects.get(&format!("{ulid}/{name}")) {
            Some(bytes) if bytes.len() as u64 == size => {}
            Some(bytes) => return Err(format!("{name} has {} bytes, not {size}", bytes.len())),
            None => return Err(format!("{name} is missing")),
        }
    }
    Ok(())
}

/// A query by a label finds exactly the series that have it.
fn check_postings(block: &Block, all: &[SeriesChunks]) -> Result<(), String> {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for pair in all.iter().flat_map(|series| &series.labels) {
        *counts.entry(pair).or_default() += 1;
    }
    for ((name, value), count) in counts {
        let matchers = vec![Matcher::equal(name, value)];
        let labels_only = true;
        let selection = Selection { matchers, labels_only, ..everything() };
        let found = block.select(&selection).map_err(text)?.len();
        if found != count {
            return Err(format!("it finds {found} series by {name}={value:?}, not {count}"));
        }
    }
    Ok(())
}

pub(crate) fn everything() -> Selection {
    Selection { start_ms: i64::MIN, end_ms: i64::MAX, ..Selection::default() }
}

/// Adds the samples of a series to `contents`; returns their number.
fn read_series(
    series: &SeriesChunks,
    meta: &BlockMeta,
    contents: &mut Contents,
) -> Result<u64, String> {
    let key = SeriesKey { tenant: series.tenant.clone(), labels: series.labels.clone() };
    let mut samples = Vec::new();
    for chunk in &series.chunks {
        let own = histogram::samples_of(chunk).map_err(|error| format!("{key}: {error}"))?;
        if let Some(t) = histogram::first_reset(&own) {
            return Err(format!("a chunk of {key} goes on over the counter reset at {t}"));
        }
        samples.extend(own);
    }
    if !samples.is_sorted_by(|a, b| a.0 < b.0) {
        return Err(format!("{key} has times twice or out of order"));
    }
    let times = meta.min_time..meta.max_time;
    if let Some((t, _)) = samples.iter().find(|(t, _)| !times.contains(t)) {
        return Err(format!("{key} at {t} is outside of {}..{}", meta.min_time, meta.max_time));
    }
    let count = samples.len() as u64;
    add_samples(contents, &key, samples);
    Ok(count)
}

fn text(error: StorageError) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use journal::files::Files;
    use journal::files::memory::MemoryFiles;
    use storage::block::{BlockSpec, write_block};
    use storage::chunk::encode;
    use ulid::Ulid;

    use super::*;
    use crate::fakes::{bits, contents, key};

    fn options() -> ReadOptions {
        let tenant_label = "tenant_id".to_owned();
        ReadOptions { tenant_label, foreign: None, cluster_seed: 7 }
    }

    /// A bucket with one block of tenant "a".
    fn objects() -> (String, BTreeMap<String, Bytes>) {
        let files: Arc<dyn Files> = Arc::new(MemoryFiles::default());
        let dir = Path::new("/blocks");
        files.create_dir_durable(dir).unwrap();
        let spec = BlockSpec {
            ulid: Ulid::from_parts(1, 1),
            labels: [("tenant_id".to_owned(), "a".to_owned())].into(),
            extension: serde_json::Value::Null,
        };
        let samples = [(5, f64::from_bits(bits(1))), (6, f64::from_bits(bits(2)))];
        let chunk = encode(samples).unwrap().unwrap();
        let series = [(key("a").labels, vec![chunk])];
        let meta = write_block(files.clone(), dir, spec, series).unwrap().unwrap();
        let ulid = meta.ulid.to_string();
        let mut objects = BTreeMap::new();
        for name in ["meta.json", "index", "chunks/000001"] {
            let bytes = files.read(&dir.join(&ulid).join(name)).unwrap();
            objects.insert(format!("{ulid}/{name}"), bytes.into());
        }
        (ulid, objects)
    }

    #[test]
    fn a_whole_block_is_read() {
        let (ulid, objects) = objects();
        let bucket = read_bucket(&objects, &options()).unwrap();
        assert_eq!(bucket.contents, contents(&[(5, bits(1)), (6, bits(2))]));
        assert_eq!(bucket.blocks.keys().collect::<Vec<_>>(), [&ulid]);
    }

    #[test]
    fn files_without_a_meta_are_no_block_yet() {
        let (ulid, mut objects) = objects();
        objects.remove(&format!("{ulid}/meta.json"));
        objects.remove(&format!("{ulid}/index"));
        assert!(read_bucket(&objects, &options()).unwrap().blocks.is_empty());
    }

    #[test]
    fn missing_short_and_damaged_files_are_noticed() {
        let (ulid, whole) = objects();
        for name in ["index", "chunks/000001"] {
            let path = format!("{ulid}/{name}");
            let mut objects = whole.clone();
            objects.remove(&path);
            assert!(read_bucket(&objects, &options()).is_err(), "{name} is missing");
            objects.insert(path.clone(), whole[&path].slice(1..));
            assert!(read_bucket(&objects, &options()).is_err(), "{name} is short");
            let mut unnoticed: Vec<usize> = Vec::new();
            for at in 0..whole[&path].len() {
                let mut flipped = whole[&path].to_vec();
                flipped[at] ^= 1;
                objects.insert(path.clone(), flipped.into());
                if read_bucket(&objects, &options()).is_ok() {
                    unnoticed.push(at);
                }
            }
            // No checksum covers the padding in the header of a segment. An index has padding and
            // also sections that only old readers use.
            let length = whole[&path].len();
            let limit = if name == "index" { length / 4 } else { 3 };
            assert!(unnoticed.len() <= limit, "{name} of {length} bytes: {unnoticed:?}");
        }
    }
}
