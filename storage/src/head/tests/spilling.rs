//! Closed chunks on disk: memory, checkpoints, damage, full disks and the removal of files.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use journal::files::Files;
use journal::files::faulty::{FaultyFiles, Operation};
use proptest::prelude::*;

use super::*;
use crate::head::packed_frame::FrameWriter;

const FILE: &str = "/data/chunks/0.0";
const PART: PartId = PartId { window_start_ms: 0, number: 0 };

/// Values that do not compress.
fn noise(id: u128, times: std::ops::Range<i64>) -> Vec<(i64, f64)> {
    times.map(|t| (t, (t as f64 + id as f64).sqrt())).collect()
}

fn write(head: &Head, name: &str, times: std::ops::Range<i64>) {
    for id in 0..8 {
        head.append(id as usize % 4, &batch(name, &[(id, &noise(id, times.clone()))])).unwrap();
        commit(head);
    }
}

fn assert_whole(head: &Head, end_ms: i64) {
    (0..8).for_each(|id| assert_eq!(read(head, "a", id), noise(id, 0..end_ms), "series {id}"));
}

fn live_bytes(head: &Head) -> u64 {
    head.stats().partitions.iter().map(|partition| partition.live_bytes).sum()
}

/// A disk with 500 samples in each series, most of which only the chunk file has.
fn spilled() -> (MemoryFiles, Head) {
    let files = MemoryFiles::default();
    let head = open(&files);
    write(&head, "a", 0..500);
    head.spill().unwrap();
    checkpoint(&head);
    (files, head)
}

fn count_records(head: &Head) -> Arc<AtomicU64> {
    let count = Arc::new(AtomicU64::new(0));
    let counted = count.clone();
    let record = move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        Ok(())
    };
    head.record_lost_chunks_with(record).unwrap();
    count
}

fn chunk_files(files: &MemoryFiles) -> Vec<PathBuf> {
    let all = files.all_files().into_iter().map(|(path, _)| path);
    all.filter(|path| path.starts_with("/data/chunks")).collect()
}

#[test]
fn memory_and_checkpoints_do_not_grow_with_the_samples() {
    let (files, head) = spilled();
    let before = live_bytes(&head);
    write(&head, "a", 500..5_300);
    assert!(live_bytes(&head) > 10 * before && head.wants_spill());
    head.spill().unwrap();
    assert!(!head.wants_spill());
    assert!(live_bytes(&head) < before * 5 / 4, "{} after {before}", live_bytes(&head));
    assert_whole(&head, 5_300);
    let done = drive(&head, head.checkpoint()).unwrap();
    head.finish_checkpoint(done).unwrap();
    let parts = parts_of(&head);
    files.crash(Crash::Clean);
    let head = open(&files);
    assert_whole(&head, 5_300);
    assert_eq!(parts_of(&head), parts);
    assert!(live_bytes(&head) < before * 3 / 2, "the checkpoint has not brought them back");
}

#[test]
fn the_first_checkpoint_raises_the_version_of_the_state() {
    let files = MemoryFiles::default();
    write(&open(&files), "a", 0..500);
    let version = || files.read("/data/head.state".as_ref()).unwrap()[8];
    assert_eq!(version(), 1);
    checkpoint(&open(&files));
    assert_eq!(version(), 2, "0.4 must refuse a journal that it would take for damaged");
}

#[test]
fn new_series_are_worth_a_checkpoint_although_their_records_are_small() {
    let files = MemoryFiles::default();
    let head = open(&files);
    let series = Vec::from_iter((0..500).map(|id| (4 * id, &[(1, 1.0)][..])));
    head.append(0, &batch("a", &series)).unwrap();
    commit(&head);
    assert!(head.shared().journaled_bytes.load(Ordering::SeqCst) < head.segment_bytes);
    assert!(head.wants_checkpoint());
    let head = open(&files);
    assert!(head.wants_checkpoint(), "after a replay too");
    checkpoint(&head);
    assert!(!head.wants_last_checkpoint() && !open(&files).wants_last_checkpoint());
}

#[test]
fn a_checkpoint_right_after_a_start_keeps_the_spilled_chunks() {
    let (files, _) = spilled();
    checkpoint(&open_with(&files, options()));
    assert_whole(&open(&files), 500);
}

#[test]
fn a_spilled_sample_is_a_duplicate_or_a_conflict() {
    let (files, head) = spilled();
    for head in [head, open(&files)] {
        let out = head.append(0, &batch("a", &[(0, &[(4, 2.0), (9, 1.0)])])).unwrap();
        assert_eq!((out.stored, out.duplicates, out.conflicts), (0, 1, vec![(0, 9)]));
    }
}

#[test]
fn a_start_cuts_off_what_no_checkpoint_refers_to() {
    let (files, head) = spilled();
    let bytes = files.len(FILE.as_ref()).unwrap();
    write(&head, "a", 500..1_000);
    head.spill().unwrap();
    // The next replay skips this one.
    drive(&head, head.checkpoint()).unwrap();
    assert!(files.len(FILE.as_ref()).unwrap() > bytes);
    files.crash(Crash::Clean);
    let head = open(&files);
    assert_eq!(files.len(FILE.as_ref()).unwrap(), bytes);
    head.spill().unwrap();
    assert_whole(&head, 1_000);
}

#[test]
fn a_file_stays_until_the_drop_of_its_part_is_durable() {
    let (files, head) = spilled();
    head.close_part(PART).unwrap();
    commit(&head);
    head.drop_part(PART).unwrap();
    head.spill().unwrap();
    files.crash(Crash::Clean);
    let head = open(&files);
    assert_whole(&head, 500);
    head.drop_part(PART).unwrap();
    commit(&head);
    head.spill().unwrap();
    assert_eq!((chunk_files(&files), head.spilled_bytes()), (vec![], 0));
    files.crash(Crash::Clean);
    assert_eq!(count_records(&open(&files)).load(Ordering::SeqCst), 0, "nothing is missing");
}

#[test]
fn damage_is_recorded_once_before_a_chunk_is_left_out() {
    let (files, head) = spilled();
    assert!(files.flip(FILE.as_ref(), 30, 1));
    let error = head.select(&everything()).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
    let records = count_records(&head);
    assert_eq!(records.load(Ordering::SeqCst), 0);
    for _ in 0..2 {
        let found: usize = (0..8).map(|id| read(&head, "a", id).len()).sum();
        assert!((8 * 500 - 120..8 * 500).contains(&found), "one chunk is missing: {found}");
    }
    assert_eq!((records.load(Ordering::SeqCst), head.damaged_chunk_files()), (1, 1));
    // What is sent again is stored again, and the damaged file takes no more.
    let bytes = head.spilled_bytes();
    write(&head, "a", 0..1_000);
    head.spill().unwrap();
    assert_eq!(head.spilled_bytes(), bytes);
    assert_whole(&head, 1_000);
}

#[test]
fn no_chunk_is_left_out_while_its_damage_cannot_be_recorded() {
    let (files, head) = spilled();
    assert!(files.flip(FILE.as_ref(), 30, 1));
    head.record_lost_chunks_with(|_| Err(ErrorKind::Other.into())).unwrap();
    (0..2).for_each(|_| assert!(head.select(&everything()).is_err()));
}

#[test]
fn a_cut_fails_once_before_it_leaves_a_chunk_out() {
    let (files, head) = spilled();
    let records = count_records(&head);
    assert!(files.flip(FILE.as_ref(), 30, 1));
    head.close_part(PART).unwrap();
    commit(&head);
    let cut = || head.cut(PART, &tenant("a"))?.collect::<Result<Vec<_>, _>>();
    assert!(cut().is_err());
    assert_eq!((cut().unwrap().len(), records.load(Ordering::SeqCst)), (8, 1));
}

#[test]
fn a_missing_or_short_file_is_recorded_at_the_start() {
    let damages: [fn(&MemoryFiles); 2] = [
        |files| files.remove_dir_all("/data/chunks".as_ref()).unwrap(),
        |files| files.truncate(FILE.as_ref(), 5_000),
    ];
    for damage in damages {
        let (files, _) = spilled();
        damage(&files);
        let head = open(&files);
        assert_eq!(count_records(&head).load(Ordering::SeqCst), 1);
        write(&head, "a", 0..700);
        head.spill().unwrap();
        assert_whole(&head, 700);
    }
}

#[test]
fn a_file_that_is_deleted_while_it_is_open_gets_no_more_chunks() {
    let (files, head) = spilled();
    let records = count_records(&head);
    files.remove_file(FILE.as_ref()).unwrap();
    write(&head, "a", 500..1_000);
    head.spill().unwrap();
    assert_eq!(records.load(Ordering::SeqCst), 1);
    checkpoint(&head);
    let head = open(&files);
    count_records(&head);
    (0..8).for_each(|id| assert!(read(&head, "a", id).ends_with(&noise(id, 500..1_000))));
}

#[test]
fn the_file_of_another_node_counts_as_damaged() {
    let (files, _) = spilled();
    let other = MemoryFiles::default();
    let head = open(&other);
    write(&head, "b", 1..1_000);
    head.spill().unwrap();
    files.write_atomic(FILE.as_ref(), &other.read(FILE.as_ref()).unwrap()).unwrap();
    assert!(matches!(open(&files).select(&everything()), Err(StorageError::Corrupt { .. })));
}

#[test]
fn the_file_of_a_copy_with_other_values_counts_as_damaged() {
    let [own, copy] = [1.0, 0.0].map(|value| {
        let files = MemoryFiles::default();
        let head = open(&files);
        head.append(0, &batch("a", &[(0, &[(1, value), (WINDOW_MS, value)])])).unwrap();
        head.spill().unwrap();
        checkpoint(&head);
        files
    });
    own.write_atomic(FILE.as_ref(), &copy.read(FILE.as_ref()).unwrap()).unwrap();
    let head = open(&own);
    let lost_ms = Arc::new(AtomicU64::new(0));
    let recorded = lost_ms.clone();
    let record = move |last_ms: i64| {
        recorded.store(last_ms as u64, Ordering::SeqCst);
        Ok(())
    };
    head.record_lost_chunks_with(record).unwrap();
    assert_eq!(read(&head, "a", 0), [(WINDOW_MS, 1.0)]);
    assert_eq!(lost_ms.load(Ordering::SeqCst), 1, "later samples are not in doubt");
}

#[test]
fn a_file_that_is_replaced_by_its_copy_while_it_is_open_loses_nothing() {
    let (files, head) = spilled();
    count_records(&head);
    files.write_atomic(FILE.as_ref(), &files.read(FILE.as_ref()).unwrap()).unwrap();
    write(&head, "a", 500..1_000);
    head.spill().unwrap();
    checkpoint(&head);
    assert_whole(&open(&files), 1_000);
}

#[test]
fn a_failed_spill_loses_nothing_and_keeps_no_space() {
    for (operation, kind) in
        [(Operation::Write, ErrorKind::StorageFull), (Operation::Sync, ErrorKind::Other)]
    {
        let (memory, _) = spilled();
        let files = FaultyFiles::new(Arc::new(memory.clone()));
        let head = Head::open(Arc::new(files.clone()), "/data".as_ref(), options(), Arc::default());
        let head = head.unwrap();
        write(&head, "a", 500..1_000);
        let bytes = memory.len(FILE.as_ref()).unwrap();
        files.faults().fail_all(operation, kind, |_| true);
        assert!(head.spill().is_err());
        files.faults().heal();
        assert_eq!(memory.len(FILE.as_ref()).unwrap(), bytes);
        checkpoint(&head);
        head.spill().unwrap();
        checkpoint(&head);
        memory.crash(Crash::Clean);
        assert_whole(&open(&memory), 1_000);
    }
}

proptest! {
    #[test]
    fn a_changed_packed_frame_is_replayed_without_a_panic(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)
    ) {
        let head = open(&MemoryFiles::default());
        head.append(0, &batch("a", &[(0, &[(1, 1.0), (10_001, 2.0), (10_002, 3.0)])])).unwrap();
        head.spill().unwrap();
        let mut writer = FrameWriter::default();
        writer.add(&head.partition(0).lock(), 0, &head.shared().symbols.read(), usize::MAX);
        let mut payload = writer.finish().unwrap();
        changes.iter().for_each(|(at, byte)| *at.get_mut(&mut payload[1..]) = *byte);
        let files = MemoryFiles::default();
        let head = open(&files);
        replay_from(&head, head.journal().stage(0, 0, &payload).unwrap());
        commit(&head);
        let head = open(&files);
        count_records(&head);
        head.append(0, &batch("a", &[(0, &[(1, 1.0), (10_003, 0.5)])])).unwrap();
        prop_assert!(head.select(&everything()).is_ok());
    }
}
