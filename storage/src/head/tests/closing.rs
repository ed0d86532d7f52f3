//! Closing parts, and crashes while they are being closed.

use super::*;
use crate::head::frame::Frame;
use crate::head::options::SERIES_KEPT_MS;

const FIRST: PartId = PartId { window_start_ms: 0, number: 0 };

/// A head whose first part is closed in partition 0 only, which alone has samples in it.
fn half_closed(files: &MemoryFiles) -> Head {
    let head = open(files);
    head.append(0, &batch("a", &[(0, &[(1, 1.0)])])).unwrap();
    head.stage(0, &Frame::Close(FIRST)).unwrap();
    commit(&head);
    drop(head);
    files.crash(Crash::Clean);
    open(files)
}

#[test]
fn a_part_that_is_open_in_a_partition_without_samples_is_open() {
    let head = half_closed(&MemoryFiles::default());
    assert!(!head.parts()[0].closed);
    assert!(head.check_part(FIRST).is_err());
    assert!(head.cut(FIRST, &tenant("a")).is_ok(), "partition 0 has closed it for good");
    assert!(head.drop_part(FIRST).is_err());
}

#[test]
fn a_dropped_part_is_logged_as_a_change() {
    let head = half_closed(&MemoryFiles::default());
    head.close_part(FIRST).unwrap();
    commit(&head);
    let selection = crate::Selection { start_ms: 1, end_ms: 1, ..Default::default() };
    let token = head.changes().since(None, &selection).token;
    head.drop_part(FIRST).unwrap();
    assert_eq!(head.changes().since(Some(token), &selection).first_ms, Some(0));
}

#[test]
fn no_number_is_used_again_after_a_crash_in_a_closing() {
    let files = MemoryFiles::default();
    let head = half_closed(&files);
    let position = head.close_part(FIRST).unwrap();
    assert!(position > head.journal().durable());
    assert!(head.check_part(FIRST).is_err(), "the closing is not durable yet");
    commit(&head);
    head.check_part(FIRST).unwrap();
    head.drop_part(FIRST).unwrap();
    commit(&head);
    for head in [head, open(&files)] {
        head.append(1, &batch("a", &[(1, &[(2, 1.0)])])).unwrap();
        assert_eq!(head.parts()[0].id.number, 1);
    }
}

#[test]
fn closing_a_part_again_changes_nothing_and_later_parts_stay_open() {
    let head = open(&MemoryFiles::default());
    head.append(0, &batch("a", &[(0, &[(1, 1.0)])])).unwrap();
    let first = head.close_part(FIRST).unwrap();
    assert_eq!(head.close_part(FIRST).unwrap(), first);
    head.append(0, &batch("a", &[(0, &[(2, 1.0)])])).unwrap();
    let staged = head.journal().last_staged();
    assert_eq!(head.close_part(FIRST).unwrap(), staged, "nothing is staged for it");
    let closed: Vec<_> = head.parts().iter().map(|part| (part.id.number, part.closed)).collect();
    assert_eq!(closed, vec![(0, true), (1, false)]);
}

fn drop_all(head: &Head) {
    let parts: Vec<PartId> = head.parts().iter().map(|part| part.id).collect();
    for part in &parts {
        head.close_part(*part).unwrap();
    }
    commit(head);
    parts.iter().for_each(|part| head.drop_part(*part).unwrap());
    commit(head);
}

#[test]
fn a_series_with_a_recent_sample_need_not_be_declared_again() {
    let files = MemoryFiles::default();
    let head = open(&files);
    let recent_ms = SERIES_KEPT_MS + 5;
    head.append(0, &batch("a", &[(0, &[(4, 1.0)]), (4, &[(4, 1.0), (recent_ms, 1.0)])])).unwrap();
    head.observe_time(recent_ms);
    drop_all(&head);
    assert_eq!(head.stats().series(), 1);
    assert!(head.select(&everything()).unwrap().is_empty(), "all samples are in blocks");
    drop(head);
    let head = open(&files);
    checkpoint(&head);
    drop(head);
    let head = open(&files);
    let next = batch("a", &[(0, &[(recent_ms + 1, 1.0)]), (4, &[(recent_ms + 1, 1.0)])]);
    let out = head.append(0, &without_labels(next)).unwrap();
    assert_eq!((out.stored, out.unknown), (1, vec![0]));
    head.observe_time(2 * recent_ms + 1);
    drop_all(&head);
    assert_eq!(head.stats().series(), 0, "it has sent nothing for long");
}

#[test]
fn a_series_without_samples_outlives_a_restart_and_the_next_drop() {
    let files = MemoryFiles::default();
    let head = open(&files);
    head.append(0, &batch("a", &[(0, &[(1_000, 1.0)])])).unwrap();
    head.observe_time(1_000);
    drop_all(&head);
    checkpoint(&head);
    drop(head);
    let head = open(&files);
    head.observe_time(2_000);
    head.append(0, &batch("a", &[(4, &[(2_000, 1.0)])])).unwrap();
    drop_all(&head);
    assert_eq!(head.stats().series(), 2);
    head.observe_time(2_001 + SERIES_KEPT_MS);
    head.append(0, &batch("a", &[(8, &[(2_001 + SERIES_KEPT_MS, 1.0)])])).unwrap();
    drop_all(&head);
    assert_eq!(head.stats().series(), 1, "the others have sent nothing since the start");
    commit(&head);
    drop(head);
    assert_eq!(open(&files).stats().series(), 1, "a replay keeps the same ones");
}
