//! A query that is split has the result of the whole one, and needs less memory.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use proptest::prelude::*;
use query::memory::MemoryStore;
use query::pieces::Splitting;
use query::{Engine, EngineOptions, QueryError, QueryResult, QueryTimes};

use crate::generator::{Generator, Language};
use crate::store;
use crate::workspace::{self, SAMPLE_BYTES};

/// Without a low limit, random subqueries with small steps would take minutes.
const SAMPLES_MAX: usize = 20_000;
const HOUR_MS: i64 = 3_600_000;
const END_MS: i64 = 48 * HOUR_MS;
const HOURLY: QueryTimes = QueryTimes::Range { start_ms: 0, end_ms: END_MS, step_ms: HOUR_MS };
const AT_THE_END: QueryTimes = QueryTimes::Instant(END_MS);
/// Room for a fiftieth of [`LARGE`].
const LIMIT: u64 = 120 * 288 / 50 * SAMPLE_BYTES as u64;

static SMALL: LazyLock<MemoryStore> = LazyLock::new(store::store);
/// 120 counters with a sample every ten minutes for two days.
static LARGE: LazyLock<MemoryStore> = LazyLock::new(|| {
    let mut store = MemoryStore::default();
    for series in 0..120 {
        let (cpu, host) = ((series % 3).to_string(), format!("host-{}", series / 3));
        let samples = (1..=288).map(|n| (n * 600_000, (n * (series + 1) + n % 7) as f64));
        let labels = [("__name__", "x_total"), ("cpu", &cpu), ("env", "prod"), ("host", &host)];
        store.add(&labels, &Vec::from_iter(samples));
    }
    store
});

fn ask(
    store: &MemoryStore,
    query: &str,
    times: QueryTimes,
    splitting: Splitting,
    limit: u64,
) -> Result<QueryResult, QueryError> {
    let samples_max = if store.len() == LARGE.len() { usize::MAX } else { SAMPLES_MAX };
    let options = EngineOptions { samples_max, ..EngineOptions::default() };
    workspace::run(store, Engine::new(options).prepare(query, times)?, splitting, limit)
}

/// Floats and the counts of histograms, by labels, time and kind.
fn values(result: &QueryResult) -> BTreeMap<String, Vec<(i64, bool, f64)>> {
    let series = result.series().map(|series| {
        let floats = series.samples.iter().map(|(time, value)| (*time, false, *value));
        let counts = series.histograms.iter().map(|(time, found)| (*time, true, found.count));
        (format!("{:?}", series.labels), floats.chain(counts).collect())
    });
    let scalar = result.scalar().map(|(time, value)| (String::new(), vec![(time, false, value)]));
    series.chain(scalar).collect()
}

fn assert_agree(whole: &QueryResult, split: &QueryResult, query: &str) {
    assert_eq!(whole.series_len(), split.series_len(), "{query}");
    let is_close = |(a, b): (&(i64, bool, f64), &(i64, bool, f64))| {
        let is_equal = a.2 == b.2 || a.2.is_nan() && b.2.is_nan();
        (a.0, a.1) == (b.0, b.1) && (is_equal || (a.2 - b.2).abs() <= 1e-12 * a.2.abs())
    };
    for (whole, split) in values(whole).into_iter().zip(values(split)) {
        let has_same_points = whole.0 == split.0 && whole.1.len() == split.1.len();
        let agree = has_same_points && whole.1.iter().zip(&split.1).all(is_close);
        assert!(agree, "{query}: {whole:?} and {split:?}");
    }
}

#[test]
fn queries_over_more_data_than_fits_have_their_whole_result() {
    for (query, times) in [
        ("sum by (cpu) (rate(x_total[30m]))", HOURLY),
        ("sum(increase(x_total[2d]))", AT_THE_END),
        ("avg(rate(x_total[1d])) / stddev(x_total) + start() - end()", HOURLY),
        ("topk(3, increase(x_total[2d]))", AT_THE_END),
        ("count_values('resets', resets(x_total[2d]))", AT_THE_END),
        ("quantile(0.9, increase(x_total[2d]))", AT_THE_END),
        ("max_over_time(sum(rate(x_total[30m]))[2d:10m])", AT_THE_END),
        ("count(x_total - on (cpu, host) x_total @ end() < 0)", HOURLY),
        ("increase(x_total[2d])", AT_THE_END),
        ("max_over_time(sum(rate(x_total[30m]) / x_total)[2d:10m]) + step()", AT_THE_END),
        ("avg_over_time(count(count by (host) (x_total))[1d:10m])", HOURLY),
        ("absent_over_time(x_total[2d]) or absent(sum_over_time(x_total[2d]) < 0)", AT_THE_END),
    ] {
        assert!(ask(&LARGE, query, times, Splitting::Never, LIMIT).is_err(), "{query}");
        let whole = ask(&LARGE, query, times, Splitting::IfNeeded, u64::MAX).unwrap();
        let split = ask(&LARGE, query, times, Splitting::IfNeeded, LIMIT);
        let split = split.unwrap_or_else(|error| panic!("{query}: {error}"));
        assert!(whole.series_len() > 0 && whole.pieces() == 1 && split.pieces() > 1, "{query}");
        assert_agree(&whole, &split, query);
    }
}

#[test]
fn a_refusal_says_what_is_too_large() {
    let often = QueryTimes::Range { start_ms: 0, end_ms: END_MS, step_ms: 120_000 };
    for (query, times, cause) in [
        ("x_total", often, "the result of the query"),
        ("x_total[2d]", AT_THE_END, "input that cannot be split"),
    ] {
        let error = ask(&LARGE, query, times, Splitting::IfNeeded, LIMIT).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(cause), "{query}: {text}");
        assert!(text.contains(&format!("{LIMIT} bytes")) && text.contains("--query.max-bytes"));
    }
}

#[test]
fn metrics_are_read_apart_unless_their_series_meet_without_names() {
    let query = "sum(increase({job='a'}[1h]))";
    let plan = Engine::new(EngineOptions::default()).prepare(query, AT_THE_END).unwrap();
    let leg = plan.aggregating_legs().0.remove(0);
    let dividing_label = |store: &MemoryStore| {
        let parts = workspace::divide(store, &leg).unwrap();
        parts[1].requests()[0].matchers[1].name().to_owned()
    };
    let samples = [(END_MS - 1_000, 1.0), (END_MS, 2.0)];
    let mut store = MemoryStore::default();
    store.add(&[("__name__", "x"), ("host", "1"), ("job", "a")], &samples);
    store.add(&[("__name__", "y"), ("host", "2"), ("job", "a")], &samples);
    assert_eq!(dividing_label(&store), "__name__");
    store.add(&[("__name__", "z"), ("__unit__", "s"), ("host", "1"), ("job", "a")], &samples);
    assert_eq!(dividing_label(&store), "host");
    let error = ask(&store, query, AT_THE_END, Splitting::Always, u64::MAX).unwrap_err();
    assert!(error.to_string().contains("same labelset"), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 5_000, failure_persistence: None,
        ..ProptestConfig::default() })]

    #[test]
    fn random_queries_have_the_same_result_in_pieces(seed: u64, is_range: bool) {
        let query = Generator::new(seed, Language::Whole).query();
        let times = match is_range {
            true => QueryTimes::Range { start_ms: 0, end_ms: 300_000, step_ms: 25_000 },
            false => QueryTimes::Instant(200_000),
        };
        // Pieces may succeed where the whole query has too many samples or equal labels.
        let Ok(whole) = ask(&SMALL, &query, times, Splitting::Never, u64::MAX) else {
            return Ok(());
        };
        let split = ask(&SMALL, &query, times, Splitting::Always, u64::MAX);
        assert_agree(&whole, &split.unwrap_or_else(|error| panic!("{query}: {error}")), &query);
        let options = EngineOptions { samples_max: SAMPLES_MAX, ..EngineOptions::default() };
        let plan = Engine::new(options).prepare(&query, times).unwrap();
        let parts = workspace::run_in_parts(&SMALL, &plan);
        assert_agree(&whole, &parts.unwrap_or_else(|error| panic!("{query}: {error}")), &query);
    }
}
