//! Which series count as late at 100 s.

use query::memory::MemoryStore;
use query::{Engine, QueryTimes};

use super::*;

/// Each series has a sample every 5 s, up to its millisecond.
async fn found(series: &[(String, i64)]) -> Punctuality {
    found_watching(series, DueTimes::new()).await
}

async fn found_watching(series: &[(String, i64)], watched: DueTimes) -> Punctuality {
    let mut store = MemoryStore::default();
    for (labels, last_ms) in series {
        let labels = query::notation::metric(&format!("cpu{{{labels}}}")).unwrap();
        let labels = Labels::from_pairs(labels).unwrap();
        (0..=*last_ms).rev().step_by(5_000).for_each(|time_ms| store.push(&labels, time_ms, 1.0));
    }
    let plan = Engine::default().prepare("cpu", QueryTimes::Instant(100_000)).unwrap();
    let selected = query::select(&plan, &store).await.unwrap();
    let mut evidence = Evidence::default();
    let rule = RuleRead { time_ms: 100_000, watched: watched.into(), ..RuleRead::default() };
    evidence.add(&plan, &selected, &rule).unwrap();
    evidence.punctuality()
}

#[tokio::test]
async fn a_series_is_not_late_once_its_own_sender_has_moved_on() {
    let [first, second] =
        [1, 2].map(|n| format!("instance='0000000{n}-aaaa-4bbb-8ccc-dddddddddddd'"));
    for (silent, last_ms, other, expected) in [
        ("ns='a', pod='gone'", 50_000, "ns='a', pod='live'", "ended"),
        ("id='/a', name='a'", 50_123, "id='/b', name='b'", "ended"),
        ("instance='i', route='a'", 50_000, "instance='i', route='b'", "ended"),
        (&first, 50_123, &second, "ended"),
        ("instance='i', site='a'", 50_123, "instance='i', site='b'", "late"),
        ("cluster='a', instance='i'", 50_000, "cluster='b', instance='i'", "late"),
        ("instance='a', pod='a'", 50_000, "instance='b', pod='b'", "late"),
        ("id='a'", 50_000, "id='b'", "late"),
    ] {
        let found = found(&[(silent.to_owned(), last_ms), (other.to_owned(), 100_000)]).await;
        let state = if found.late.is_some() { "late" } else { "ended" };
        assert_eq!(state, expected, "{silent}");
    }
}

#[tokio::test]
async fn a_watched_series_reports_the_sample_that_was_missing() {
    let series = |last_ms| [("n='1'".to_owned(), last_ms), ("n='2'".to_owned(), 105_000)];
    let before = found(&series(65_000)).await;
    assert_eq!(before.metrics["cpu"], Progress { newest_ms: Some(105_000), due_ms: Some(70_000) });
    assert!(found_watching(&series(65_000), before.missing.clone()).await.returned.is_empty());
    let of_other_server = found_watching(&series(70_000), before.missing.clone()).await;
    assert!(of_other_server.returned.is_empty());
    let after = found_watching(&series(80_000), before.missing).await;
    assert_eq!(Vec::from_iter(after.returned.into_values()), [Some(70_000)]);
    assert_eq!(Vec::from_iter(after.missing.into_values()), [85_000]);
    assert_eq!(after.values, before.values + 3);
}

#[test]
fn a_stale_marker_does_not_show_that_a_sender_goes_on() {
    let mut columns = Columns::default();
    columns.push(80_000, 1.0);
    columns.push(155_000, f64::from_bits(proto::STALE_NAN_BITS));
    let mut evidence = Evidence::default();
    evidence.add_series(&[], &Interner::default(), &columns, 100_000, &RuleRead::default());
    assert_eq!(evidence.metrics[""], Progress { newest_ms: Some(80_000), due_ms: None });
}

#[test]
fn the_only_sample_in_sight_is_a_return_unless_it_is_old() {
    let names = Interner::default();
    let watched = DueTimes::from([(hash_of([].into_iter()), 0)]).into();
    let rule = RuleRead { time_ms: 900_000, watched, ..RuleRead::default() };
    for (time_ms, returned) in [(860_000, 1), (610_000, 0)] {
        let mut columns = Columns::default();
        columns.push(time_ms, 1.0);
        let mut evidence = Evidence::default();
        evidence.add_series(&[], &names, &columns, rule.time_ms, &rule);
        assert_eq!(evidence.returned.len(), returned);
    }
}

#[test]
fn neither_a_gap_nor_a_switch_of_servers_changes_the_interval() {
    for last_ms in [72, 90, 200] {
        let mut columns = Columns::default();
        [0, 30, 60, last_ms].into_iter().for_each(|time_ms| columns.push(time_ms, 1.0));
        assert_eq!(due_ms(&columns), Some(last_ms + 30));
    }
}

#[test]
fn a_gap_is_a_whole_missing_sample_before_the_end() {
    let table: [(&[i64], bool); 6] = [
        (&[70, 80, 120], true),
        (&[70, 80, 96, 106], true),
        (&[80, 90, 101], false),
        (&[85, 95, 130], false),
        (&[70, 80], false),
        (&[80, 120], false),
    ];
    for (times_ms, expected) in table {
        let mut columns = Columns::default();
        columns.timestamps.extend(times_ms);
        columns.values.resize(times_ms.len(), 1.0);
        assert_eq!(
            gap_at(&columns, 100).map(|gap| gap.start),
            expected.then_some(90),
            "{times_ms:?}"
        );
        columns.values[1] = f64::from_bits(proto::STALE_NAN_BITS);
        assert_eq!(gap_at(&columns, 100), None, "{times_ms:?}");
    }
}

#[tokio::test]
async fn each_of_many_late_series_has_its_labels_and_its_lag() {
    let series = (0..1_000).map(|number| (format!("instance='{number}'"), 50_000 + number));
    let late = found(&Vec::from_iter(series)).await.late.unwrap();
    assert_eq!((late.lag_ms, late.series.len()), (45_000, 1_000));
    let seventh = late.series.iter().find(|(labels, _)| labels.get("instance") == Some("7"));
    assert_eq!(seventh.unwrap().1, 44_993);
}

#[test]
fn a_value_of_the_other_server_leaves_no_gap_for_a_backlog_to_fill() {
    for (next_s, expected) in [(87, None), (90, Some(90_000))] {
        let mut columns = Columns::default();
        [15, 30, 45, 60, next_s, next_s + 15].iter().for_each(|s| columns.push(s * 1_000, 1.0));
        let watched = Arc::new([(hash_of([].into_iter()), 75_000)].into());
        let rule = RuleRead { time_ms: 100_000, watched, ..RuleRead::default() };
        let mut evidence = Evidence::default();
        evidence.add_series(&[], &Interner::default(), &columns, 100_000, &rule);
        assert_eq!(Vec::from_iter(evidence.returned.into_values()), [expected]);
    }
}

#[tokio::test]
async fn a_read_that_finds_a_fresh_stale_marker_may_lack_the_successor() {
    let mut store = MemoryStore::default();
    let marker = f64::from_bits(proto::STALE_NAN_BITS);
    store.add(&[("__name__", "cpu")], &[(84_000, 1.0), (99_000, marker)]);
    let plan = Engine::default().prepare("cpu", QueryTimes::Instant(100_000)).unwrap();
    let selected = query::select(&plan, &store).await.unwrap();
    let mut evidence = Evidence::default();
    evidence.add(&plan, &selected, &RuleRead { time_ms: 100_000, ..RuleRead::default() }).unwrap();
    let found = evidence.punctuality();
    for (read_ms, waited_ms, expected) in
        [(105_000, 0, true), (110_000, 0, false), (130_000, 25_000, true)]
    {
        assert_eq!(found.may_be_torn(read_ms, waited_ms), expected, "{read_ms}");
    }
}
