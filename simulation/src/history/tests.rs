//! The history notices each kind of wrong answer, and accepts right ones.

use proto::{Matcher, STALE_NAN_BITS, TenantName};

use super::*;
use crate::fakes::{self, key};
use crate::workload::Expect;
use crate::workload::value::{Origin, bits_of};

/// The value of a sample of tenant "a" or "b".
fn bits(tenant: &str, serial: u64) -> u64 {
    bits_of(Origin { tenant: usize::from(tenant == "b"), serial }, false)
}

fn push(number: u64, tenant: &str, samples: &[(i64, u64)]) -> Push {
    fakes::push(number, &key(tenant), samples)
}

/// A push of one sample of tenant "a".
fn push_with(fate: Fate, expect: Expect) -> Push {
    let mut push = push(1, "a", &[(5, bits("a", 1))]);
    push.samples[0].fate = fate;
    push.expect = expect;
    push
}

fn answer(tenant: &str, samples: &[(i64, u64)], is_complete: bool) -> Answer {
    let series = vec![ReadSeries { key: key(tenant), samples: samples.to_vec() }];
    Answer { ended_ms: 201, is_complete, series }
}

fn question(started_ms: i64) -> Question {
    let matchers = vec![Matcher::equal("__name__", "m")];
    Question { started_ms, ..Question::range("n2", matchers, 1_000, 1_000) }
}

/// A history of pushes that were each sent at their number as time, and answered 1 ms later.
fn history(pushes: &[(Push, Outcome)]) -> History {
    let mut history = History::default();
    for (push, outcome) in pushes {
        history.sent(push, "n1", push.number as i64);
        history.settled(push, *outcome, push.number as i64 + 1).unwrap();
    }
    history
}

const ACK: Outcome = Outcome::Status(200);

fn broken(result: Result<(), Violation>) -> &'static str {
    result.expect_err("this must be noticed").invariant
}

/// The invariant that an answer with these samples of tenant "a" breaks.
fn broken_by(history: &mut History, samples: &[(i64, u64)]) -> &'static str {
    broken(history.judge(&question(0), &answer("a", samples, false)))
}

/// Checks a complete answer that shows `bits` for tenant "a" at 5.
fn judge(history: &mut History, started_ms: i64, bits: u64) -> Result<(), Violation> {
    history.judge(&question(started_ms), &answer("a", &[(5, bits)], true))
}

/// Sends a push and checks the status of its answer.
fn settle(push: &Push, status: u16) -> Result<(), Violation> {
    let mut history = History::default();
    history.sent(push, "n1", 0);
    history.settled(push, Outcome::Status(status), 1)
}

/// A question to a node.
fn ask(node: &str) -> Question {
    Question { node: node.to_owned(), ..question(100) }
}

#[test]
fn an_acked_sample_may_not_be_missing() {
    let one = push(1, "a", &[(5, bits("a", 1)), (6, bits("a", 2))]);
    let mut history = history(&[(one, ACK)]);
    let both = [(5, bits("a", 1)), (6, bits("a", 2))];
    history.judge(&question(100), &answer("a", &both, true)).unwrap();
    let short = answer("a", &both[..1], true);
    let violation = history.judge(&question(100), &short).unwrap_err();
    assert_eq!(violation.invariant, "I2");
    for word in ["a/m", "at 6", "sample 2", "a-prometheus-0", "to n1", "acked at 2", "n2"] {
        assert!(violation.evidence.contains(word), "{word}: {}", violation.evidence);
    }
    // The answer is right if the query began before the ack, if the sample has expired, or if the
    // answer is incomplete.
    history.judge(&question(1), &short).unwrap();
    let expired = Question { expired_before_ms: 7, ..question(100) };
    history.judge(&expired, &short).unwrap();
    history.judge(&question(100), &answer("a", &both[..1], false)).unwrap();
    let without_series = Answer { is_complete: true, ended_ms: 201, ..Answer::default() };
    assert_eq!(broken(history.judge(&question(100), &without_series)), "I2");
}

#[test]
fn samples_that_were_not_sent_there_may_not_appear() {
    let pushes =
        [(push(1, "a", &[(5, bits("a", 1))]), ACK), (push(2, "b", &[(5, bits("b", 2))]), ACK)];
    let mut history = history(&pushes);
    assert_eq!(broken_by(&mut history, &[(5, bits("a", 9))]), "I3");
    assert_eq!(broken_by(&mut history, &[(6, bits("a", 1))]), "I3");
    assert_eq!(broken_by(&mut history, &[(5, bits("b", 2))]), "I4");
}

#[test]
fn samples_that_were_rejected_for_good_may_not_appear() {
    let old = push_with(Fate::Never, Expect::Partly);
    let mut history = history(&[(old, Outcome::Status(400))]);
    history.judge(&question(100), &answer("a", &[], true)).unwrap();
    let shown = answer("a", &[(5, bits("a", 1))], true);
    assert_eq!(broken(history.judge(&question(100), &shown)), "I3");
    assert_eq!(history.counts.samples_rejected, 1);
}

#[test]
fn an_unacknowledged_sample_comes_and_goes_only_during_faults() {
    let maybe = push(1, "a", &[(5, bits("a", 1))]);
    let mut history = history(&[(maybe, Outcome::Unknown)]);
    let shown = answer("a", &[(5, bits("a", 1))], true);
    history.judge(&question(100), &answer("a", &[], true)).unwrap();
    history.judge(&question(100), &shown).unwrap();
    let mut question = question(300);
    let gone = Answer { ended_ms: 301, ..answer("a", &[], true) };
    history.judge(&question, &gone).unwrap();
    question.calm_since_ms = Some(250);
    history.judge(&question, &gone).unwrap();
    question.calm_since_ms = Some(150);
    assert_eq!(broken(history.judge(&question, &gone)), "I3");
}

#[test]
fn of_acked_values_the_greater_wins_and_greater_ones_may_show() {
    let values = [bits("a", 1), bits("a", 2), bits("a", 3)];
    let mut history = history(&[
        (push(1, "a", &[(5, values[0])]), ACK),
        (push(2, "a", &[(5, values[1])]), Outcome::Status(400)),
        (push(3, "a", &[(5, values[2])]), Outcome::Unknown),
    ]);
    judge(&mut history, 100, values[1]).unwrap();
    judge(&mut history, 100, values[2]).unwrap();
    assert_eq!(broken(judge(&mut history, 100, values[0])), "I2");
    judge(&mut history, 2, values[0]).unwrap();
    // By bits a negative number is greater than any positive one.
    let negative = bits_of(Origin { tenant: 0, serial: 1 }, true);
    assert_eq!(slot::greater_bits(negative, values[2]), negative);
}

#[test]
fn promql_hides_stale_markers() {
    let marker = push(1, "a", &[(5, STALE_NAN_BITS)]);
    let value = push(2, "a", &[(5, bits("a", 1))]);
    let mut history = history(&[(marker, ACK), (value, Outcome::Unknown)]);
    let stale = [(5, STALE_NAN_BITS)];
    let shown = [(5, bits("a", 1))];
    history.judge(&question(100), &answer("a", &[], true)).unwrap();
    history.judge(&question(100), &answer("a", &shown, true)).unwrap();
    assert_eq!(broken(history.judge(&question(100), &answer("a", &stale, true))), "I2");
    let raw = Question { shows_stale: true, ..question(100) };
    history.judge(&raw, &answer("a", &stale, true)).unwrap();
    assert_eq!(broken(history.judge(&raw, &answer("a", &[], true))), "I2");
}

#[test]
fn an_answer_has_each_sample_once_and_only_those_asked_for() {
    let sample = (5, bits("a", 1));
    let mut history = history(&[(push(1, "a", &[sample]), ACK)]);
    let twice = answer("a", &[sample, sample], true);
    assert_eq!(broken(history.judge(&question(0), &twice)), "I6");
    let mut two_series = answer("a", &[sample], true);
    two_series.series.push(two_series.series[0].clone());
    assert_eq!(broken(history.judge(&question(0), &two_series)), "I6");
    let other = TenantName::new("b").unwrap();
    let of_b = Question { tenants: Some([other].into()), ..question(0) };
    assert_eq!(broken(history.judge(&of_b, &answer("a", &[sample], true))), "I4");
    let elsewhere = Question { matchers: vec![Matcher::equal("job", "y")], ..question(0) };
    assert_eq!(broken(history.judge(&elsewhere, &answer("a", &[sample], true))), "I3");
    let before = Question { to_ms: 4, ..question(0) };
    assert_eq!(broken(history.judge(&before, &answer("a", &[sample], true))), "I3");
}

#[test]
fn requests_get_the_status_that_they_deserve() {
    let good = push_with(Fate::Kept, Expect::Taken);
    let old = push_with(Fate::Never, Expect::Partly);
    let edge = push_with(Fate::Open, Expect::Taken);
    let oversize = push_with(Fate::Never, Expect::Refused(413));
    settle(&old, 400).unwrap();
    settle(&edge, 400).unwrap();
    settle(&edge, 200).unwrap();
    settle(&oversize, 413).unwrap();
    settle(&oversize, 503).unwrap();
    assert_eq!(broken(settle(&old, 200)), "I3");
    assert_eq!(broken(settle(&oversize, 204)), "I3");
    assert_eq!(broken(settle(&oversize, 400)), "I3");
    assert_eq!(broken(settle(&good, 400)), "I2");
    assert_eq!(broken(settle(&good, 404)), "I2");
}

#[test]
fn after_a_400_a_sample_at_the_edge_may_be_there_or_not() {
    let edge = push_with(Fate::Open, Expect::Taken);
    let mut history = history(&[(edge, Outcome::Status(400))]);
    history.judge(&question(100), &answer("a", &[], true)).unwrap();
    history.judge(&question(100), &answer("a", &[(5, bits("a", 1))], true)).unwrap();
}

#[test]
fn at_rest_all_nodes_read_the_same() {
    let maybe = push(1, "a", &[(5, bits("a", 1))]);
    let mut history = history(&[(maybe, Outcome::Unknown)]);
    let with = answer("a", &[(5, bits("a", 1))], true);
    let without = answer("a", &[], true);
    let same = [(ask("n1"), with.clone()), (ask("n2"), with.clone())];
    history.judge_at_rest(&same).unwrap();
    let differ = [(ask("n1"), with.clone()), (ask("n2"), without.clone())];
    assert_eq!(broken(history.judge_at_rest(&differ)), "I3");
    let differ = [(ask("n1"), without), (ask("n2"), with.clone())];
    assert_eq!(broken(history.judge_at_rest(&differ)), "I3");
    let flagged = [(ask("n1"), Answer { is_complete: false, ..with })];
    assert_eq!(broken(history.judge_at_rest(&flagged)), "I5");
}

#[test]
fn an_added_zero_is_neither_counted_nor_a_conflict() {
    let mut history = fakes::acked(&[(5, 1)]);
    let mut push = push(2, "a", &[(5, 0), (6, bits("a", 2))]);
    push.samples[0].is_added = true;
    history.sent(&push, "n1", 2);
    let table = [(204, 1, true), (204, 2, false), (400, 0, false), (503, 0, true), (503, 1, false)];
    for (status, floats, is_right) in table {
        let checked = history.check_written(&push, status, Some([floats, 0, 0]));
        assert_eq!(checked.is_ok(), is_right, "{status} {floats}");
    }
    assert!(history.check_written(&push, 204, None).is_err());
    assert_eq!(history.settled(&push, Outcome::Status(400), 3).unwrap_err().invariant, "I2");
}

#[test]
fn only_owners_that_have_the_greater_value_must_report_a_conflict() {
    let smaller = push(20, "a", &[(5, bits("a", 1))]);
    let pushes = [(push(10, "a", &[(5, bits("a", 2))]), ACK), (smaller.clone(), ACK)];
    for (tenant, changed_ms, may_be_silent) in [("a", 9, false), ("a", 15, true), ("b", 15, false)]
    {
        let mut history = history(&pushes);
        history.owners_changed(&key(tenant).tenant, changed_ms);
        let checked = history.check_conflicts(&smaller, 21);
        assert_eq!(checked.is_ok(), may_be_silent, "{tenant} at {changed_ms}");
    }
}
