//! Kept steps, joined with fresh ones, equal the result of the whole query.

use std::sync::atomic::AtomicBool;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::memory::MemoryStore;
use crate::{Engine, QueryTimes, json};

const STEP_MS: i64 = 40_000;

fn plan_of(query: &str, first: i64, count: i64) -> Plan {
    let start_ms = first * STEP_MS;
    let times =
        QueryTimes::Range { start_ms, end_ms: start_ms + (count - 1) * STEP_MS, step_ms: STEP_MS };
    Engine::default().prepare(query, times).unwrap()
}

fn evaluate(plan: &Plan, store: &MemoryStore) -> QueryResult {
    futures::executor::block_on(crate::run(plan, store, &AtomicBool::new(false))).unwrap()
}

fn text_of(result: &QueryResult) -> String {
    let data = String::from_utf8(json::data(result)).unwrap();
    format!("{data} {:?} {:?}", result.warnings, result.infos)
}

/// Each sample is its series, time and value.
fn store_of(samples: &[(u8, i64, u8)]) -> MemoryStore {
    let mut store = MemoryStore::default();
    for (series, le) in (0..).zip(["1", "2", "+Inf"]) {
        let own = samples.iter().filter(|it| it.0 == series).map(|it| (it.1, f64::from(it.2)));
        let own = Vec::from_iter(std::collections::BTreeMap::from_iter(own));
        store.add(&[("__name__", "x"), ("le", le)], &own);
    }
    store
}

const QUERIES: [&str; 15] = [
    "x",
    "rate(x[2m]) > bool 0",
    "timestamp(x)",
    "sum(count_over_time(x[3m]))",
    "resets(x[2m] offset 5m)",
    "x offset -4m",
    "x + x @ 900",
    "max_over_time(x[4m:50s])",
    "topk(1, x)",
    "absent(x{le='1'})",
    "time()",
    "count_values('v', x)",
    "histogram_quantile(0.5, x)",
    "quantile(2, x)",
    "x > 5 or vector(step())",
];

proptest! {
    #[test]
    fn kept_steps_and_fresh_ones_together_equal_the_whole(
        early in vec((0..3u8, 0..2_000_000i64, 0..9u8), 0..60),
        late in vec((0..3u8, 0..2_400_000i64, 0..9u8), 0..3),
        [first, count] in [0..20i64, 1..40],
        moved in prop_oneof![Just(0), -1..12i64],
        next_count in proptest::option::of(1..40i64),
    ) {
        let before = store_of(&early);
        let after = store_of(&[&early[..], &late].concat());
        for query in QUERIES {
            let earlier = plan_of(query, first, count);
            prop_assert!(earlier.has_independent_steps());
            let kept = KeptSteps::of(&earlier, &evaluate(&earlier, &before), usize::MAX).unwrap();
            let plan = plan_of(query, first + moved, next_count.unwrap_or(count));
            let reused = kept.reusable(&plan, late.iter().map(|it| it.1).min());
            if reused == 0 {
                continue;
            }
            let rest = Some(reused..plan.grid.count).filter(|rest| !rest.is_empty());
            let fresh = rest.map(|rest| evaluate(&plan.piece(rest), &after));
            match kept.join(&plan, reused, fresh, None).unwrap() {
                Some(joined) => {
                    prop_assert_eq!(text_of(&joined), text_of(&evaluate(&plan, &after)), "{}", query)
                }
                None => prop_assert!(kept.notes.has_texts()),
            }
        }
    }
}

#[test]
fn a_step_is_reused_only_if_it_reads_nothing_that_has_changed() {
    let store = store_of(&[]);
    for (query, expected) in [
        ("x", 5),
        ("x offset 80s", 7),
        ("x offset -80s", 3),
        ("x @ 200", 0),
        ("x @ 199", 10),
        ("vector(1)", 10),
    ] {
        let plan = plan_of(query, 0, 10);
        let kept = KeptSteps::of(&plan, &evaluate(&plan, &store), usize::MAX).unwrap();
        assert_eq!(kept.reusable(&plan, Some(5 * STEP_MS)), expected, "{query}");
        assert_eq!(kept.reusable(&plan_of(query, -1, 10), None), 0);
    }
}

#[test]
fn an_unchanged_range_keeps_an_info_that_its_last_step_does_not_raise() {
    let store = store_of(&[(0, 0, 1), (0, STEP_MS, 2)]);
    let plan = plan_of("rate(x[2m])", 0, 10);
    let whole = evaluate(&plan, &store);
    assert_eq!(whole.infos.len(), 1);
    let kept = KeptSteps::of(&plan, &whole, usize::MAX).unwrap();
    assert_eq!(kept.reusable(&plan, None), 10);
    assert_eq!(text_of(&kept.join(&plan, 10, None, None).unwrap().unwrap()), text_of(&whole));
}

#[test]
fn steps_that_depend_on_the_range_of_their_query_are_not_independent() {
    for query in [
        "x @ start()",
        "max_over_time(x[1m:] @ end())",
        "vector(start())",
        "x * range()",
        "rate(x[range()])",
        "x offset (range() / 2)",
        "min_over_time(x[1h:(range() / 2)])",
        "info(x)",
        "rate(sum(x)[5m:1m])",
    ] {
        assert!(!plan_of(query, 0, 10).has_independent_steps(), "{query}");
    }
}

#[test]
fn a_result_is_not_kept_if_it_is_too_large_or_its_infos_belong_to_no_step() {
    let store = store_of(&[(0, 0, 5), (1, 0, 3), (2, 0, 9)]);
    for (query, bytes_max, is_kept) in [
        ("x", 100, false),
        ("histogram_quantile(0.5, x)", usize::MAX, true),
        ("histogram_quantile(0.5, x @ 0)", usize::MAX, false),
        ("max_over_time(histogram_quantile(0.5, x)[2m:1m])", usize::MAX, false),
    ] {
        let plan = plan_of(query, 0, 10);
        let kept = KeptSteps::of(&plan, &evaluate(&plan, &store), bytes_max);
        assert_eq!(kept.is_some(), is_kept, "{query}");
    }
}
