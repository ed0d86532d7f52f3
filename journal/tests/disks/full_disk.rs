//! On a full disk a journal opens any number of times and loses nothing.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use journal::files::Files;
use journal::files::faulty::{FaultyFiles, Operation};
use journal::files::memory::{Crash, MemoryFiles};
use journal::{Journal, JournalError, Options, Position};

const DIR: &str = "/j";
const CRASHES: [Crash; 3] = [Crash::ProcessOnly, Crash::Clean, Crash::Torn { seed: 7 }];

/// Segments are larger than the files for starts, which have 1 MiB with these groups.
fn options(salt_seed: u64) -> Options {
    Options {
        segment_bytes: 2 << 20,
        group_bytes_max: 64 << 10,
        frame_bytes_max: 64 << 10,
        salt_seed,
        ..Options::default()
    }
}

fn open(memory: &MemoryFiles, seed: u64) -> Result<(Journal, u64), JournalError> {
    open_on(Arc::new(memory.clone()), seed)
}

fn open_on(files: Arc<dyn Files>, seed: u64) -> Result<(Journal, u64), JournalError> {
    let mut frames = 0;
    let opened = Journal::open(files, Path::new(DIR), options(seed), &mut |position, frame| {
        frames += 1;
        assert_eq!(position.0, frames, "no frame is missing");
        assert_eq!(frame.payload, [position.0 as u8; 40_000]);
        Ok::<(), JournalError>(())
    });
    opened.map(|(journal, _)| (journal, frames))
}

fn append(journal: &Journal) -> Result<Position, JournalError> {
    let next = journal.last_staged().0 + 1;
    journal.stage(0, 0, &[next as u8; 40_000])?;
    journal.commit()
}

/// Writes until the disk is full. Returns the number of durable frames.
fn fill(memory: &MemoryFiles) -> u64 {
    let (journal, _) = open(memory, 0).unwrap();
    journal.prepare_next(None).unwrap();
    memory.set_capacity_bytes(Some(memory.all_files().iter().map(|(_, bytes)| bytes).sum()));
    while append(&journal).is_ok() {}
    journal.durable().0
}

#[test]
fn a_full_disk_is_no_obstacle_to_any_number_of_starts() {
    let memory = MemoryFiles::default();
    let durable = fill(&memory);
    assert!(durable > 40, "a segment was filled: {durable}");
    for (seed, crash) in CRASHES.iter().cycle().take(9).enumerate() {
        memory.crash(*crash);
        let (journal, frames) = open(&memory, seed as u64 + 1).unwrap();
        assert_eq!(frames, durable, "after {crash:?}");
        assert!(matches!(append(&journal), Err(JournalError::NoSpace(_))));
    }
    memory.set_capacity_bytes(None);
    let (journal, _) = open(&memory, 20).unwrap();
    for _ in 0..60 {
        append(&journal).unwrap();
    }
    assert_eq!(open(&memory, 21).unwrap().1, durable + 60);
}

#[test]
fn a_start_on_a_full_disk_can_be_cut_off_anywhere() {
    let mut cut_off = 0;
    for operations in 0..30 {
        let memory = MemoryFiles::default();
        let durable = fill(&memory);
        for (seed, crash) in CRASHES.into_iter().enumerate() {
            memory.crash(crash);
            memory.cut_power_after(operations);
            cut_off += u64::from(open(&memory, seed as u64 + 1).is_err());
        }
        memory.crash(Crash::Clean);
        assert_eq!(open(&memory, 9).unwrap().1, durable, "power cut at {operations}");
    }
    assert!(cut_off > 20, "{cut_off} starts were cut off");
}

#[test]
fn one_frame_in_place_of_all_needs_no_space_either() {
    let memory = MemoryFiles::default();
    fill(&memory);
    let payload = [9; 40_000];
    for seed in 1..10 {
        memory.crash(Crash::Clean);
        let mut frames = 0;
        let files = Arc::new(memory.clone());
        let (read, _) = Journal::read(files, Path::new(DIR), options(seed), &mut |_, _| {
            frames += 1;
            Ok::<(), JournalError>(())
        })
        .unwrap();
        assert!(seed == 1 || frames == 2, "the frame and one more: {frames}");
        let journal = read.open_with(0, 0, &payload).unwrap();
        assert_eq!(journal.durable(), journal.last_staged());
        append(&journal).unwrap();
    }
}

#[test]
fn writing_waits_for_file_descriptors_as_for_space() {
    for operation in [Operation::Open, Operation::SyncDir] {
        let memory = MemoryFiles::default();
        let faulty = FaultyFiles::new(Arc::new(memory.clone()));
        let faults = faulty.faults();
        let (journal, _) = open_on(Arc::new(faulty), 0).unwrap();
        journal.prepare_next(None).unwrap();
        faults.fail_all(operation, ErrorKind::ResourceBusy, |_| true);
        assert!(matches!(append(&journal), Err(JournalError::NoSpace(_))), "{operation:?}");
        assert!(matches!(journal.commit(), Err(JournalError::NoSpace(_))), "{operation:?}");
        faults.heal();
        assert_eq!(journal.commit().unwrap(), Position(1));
        assert_eq!(append(&journal).unwrap(), Position(2));
        drop(journal);
        memory.crash(Crash::Clean);
        assert_eq!(open(&memory, 1).unwrap().1, 2);
    }
}

#[test]
fn nobody_waits_for_a_segment_that_is_not_needed_yet() {
    let faulty = FaultyFiles::new(Arc::new(MemoryFiles::default()));
    let faults = faulty.faults();
    let (journal, _) = open_on(Arc::new(faulty), 0).unwrap();
    append(&journal).unwrap();
    assert!(!journal.is_prepared());
    // The name of a file that is being written.
    let hold = faults.hold_syncs(|path| path.ends_with("0000000000000000.free"));
    std::thread::scope(|scope| {
        let preparing = scope.spawn(|| journal.prepare_next(Some(&|| ())));
        faults.wait_held();
        assert_eq!(append(&journal).unwrap(), Position(2));
        assert_eq!(journal.stats().spare_segments, 0);
        journal.release(Position(2)).unwrap();
        faults.release(hold);
        preparing.join().unwrap().unwrap();
    });
    assert!(journal.is_prepared());
}
