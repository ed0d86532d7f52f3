//! Which series count as late at 100 s.

use query::memory::MemoryStore;
use query::{Engine, QueryTimes};

use super::*;

/// Each series has a sample every 5 s, up to its millisecond.
async fn found(series: &[(String, i64)]) -> Punctuality {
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
async fn each_of_many_late_series_has_its_labels_and_its_lag() {
    let series = (0..1_000).map(|number| (format!("instance='{number}'"), 50_000 + number));
    let late = found(&Vec::from_iter(series)).await.late.unwrap();
    assert_eq!((late.lag_ms, late.series.len()), (45_000, 1_000));
    let seventh = late.series.iter().find(|(labels, _)| labels.get("instance") == Some("7"));
    assert_eq!(seventh.unwrap().1, 44_993);
}
