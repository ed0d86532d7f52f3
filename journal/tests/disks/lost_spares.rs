//! If spare files were deleted, or an older build did not make them, the journal loses no frame and
//! works on.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use journal::files::faulty::{FaultyFiles, Operation};
use journal::files::memory::{Crash, MemoryFiles};
use journal::files::{Files, OpenMode};
use journal::{Journal, JournalError, Options, Position};

const DIR: &str = "/j";
const SEGMENT_BYTES: u64 = 2 << 20;
/// Size of the files for starts with the options below.
const START_BYTES: u64 = 1 << 20;
/// More frames than a segment holds.
const SEGMENT_FRAMES: u64 = 60;

fn open_with(files: Arc<dyn Files>, ballast_bytes: u64) -> (Journal, u64) {
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        group_bytes_max: 64 << 10,
        frame_bytes_max: 64 << 10,
        ballast_bytes,
        ..Options::default()
    };
    let mut frames = 0;
    let opened = Journal::open(files, Path::new(DIR), options, &mut |position, frame| {
        frames += 1;
        assert_eq!(position.0, frames, "no frame is missing");
        assert_eq!(frame.payload, [position.0 as u8; 40_000]);
        Ok::<(), JournalError>(())
    });
    (opened.unwrap().0, frames)
}

fn open(memory: &MemoryFiles) -> (Journal, u64) {
    open_with(Arc::new(memory.clone()), 0)
}

fn append(journal: &Journal, frames: u64) -> Result<(), JournalError> {
    for _ in 0..frames {
        let next = journal.last_staged().0 + 1;
        journal.stage(0, 0, &[next as u8; 40_000])?;
        journal.commit()?;
    }
    Ok(())
}

fn used_bytes(memory: &MemoryFiles) -> u64 {
    memory.all_files().iter().map(|(_, bytes)| bytes).sum()
}

fn delete_spares(memory: &MemoryFiles, bytes: u64) {
    let spares = memory.all_files().into_iter().filter(|(path, found)| {
        path.extension().is_some_and(|extension| extension == "free") && *found == bytes
    });
    let spares: Vec<_> = spares.collect();
    assert!(!spares.is_empty(), "there is something to delete");
    for (path, _) in spares {
        memory.remove_file(&path).unwrap();
    }
}

#[test]
fn a_start_without_its_files_loses_nothing() {
    for is_full in [false, true] {
        let memory = MemoryFiles::default();
        let (journal, _) = open(&memory);
        append(&journal, 3 * SEGMENT_FRAMES).unwrap();
        journal.prepare_next(None).unwrap();
        drop(journal);
        // A second spare, so that one is left when the start deletes one.
        let spare = memory.open(&Path::new(DIR).join("00000000000000ff.free"), OpenMode::CREATE);
        spare.unwrap().set_len(SEGMENT_BYTES).unwrap();
        delete_spares(&memory, START_BYTES);
        memory.set_capacity_bytes(is_full.then(|| used_bytes(&memory)));

        let (journal, frames) = open(&memory);
        assert_eq!(frames, 3 * SEGMENT_FRAMES);
        memory.set_capacity_bytes(None);
        append(&journal, 3 * SEGMENT_FRAMES).unwrap();
        drop(journal);
        // Earlier builds order segments by their numbers alone.
        let firsts: Vec<_> = segments(&memory).iter().map(|path| first(&memory, path)).collect();
        assert!(firsts.is_sorted(), "full disk: {is_full}, {firsts:?}");
        assert_eq!(open(&memory).1, 6 * SEGMENT_FRAMES, "full disk: {is_full}");
    }
}

#[test]
fn a_crash_after_a_start_without_its_files_loses_nothing() {
    let prepared = MemoryFiles::default();
    let (journal, _) = open(&prepared);
    append(&journal, 1).unwrap();
    journal.prepare_next(None).unwrap();
    drop(journal);
    delete_spares(&prepared, START_BYTES);
    prepared.sync_dir(Path::new(DIR)).unwrap();
    let mut seen = BTreeSet::new();
    // The file of the start is full after 25 frames, each of them a write and a sync.
    for operations in 46..60 {
        for crash in [Crash::Clean, Crash::Torn { seed: operations }] {
            let memory = prepared.durable();
            let (journal, _) = open(&memory);
            journal.prepare_next(None).unwrap();
            memory.cut_power_after(operations);
            append(&journal, SEGMENT_FRAMES).unwrap_err();
            let durable = journal.durable().0;
            seen.insert(journal.stats().segments);
            drop(journal);
            memory.crash(crash);
            let frames = open(&memory).1;
            assert!(frames >= durable, "{frames} of {durable}: {crash:?} after {operations}");
        }
    }
    assert_eq!(seen, BTreeSet::from([1, 2]), "before and after the next segment began");
}

fn segments(memory: &MemoryFiles) -> Vec<PathBuf> {
    let files = memory.all_files().into_iter().map(|(path, _)| path);
    files.filter(|path| path.extension().is_some_and(|extension| extension == "seg")).collect()
}

/// The first position in the header of a segment.
fn first(memory: &MemoryFiles, path: &Path) -> u64 {
    let mut first = [0; 8];
    memory.open(path, OpenMode::READ).unwrap().read_exact_at(&mut first, 28).unwrap();
    u64::from_le_bytes(first)
}

/// Gives a segment another sequence, in its name and in both headers.
fn renumber(memory: &MemoryFiles, path: &Path, sequence: u64) {
    let file = memory.open(path, OpenMode::READ_WRITE).unwrap();
    let mut header = [0; 48];
    file.read_exact_at(&mut header, 0).unwrap();
    header[12..20].copy_from_slice(&sequence.to_le_bytes());
    let crc = crc32c::crc32c(&header[..44]);
    header[44..].copy_from_slice(&crc.to_le_bytes());
    file.write_all_at(&header, 0).unwrap();
    file.write_all_at(&header, 4096).unwrap();
    memory.rename(path, &Path::new(DIR).join(format!("{sequence:016x}.seg"))).unwrap();
}

#[test]
fn segments_with_numbers_out_of_order_are_read_by_position() {
    let memory = MemoryFiles::default();
    append(&open(&memory).0, 4 * SEGMENT_FRAMES).unwrap();
    let written = segments(&memory);
    assert!(written.len() > 3, "{written:?}");
    renumber(&memory, &written[1], 0xff);

    let (journal, frames) = open(&memory);
    assert_eq!(frames, 4 * SEGMENT_FRAMES);
    append(&journal, 2 * SEGMENT_FRAMES).unwrap();
    drop(journal);
    let (journal, frames) = open(&memory);
    assert_eq!(frames, 6 * SEGMENT_FRAMES);
    journal.release(Position(SEGMENT_FRAMES)).unwrap();
    assert!(!memory.exists(&written[0]).unwrap(), "the oldest goes first");
    assert!(segments(&memory).contains(&Path::new(DIR).join("00000000000000ff.seg")));
}

#[test]
fn deleted_spares_are_made_again() {
    let memory = MemoryFiles::default();
    let (journal, _) = open(&memory);
    append(&journal, 1).unwrap();
    journal.prepare_next(None).unwrap();
    delete_spares(&memory, SEGMENT_BYTES);
    append(&journal, 2 * SEGMENT_FRAMES).unwrap();
    drop(journal);
    assert_eq!(open(&memory).1, 2 * SEGMENT_FRAMES + 1);
}

#[test]
fn a_full_disk_without_its_ballast_is_only_full() {
    let memory = MemoryFiles::default();
    let (journal, _) = open_with(Arc::new(memory.clone()), SEGMENT_BYTES);
    append(&journal, 1).unwrap();
    memory.remove_file(&Path::new(DIR).join("ballast")).unwrap();
    memory.set_capacity_bytes(Some(used_bytes(&memory)));
    let full = append(&journal, SEGMENT_FRAMES).unwrap_err();
    assert!(matches!(full, JournalError::NoSpace(_)), "{full}");
    memory.set_capacity_bytes(None);
    journal.commit().unwrap();
    append(&journal, 1).unwrap();
}

#[test]
fn no_file_is_forgotten_when_its_new_name_cannot_be_synced() {
    let memory = MemoryFiles::default();
    let faulty = FaultyFiles::new(Arc::new(memory.clone()));
    let faults = faulty.faults();
    let (journal, _) = open_with(Arc::new(faulty), 0);
    append(&journal, 2 * SEGMENT_FRAMES).unwrap();

    faults.fail_nth(Operation::SyncDir, 1, ErrorKind::ResourceBusy, |_| true);
    assert!(matches!(journal.prepare_next(None), Err(JournalError::NoSpace(_))));
    assert_eq!(journal.stats().bytes, used_bytes(&memory), "a new file");
    faults.fail_nth(Operation::SyncDir, 1, ErrorKind::ResourceBusy, |_| true);
    assert!(matches!(journal.release(journal.durable()), Err(JournalError::NoSpace(_))));
    assert_eq!(journal.stats().bytes, used_bytes(&memory), "a released one");
    journal.release(journal.durable()).unwrap();
    assert_eq!(journal.stats().bytes, used_bytes(&memory));
}
