//! The requests that plans make.

use super::*;

fn requests(query: &str) -> Vec<(i64, i64, &'static str)> {
    let times = QueryTimes::Range { start_ms: 1_000_000, end_ms: 2_000_000, step_ms: 10_000 };
    let plan = Plan::new(query, times, EngineOptions::default()).unwrap();
    plan.requests().iter().map(|r| (r.start_ms, r.end_ms, r.function)).collect()
}

#[test]
fn one_time_needs_the_latest_samples_only() {
    let instant = QueryTimes::Instant(1_000_000);
    let range = QueryTimes::Range { start_ms: 1_000_000, end_ms: 2_000_000, step_ms: 10_000 };
    for (query, times, latest_only) in [
        ("x + rate(x[1m]) + x offset 1m", instant, vec![true, false, true]),
        ("max_over_time(x[1m:1s]) + (x smoothed)", instant, vec![false, false]),
        ("x + x @ 500", range, vec![false, true]),
    ] {
        let plan = Plan::new(query, times, EngineOptions::default()).unwrap();
        let requests = plan.requests().iter();
        assert_eq!(requests.map(|r| r.latest_only).collect::<Vec<_>>(), latest_only, "{query}");
    }
}

#[test]
fn windows_are_open_on_the_left() {
    assert_eq!(requests("x"), [(700_001, 2_000_000, "")]);
    assert_eq!(requests("rate(x[1m])"), [(940_001, 2_000_000, "rate")]);
    assert_eq!(requests("sum(x offset 1m)"), [(640_001, 1_940_000, "sum")]);
    assert_eq!(requests("x @ 500"), [(200_001, 500_000, "")]);
    assert_eq!(requests("x @ end()"), [(1_700_001, 2_000_000, "")]);
    assert_eq!(requests("rate(x[1m] anchored)"), [(640_001, 2_000_000, "rate")]);
    assert_eq!(requests("rate(x[1m] smoothed)"), [(640_001, 2_300_000, "rate")]);
    assert_eq!(requests("x smoothed"), [(700_001, 2_300_000, "")]);
}

#[test]
fn subqueries_widen_the_range() {
    assert_eq!(
        requests("max_over_time(rate(x[1m])[10m:1m] offset 5s)"),
        [(1_000_000 - 5_000 - 600_000 - 60_000 + 1, 1_995_000, "rate")]
    );
}

#[test]
fn functions_choose_what_they_need_of_downsampled_data() {
    let query = "rate(x[10m]) + max_over_time(x[10m]) + count_over_time(y[10m])";
    let plan = Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap();
    let expected = [Aggregate::Counter, Aggregate::Max, Aggregate::Average];
    assert_eq!(plan.aggregates, expected);
}

#[test]
fn a_rate_reads_counters_through_subqueries_and_sums() {
    let query = "rate(x[5m:]) + rate(sum(x)[5m:]) + rate((x * 2)[5m:]) + max_over_time(x[5m:])";
    let plan = Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap();
    let counters = plan.aggregates.iter().map(|found| *found == Aggregate::Counter);
    assert_eq!(counters.collect::<Vec<_>>(), [true, true, false, false]);
    let query = "increase(((sum(x) or vector(0)) + y unless z)[5m:])";
    let plan = Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap();
    assert_eq!(plan.aggregates, [Aggregate::Counter, Aggregate::Counter, Aggregate::Average]);
}

#[test]
fn a_rate_reads_raw_samples_where_downsampled_ones_would_invent_increases() {
    for (query, is_raw) in [
        ("increase(sum(x)[2d:1h])", false),
        ("increase((count(x) * 2)[2d:1h])", false),
        ("max_over_time((x * 8)[2d:1h])", false),
        ("increase((sum(x) or vector(0))[2d:1h])", true),
        ("increase((x * 8)[2d:1h])", true),
        ("increase(avg(x)[2d:1h])", true),
        ("rate(last_over_time(x[3h])[2d:1h])", true),
        ("irate(x[4h])", true),
    ] {
        let plan = Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap();
        assert_eq!(plan.requests()[0].resolution_max_ms == 0, is_raw, "{query}");
    }
}

#[test]
fn no_range_reads_data_that_may_leave_it_empty() {
    for (query, minutes) in [
        ("max_over_time(x[10m])", Some(5)),
        ("absent_over_time((x[2h]))", Some(60)),
        ("x[10m]", Some(5)),
        ("rate(x[15m])", Some(5)),
        ("changes(x[15m])", Some(5)),
        ("max_over_time(x[30m]) + rate(x[30m])", Some(10)),
        ("deriv(sum(x)[30m:1m])", Some(1)),
        ("deriv(sum(x)[30m:15m])", Some(10)),
        ("max_over_time(avg_over_time(x[1d])[10m:])", Some(5)),
        ("max_over_time(rate(x[3m])[1d:])", Some(1)),
        ("x smoothed", Some(2)),
        ("sum(x)", None),
    ] {
        let plan = Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap();
        let [request] = plan.requests() else { panic!("{query} has one request") };
        let limit = Some(request.resolution_max_ms).filter(|ms| *ms < i64::MAX);
        assert_eq!(limit.map(|ms| ms / 60_000), minutes, "{query}");
    }
}

#[test]
fn a_request_knows_which_resolution_leaves_its_steps_without_values() {
    for (query, minutes) in [
        ("x", None),
        ("rate(x[1m])", None),
        ("max_over_time(x[10m])", Some(10)),
        ("deriv(x[10m])", Some(5)),
        ("rate(x[10m]) / count_over_time(x[10m])", Some(10)),
        ("rate(sum(x)[1h:1m])", Some(1)),
    ] {
        let plan = Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap();
        let limit = Some(plan.requests()[0].usable_resolution_ms()).filter(|ms| *ms < i64::MAX);
        assert_eq!(limit.map(|ms| ms / 60_000), minutes, "{query}");
    }
}

#[test]
fn equal_selectors_are_requested_once() {
    assert_eq!(requests("x / x + sum(x)").len(), 1);
    assert_eq!(requests("x / avg_over_time(x[5m])").len(), 2);
    assert_eq!(requests("x / (x offset 1s)").len(), 2);
}
