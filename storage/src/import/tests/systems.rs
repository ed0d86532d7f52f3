//! Imports from Mimir, Cortex and VictoriaMetrics.

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::ops::Range;

use bytes::Bytes;
use futures::stream::{self, LocalBoxStream, StreamExt};
use serde_json::json;

use super::*;

const NOON_MS: i64 = (NOW_MS / DAY_MS - 9) * DAY_MS + DAY_MS / 2;

impl World {
    fn source(&self) -> Bucket {
        let store = object_store::local::LocalFileSystem::new_with_prefix(self.folder.path());
        Bucket::from_store(Arc::new(store.unwrap()), "the source")
    }

    /// The folder of the tenant `t` in that source.
    fn tenant(&self) -> PathBuf {
        let folder = self.folder.path().join("t");
        fs::create_dir_all(folder.join("markers")).unwrap();
        folder
    }

    async fn import_folder(&self, writer: Writer) -> Vec<String> {
        let mut told = Vec::new();
        let mut report = |progress: Progress<'_>| told.extend(outcome(progress));
        let mut importer = self.importer(&mut report).await.unwrap();
        let source = self.source();
        let scratch = tempfile::tempdir().unwrap();
        let folder = &folders(&source).await.unwrap()[0];
        importer.folder(&source, folder, writer, 0..NOW_MS, scratch.path()).await.unwrap();
        told
    }

    async fn import_export(&self, server: &Server) -> Vec<String> {
        let mut told = Vec::new();
        let mut report = |progress: Progress<'_>| told.extend(outcome(progress));
        let mut importer = self.importer(&mut report).await.unwrap();
        let scratch = tempfile::tempdir().unwrap();
        let times = NOON_MS - DAY_MS..NOON_MS + 2 * DAY_MS + DAY_MS / 2;
        let options = ExportOptions { block_bytes: 1, ..ExportOptions::new(times, scratch.path()) };
        let failure = importer.export(server, &options).await.err();
        told.extend(failure.map(|error| error.to_string()));
        told
    }
}

fn mark(folder: &Path, number: i64) {
    fs::write(folder.join(format!("markers/{}-deletion-mark.json", ulid(number))), "{}").unwrap();
}

fn shard(folder: &Path, number: i64, sources: &[i64], id: &str) {
    block_of(folder, number, sources, &[("__compactor_shard_id__", id)], ("shard", id));
}

#[tokio::test]
async fn a_second_run_brings_the_shards_that_are_missing_and_no_compacted_ones() {
    let world = World::new().await;
    let folder = world.tenant();
    block(&folder, 1, &[1], &[("__org_id__", "t")]);
    shard(&folder, 10, &[2, 3], "1_of_2");
    assert_eq!(world.import_folder(Writer::Mimir).await, ["imported", "imported"]);
    shard(&folder, 11, &[2, 3], "2_of_2");
    assert_eq!(world.import_folder(Writer::Mimir).await, ["present", "present", "imported"]);

    shard(&folder, 20, &[1, 2, 3], "1_of_2");
    shard(&folder, 21, &[1, 2, 3, 4], "2_of_2");
    [1, 10, 11].into_iter().for_each(|number| mark(&folder, number));
    assert_eq!(world.import_folder(Writer::Mimir).await, ["present", "imported"]);
    let series = BTreeSet::from_iter(world.samples().await.into_iter().map(|sample| sample.0));
    assert!(series.len() == 3 && !format!("{series:?}").contains("_id__"), "{series:?}");
}

#[tokio::test]
async fn a_block_that_is_kept_from_compaction_is_not_taken_as_part_of_a_result() {
    let world = World::new().await;
    let folder = world.tenant();
    let path = block(&folder, 20, &[1, 2, 3], &[("a", "b")]).join(META_FILE);
    let mut meta: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    meta["thanos"]["labels"] = json!(null);
    fs::write(path, meta.to_string()).unwrap();
    assert_eq!(world.import_folder(Writer::Cortex).await, ["imported"]);
    shard(&folder, 10, &[1, 2], "2_of_2");
    fs::write(folder.join(format!("markers/{}-no-compact-mark.json", ulid(10))), "{}").unwrap();
    assert_eq!(world.import_folder(Writer::Cortex).await, ["imported", "present"]);
    fs::rename(folder, world.folder.path().join(ulid(7).to_string())).unwrap();
    assert_eq!(world.import_folder(Writer::Cortex).await, ["present", "present"]);
}

#[tokio::test]
async fn the_partitions_of_cortex_are_all_imported_with_their_other_labels() {
    let world = World::new().await;
    for id in 0..2 {
        let labels = [("__org_id__", "t"), ("site", "x")];
        let dir = block_of(&world.tenant(), 10 + id, &[1, 2], &labels, ("p", &id.to_string()));
        let mut meta = BlockMeta::parse("", &fs::read(dir.join(META_FILE)).unwrap()).unwrap();
        let info = json!({"partition_info": {"partition_count": 2, "partition_id": id}});
        meta.thanos.as_mut().unwrap().extensions = Some(info);
        fs::write(dir.join(META_FILE), meta.to_json()).unwrap();
    }
    assert_eq!(world.import_folder(Writer::Cortex).await, ["imported", "imported"]);
    let samples = world.samples().await;
    assert!(samples.len() == 4 && samples.iter().all(|it| it.0.contains("site")), "{samples:?}");
}

#[tokio::test]
async fn parts_of_a_day_with_the_same_sources_do_not_stand_for_each_other() {
    let world = World::new().await;
    for (number, time_ms) in [(10, 1), (11, 2)] {
        let path = block(&world.tenant(), number, &[time_ms], &[]).join(META_FILE);
        let mut meta = BlockMeta::parse("", &fs::read(&path).unwrap()).unwrap();
        meta.compaction.sources = vec![ulid(7).to_string()];
        fs::write(path, meta.to_json()).unwrap();
        assert_eq!(world.import_folder(Writer::Mimir).await.pop().unwrap(), "imported");
    }
    assert_eq!(world.import_folder(Writer::Mimir).await, ["present", "present"]);
}

#[tokio::test]
async fn blocks_that_only_other_systems_would_read_are_repaired() {
    let world = World::new().await;
    let path = block_of(&world.tenant(), 1, &[1], &[], ("a", "cafe")).join("index");
    let mut index = fs::read(&path).unwrap();
    let at = index.windows(4).position(|bytes| bytes == b"cafe").unwrap();
    index[at + 3] = 0xe9;
    let symbols = 9..9 + u32::from_be_bytes(*index[5..].first_chunk().unwrap()) as usize;
    let checksum = crc32c::crc32c(&index[symbols.clone()]);
    index[symbols.end..][..4].copy_from_slice(&checksum.to_be_bytes());
    fs::write(path, index).unwrap();

    let path = block(&world.tenant(), 2, &[2, 4], &[]).join(META_FILE);
    let mut meta = BlockMeta::parse("", &fs::read(&path).unwrap()).unwrap();
    meta.max_time = meta.min_time + 1;
    fs::write(path, meta.to_json()).unwrap();

    let told = world.import_folder(Writer::Mimir).await;
    assert!(told[0].contains("is repaired") && told[2].contains("is repaired"), "{told:?}");
    assert_eq!(world.import_folder(Writer::Mimir).await, ["present", "present"]);
    let samples = world.samples().await;
    assert!(samples.len() == 3 && samples.iter().any(|it| it.0.contains("xe9")), "{samples:?}");
}

#[tokio::test]
async fn a_repair_does_not_stretch_a_block_over_days() {
    let world = World::new().await;
    let path = block(&world.tenant(), 2, &[2, 2 * DAY_MS], &[]).join(META_FILE);
    let mut meta = BlockMeta::parse("", &fs::read(&path).unwrap()).unwrap();
    meta.max_time = meta.min_time + 1;
    fs::write(path, meta.to_json()).unwrap();
    let told = world.import_folder(Writer::Mimir).await;
    assert!(told.len() == 1 && told[0].contains("over a day outside"), "{told:?}");
}

#[tokio::test]
async fn damaged_and_missing_blocks_are_named_and_marked_ones_are_skipped() {
    let world = World::new().await;
    let folder = world.tenant();
    let dirs = [1, 2, 3].map(|number| block(&folder, number, &[number], &[]));
    fs::write(dirs[0].join("chunks/000001"), "cut").unwrap();
    fs::write(dirs[1].join("deletion-mark.json"), "{}").unwrap();
    let indexed = json!({"block_id": ulid(4).to_string(), "min_time": 1, "max_time": 2});
    let file = fs::File::create(folder.join("bucket-index.json.gz")).unwrap();
    let mut index = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
    write!(index, "{}", json!({"blocks": [indexed]})).unwrap();
    index.finish().unwrap();
    let told = world.import_folder(Writer::Mimir).await;
    assert!(told[1].contains(&ulid(2).to_string()) && told[1].contains("expired"), "{told:?}");
    assert!(told[0].contains(&ulid(4).to_string()) && told[0].contains("missing"), "{told:?}");
    assert!(told[2].starts_with(&format!("t/{}", ulid(1))), "{told:?}");
    assert_eq!(told[3..], ["imported"]);
    assert_eq!(Vec::from_iter(world.samples().await.iter().map(|sample| sample.1)), [3]);

    assert!(!folders(&world.source()).await.unwrap()[0].is_deleted);
    fs::write(folder.join("markers/tenant-deletion-mark.json"), "{}").unwrap();
    assert!(folders(&world.source()).await.unwrap()[0].is_deleted);
}

/// Two series with two copies of a sample at noon and an hour later, on three days.
#[derive(Default)]
struct Server {
    value: Cell<i64>,
    /// What ends the export of the second day's last hours.
    ending: RefCell<Option<Result<Bytes, String>>>,
    exported_ms: Cell<i64>,
    /// Whether the export of a day ends after its first line, without an error.
    is_cut: Cell<bool>,
}

impl Exporter for Server {
    fn name(&self) -> &str {
        "server"
    }

    fn export(&self, times: Range<i64>) -> LocalBoxStream<'_, Result<Bytes, String>> {
        self.exported_ms.update(|ms| ms + times.end - times.start);
        let all = (0..3).flat_map(|day| [0, 3_600_000].map(|ms| NOON_MS + day * DAY_MS + ms));
        let own = Vec::from_iter(all.filter(|ms| times.contains(ms))).repeat(2);
        let values = vec![self.value.get(); own.len()];
        let lines = ["x", "y"].map(|name| {
            format!("{}\n", json!({"metric": {"n": name}, "values": values, "timestamps": own}))
        });
        let lines = if self.is_cut.get() && own.len() > 2 { &lines[0] } else { &lines.concat() };
        let pieces = lines.as_bytes().chunks(7).map(|piece| Ok(Bytes::copy_from_slice(piece)));
        let ending = self.ending.borrow().clone();
        let ending = ending.filter(|_| times.contains(&(NOON_MS + DAY_MS + 3_600_000)));
        stream::iter(Vec::from_iter(pieces.chain(ending))).boxed_local()
    }
}

#[tokio::test]
async fn a_day_is_imported_whole_or_not_at_all_and_only_once() {
    let world = World::new().await;
    let server = Server::default();
    server.ending.replace(Some(Err("reset".to_owned())));
    assert_eq!(world.import_export(&server).await, ["imported", "imported", "reset"]);
    server.ending.replace(Some(Ok(Bytes::from("{\"metric\":"))));
    let told = world.import_export(&server).await;
    assert!(told[0] == "present" && told[1].contains("wrong line"), "{told:?}");
    assert_eq!(world.samples().await.len(), 8);

    server.ending.take();
    assert_eq!(world.import_export(&server).await, ["present", "imported", "imported", "present"]);
    assert_eq!(world.samples().await.len(), 12);
    server.exported_ms.set(0);
    assert_eq!(world.import_export(&server).await, ["present"; 3]);
    assert!(server.exported_ms.get() < DAY_MS);
}

#[tokio::test]
async fn an_export_that_ends_early_without_an_error_is_refused() {
    let world = World::new().await;
    let server = Server::default();
    server.is_cut.set(true);
    let told = world.import_export(&server).await;
    assert!(told.len() == 3 && told.iter().all(|it| it.contains("lacks 1 series")), "{told:?}");
    server.is_cut.set(false);
    assert_eq!(world.import_export(&server).await, ["imported"; 6]);
}

#[tokio::test]
async fn another_server_at_the_same_address_is_not_taken_as_imported() {
    let world = World::new().await;
    let server = Server::default();
    world.import_export(&server).await;
    server.value.set(1);
    assert_eq!(world.import_export(&server).await, ["imported"; 6]);
}

#[tokio::test]
async fn a_saved_export_gives_a_tenant_only_the_series_of_its_account() {
    let lines = ["1", "2"].map(|id| {
        let metric = json!({"n": id, "vm_account_id": id, "vm_project_id": "0"});
        format!("{}\r\n", json!({"metric": metric, "values": [5], "timestamps": [NOON_MS]}))
    });
    let text = lines.concat();
    let accounts = accounts_in("f", &mut text.as_bytes()).unwrap();
    assert_eq!(Vec::from_iter(accounts), ["1:0", "2:0"]);
    let world = World::new().await;
    let mut report = |_: Progress<'_>| ();
    let mut importer = world.importer(&mut report).await.unwrap();
    let times = TimeOptions { unit: None, default_ms: None, latest_ms: NOW_MS };
    let options = TextOptions { times, scratch: world.folder.path().to_owned(), sort_bytes: 1 };
    let mut cut = &text.as_bytes()[..text.len() - 5];
    let error = importer.saved_export("f", &mut cut, Some("1:0"), &options).await.unwrap_err();
    assert!(error.to_string().contains("line 2"), "{error}");
    importer.saved_export("f", &mut text.as_bytes(), Some("2:0"), &options).await.unwrap();
    assert_eq!(world.samples().await, [(r#"a {n="2"}"#.to_owned(), NOON_MS, 5)].into());
}
