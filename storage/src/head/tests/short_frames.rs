//! Frames that name series by short ids.

use std::sync::atomic::Ordering;

use super::*;

/// Three series of partition 0 with one short id.
const ALIKE: [u128; 3] = [4, 4 << 32, 4 | 1 << 64];

fn restarted(head: Head, files: &MemoryFiles) -> Head {
    commit(&head);
    drop(head);
    files.crash(Crash::Clean);
    open(files)
}

/// Appends a sample, and returns the bytes that it takes in the journal.
fn append(head: &Head, name: &str, id: u128, t: i64) -> u64 {
    let before = head.shared().journaled_bytes.load(Ordering::Relaxed);
    head.append(0, &batch(name, &[(id, &[(t, (id % 7) as f64)])])).unwrap();
    head.shared().journaled_bytes.load(Ordering::Relaxed) - before
}

#[test]
fn the_frame_of_a_known_series_is_short() {
    let head = open(&MemoryFiles::default());
    append(&head, "a", 4, 1);
    let mut long = Vec::new();
    proto::record::Record::Samples(without_labels(batch("a", &[(4, &[(2, 4.0)])])))
        .encode(&mut long);
    assert!(append(&head, "a", 4, 2) * 2 < long.len() as u64);
}

#[test]
fn ids_are_guessed_by_48_bits_within_their_tenant() {
    let head = open(&MemoryFiles::default());
    ALIKE[..2].iter().for_each(|id| _ = append(&head, "a", *id, 1));
    append(&head, "b", 8, 1);
    let shorts = [ALIKE[1], ALIKE[0], ALIKE[2], 8].map(|id| (SeriesId(id).short(), id as u16));
    let guess = |name| head.guess_ids(&TenantName::new(name).unwrap(), &shorts);
    let expected = [Some(ALIKE[1]), Some(ALIKE[0]), Some(ALIKE[0]), None];
    assert_eq!(guess("a").unwrap(), expected.map(|id| id.map(SeriesId)));
    assert_eq!(guess("c").unwrap(), [None; 4]);
    let _busy = head.partition(0).lock();
    assert_eq!(guess("a"), None);
}

#[test]
fn series_with_one_short_id_keep_their_own_samples() {
    assert!(ALIKE.iter().all(|id| SeriesId(*id).short() == 4));
    for checkpoint_at in 0..6 {
        let files = MemoryFiles::default();
        let mut head = open(&files);
        // Series `n` begins at time 2n. Tenant b has only the last one.
        for t in 0..6 {
            ALIKE[..=t as usize / 2].iter().for_each(|id| _ = append(&head, "a", *id, t));
            append(&head, "b", ALIKE[2], t);
            if t == checkpoint_at {
                checkpoint(&head);
            }
            head = restarted(head, &files);
        }
        let samples = |id: u128, from| Vec::from_iter((from..6).map(|t| (t, (id % 7) as f64)));
        for (id, from) in ALIKE.into_iter().zip([0, 2, 4]) {
            assert_eq!(read(&head, "a", id), samples(id, from));
        }
        assert_eq!(read(&head, "b", ALIKE[2]), samples(ALIKE[2], 0));
        assert_eq!(head.replay_stats().orphan_samples, 0);
    }
}

#[test]
fn samples_whose_series_is_missing_or_ambiguous_go_to_no_other() {
    let files = MemoryFiles::default();
    let head = open(&files);
    append(&head, "a", ALIKE[0], 1);
    append(&head, "a", ALIKE[1], 1);
    for (name, id) in [("a", ALIKE[0]), ("a", 8), ("b", ALIKE[0])] {
        let mut record = Vec::new();
        proto::record::ShortRecord::encode(&batch(name, &[(id, &[(2, 2.0)])]), &mut record);
        head.stage(0, &Frame::ShortRecord(&record)).unwrap();
    }
    let head = restarted(head, &files);
    assert_eq!(head.replay_stats().orphan_samples, 3);
    assert!(head.select(&everything()).unwrap().iter().all(|series| samples(series).len() == 1));
}
