//! The model is exact where the history is, and gives bounds elsewhere.

use proto::{STALE_NAN_BITS, TenantName};

use super::*;
use crate::fakes::{self, labels};
use crate::workload::Outcome;

const ACK: Outcome = Outcome::Status(200);
const MAYBE: Outcome = Outcome::Unknown;

fn key(tenant: &str, job: &str) -> SeriesKey {
    let labels = labels(&[("__name__", "m"), ("job", job)]);
    SeriesKey { tenant: TenantName::new(tenant).unwrap(), labels }
}

/// Each sample is: tenant, job, timestamp, value (0 for a stale marker), outcome.
fn history(samples: &[(&str, &str, i64, u64, Outcome)]) -> History {
    let mut history = History::default();
    for ((tenant, job, t, value, outcome), number) in samples.iter().zip(1..) {
        let bits = if *value == 0 { STALE_NAN_BITS } else { fakes::bits(*value) };
        let push = fakes::push(number, &key(tenant, job), &[(*t, bits)]);
        history.sent(&push, "n1", 0);
        history.settled(&push, *outcome, 0).unwrap();
    }
    history
}

fn expect(history: &History, function: Function, aggregation: Aggregation) -> Expected {
    let is_complete = true;
    expect_of(history, function, aggregation, is_complete)
}

fn expect_of(
    history: &History,
    function: Function,
    aggregation: Aggregation,
    is_complete: bool,
) -> Expected {
    let tenant_label = "tenant_id";
    let shape = Shape { metric: "m", function, window_ms: 50_000, aggregation, tenant_label };
    let answer = Answer { ended_ms: 60_000, is_complete, ..Answer::default() };
    shape.expected(history, &shape.question("n1", 50_000), &answer)
}

fn tenant(name: &str) -> Labels {
    labels(&[("tenant_id", name)])
}

#[test]
fn counts_by_tenant_are_exact() {
    let history = history(&[
        ("a", "x", 10_000, 5, ACK),
        ("a", "y", 20_000, 6, ACK),
        ("b", "x", 30_000, 7, ACK),
        // One series ended, one is before the window, one is after it.
        ("a", "z", 30_000, 8, ACK),
        ("a", "z", 40_000, 0, ACK),
        ("b", "y", 0, 9, ACK),
        ("b", "z", 50_001, 9, ACK),
    ]);
    let expected = expect(&history, Function::Newest, Aggregation::Count);
    assert!(expected.is_exact());
    let right = [(tenant("a"), 2.0), (tenant("b"), 1.0)];
    expected.check(&right).unwrap();
    for wrong in [
        vec![(tenant("a"), 3.0), (tenant("b"), 1.0)],
        vec![(tenant("a"), 2.0)],
        vec![(tenant("a"), 2.0), (tenant("b"), 1.0), (tenant("c"), 1.0)],
        vec![(tenant("a"), 2.0), (tenant("b"), 1.0), (tenant("b"), 1.0)],
    ] {
        assert_eq!(expected.check(&wrong).unwrap_err().invariant, "I4", "{wrong:?}");
    }
}

#[test]
fn sums_allow_for_unacknowledged_samples() {
    let samples = [
        ("a", "x", 10_000, 5, ACK),
        ("a", "y", 10_000, 100, ACK),
        ("a", "y", 20_000, 3, MAYBE),
        ("a", "z", 10_000, 1_000, MAYBE),
    ];
    let history = history(&samples);
    let expected = expect(&history, Function::Newest, Aggregation::Sum);
    assert!(!expected.is_exact());
    for sum in [8.0, 105.0, 1_008.0, 1_105.0] {
        expected.check(&[(tenant("a"), sum)]).unwrap();
    }
    assert_eq!(expected.check(&[(tenant("a"), 1_106.0)]).unwrap_err().invariant, "I6");
    assert!(expected.check(&[(tenant("a"), 7.0)]).is_err());
    assert!(expected.check(&[]).is_err());
    expect_of(&history, Function::Newest, Aggregation::Sum, false).check(&[]).unwrap();
}

#[test]
fn series_are_counted_and_their_maximum_is_known() {
    let history = history(&[
        ("a", "x", 10_000, 5, ACK),
        ("a", "x", 20_000, 9, ACK),
        ("a", "x", 30_000, 0, ACK),
        ("a", "x", 40_000, 12, MAYBE),
    ]);
    let row = labels(&[("job", "x"), ("tenant_id", "a")]);
    let count = expect(&history, Function::CountOverTime, Aggregation::None);
    let max = expect(&history, Function::MaxOverTime, Aggregation::None);
    for (expected, right, wrong) in
        [(count, [2.0, 3.0], [1.0, 4.0]), (max, [9.0, 12.0], [5.0, 13.0])]
    {
        for value in right {
            expected.check(&[(row.clone(), value)]).unwrap();
        }
        for value in wrong {
            assert!(expected.check(&[(row.clone(), value)]).is_err(), "{value}");
        }
    }
}

#[test]
fn of_conflicting_values_either_may_show_until_one_is_beaten() {
    let first = ("a", "x", 10_000, 5, ACK);
    let row = labels(&[("__name__", "m"), ("job", "x"), ("tenant_id", "a")]);
    let open = history(&[first, ("a", "x", 10_000, 9, MAYBE)]);
    let expected = expect(&open, Function::Newest, Aggregation::None);
    expected.check(&[(row.clone(), 5.0)]).unwrap();
    expected.check(&[(row.clone(), 9.0)]).unwrap();
    let beaten = history(&[first, ("a", "x", 10_000, 9, ACK)]);
    let expected = expect(&beaten, Function::Newest, Aggregation::None);
    assert!(expected.is_exact());
    assert!(expected.check(&[(row, 5.0)]).is_err());
}

/// A counter that grows by 10 every 10 s.
fn steady(third: Outcome) -> History {
    history(&[
        ("a", "x", 10_000, 1_010, ACK),
        ("a", "x", 20_000, 1_020, ACK),
        ("a", "x", 30_000, 1_030, third),
        ("a", "x", 40_000, 1_040, ACK),
        ("a", "x", 50_000, 1_050, ACK),
    ])
}

#[test]
fn rates_are_exact_up_to_rounding_or_try_all_combinations() {
    let sure = expect(&steady(ACK), Function::Rate, Aggregation::Sum);
    assert!(sure.is_exact());
    sure.check(&[(tenant("a"), 1.0 + 1e-12)]).unwrap();
    assert!(sure.check(&[(tenant("a"), 1.001)]).is_err());
    // A missing sample in the middle does not change the rate of a steady counter.
    let open = expect(&steady(MAYBE), Function::Increase, Aggregation::Sum);
    open.check(&[(tenant("a"), 50.0)]).unwrap();
    assert!(open.check(&[(tenant("a"), 60.0)]).is_err());
}

#[test]
fn with_too_many_combinations_any_value_is_allowed() {
    let samples: Vec<_> = (1..=20).map(|i| ("a", "x", i * 1_000, i as u64, MAYBE)).collect();
    let expected = expect(&history(&samples), Function::Rate, Aggregation::Sum);
    expected.check(&[(tenant("a"), 1e9)]).unwrap();
    expected.check(&[]).unwrap();
    assert!(expected.check(&[(tenant("b"), 1.0)]).is_err());
}

#[test]
fn queries_are_promql() {
    let tenant_label = "tenant_id";
    let function = Function::Rate;
    let aggregation = Aggregation::Sum;
    let shape = Shape { metric: "m", function, window_ms: 5_000, aggregation, tenant_label };
    assert_eq!(shape.promql(), "sum (rate(m[5000ms])) by (tenant_id)");
    let mut random = Random::new(1);
    let texts: std::collections::BTreeSet<_> =
        (0..200).map(|_| Shape::draw(&mut random, 5, 1_000).promql()).collect();
    assert!(texts.contains("count (up) by (tenant_id)"));
    assert_eq!(texts.len(), 10, "{texts:?}");
}
