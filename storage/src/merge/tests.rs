//! Merges between a disk and a bucket in memory.

mod compared;
mod faults;
mod foreign;

use std::path::Path;

use journal::files::memory::MemoryFiles;
use object_store::ObjectStoreExt;
use proto::{Labels, STALE_NAN_BITS, greater_value};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::block::format::INDEX_FILE;
use crate::block::source::Source;
use crate::block::tests::{options, sample_series, spec};
use crate::block::verify::verify_file;
use crate::block::{Block, MemorySource, ReadAt, everything, samples_of, write_block};
use crate::bucket::{is_shipped, upload};
use crate::chunk::{ChunkIter, encode};
use crate::series::Chunk;
use faults::FaultyStore;

type Series = Vec<(Labels, Vec<Chunk>)>;
type Samples = BTreeMap<Labels, BTreeMap<i64, f64>>;

const BLOCKS: &str = "/data/blocks";
const RESULT: u128 = 1_000;
const FIVE_MINUTES_MS: i64 = 300_000;

struct Fixture {
    disk: Arc<MemoryFiles>,
    store: Arc<FaultyStore>,
    place: Workplace,
}

fn ulid(number: u128) -> Ulid {
    spec(number).ulid
}

fn job(inputs: impl IntoIterator<Item = u128>, result: u128, resolution_ms: i64) -> MergeJob {
    MergeJob {
        inputs: inputs.into_iter().map(ulid).collect(),
        ulid: ulid(result),
        labels: [("tenant_id".to_owned(), "team-a".to_owned())].into(),
        is_of_nodes: true,
        resolution_ms,
        repaired: Vec::new(),
    }
}

fn chunk(samples: impl IntoIterator<Item = (i64, f64)>) -> Chunk {
    encode(samples).unwrap().unwrap()
}

fn one_series(samples: impl IntoIterator<Item = (i64, f64)>) -> Series {
    vec![(Labels::from_pairs([("__name__", "up")]).unwrap(), vec![chunk(samples)])]
}

/// The samples of series whose chunks must not overlap.
fn samples(series: &Series) -> Samples {
    let mut all = Samples::new();
    for (labels, chunks) in series {
        let of_series = all.entry(labels.clone()).or_default();
        for chunk in chunks {
            for sample in ChunkIter::new(chunk.encoding, &chunk.data).unwrap() {
                let (time_ms, value) = sample.unwrap();
                assert!(of_series.last_key_value().is_none_or(|(last_ms, _)| *last_ms < time_ms));
                of_series.insert(time_ms, value);
            }
        }
    }
    all
}

impl Fixture {
    fn new() -> Fixture {
        let disk = Arc::new(MemoryFiles::default());
        disk.create_dir_durable(Path::new(BLOCKS)).unwrap();
        let store = Arc::new(FaultyStore::default());
        let place = Workplace {
            store: store.clone(),
            files: disk.clone(),
            staging: "/data/merge".into(),
            local_blocks: BLOCKS.into(),
            memory_bytes: 64 << 10,
            part_bytes: 10_000,
        };
        Fixture { disk, store, place }
    }

    fn dir(&self, number: u128) -> PathBuf {
        Path::new(BLOCKS).join(ulid(number).to_string())
    }

    /// Uploads a block, and keeps its copy on the disk.
    async fn add_with_copy(&self, number: u128, series: Series) -> BlockMeta {
        let meta = write_block(self.disk.clone(), Path::new(BLOCKS), spec(number), series);
        upload(self.store.as_ref(), self.disk.as_ref(), &self.dir(number), 1 << 20).await.unwrap();
        meta.unwrap().unwrap()
    }

    async fn add(&self, number: u128, series: Series) -> BlockMeta {
        let meta = self.add_with_copy(number, series).await;
        self.disk.remove_dir_all(&self.dir(number)).unwrap();
        meta
    }

    async fn get(&self, block: Ulid, name: &str) -> bytes::Bytes {
        self.store.get(&object_path(block, name)).await.unwrap().bytes().await.unwrap()
    }

    async fn put(&self, block: Ulid, name: &str, bytes: Vec<u8>) {
        self.store.put(&object_path(block, name), bytes.into()).await.unwrap();
    }

    /// Verifies a result in the bucket, and reads all of it.
    async fn read(&self, meta: &BlockMeta) -> Series {
        assert!(!self.disk.exists(&self.place.staging).unwrap());
        assert!(is_shipped(self.store.as_ref(), meta.ulid).await.unwrap());
        assert_eq!(&fetch_meta(self.store.as_ref(), meta.ulid).await.unwrap(), meta);
        let mut segments: Vec<Box<dyn ReadAt>> = Vec::new();
        let mut chunks = 0;
        for name in meta.file_bytes().into_keys() {
            let bytes = self.get(meta.ulid, name).await;
            let source = Source::Local(Box::new(MemorySource::new(name, bytes.clone())));
            chunks += verify_file(source, name, meta).await.unwrap();
            if name != INDEX_FILE {
                segments.push(Box::new(MemorySource::new(name, bytes)));
            }
        }
        assert_eq!(chunks, meta.stats.num_chunks);
        let index = MemorySource::new(INDEX_FILE, self.get(meta.ulid, INDEX_FILE).await);
        let block = Block::open(meta.clone(), &options(), index, segments).unwrap();
        let found = block.select(&everything(vec![])).unwrap();
        let series: Series = found.into_iter().map(|one| (one.labels, one.chunks)).collect();
        let all = series.iter().flat_map(|(_, chunks)| chunks);
        let counted: u64 = all.map(|chunk| u64::from(samples_of(chunk).unwrap())).sum();
        assert_eq!(counted, meta.stats.num_samples);
        series
    }

    /// The error of a job, which must leave nothing behind.
    async fn failure(&self, job: &MergeJob) -> MergeError {
        let error =
            merge_into_segments(job, &self.place, Erasing::NOTHING, 4_000).await.unwrap_err();
        let left = self.store.list_with_delimiter(None).await.unwrap().common_prefixes;
        assert!(!left.contains(&job.ulid.to_string().into()), "{error}");
        assert!(!self.disk.exists(&self.place.staging).unwrap(), "{error}");
        error
    }
}

fn random_series(random: &mut StdRng) -> Series {
    let mut all = BTreeMap::new();
    for _ in 0..random.random_range(1..60) {
        // Names are values, too, and some label sets begin with others.
        let texts = ["", "a", "b", "zz", "é"];
        let pairs = ["a", "b", "é"].map(|name| (name, texts[random.random_range(0..5)]));
        let labels = Labels::from_pairs(pairs.into_iter().chain([("__name__", "m")])).unwrap();
        let mut time_ms = random.random_range(-300..300);
        let mut chunks = Vec::new();
        for _ in 0..random.random_range(1..4) {
            chunks.push(chunk((0..random.random_range(1..150)).map(|_| {
                time_ms += random.random_range(1..4);
                (time_ms, f64::from(random.random_range(0..5)))
            })));
        }
        all.insert(labels, chunks);
    }
    all.into_iter().collect()
}

#[tokio::test]
async fn a_result_has_the_union_of_its_inputs_and_the_greater_value_wins() {
    for seed in 0..25 {
        let mut random = StdRng::seed_from_u64(seed);
        let fixture = Fixture::new();
        let inputs = 1..=random.random_range(1..7);
        let mut expected = Samples::new();
        for number in inputs.clone() {
            let series = random_series(&mut random);
            for (labels, samples) in samples(&series) {
                let of_series = expected.entry(labels).or_default();
                for (time_ms, value) in samples {
                    let kept = of_series.entry(time_ms).or_insert(value);
                    *kept = greater_value(*kept, value);
                }
            }
            if random.random_bool(0.5) {
                fixture.add(number, series).await;
            } else {
                fixture.add_with_copy(number, series).await;
            }
        }
        let job = job(inputs, RESULT, 0);
        let segment_bytes = random.random_range(100..20_000);
        let meta = merge_into_segments(&job, &fixture.place, Erasing::NOTHING, segment_bytes)
            .await
            .unwrap();
        assert_eq!(samples(&fixture.read(&meta).await), expected, "seed {seed}");
    }
}

#[tokio::test]
async fn the_meta_of_a_result_follows_from_its_inputs() {
    let fixture = Fixture::new();
    fixture.add(1, one_series([(50, 1.0), (900, 2.0)])).await;
    fixture.add(2, one_series([(10, 1.0), (60, 2.0)])).await;
    let mut without_sources = fixture.add(3, one_series([(70, 1.0)])).await;
    without_sources.compaction = Compaction::default();
    fixture.put(ulid(3), META_FILE, without_sources.to_json()).await;
    let first = merge(&job([2, 1], 10, 0), &fixture.place).await.unwrap();
    assert!(first.is_result() && first.is_of_nodes());
    let job = MergeJob { is_of_nodes: false, repaired: vec![ulid(4)], ..job([10, 3], 11, 0) };
    // A task must be able to run a merge.
    let place = fixture.place.clone();
    let meta = tokio::spawn(async move { merge(&job, &place).await }).await.unwrap().unwrap();
    assert!(meta.is_result() && !meta.is_of_nodes());
    assert_eq!((meta.min_time, meta.max_time, meta.compaction.level), (10, 901, 3));
    assert!(meta.sources().eq([1, 2, 3, 4].map(ulid)));
    assert_eq!((meta.stats.num_series, meta.stats.num_float_samples), (1, 5));
    let thanos = meta.thanos.unwrap();
    assert_eq!((thanos.source.as_str(), thanos.labels.len()), ("compactor", 1));
    assert!(thanos.index_stats.chunk_max_size > 0 && thanos.index_stats.series_max_size > 0);
}

#[tokio::test]
async fn segments_leave_the_disk_one_by_one_and_can_be_merged_again() {
    let fixture = Fixture::new();
    let series = sample_series(200);
    let input = fixture.add(1, series.clone()).await;
    let sizes = input.file_bytes();
    let capacity_bytes = 4 * sizes[INDEX_FILE] + 10_000;
    assert!(capacity_bytes < sizes["chunks/000001"]);
    fixture.disk.set_capacity_bytes(Some(capacity_bytes));
    let meta = merge_into_segments(&job([1], 2, 0), &fixture.place, Erasing::NOTHING, 4_000)
        .await
        .unwrap();
    assert!(meta.thanos.as_ref().unwrap().segment_files.len() > 20);
    assert_eq!(samples(&fixture.read(&meta).await), samples(&series));
    fixture.disk.set_capacity_bytes(None);
    let again = merge(&job([2], 3, 0), &fixture.place).await.unwrap();
    assert_eq!(samples(&fixture.read(&again).await), samples(&series));
}

#[tokio::test]
async fn downsampled_blocks_are_joined_unless_they_overlap() {
    let fixture = Fixture::new();
    let mut chunks = Vec::new();
    for (number, from) in [(1, 0), (2, 60), (3, 30)] {
        fixture.add(number, one_series((from..from + 60).map(|at| (at * 60_000, 1.0)))).await;
        let job = job([number], 10 + number, FIVE_MINUTES_MS);
        let meta = merge(&job, &fixture.place).await.unwrap();
        assert_eq!((meta.compaction.level, meta.stats.num_samples), (1, 12));
        assert_eq!(meta.resolution_ms(), FIVE_MINUTES_MS);
        chunks.push(fixture.read(&meta).await.remove(0).1);
    }
    let meta = merge(&job([12, 11], 20, FIVE_MINUTES_MS), &fixture.place).await.unwrap();
    assert_eq!(fixture.read(&meta).await.remove(0).1, chunks[..2].concat());
    assert_eq!(meta.compaction.level, 2);
    for refused in [
        job([11, 13], RESULT, FIVE_MINUTES_MS),
        job([11, 2], RESULT, FIVE_MINUTES_MS),
        job([11], RESULT, 3_600_000),
        job([11], RESULT, 0),
        job([1], RESULT, 1_000),
        job([1, 1], RESULT, 0),
        job([], RESULT, 0),
        job(1..=97, RESULT, 0),
    ] {
        let error = fixture.failure(&refused).await;
        assert!(matches!(error, MergeError { input: None, error: StorageError::Invalid(_) }));
    }
}

#[tokio::test]
async fn a_block_that_exists_is_not_overwritten() {
    let fixture = Fixture::new();
    fixture.add(1, sample_series(2)).await;
    let there = fixture.add(2, sample_series(3)).await;
    let error = merge(&job([1], 2, 0), &fixture.place).await.unwrap_err();
    assert!(matches!(error.error, StorageError::Invalid(_)));
    assert_eq!(fixture.read(&there).await, sample_series(3));
}

#[tokio::test]
async fn a_result_without_series_is_a_block_like_others() {
    let fixture = Fixture::new();
    fixture.add(1, one_series([(5, f64::from_bits(STALE_NAN_BITS))])).await;
    let meta = merge(&job([1], 2, FIVE_MINUTES_MS), &fixture.place).await.unwrap();
    assert_eq!((meta.min_time, meta.max_time, meta.stats.num_series), (5, 6, 0));
    assert_eq!(fixture.read(&meta).await, vec![]);
    let again = merge(&job([2], 3, FIVE_MINUTES_MS), &fixture.place).await.unwrap();
    assert_eq!(fixture.read(&again).await, vec![]);
}
