//! Whatever makes a query large counts in its memory, and long loops end when it is canceled.

use std::cell::Cell;

use proto::histogram::Buckets;
use proto::{FloatHistogram, Labels};

use super::*;

const MIB: usize = 1 << 20;

/// 1,000 series `m` with a float, and a series `h` with two histograms of 8 kB.
fn wide_store() -> MemoryStore {
    let mut store = MemoryStore::default();
    for number in 0..1000 {
        store.add(&[("__name__", "m"), ("i", &number.to_string())], &[(0, 1.0)]);
    }
    let labels = Labels::from_pairs([("__name__", "h")]).unwrap();
    for (time_ms, count) in [(-2000, 1.0), (-1000, 2.0)] {
        let positive = Buckets::contiguous(0, vec![count; 700]).unwrap();
        let histogram = FloatHistogram { count: 700.0 * count, positive, ..Default::default() };
        store.push_histogram(&labels, time_ms, Arc::new(histogram));
    }
    store
}

/// Evaluates a query at 100 s. All samples of the store are within the lookback.
fn evaluate_within(query: &str, bytes: usize, cancel: &AtomicBool) -> Result<(), QueryError> {
    let plan = Engine::default().prepare(query, QueryTimes::Instant(100_000)).unwrap();
    let mut selected = block_on(select(&plan, &wide_store())).unwrap();
    selected.memory = Some(Arc::new(Left(Mutex::new(bytes))));
    evaluate(&plan, selected, cancel).map(|_| ())
}

#[test]
fn all_that_grows_with_a_query_counts_in_its_memory() {
    let long = "x".repeat(4000);
    let nested_scalars = "time() + (".repeat(40) + "1" + &")".repeat(40);
    // Each query allocates more than 2 MiB, though its matrices have few samples.
    for query in [
        "count_over_time(vector(1)[100s:1ms])".to_owned(),
        "count_over_time(absent(nothing)[100s:1ms])".to_owned(),
        format!("count_over_time(vector({nested_scalars})[10s:1ms])"),
        format!(r#"count(label_replace(m, "a", "${{1}}{long}", "i", "(.*)"))"#),
        format!(r#"count(label_join(m, "a", "{long}", "i", "i"))"#),
        format!(r#"label_replace(vector(1), "a", "", "", "{}")"#, "(a?)".repeat(200)),
        "m + (".repeat(30) + "m" + &")".repeat(30),
        "m".to_owned() + &" and m".repeat(30),
        "count_over_time(topk by (i) (1, m)[50s:1s])".to_owned(),
        "count_over_time(rate(h[5m])[1s:1ms])".to_owned(),
        "count_over_time((h * 2)[1s:1ms])".to_owned(),
        "count_over_time((-h)[1s:1ms])".to_owned(),
    ] {
        let never = AtomicBool::new(false);
        let refused = evaluate_within(&query, 2 * MIB, &never);
        assert!(matches!(refused, Err(QueryError::Source(SourceError::Limit(_)))), "{query:.80}");
        evaluate_within(&query, 64 * MIB, &never).unwrap();
    }
}

#[test]
fn buffers_that_were_freed_make_room_for_the_next() {
    let query = ["count_over_time(vector(time())[20s:1ms])"; 20].join(" + ");
    evaluate_within(&query, 2 * MIB, &AtomicBool::new(false)).unwrap();
}

#[test]
fn compiled_patterns_count_in_the_memory_of_a_query() {
    struct Small;
    #[async_trait::async_trait]
    impl Queryable for Small {
        async fn select(
            &self,
            _: &SelectRequest,
            _: &Dictionary,
        ) -> Result<SeriesSet, SourceError> {
            Ok(SeriesSet::default())
        }

        fn memory(&self) -> Option<Arc<dyn Memory>> {
            Some(Arc::new(Left(Mutex::new(MIB))))
        }
    }
    for (query, fits) in [(r"m{i=~`\pL`}", true), (r"m{i=~`\pL{100}`}", false)] {
        let plan = Engine::default().prepare(query, QueryTimes::Instant(0)).unwrap();
        assert_eq!(block_on(select(&plan, &Small)).is_ok(), fits, "{query}");
    }
}

thread_local! {
    /// The engine passes a throttle point whenever it looks at the flag.
    static LOOKS: Cell<usize> = const { Cell::new(0) };
}

#[test]
fn long_loops_look_at_the_flag_often() {
    // Each query computes two million values or more, in few rows.
    for query in [
        "sum_over_time(stddev_over_time(vector(time())[100s:1ms])[20s:1s])",
        "count_over_time(limit_ratio(0.5, vector(time()))[2000s:1ms])",
        "count_over_time(quantile(0.5, vector(time()))[2000s:1ms])",
        "count_over_time(count_values(`v`, vector(time() * 0))[2000s:1ms])",
    ] {
        LOOKS.set(0);
        proto::throttle::set_hook(Some(|| LOOKS.set(LOOKS.get() + 1)));
        let ended = evaluate_within(query, usize::MAX, &AtomicBool::new(false));
        proto::throttle::set_hook(None);
        ended.unwrap();
        assert!(LOOKS.get() >= 20, "{query} looked {} times", LOOKS.get());
    }
}
