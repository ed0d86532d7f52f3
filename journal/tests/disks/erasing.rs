//! Erasing leaves no bytes of old frames, not even in recycled segments, and keeps the new frames.

use std::path::Path;
use std::sync::Arc;

use journal::files::memory::{Crash, MemoryFiles};
use journal::{Journal, JournalError, Options, Position};

const SECRET: &[u8] = b"a secret";

/// The journal, and the payloads that it replayed.
fn open(memory: &MemoryFiles) -> (Journal, Vec<Vec<u8>>) {
    let options = Options {
        segment_bytes: 2 << 20,
        group_bytes_max: 64 << 10,
        frame_bytes_max: 64 << 10,
        ballast_bytes: 0,
        ..Options::default()
    };
    let mut replayed = Vec::new();
    let files = Arc::new(memory.clone());
    let opened = Journal::open(files, Path::new("/j"), options, &mut |_, frame| {
        replayed.push(frame.payload.to_vec());
        Ok::<(), JournalError>(())
    });
    (opened.unwrap().0, replayed)
}

fn append(journal: &Journal, payload: &[u8]) -> Position {
    journal.stage(0, 0, payload).unwrap();
    journal.commit().unwrap();
    journal.last_staged()
}

fn has_secret(memory: &MemoryFiles, extension: Option<&str>) -> bool {
    let paths = memory.all_files().into_iter().map(|(path, _)| path);
    paths.filter(|path| extension.is_none_or(|it| path.extension() == Some(it.as_ref()))).any(
        |path| {
            let found = memory.read_durable(&path, |all| all.windows(8).any(|some| some == SECRET));
            found.unwrap_or(false)
        },
    )
}

#[test]
fn no_file_keeps_an_erased_frame() {
    let memory = MemoryFiles::default();
    let (journal, _) = open(&memory);
    for _ in 0..80 {
        append(&journal, &SECRET.repeat(5000));
    }
    journal.release(journal.last_staged()).unwrap();
    assert!(has_secret(&memory, Some("free")), "a recycled segment keeps its bytes");

    journal.start_afresh(None).unwrap();
    let kept = append(&journal, b"still needed");
    journal.erase(kept).unwrap();

    drop(journal);
    memory.crash(Crash::Clean);
    assert!(!has_secret(&memory, None));
    assert_eq!(open(&memory).1, [b"still needed"]);
}
