//! Tests of the engine from query to result.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures::executor::block_on;
use proto::STALE_NAN_BITS;

use super::*;
use crate::QueryKind;
use crate::memory::MemoryStore;
use crate::queryable::{Aggregate, Columns, Memory, SelectRequest, SeriesBatch, SourceError};

mod bounds;

const RANGE: QueryTimes = QueryTimes::Range { start_ms: 0, end_ms: 120_000, step_ms: 60_000 };

fn store() -> MemoryStore {
    let mut store = MemoryStore::default();
    let stale = f64::from_bits(STALE_NAN_BITS);
    for (name, value) in [("a_total", 1.0), ("b_total", 10.0)] {
        for pod in ["x", "y"] {
            let labels = [("__name__", name), ("pod", pod)];
            store.add(&labels, &[(0, value), (60_000, 2.0 * value), (120_000, 3.0 * value)]);
        }
    }
    store.add(&[("__name__", "gone")], &[(0, 1.0), (30_000, stale)]);
    store
}

fn answer(query: &str, times: QueryTimes) -> Result<QueryResult, QueryError> {
    let plan = Engine::default().prepare(query, times)?;
    block_on(run(&plan, &store(), &AtomicBool::new(false)))
}

fn shown(query: &str, times: QueryTimes) -> Vec<String> {
    let answer = answer(query, times).unwrap();
    let series = answer.series().map(|series| {
        let labels: Vec<String> =
            series.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let samples: Vec<String> =
            series.samples.iter().map(|(t, v)| format!("{v}@{}", t / 1000)).collect();
        format!("{} {}", labels.join(","), samples.join(" "))
    });
    series.collect()
}

#[test]
fn stale_markers_end_a_series_before_the_lookback_does() {
    assert_eq!(shown("gone", RANGE), ["__name__=gone 1@0"]);
    assert_eq!(shown("gone", QueryTimes::Instant(29_999)).len(), 1);
    assert!(shown("gone", QueryTimes::Instant(30_000)).is_empty());
    assert_eq!(shown("count_over_time(gone[10m])", QueryTimes::Instant(60_000)), [" 1@60"]);
}

/// A test script cannot check this: it also runs each query as printed, with sorted matchers.
#[test]
fn absent_reads_the_matchers_in_their_order() {
    let at = QueryTimes::Instant(0);
    assert_eq!(shown("absent(x{a=~\"1.*\", a=\"1\"})", at), ["a=1 1@0"]);
    assert_eq!(shown("absent(x{a=\"1\", a=~\"1.*\"})", at), [" 1@0"]);
}

#[test]
fn names_are_dropped_by_what_makes_a_new_metric() {
    let at = QueryTimes::Instant(120_000);
    assert_eq!(shown("-a_total{pod=\"x\"}", at), ["pod=x -3@120"]);
    assert_eq!(shown("a_total{pod=\"x\"} > 1", at), ["__name__=a_total,pod=x 3@120"]);
    assert_eq!(shown("sum by (__name__) (-a_total)", at), [" -6@120"]);
    let error = answer("-{pod=\"x\"}", at).unwrap_err();
    assert_eq!(error.to_string(), "vector cannot contain metrics with the same labelset");
    assert_eq!(error.api_type(), "execution");
}

#[test]
fn joins_match_on_labels_and_refuse_many_to_many() {
    let at = QueryTimes::Instant(0);
    assert_eq!(shown("b_total / a_total", at), ["pod=x 10@0", "pod=y 10@0"]);
    let many = answer("a_total / on () b_total", at).unwrap_err().to_string();
    assert!(many.starts_with(
        "found duplicate series for the match group {} on the right hand-side of the operation: \
         [{__name__=\"b_total\", pod=\"x\"}, {__name__=\"b_total\", pod=\"y\"}];many-to-many"
    ), "{many}");
    let left = answer("a_total + on () b_total{pod=\"x\"}", at).unwrap_err().to_string();
    assert!(left.starts_with("multiple matches for labels: many-to-one"), "{left}");
    assert_eq!(
        shown("a_total * on () group_left b_total{pod=\"x\"}", at),
        ["pod=x 10@0", "pod=y 10@0"]
    );
}

#[test]
fn aggregations_run_over_all_steps() {
    assert_eq!(
        shown("sum by (pod) (a_total)", RANGE),
        ["pod=x 1@0 2@60 3@120", "pod=y 1@0 2@60 3@120"]
    );
    assert_eq!(shown("topk(1, b_total)", RANGE)[0], "__name__=b_total,pod=x 10@0 20@60 30@120");
    assert_eq!(shown("count_values(\"v\", a_total)", QueryTimes::Instant(0)), ["v=1 2@0"]);
    assert_eq!(shown("count(rate(a_total[2m]))", RANGE), [" 2@60 2@120"]);
}

#[test]
fn the_limit_on_samples_is_named() {
    let options = EngineOptions { samples_max: 5, ..EngineOptions::default() };
    let plan = Engine::new(options).prepare("sort(a_total)", RANGE).unwrap();
    let error = block_on(run(&plan, &store(), &AtomicBool::new(false))).unwrap_err();
    assert!(error.to_string().contains("more than 5 (--query.max-samples)"), "{error}");
    let wide = QueryTimes::Instant(0);
    let plan = Engine::default().prepare("max_over_time(vector(1)[200y:1ms])", wide).unwrap();
    let error = block_on(run(&plan, &store(), &AtomicBool::new(false))).unwrap_err();
    assert!(matches!(error, QueryError::Limit(_)), "{error}");
}

#[test]
fn a_raised_flag_ends_the_query() {
    let plan = Engine::default().prepare("a_total", RANGE).unwrap();
    let error = block_on(run(&plan, &store(), &AtomicBool::new(true))).unwrap_err();
    assert_eq!((error.api_type(), error.http_status()), ("canceled", 499));
}

#[test]
fn times_that_make_no_range_are_bad_data() {
    for (start_ms, end_ms, step_ms, text) in [
        (0, 1, 0, "zero or negative query resolution step widths"),
        (1, 0, 1, "end timestamp must not be before start time"),
        (i64::MIN, i64::MAX, 1, "too many samples"),
    ] {
        let times = QueryTimes::Range { start_ms, end_ms, step_ms };
        let error = Engine::default().prepare("a_total", times).unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
    }
    let error = Engine::default().prepare("a_total[5m]", RANGE).unwrap_err();
    assert!(error.to_string().contains("must be Scalar or instant Vector"), "{error}");
}

#[test]
fn extreme_times_do_not_overflow() {
    for at in [i64::MIN, i64::MIN + 1, i64::MAX] {
        for query in [
            "a_total",
            "rate(a_total[5m] offset 100y)",
            "max_over_time(a_total[1h:1m])",
            "year()",
            "timestamp(a_total)",
            "a_total @ -9223372036854.775",
            "increase(a_total[5m] anchored)",
            "increase(a_total[5m] smoothed)",
            "a_total smoothed offset -100y",
            "info(a_total)",
        ] {
            let result = answer(query, QueryTimes::Instant(at));
            assert!(result.is_ok(), "{query} at {at}: {:?}", result.err());
        }
    }
}

#[test]
fn the_deepest_query_runs_on_a_small_stack() {
    for (before, after, times) in [
        ("abs(-(", "))", 45),
        ("info(", ")", 140),
        ("sum by (i) (", ")", 140),
        ("topk(9, ", ")", 140),
        ("sort(", ")", 140),
        ("clamp(", ", 0, 1)", 140),
        ("label_replace(", ", \"b\", \"\", \"b\", \"\")", 140),
        ("histogram_quantile(0.5, ", ")", 140),
        ("histogram_count(", ")", 140),
        ("vector(scalar(", "))", 70),
        ("absent(", ")", 140),
        ("last_over_time(", "[1ms:1ms])", 70),
        ("rate(", "[1ms:1ms])", 70),
        ("(", " + a_total)", 70),
        ("(", " or a_total)", 70),
        ("(a_total unless ", ")", 70),
    ] {
        let query = before.repeat(times) + "a_total" + &after.repeat(times);
        let thread = std::thread::Builder::new()
            .stack_size(2 << 20)
            .spawn(move || answer(&query, RANGE).map(|answer| answer.series_len()))
            .unwrap();
        let found = thread.join().unwrap();
        assert!(found.is_ok(), "{before}: {found:?}");
    }
}

#[test]
fn warnings_of_sources_reach_the_answer() {
    struct Warning;
    #[async_trait::async_trait]
    impl Queryable for Warning {
        async fn select(
            &self,
            _: &SelectRequest,
            _: &Dictionary,
        ) -> Result<SeriesSet, SourceError> {
            Ok(SeriesSet { warnings: vec!["incomplete".to_owned()], ..SeriesSet::default() })
        }
    }
    let plan = Engine::default().prepare("quantile(2, x)", QueryTimes::Instant(0)).unwrap();
    let answer = block_on(run(&plan, &Warning, &AtomicBool::new(false))).unwrap();
    assert_eq!(answer.warnings, ["incomplete"]);
    assert_eq!(plan.grid().count, 1);
    assert_eq!(plan.kind, QueryKind::Instant);
}

#[test]
fn a_source_that_fails_fails_the_query() {
    struct Broken;
    #[async_trait::async_trait]
    impl Queryable for Broken {
        async fn select(
            &self,
            _: &SelectRequest,
            _: &Dictionary,
        ) -> Result<SeriesSet, SourceError> {
            Err(SourceError::Unavailable("node b does not answer".to_owned()))
        }
    }
    let plan = Engine::default().prepare("x", QueryTimes::Instant(0)).unwrap();
    let error = block_on(run(&plan, &Broken, &AtomicBool::new(false))).unwrap_err();
    assert_eq!(error.to_string(), "expanding series: node b does not answer");
    assert_eq!(error.http_status(), 503);
}

#[test]
fn labels_that_double_at_every_level_hit_a_limit() {
    let start = r#"label_replace(vector(1), "a", "xxxxxxxx", "", "")"#.to_owned();
    let error = answer(
        &(0..40)
            .fold(start, |inner: String, _| format!(r#"label_join({inner}, "a", "", "a", "a")"#)),
        QueryTimes::Instant(0),
    )
    .unwrap_err();
    assert!(matches!(&error, QueryError::Limit(text) if text.contains("65536")), "{error}");
    let template = r#"label_replace(vector(1), "a", "TEMPLATE", "", "(.*)")"#;
    let wide = template.replace("TEMPLATE", &"x".repeat(70_000));
    assert!(matches!(answer(&wide, QueryTimes::Instant(0)), Err(QueryError::Limit(_))));
}

#[test]
fn a_query_has_a_limit_of_different_selectors() {
    let same = [hundred_metrics(0), hundred_metrics(0), hundred_metrics(0)].join(" or ");
    assert!(Engine::default().prepare(&same, QueryTimes::Instant(0)).is_ok());
    let different = [hundred_metrics(0), hundred_metrics(100), hundred_metrics(200)].join(" or ");
    let error = Engine::default().prepare(&different, QueryTimes::Instant(0)).unwrap_err();
    assert!(error.to_string().contains("256 different selectors"), "{error}");
}

fn hundred_metrics(first: usize) -> String {
    let names: Vec<String> = (first..first + 100).map(|n| format!("m{n}")).collect();
    format!("sum({})", names.join(" or "))
}

/// A series whose query is canceled while it is read.
struct Abandoned(Arc<AtomicBool>);

impl SeriesBatch for Abandoned {
    fn len(&self) -> usize {
        1
    }

    fn labels(&self, _index: usize) -> &[crate::PairId] {
        &[]
    }

    fn read(
        &self,
        _index: usize,
        start_ms: i64,
        end_ms: i64,
        _aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<(), SourceError> {
        (start_ms..=end_ms).step_by(1000).for_each(|time| columns.push(time, time as f64));
        self.0.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn bytes(&self) -> usize {
        0
    }
}

/// Each of these queries would read two billion samples, which takes minutes.
#[test]
fn a_canceled_query_ends_within_a_series() {
    let times = QueryTimes::Range { start_ms: 0, end_ms: 11_000_000, step_ms: 1000 };
    for query in [
        "stddev_over_time(x[2d])",
        "mad_over_time(x[2d])",
        "quantile_over_time(0.5, x[2d])",
        "sum_over_time(x[2d])",
        "increase(x[2d] smoothed)",
    ] {
        let plan = Engine::default().prepare(query, times).unwrap();
        let cancel = Arc::new(AtomicBool::new(false));
        let series = Box::new(Abandoned(cancel.clone()));
        let set = SeriesSet { batches: vec![series], ..SeriesSet::default() };
        let selected = Selected { sets: vec![set], ..Selected::default() };
        let ended = evaluate(&plan, selected, &cancel);
        assert!(matches!(ended, Err(QueryError::Canceled)), "{query}");
    }
}

/// Memory of which so much is left.
struct Left(Mutex<usize>);

impl Memory for Left {
    fn take(&self, bytes: usize) -> Result<(), SourceError> {
        let mut left = self.0.lock().unwrap();
        *left = left.checked_sub(bytes).ok_or(SourceError::Limit("too much".to_owned()))?;
        Ok(())
    }
}

#[test]
fn a_query_takes_memory_for_the_most_that_it_holds_at_one_time() {
    let mut store = MemoryStore::default();
    for number in 0..100 {
        store.add(&[("__name__", "m"), ("number", &number.to_string())], &[(0, 1.0)]);
    }
    let times = QueryTimes::Range { start_ms: 0, end_ms: 99_000, step_ms: 1000 };
    // One matrix has 10,000 values of 16 bytes. A sum of two holds three at most, however often it
    // is repeated.
    for (query, least, most) in [
        ("sum(m)", 0, 50_000),
        ("m", 160_000, 200_000),
        ("m + m", 320_000, 550_000),
        ("m + m + m + m + m + m", 320_000, 550_000),
    ] {
        for (bytes, is_enough) in [(least, least == most), (most, true)] {
            let plan = Engine::default().prepare(query, times).unwrap();
            let mut selected = block_on(select(&plan, &store)).unwrap();
            selected.memory = Some(Arc::new(Left(Mutex::new(bytes))));
            let ended = evaluate(&plan, selected, &AtomicBool::new(false));
            let refused = matches!(ended, Err(QueryError::Source(SourceError::Limit(_))));
            assert_eq!(refused, !is_enough, "{query} with {bytes} bytes");
        }
    }
}

/// Three values that stand for an hour each.
struct Hours;

impl SeriesBatch for Hours {
    fn len(&self) -> usize {
        1
    }

    fn labels(&self, _index: usize) -> &[crate::PairId] {
        &[]
    }

    fn read(
        &self,
        _index: usize,
        _start_ms: i64,
        _end_ms: i64,
        _aggregate: Aggregate,
        columns: &mut Columns,
    ) -> Result<(), SourceError> {
        for (time_ms, value, count) in
            [(3_599_999, 2.0, 240.0), (7_199_999, 4.0, 80.0), (12_000_000, 6.0, 80.0)]
        {
            columns.push(time_ms, value);
            columns.mark_downsampled(count, 3_600_000);
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        0
    }
}

#[test]
fn downsampled_values_stand_for_many_samples_and_a_long_time() {
    for (query, time_s, expected) in [
        ("count_over_time(x[2h])", 7_200, Some(320.0)),
        ("avg_over_time(x[2h])", 7_200, Some(2.5)),
        ("x", 3_600 + 1_800, Some(2.0)),
        ("x", 7_200 + 3_599, Some(4.0)),
        ("x", 7_200 + 3_600, None),
        ("x", 3_599, None),
        // The third value stands for the whole fourth hour, though its time is early in that hour.
        ("x", 18_000 - 1, Some(6.0)),
        ("x", 18_000, None),
        ("increase(x[1h])", 7_200, Some(2.0)),
        ("increase(x[15m])", 5_400, Some(0.5)),
        ("delta(x[1h])", 5_400, Some(1.0)),
        ("increase(x[15m])", 3_600, None),
        // The third hour is a gap, which counts only if the range has both of its ends.
        ("increase(x[1h])", 9_000, Some(1.0)),
        ("increase(x[1h])", 10_800, None),
        ("increase(x[1d])", 18_000, Some(4.0)),
    ] {
        let plan = Engine::default().prepare(query, QueryTimes::Instant(time_s * 1000)).unwrap();
        let set = SeriesSet { batches: vec![Box::new(Hours)], ..SeriesSet::default() };
        let selected = Selected { sets: vec![set], ..Selected::default() };
        let answer = evaluate(&plan, selected, &AtomicBool::new(false)).unwrap();
        let found = answer.series().next().and_then(|series| Some(series.samples.first()?.1));
        assert_eq!(found, expected, "{query} at {time_s} s");
    }
}
