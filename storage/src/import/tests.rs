//! Imports from a temporary directory into a bucket in memory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use journal::files::OsFiles;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use proptest::prelude::*;
use proto::Labels;
use proto::openmetrics::TimeOptions;

use super::*;
use crate::block::tests::options;
use crate::block::{BlockSpec, everything, write_block};
use crate::bucket::compaction::{RANGE_MS, other_compactor};
use crate::bucket::{BucketIndex, DeletedTenants, Marker, list_blocks, upload, verify_bucket};
use crate::chunk::{self, ChunkIter};

mod deleted;
mod systems;

const NOW_MS: i64 = 1_800_000_000_000;

type Label<'a> = (&'a str, &'a str);

struct World {
    bucket: Bucket,
    folder: tempfile::TempDir,
    target: Target,
}

impl World {
    async fn new() -> World {
        let bucket = Bucket::from_store(Arc::new(InMemory::new()), "memory");
        Marker::Owner.write(bucket.store().as_ref(), "1").await.unwrap();
        let target = Target {
            tenant: TenantName::new("a").unwrap(),
            tenant_label: "tenant_id".to_owned(),
            labels: BTreeMap::new(),
            without: Vec::new(),
        };
        World { bucket, folder: tempfile::tempdir().unwrap(), target }
    }

    /// Imports the folder, and returns a word or a text for each outcome.
    async fn import(&self, mut meanwhile: impl FnMut(&Progress<'_>)) -> Vec<String> {
        let mut told = Vec::new();
        let mut report = |progress: Progress<'_>| {
            meanwhile(&progress);
            told.extend(outcome(progress));
        };
        let mut importer = self.importer(&mut report).await.unwrap();
        let scratch = tempfile::tempdir().unwrap();
        importer.set_scratch(scratch.path());
        let failure = importer.directory(self.folder.path()).await.err();
        told.extend(failure.map(|error| error.to_string()));
        told
    }

    async fn import_text(&self, text: &str, sort_bytes: usize) -> Vec<String> {
        let mut told = Vec::new();
        let mut report = |progress: Progress<'_>| told.extend(outcome(progress));
        let times = TimeOptions { unit: None, default_ms: None, latest_ms: NOW_MS };
        let options = TextOptions { times, scratch: self.folder.path().to_owned(), sort_bytes };
        let mut importer = self.importer(&mut report).await.unwrap();
        let failure = importer.text("f", &mut text.as_bytes(), &options).await.err();
        told.extend(failure.map(|error| error.to_string()));
        told
    }

    async fn importer<'a>(
        &'a self,
        report: &'a mut dyn FnMut(Progress<'_>),
    ) -> Result<Importer<'a>, StorageError> {
        Importer::open(&self.bucket, Arc::new(OsFiles), self.target.clone(), || NOW_MS, report)
            .await
    }

    async fn index(&self) -> BucketIndex {
        let index = BucketIndex::new(self.bucket.clone(), options(), 1 << 20);
        index.adopt(index.make_list(None, None).await.unwrap(), NOW_MS);
        index
    }

    /// Tenant and series, time and value of all that a query finds.
    async fn samples(&self) -> BTreeSet<(String, i64, i64)> {
        assert_eq!(verify_bucket(&self.bucket, |_, _| {}).await.unwrap(), []);
        let mut found = BTreeSet::new();
        let blocks = self.index().await.select(&everything(vec![]), |_| true).await.unwrap();
        for series in blocks.into_iter().flat_map(crate::PackedSeries::into_series) {
            for chunk in &series.chunks {
                for sample in ChunkIter::new(chunk.encoding, &chunk.data).unwrap() {
                    let (time_ms, value) = sample.unwrap();
                    let name = format!("{} {}", series.tenant, series.labels);
                    found.insert((name, time_ms, value as i64));
                }
            }
        }
        found
    }
}

fn outcome(progress: Progress<'_>) -> Option<String> {
    match progress {
        Progress::Imported(_) => Some("imported".to_owned()),
        Progress::Present(_) => Some("present".to_owned()),
        Progress::LeftInWal(end_ms) => Some(format!("wal {end_ms}")),
        Progress::Warning(text) if text == OVERLAP => Some("overlap".to_owned()),
        Progress::Refused(text) | Progress::Warning(text) => Some(text),
        Progress::Lines(_) | Progress::Found(_) | Progress::Begun(_) | Progress::Sent(..) => None,
    }
}

fn ulid(number: i64) -> Ulid {
    Ulid::from_parts(1_000, number as u128)
}

/// A block with a sample for each of its sources. Without labels it is as Prometheus writes it.
fn block(folder: &Path, number: i64, sources: &[i64], labels: &[(&str, &str)]) -> PathBuf {
    block_of(folder, number, sources, labels, ("__name__", "m"))
}

/// The same for the series with this label.
fn block_of(
    folder: &Path,
    number: i64,
    sources: &[i64],
    labels: &[(&str, &str)],
    label: Label<'_>,
) -> PathBuf {
    let chunks = Vec::from_iter(chunk::encode(sources.iter().map(|time| (*time, 1.0))).unwrap());
    let series = [(Labels::from_pairs([label]).unwrap(), chunks)];
    let labels: BTreeMap<_, _> = labels.iter().map(|l| (l.0.to_owned(), l.1.to_owned())).collect();
    let is_plain = labels.is_empty();
    let spec = BlockSpec { ulid: ulid(number), labels, extension: serde_json::Value::Null };
    let mut meta = write_block(Arc::new(OsFiles), folder, spec, series).unwrap().unwrap();
    meta.compaction.sources = sources.iter().map(|source| ulid(*source).to_string()).collect();
    meta.thanos.take_if(|_| is_plain);
    let dir = folder.join(ulid(number).to_string());
    fs::write(dir.join(META_FILE), meta.to_json()).unwrap();
    dir
}

fn samples_of(series: &str, times_ms: &[i64]) -> BTreeSet<(String, i64, i64)> {
    times_ms.iter().map(|time_ms| (series.to_owned(), *time_ms, 1)).collect()
}

#[test]
fn the_names_of_sources_never_change() {
    let name = derived(ulid(1), br#"{"tenant_id":"a"}"#).to_string();
    assert_eq!(name, "00000000Z81MPRTK2VBGGY3ZZT");
}

#[tokio::test]
async fn a_block_is_done_only_for_its_tenant_and_labels() {
    let mut world = World::new().await;
    block(world.folder.path(), 1, &[1], &[]);
    assert_eq!(world.import(|_| {}).await, ["imported"]);
    assert_eq!(world.import(|_| {}).await, ["present"]);
    world.target.tenant = TenantName::new("b").unwrap();
    assert_eq!(world.import(|_| {}).await, ["imported"]);
    world.target.labels = [("c".to_owned(), "d".to_owned())].into();
    assert_eq!(world.import(|_| {}).await, ["imported"]);
    let expected = ["a m{}", "b m{}", "b m{c=\"d\"}"].map(|series| samples_of(series, &[1]));
    assert_eq!(world.samples().await, expected.into_iter().flatten().collect());
}

#[tokio::test]
async fn imported_blocks_are_the_clusters_own() {
    let world = World::new().await;
    block(world.folder.path(), 3, &[1, 2], &[]);
    world.import(|_| {}).await;
    let listing = world.index().await.listing();
    assert_eq!(other_compactor(&listing, true, NOW_MS), None);
    let deleted = DeletedTenants([(world.target.tenant.clone(), None)].into());
    let blocks = deleted.blocks_in(&listing, &options());
    assert_eq!(blocks.iter().map(|block| block.is_foreign).collect::<Vec<_>>(), [false]);
}

#[tokio::test]
async fn an_upload_goes_on_under_its_name() {
    let world = World::new().await;
    block(world.folder.path(), 1, &[1], &[]);
    let begun = derived(ulid(1), br#"{"tenant_id":"a"}"#);
    let begun = Ulid::from_parts(NOW_MS as u64 - 5_000, begun.random());
    let path = object_path(begun, "chunks/000001");
    world.bucket.store().put(&path, "half".into()).await.unwrap();
    assert_eq!(world.import(|_| {}).await, ["imported"]);
    let blocks = list_blocks(&world.bucket).await.unwrap();
    assert_eq!(blocks.iter().map(|block| block.ulid).collect::<Vec<_>>(), [begun]);
    assert_eq!(world.samples().await, samples_of("a m{}", &[1]));
}

#[tokio::test]
async fn prometheus_may_merge_and_expire_blocks_meanwhile() {
    let world = World::new().await;
    let folder = world.folder.path();
    let mut dirs = Vec::from([1, 2, 3, 4].map(|number| block(folder, number, &[number], &[])));
    let told = world
        .import(|progress| {
            if matches!(progress, Progress::Sent(..)) && !dirs.is_empty() {
                block(folder, 9, &[2, 3], &[]);
                dirs.drain(..).for_each(|dir| fs::remove_dir_all(dir).unwrap());
            }
        })
        .await;
    assert_eq!(told[..2], ["imported", "imported"]);
    assert!(told[2].contains(&format!("{}: it was deleted during", ulid(4))), "{told:?}");
    assert_eq!(told.len(), 3);
    assert_eq!(world.samples().await, samples_of("a m{}", &[1, 2, 3]));
    block(folder, 10, &[1, 2, 3], &[]);
    assert_eq!(world.import(|_| {}).await, ["present", "present"]);
}

#[tokio::test]
async fn bad_blocks_are_refused_and_the_others_imported() {
    let world = World::new().await;
    let folder = world.folder.path();
    assert!(world.import(|_| {}).await[0].contains("has no blocks: name"));
    fs::create_dir(folder.join("wal")).unwrap();
    fs::write(folder.join("wal/00000000"), "samples").unwrap();
    assert!(world.import(|_| {}).await[0].contains("Take a snapshot"));

    fs::write(block(folder, 1, &[1], &[]).join("tombstones"), [0; 20]).unwrap();
    let segment = block(folder, 2, &[2], &[]).join("chunks/000001");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[12] ^= 1;
    fs::write(segment, bytes).unwrap();
    block(folder, 3, &[3], &[("tenant_id", "b")]);
    fs::write(block(folder, 4, &[4], &[]).join("tombstones"), [0; 9]).unwrap();
    let told = world.import(|_| {}).await;
    let causes = ["clean_tombstones", "is damaged", "the tenant \"b\"", "imported", "wal 5"];
    assert_eq!(told.len(), causes.len());
    assert!(told.iter().zip(causes).all(|(text, cause)| text.contains(cause)), "{told:?}");
    assert_eq!(world.samples().await, samples_of("a m{}", &[4]));
}

#[tokio::test]
async fn labels_of_a_sidecar_stay_unless_they_are_replaced_or_dropped() {
    let mut world = World::new().await;
    let dir = block(world.folder.path(), 1, &[1], &[("k", "1"), ("r", "1"), ("s", "1")]);
    upload(world.bucket.store().as_ref(), &OsFiles, &dir, 1 << 20).await.unwrap();
    world.target.labels = [("s".to_owned(), "2".to_owned())].into();
    world.target.without = vec!["r".to_owned()];
    let told = world.import(|_| {}).await;
    assert!(told[0] == "imported" && told[1].contains("such as a sidecar"), "{told:?}");
    assert_eq!(world.samples().await, samples_of("a m{k=\"1\", s=\"2\"}", &[1]));
}

#[tokio::test]
async fn another_name_of_the_tenant_label_than_the_nodes_have_is_refused() {
    let world = World::new().await;
    let dir = block(world.folder.path(), 1, &[1], &[("team", "a")]);
    let text = fs::read_to_string(dir.join(META_FILE)).unwrap();
    fs::write(dir.join(META_FILE), text.replace("granary_crc32c", "granary")).unwrap();
    upload(world.bucket.store().as_ref(), &OsFiles, &dir, 1 << 20).await.unwrap();
    let error = world.importer(&mut |_| {}).await.err().unwrap().to_string();
    assert!(error.contains("--receive.tenant-label-name"), "{error}");
}

#[tokio::test]
async fn a_wrong_line_leaves_the_bucket_empty() {
    let world = World::new().await;
    let told = world.import_text("m 1 1\n\nm one 2\nm 1\n", 0).await;
    assert!(told[0].contains("\nf:3: expected a value") && told[0].contains("\nf:4: "), "{told:?}");
    assert_eq!(world.samples().await, BTreeSet::new());
    assert_eq!(world.import_text("# EOF\n", 0).await, ["f has no samples"]);
}

#[tokio::test]
async fn of_a_changed_text_only_the_changed_days_are_uploaded() {
    let world = World::new().await;
    assert_eq!(world.import_text("m 1 1\nm 1 200000\n", 0).await, ["imported", "imported"]);
    let longer = "m 1 200001\nm 1 200000\nm{} 1.0 1.0\n";
    assert_eq!(world.import_text(longer, SORT_BYTES).await, ["present", "overlap", "imported"]);
}

#[tokio::test]
async fn an_import_over_an_earlier_one_says_that_it_corrects_nothing() {
    let mut world = World::new().await;
    assert_eq!(world.import_text("m 2 1\n", 0).await, ["imported"]);
    assert_eq!(world.import_text("m 1 1\n", 0).await, ["overlap", "imported"]);
    assert_eq!(world.import_text("m 1 2\n", 0).await, ["imported"]);
    world.target.tenant = TenantName::new("b").unwrap();
    assert_eq!(world.import_text("m 3 1\n", 0).await, ["imported"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn samples_in_any_order_are_sorted_in_any_memory(
        lines in prop::collection::vec((0..3usize, -1..2i64, 0..200i64, 0..9i64), 1..2_000),
        sort_bytes in 0..20_000usize,
    ) {
        let mut text = String::new();
        let mut greatest = BTreeMap::new();
        for (spelling, range, second, value) in lines {
            let time_ms = range * RANGE_MS + second * 1_000;
            let (written, series) = [("m", "a m{}"), ("m{}", "a m{}"), ("n", "a n{}")][spelling];
            text += &format!("{written} {value} {}\n", time_ms / 1_000);
            let kept = greatest.entry((series.to_owned(), time_ms)).or_insert(value);
            *kept = value.max(*kept);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let found = runtime.block_on(async {
            let world = World::new().await;
            world.import_text(&text, sort_bytes).await;
            world.samples().await
        });
        let expected = greatest.into_iter().map(|(key, value)| (key.0, key.1, value));
        prop_assert_eq!(found, expected.collect());
    }
}

#[tokio::test]
async fn a_series_keeps_its_own_label_and_the_others_get_the_given_one() {
    let mut world = World::new().await;
    world.target.labels.insert("cluster".to_owned(), "eu".to_owned());
    // The new label changes the order of the last two series, and makes the first two equal.
    let text = "m{cluster=\"eu\"} 1 1\nm 1 2\nm{cluster=\"logs\"} 1 1\nn 1 1\nn{b=\"1\"} 1 1\n";
    assert_eq!(world.import_text(text, SORT_BYTES).await, ["imported"]);
    assert_eq!(world.import_text(text, SORT_BYTES).await, ["present"]);
    let expected = [
        samples_of(r#"a m{cluster="eu"}"#, &[1_000, 2_000]),
        samples_of(r#"a m{cluster="logs"}"#, &[1_000]),
        samples_of(r#"a n{cluster="eu"}"#, &[1_000]),
        samples_of(r#"a n{b="1", cluster="eu"}"#, &[1_000]),
    ];
    assert_eq!(world.samples().await, expected.into_iter().flatten().collect());
}

#[tokio::test]
async fn a_series_of_a_block_keeps_its_own_label() {
    for external in [&[][..], &[("cluster", "eu")]] {
        let mut world = World::new().await;
        world.target.labels.insert("zone".to_owned(), "1".to_owned());
        if external.is_empty() {
            world.target.labels.insert("cluster".to_owned(), "eu".to_owned());
        }
        block_of(world.folder.path(), 1, &[1], external, ("cluster", "orders"));
        assert_eq!(world.import(|_| {}).await, ["imported"]);
        assert_eq!(world.import(|_| {}).await, ["present"]);
        assert_eq!(world.samples().await, samples_of(r#"a {cluster="orders", zone="1"}"#, &[1]));
    }
}

#[tokio::test]
async fn each_part_of_a_split_block_is_imported_once() {
    let sources: [&[i64]; 4] = [&[1, 2], &[1, 2], &[1], &[1, 2]];
    for (has_label, is_one_by_one) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = World::new().await;
        world.target.without = vec!["shard".to_owned()];
        let mut expected = BTreeSet::new();
        for (number, sources) in (5..).zip(sources) {
            let name = format!("m{number}");
            let labels = &[("shard", name.as_str())][..usize::from(has_label)];
            block_of(world.folder.path(), number, sources, labels, ("__name__", &name));
            expected.extend(samples_of(&format!("a {name}{{}}"), sources));
            if is_one_by_one {
                world.import(|_| {}).await;
            }
        }
        world.import(|_| {}).await;
        assert_eq!(world.samples().await, expected, "{has_label} {is_one_by_one}");
        assert_eq!(world.import(|_| {}).await, ["present"; 4]);
    }
}

#[tokio::test]
async fn to_drop_the_label_of_an_ha_pair_is_warned_of() {
    let mut world = World::new().await;
    world.target.without = vec!["replica".to_owned()];
    block(world.folder.path(), 5, &[1, 3], &[("replica", "a")]);
    block(world.folder.path(), 6, &[2, 4], &[("replica", "b")]);
    let told = world.import(|_| {}).await;
    assert!(told.len() == 3 && told[2].contains("differed in the label replica"), "{told:?}");
}

#[tokio::test]
async fn nan_in_a_text_is_counted_in_a_warning() {
    let world = World::new().await;
    let told = world.import_text("m 5 1\nm NaN 2\nn NaN 2\n", SORT_BYTES).await;
    assert!(told[0].starts_with("2 samples are NaN") && told[1] == "imported", "{told:?}");
}

#[tokio::test]
async fn a_block_that_queries_cannot_read_is_refused() {
    let world = World::new().await;
    let segment = block(world.folder.path(), 1, &[1], &[]).join("chunks/000001");
    let mut bytes = fs::read(&segment).unwrap();
    // Behind the header and one byte of length: encoding, data and their checksum.
    bytes[9] = 7;
    let end = bytes.len() - 4;
    let checksum = crc32c::crc32c(&bytes[9..end]);
    bytes[end..].copy_from_slice(&checksum.to_be_bytes());
    fs::write(&segment, bytes).unwrap();
    let told = world.import(|_| {}).await;
    assert!(told.len() == 1 && told[0].contains("chunks of encoding 7"), "{told:?}");
}
