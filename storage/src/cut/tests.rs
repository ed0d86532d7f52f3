//! Cuts over a disk in memory.

mod copies;

use std::path::Path;

use journal::files::faulty::{FaultyFiles, Operation};
use journal::files::memory::{Crash, MemoryFiles};
use proto::{Labels, SampleBatch, SeriesId};

use super::*;
use crate::block::ReadOptions;
use crate::chunk::decode_chunk_into;
use crate::head::HeadOptions;
use crate::series::{Selection, SeriesChunks};

fn open(files: &MemoryFiles, incarnation: u64) -> (Head, LocalBlocks) {
    let journal = journal::Options { segment_bytes: 64 << 10, ..journal::Options::default() };
    let options = HeadOptions {
        partitions: 2,
        window_ms: 10_000,
        incarnation,
        journal,
        ..HeadOptions::default()
    };
    let disk: Arc<dyn Files> = Arc::new(files.clone());
    let dir = Path::new("/data/head");
    let head = Head::open(disk.clone(), dir, options, Arc::default()).unwrap();
    let read = ReadOptions { tenant_label: "tenant_id".into(), foreign: None, cluster_seed: 0 };
    (head, LocalBlocks::open(disk, Path::new("/data/blocks"), read).unwrap())
}

fn append(head: &Head, tenant: &str, samples: &[(i64, f64)]) {
    for id in 0..4u128 {
        let name = TenantName::new(tenant).unwrap();
        let mut batch = SampleBatch::new(name, Epoch(1));
        batch.push_series(SeriesId(id));
        samples.iter().for_each(|(t, v)| batch.push_sample(*t, *v));
        let labels = Labels::from_pairs([("__name__", "m"), ("id", &id.to_string())]).unwrap();
        batch.labels.push((0, labels));
        head.append(SeriesId(id).partition(head.partitions()), &batch).unwrap();
    }
}

fn commit(head: &Head) {
    while head.journal().durable() < head.journal().last_staged() {
        head.journal().commit().unwrap();
    }
}

type Samples = Vec<(i64, f64)>;

/// Series as their tenant, labels and sorted samples.
fn decoded(found: Vec<SeriesChunks>) -> Vec<(TenantName, Labels, Samples)> {
    let mut all = Vec::new();
    for series in found {
        let mut timestamps = vec![];
        let mut values = vec![];
        for chunk in &series.chunks {
            decode_chunk_into(chunk.view(), 0, 9_999, &mut timestamps, &mut values).unwrap();
        }
        let mut samples: Vec<_> = timestamps.into_iter().zip(values).collect();
        samples.sort_by_key(|(t, _)| *t);
        all.push((series.tenant, series.labels, samples));
    }
    all.sort_by(|a, b| a.1.cmp(&b.1));
    all
}

fn cut(
    files: &MemoryFiles,
    head: &Head,
    blocks: &LocalBlocks,
    id: PartId,
    ulids: &mut u128,
) -> Vec<Arc<BlockMeta>> {
    head.close_part(id).unwrap();
    commit(head);
    let mut target = CutTarget {
        files: Arc::new(files.clone()),
        blocks,
        node: NodeId(7),
        epoch: Epoch(2),
        labels: BTreeMap::from([("replica".to_owned(), "r1".to_owned())]),
        tenant_label: "tenant_id",
        draw_ulid: &mut || {
            *ulids += 1;
            Ulid::from(*ulids)
        },
        has_turn: &|_| true,
    };
    let part = cut_part(head, id, &mut target, &TenantTombstones::new()).unwrap();
    assert_eq!(part.waiting, 0);
    part.blocks
}

#[test]
fn a_tenant_that_fails_keeps_no_other_from_being_cut() {
    let files = MemoryFiles::default();
    let mut ulids = 0u128;
    let (head, blocks) = open(&files, 1);
    ["a", "b", "c"].iter().for_each(|tenant| append(&head, tenant, &[(1, 1.0)]));
    let id = head.parts()[0].id;
    head.close_part(id).unwrap();
    commit(&head);
    let faulty = FaultyFiles::new(Arc::new(files.clone()));
    faulty.faults().fail_nth(Operation::Write, 1, std::io::ErrorKind::StorageFull, |_| true);
    let mut target = CutTarget {
        files: Arc::new(faulty),
        blocks: &blocks,
        node: NodeId(7),
        epoch: Epoch(2),
        labels: BTreeMap::new(),
        tenant_label: "tenant_id",
        draw_ulid: &mut || {
            ulids += 1;
            Ulid::from(ulids)
        },
        has_turn: &|_| true,
    };
    assert!(matches!(
        cut_part(&head, id, &mut target, &TenantTombstones::new()),
        Err(StorageError::Io { .. })
    ));
    let tenants: Vec<_> =
        blocks.list().iter().map(|m| m.label("tenant_id").map(str::to_owned)).collect();
    assert_eq!(tenants, [Some("b".to_owned()), Some("c".to_owned())]);
    let disk: &dyn Files = &files;
    assert_eq!(disk.list(blocks.dir()).unwrap().len(), 2, "nothing unfinished is left");
    assert_eq!(cut_part(&head, id, &mut target, &TenantTombstones::new()).unwrap().blocks.len(), 3);
    assert_eq!((blocks.list().len(), samples(&blocks)), (3, 12));
}

fn samples(blocks: &LocalBlocks) -> u64 {
    blocks.list().iter().map(|meta| meta.stats.num_samples).sum()
}

#[test]
fn a_cut_that_is_repeated_writes_each_block_once() {
    let files = MemoryFiles::default();
    let mut ulids = 0;
    let (head, blocks) = open(&files, 1);
    append(&head, "a", &[(1, 1.0), (2, 2.0), (10_001, 1.0)]);
    append(&head, "b", &[(5, 1.0), (3, 3.0), (5, 2.0)]);
    let id = head.parts()[0].id;
    let first = cut(&files, &head, &blocks, id, &mut ulids);
    assert_eq!((first.len(), samples(&blocks)), (2, 16));
    drop((head, blocks));
    files.crash(Crash::Clean);
    let (head, blocks) = open(&files, 1);
    assert!(head.parts()[0].closed, "a crash does not open a part that was cut");
    let again = cut(&files, &head, &blocks, id, &mut ulids);
    assert_eq!(again, first);
    assert_eq!((blocks.list().len(), ulids), (2, 2));
    head.drop_part(id).unwrap();
    let left: Vec<_> = head.parts().iter().map(|part| part.id.window_start_ms).collect();
    assert_eq!(left, vec![10_000]);
}

#[test]
fn a_tenant_is_cut_when_its_turn_has_come() {
    let files = MemoryFiles::default();
    let mut ulids = 0u128;
    let (head, blocks) = open(&files, 1);
    ["a", "b", "c"].iter().for_each(|tenant| append(&head, tenant, &[(1, 1.0)]));
    let id = head.parts()[0].id;
    head.close_part(id).unwrap();
    commit(&head);
    let mut cut_up_to = |last: &str| {
        let mut target = CutTarget {
            files: Arc::new(files.clone()),
            blocks: &blocks,
            node: NodeId(7),
            epoch: Epoch(2),
            labels: BTreeMap::new(),
            tenant_label: "tenant_id",
            draw_ulid: &mut || {
                ulids += 1;
                Ulid::from(ulids)
            },
            has_turn: &|tenant| tenant.as_str() <= last,
        };
        let part = cut_part(&head, id, &mut target, &TenantTombstones::new()).unwrap();
        (part.blocks.len(), part.written, part.waiting)
    };
    assert_eq!(cut_up_to("a"), (1, 1, 2));
    assert_eq!(cut_up_to("a"), (1, 0, 2));
    assert_eq!(cut_up_to("c"), (3, 2, 0));
    assert_eq!(samples(&blocks), 12);
}

#[tokio::test(start_paused = true)]
async fn blocks_are_written_at_no_more_than_30_mb_a_second() {
    let files = MemoryFiles::default();
    let paused = Arc::new(parking_lot::Mutex::new(std::time::Duration::ZERO));
    let total = paused.clone();
    let pause: Pause = Arc::new(move |time| *total.lock() += time);
    let paced: &dyn Files = &PacedFiles::new(Arc::new(files.clone()), pause);
    let file = paced.open(Path::new("/block"), journal::files::OpenMode::CREATE).unwrap();
    (0..30u64).for_each(|i| file.write_all_at(&[1; 1_000_000], i * 1_000_000).unwrap());
    assert_eq!(paused.lock().as_millis(), 999);
    assert_eq!(files.read(Path::new("/block")).unwrap().len(), 30_000_000);
    // The time that the work between two writes takes is part of the pause.
    tokio::time::advance(std::time::Duration::from_millis(60)).await;
    file.write_all_at(&vec![1; 3_000_000], 0).unwrap();
    assert_eq!(paused.lock().as_millis(), 999 + 40);
}

#[test]
fn a_large_file_of_a_block_reaches_the_disk_while_it_is_written() {
    let files = MemoryFiles::default();
    let paced: &dyn Files = &PacedFiles::new(Arc::new(files.clone()), Arc::new(|_| ()));
    let file = paced.open(Path::new("/block"), journal::files::OpenMode::CREATE).unwrap();
    paced.sync_dir(Path::new("/")).unwrap();
    (0..20u64).for_each(|i| file.write_all_at(&vec![1; 1 << 20], i << 20).unwrap());
    files.crash(Crash::Clean);
    assert_eq!(files.read(Path::new("/block")).unwrap().len(), 16 << 20);
}

#[test]
fn a_part_that_a_crash_would_open_again_is_not_cut() {
    let files = MemoryFiles::default();
    let mut ulids = 0u128;
    let (head, blocks) = open(&files, 1);
    append(&head, "a", &[(1, 1.0)]);
    let (id, position) = head.close(0).unwrap();
    assert!(position > head.journal().durable());
    let mut target = CutTarget {
        files: Arc::new(files.clone()),
        blocks: &blocks,
        node: NodeId(7),
        epoch: Epoch(2),
        labels: BTreeMap::new(),
        tenant_label: "tenant_id",
        draw_ulid: &mut || {
            ulids += 1;
            Ulid::from(ulids)
        },
        has_turn: &|_| true,
    };
    assert!(matches!(
        cut_part(&head, id, &mut target, &TenantTombstones::new()),
        Err(StorageError::Invalid(_))
    ));
    assert!(head.drop_part(id).is_err());
    commit(&head);
    assert_eq!(cut_part(&head, id, &mut target, &TenantTombstones::new()).unwrap().blocks.len(), 1);
}

#[test]
fn late_samples_and_another_incarnation_make_blocks_of_their_own() {
    let files = MemoryFiles::default();
    let mut ulids = 0;
    let (head, blocks) = open(&files, 1);
    append(&head, "a", &[(1, 1.0)]);
    let id = head.parts()[0].id;
    cut(&files, &head, &blocks, id, &mut ulids);
    head.drop_part(id).unwrap();
    append(&head, "a", &[(2, 1.0)]);
    let late = head.parts()[0].id;
    assert_eq!(late.number, 1);
    cut(&files, &head, &blocks, late, &mut ulids);
    assert_eq!(blocks.list().len(), 2);
    drop(head);
    let disk: &dyn Files = &files;
    disk.remove_dir_all(Path::new("/data/head")).unwrap();
    let (head, blocks) = open(&files, 2);
    append(&head, "a", &[(1, 1.0)]);
    cut(&files, &head, &blocks, id, &mut ulids);
    assert_eq!(blocks.list().len(), 3);
}

#[test]
fn what_was_cut_is_read_back_from_the_blocks() {
    let files = MemoryFiles::default();
    let mut ulids = 0;
    let (head, blocks) = open(&files, 1);
    let many: Vec<(i64, f64)> = (0..900).map(|i| ((i * 7 % 900) * 11, i as f64)).collect();
    append(&head, "a", &many);
    let selection = Selection { end_ms: 9_999, ..Selection::default() };
    let before = decoded(head.select(&selection).unwrap());
    assert_eq!(before[0].2.len(), 900);
    let id = head.parts()[0].id;
    cut(&files, &head, &blocks, id, &mut ulids);
    head.drop_part(id).unwrap();
    assert!(head.select(&selection).unwrap().is_empty());
    assert_eq!(decoded(blocks.select(&selection).unwrap()), before);
}

#[test]
fn a_removed_journal_is_damage_and_later_samples_get_a_block_of_their_own() {
    let files = MemoryFiles::default();
    let mut ulids = 0u128;
    for time_ms in [1, 2] {
        let (head, blocks) = open(&files, 1);
        let lost = head.recovery().damaged.iter().filter(|damage| !damage.maybe_unsynced);
        assert_eq!(lost.count() as i64, time_ms - 1);
        append(&head, "a", &[(time_ms, 1.0)]);
        let metas = cut(&files, &head, &blocks, head.parts()[0].id, &mut ulids);
        assert_eq!(metas.iter().map(|meta| meta.min_time).collect::<Vec<_>>(), [time_ms]);
        files.remove_dir_all(Path::new("/data/head/journal")).unwrap();
    }
}

#[tokio::test]
async fn samples_that_follow_a_lost_checkpoint_are_replayed() {
    let files = MemoryFiles::default();
    let (head, _) = open(&files, 1);
    append(&head, "a", &[(1, 1.0)]);
    let driver = async {
        while head.journal().wait_staged().await {
            commit(&head);
        }
    };
    tokio::select! {
        done = head.checkpoint() => head.finish_checkpoint(done.unwrap()).unwrap(),
        () = driver => panic!("the journal has ended"),
    }
    files.remove_dir_all(Path::new("/data/head/journal")).unwrap();
    let (head, _) = open(&files, 1);
    append(&head, "b", &[(2, 1.0)]);
    commit(&head);
    let (head, _) = open(&files, 1);
    let tenants = head.parts().into_iter().flat_map(|part| head.tenants_of_part(part.id));
    assert_eq!(tenants.collect::<Vec<_>>(), [TenantName::new("b").unwrap()]);
}
