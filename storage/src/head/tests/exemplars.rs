//! Exemplars: which ones stay, also after a replay.

use proto::Exemplar;
use proto::record::ExemplarBatch;

use super::*;
use crate::head::exemplars_in;

/// Exemplars as series and time.
fn append(head: &Head, name: &str, kept_max: u64, sent: impl IntoIterator<Item = (u128, i64)>) {
    let entries = sent.into_iter().map(|(id, timestamp_ms)| {
        let trace = Labels::from_pairs([("trace_id", format!("{timestamp_ms:032}"))]).unwrap();
        (labels(id), Exemplar { timestamp_ms, value: -0.5, labels: trace })
    });
    let entries = entries.collect();
    let batch = ExemplarBatch { tenant: tenant(name), epoch: Epoch(1), kept_max, entries };
    head.append_exemplars(batch).unwrap();
    commit(head);
}

fn selected(head: &Head, selection: &Selection) -> Vec<(u128, i64)> {
    let mut found = Vec::new();
    for series in head.select_exemplars(selection).unwrap().into_series() {
        let id = series.labels.get("id").unwrap().parse().unwrap();
        let exemplars = series.chunks.iter().flat_map(|chunk| exemplars_in(chunk.view()).unwrap());
        found.extend(exemplars.map(|exemplar| (id, exemplar.timestamp_ms)));
    }
    found.sort_unstable();
    found
}

fn kept(head: &Head, name: &str) -> Vec<(u128, i64)> {
    selected(head, &Selection { tenants: vec![Matcher::equal("", name)], ..everything() })
}

#[test]
fn the_newest_of_a_tenant_stay_each_once_in_any_order() {
    let files = MemoryFiles::default();
    let head = open(&files);
    append(&head, "b", 9, [(1, 1)]);
    append(&head, "a", 4, [(1, 50), (2, 30), (1, 10), (1, 50)]);
    append(&head, "a", 4, [(2, 30), (3, 40), (3, 20), (1, 5)]);
    let expected = [(1, 50), (2, 30), (3, 20), (3, 40)];
    assert_eq!(kept(&head, "a"), expected);
    let odd = vec![Matcher::equal("odd", "yes")];
    let some = Selection { matchers: odd, start_ms: 20, end_ms: 40, ..everything() };
    assert_eq!(selected(&head, &some), [(3, 20), (3, 40)]);
    drop(head);
    let head = open(&files);
    assert_eq!((kept(&head, "a"), kept(&head, "b")), (expected.to_vec(), vec![(1, 1)]));

    head.observe_time(24 * 3_600_000 + 35);
    assert_eq!(kept(&head, "a"), [(1, 50), (3, 40)]);
    assert!(!head.has_tenant(&tenant("b")));
    head.forget_tenant(&tenant("a")).unwrap();
    assert_eq!(head.memory().bytes, open(&MemoryFiles::default()).memory().bytes);
}

#[test]
fn a_checkpoint_has_all_of_them_in_several_frames() {
    let files = MemoryFiles::default();
    let journal = journal::Options { segment_bytes: 4 << 20, ..journal::Options::default() };
    let options = HeadOptions { journal, ..options() };
    let head = open_with(&files, options.clone());
    let sent: Vec<(u128, i64)> = (0..9_000).map(|n| (n as u128 / 4_000, n)).collect();
    append(&head, "a", 100_000, sent.clone());
    checkpoint(&head);
    drop(head);
    let head = open_with(&files, options);
    assert!(head.replay_stats().skipped_frames > 2);
    assert_eq!(kept(&head, "a"), sent);
}

#[test]
fn a_flood_stays_within_its_share_and_takes_nothing_from_a_small_tenant() {
    let head = open_with(&MemoryFiles::default(), HeadOptions { bytes_max: 1 << 20, ..options() });
    let empty = head.memory().bytes;
    append(&head, "small", u64::MAX, [(1, 1)]);
    for round in 0..20 {
        append(&head, "flood", u64::MAX, (0..100).map(|n| (n as u128, round * 100 + n)));
    }
    assert!(head.memory().bytes - empty <= (1 << 20) / 10);
    assert_eq!(kept(&head, "small"), [(1, 1)]);
    assert!(kept(&head, "flood").contains(&(99, 1_999)));
}
