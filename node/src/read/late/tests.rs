//! Which series count as late at 100 s.

use query::memory::MemoryStore;
use query::{Engine, QueryTimes};

use super::*;

/// Each series has a sample every 5 s, up to its millisecond.
async fn found(series: &[(String, i64)]) -> Punctuality {
    found_with_wait(series, 10_000).await
}

async fn found_with_wait(series: &[(String, i64)], wait_ms: i64) -> Punctuality {
    let mut store = MemoryStore::default();
    for (labels, last_ms) in series {
        let labels = query::notation::metric(&format!("cpu{{{labels}}}")).unwrap();
        let labels = Labels::from_pairs(labels).unwrap();
        (0..=*last_ms).rev().step_by(5_000).for_each(|time_ms| store.push(&labels, time_ms, 1.0));
    }
    let plan = Engine::default().prepare("cpu", QueryTimes::Instant(100_000)).unwrap();
    let selected = query::select(&plan, &store).await.unwrap();
    let mut evidence = Evidence::default();
    evidence.add(&plan, &selected, 100_000, &BTreeSet::new()).unwrap();
    evidence.punctuality(wait_ms)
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
        ("pod='gone'", 90_000, "pod='live'", "awaited"),
        ("instance='i', site='a'", 50_123, "instance='i', site='b'", "late"),
        ("cluster='a', instance='i'", 50_000, "cluster='b', instance='i'", "late"),
        ("instance='a', pod='a'", 50_000, "instance='b', pod='b'", "late"),
        ("id='a'", 50_000, "id='b'", "late"),
    ] {
        let found = found(&[(silent.to_owned(), last_ms), (other.to_owned(), 100_000)]).await;
        let state = match (found.late, found.awaited) {
            (Some(_), _) => "late",
            (None, Some(_)) => "awaited",
            (None, None) => "ended",
        };
        assert_eq!(state, expected, "{silent}");
    }
}

#[tokio::test]
async fn a_stalled_shard_is_awaited_as_long_as_its_group_waits() {
    let series = [("instance='i', n='1'", 65_000), ("instance='i', n='2'", 100_000)];
    let series = series.map(|(labels, last_ms)| (labels.to_owned(), last_ms));
    assert_eq!(found_with_wait(&series, 60_000).await.awaited.unwrap().due_ms, 70_000);
    // Its sender is further ahead than that, as after an outage.
    let mut found = found(&series).await;
    assert!(found.awaited.is_none() && found.late.is_none());
    assert_eq!(found.silent.unwrap().due_ms, 70_000);
    let example = Example { job: String::new(), instance: "i".into(), times_ms: [60_000, 65_000] };
    assert_eq!(found.overtaken.as_ref().unwrap().examples, [example]);
    found.await_overtaken();
    assert_eq!((found.awaited.unwrap().due_ms, found.late.unwrap().lag_ms), (70_000, 30_000));
    let ended = [(series[0].0.clone(), 30_000), series[1].clone()];
    assert!(found_with_wait(&ended, 10_000).await.overtaken.is_none());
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
