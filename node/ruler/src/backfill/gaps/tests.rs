//! Series are drawn as lines, with a character for each step.

use proptest::prelude::*;

use super::*;

const GRID: Grid =
    Grid { first_ms: 0, interval_ms: 10, len: 9, own: 0, job_ms: (0, 70), lookback_ms: 25 };

/// Labels as `a=1 b=2`, and a line with `v` for a value, `x` for a stale marker, and `!` for
/// a failure of the rule.
type Drawn<'a> = (&'a str, &'a str);

fn labels_of(text: &str) -> Labels {
    Labels::from_pairs(text.split(' ').filter_map(|pair| pair.split_once('='))).expect("valid")
}

fn times_of(line: &str, kind: char, shift_ms: i64) -> Vec<i64> {
    line.match_indices(kind).map(|(step, _)| GRID.time_ms(step) + shift_ms).collect()
}

fn recorded(series: &[Drawn<'_>]) -> Recorded {
    let samples = |line| times_of(line, 'v', 0).into_iter().map(|ms| (ms, Value::Float(1.0)));
    let failures = series[0].1.match_indices('!').map(|(step, _)| (step, String::new()));
    let series = series.iter().map(|(labels, line)| (labels_of(labels), samples(line).collect()));
    Recorded { series: series.collect(), failures: failures.collect() }
}

fn gaps(stored: &[Drawn<'_>], shift_ms: i64) -> Gaps {
    let stored = stored.iter().map(|(labels, line)| {
        let [values_ms, markers_ms] = ['v', 'x'].map(|kind| times_of(line, kind, shift_ms));
        (labels_of(labels), StoredTimes { values_ms, markers_ms })
    });
    let stored = Arc::new(stored.collect());
    Gaps {
        grid: GRID,
        evaluated: GRID.len,
        stored,
        incomplete: Vec::new(),
        has_exact_labels: false,
        ends_former: false,
        is_shared: false,
        of_others: BTreeSet::new(),
        tombstones: None,
    }
}

/// A line for each series with new samples.
fn drawn(gaps: &Gaps, rules: &[Recorded]) -> Vec<String> {
    let mut lines = Vec::new();
    gaps.fill(rules, |_, samples| {
        let mut line = vec!['.'; GRID.len - 1];
        for (time_ms, value) in samples {
            line[*time_ms as usize / 10] = match value {
                chunk::Value::Float(value) if value.is_nan() => 'x',
                _ => 'v',
            };
        }
        lines.push(String::from_iter(line));
    });
    lines
}

#[test]
fn only_times_without_a_result_are_filled_and_series_end() {
    let rule = [recorded(&[("a=1", "vvvvvvvv"), ("a=2", "vvv....."), ("a=3", "...vvvvv")])];
    for shift_ms in [0, -4, 4] {
        let gaps = gaps(&[("a=1", "vvv...vv"), ("a=2", "vvv.....")], shift_ms);
        assert_eq!(drawn(&gaps, &rule), ["...vvv..", "...x....", "...vvvx."]);
    }
}

#[test]
fn the_gap_of_one_series_is_filled_if_data_was_late_and_no_other_one_stands_in() {
    let rule = [recorded(&[("site=a", "vvvvvvvv"), ("site=b", "vvvvvvvv")])];
    let stored = [("site=a", "vvvvvvvv"), ("site=b", "vvx...vv"), ("site=c", "..vvvvx.")];
    assert!(drawn(&gaps(&stored[..2], 0), &rule).is_empty());
    let [plain, replaced] = [2, 3].map(|count| {
        let incomplete = vec![TimeRange { start_ms: 10, end_ms: 60 }];
        Gaps { incomplete, ..gaps(&stored[..count], 0) }
    });
    assert_eq!(drawn(&plain, &rule), ["..vvvv.."]);
    assert!(drawn(&replaced, &rule).is_empty());
    let first = [recorded(&[("site=a", "v"), ("site=b", "v")])];
    assert_eq!(Gaps { evaluated: 1, ..plain }.fill(&first, |_, _| ()), None);
}

#[test]
fn a_value_replaces_the_marker_of_an_evaluation_that_found_nothing() {
    let rule = [recorded(&[("a=1", "vvvvvvvv")])];
    assert_eq!(drawn(&gaps(&[("a=1", "vvx..vvv")], 0), &rule), ["..vvv..."]);
}

#[test]
fn no_query_finds_a_result_beside_one_with_more_or_fewer_labels() {
    let rule = [recorded(&[("a=1 b=1", "vvvvvvvv")])];
    for (labels, line, shift_ms, wanted) in [
        ("a=1 b=1 ruler=old", "...v....", 0, "vvvx..vv"),
        ("a=1", "...vx...", 0, "vvvxvvvv"),
        ("a=1", "...vx...", 7, "vvvx.vvv"),
        ("a=2 ruler=old", "vvvvvvvv", 0, "vvvvvvvv"),
    ] {
        let gaps = gaps(&[(labels, line)], shift_ms);
        assert_eq!(drawn(&gaps, &rule), [wanted], "{labels}");
        assert_eq!(drawn(&Gaps { has_exact_labels: true, ..gaps }, &rule), ["vvvvvvvv"]);
    }
}

#[test]
fn rules_of_one_name_are_filled_each_for_itself() {
    let rules = [("a=1", "vvvvvvvv"), ("a=1 b=1", "vvvv...."), ("a=1 b=1", "....vvvv")];
    let rules = rules.map(|series| recorded(&[series]));
    assert_eq!(drawn(&gaps(&[("a=1", "vvvvvvvv")], 0), &rules), ["vvvvvvvv"]);
}

#[test]
fn the_series_of_another_rule_for_the_metric_are_no_results() {
    let of_others = [labels_of("a=1")].into();
    let gaps = Gaps { of_others, ..gaps(&[("a=1", "vvvvvvvv")], 0) };
    assert_eq!(drawn(&gaps, &[recorded(&[("total=1", "vvvvvvvv")])]), ["vvvvvvvv"]);
}

#[test]
fn a_rule_that_goes_on_with_the_series_of_another_has_all_its_times_filled() {
    let gaps = Gaps { is_shared: true, ..gaps(&[("a=1", "vvvx....")], 0) };
    let rule = recorded(&[("a=1", "...vvvvv"), ("a=2", "vvvvvvvv")]);
    assert_eq!(drawn(&gaps, &[rule]), ["...vvvvv", "vvvvvvvv"]);
}

#[test]
fn a_series_that_ends_while_its_rule_fails_gets_its_marker_afterwards() {
    let failing = recorded(&[("a=1", "vv!!vvvv"), ("a=2", "vv!!....")]);
    let rules = [failing, recorded(&[("a=3", "vvvvvvvv")])];
    assert_eq!(drawn(&gaps(&[], 0), &rules), ["vv..vvvv", "vv..x...", "vvvvvvvv"]);
    assert_eq!(
        gaps(&[], 0).fill(&rules, |_, _| ()).map(|it| (it.failed, it.filled)),
        Some((2, 14))
    );
}

#[test]
fn a_series_that_another_ruler_has_recorded_for_longer_ends_at_the_first_gap() {
    let rule = [recorded(&[("a=1", "vv......"), ("a=2", "vvvvvvvv")])];
    for (stored, first_ms, wanted) in [
        ("vvvv....", 40, &["....x...", "....vvvv"][..]),
        ("vvvv....", 50, &[".....x..", ".....vvv"]),
        ("vvvv....", 60, &["......vv"]),
        ("vvvvx...", 50, &[".....vvv"]),
    ] {
        let gaps = gaps(&[("a=1", stored), ("a=2", "vvvv....")], 0);
        let gaps = Gaps { grid: Grid { job_ms: (first_ms, 70), ..GRID }, ..gaps };
        assert_eq!(drawn(&gaps, &rule), wanted, "{stored} {first_ms}");
    }
}

#[test]
fn a_series_that_ends_between_two_runs_gets_its_marker_in_either_order() {
    let rule = [recorded(&[("a=1", "vvvv...."), ("a=2", "....vvvv")])];
    for (stored, job_ms, wanted) in [
        (("a=1", "vvvv...."), (40, 70), &["....x...", "....vvvv"][..]),
        (("a=2", "....vvvv"), (0, 30), &["vvvvx..."]),
        (("a=2", "........"), (0, 30), &["vvvv...."]),
    ] {
        let gaps = Gaps { grid: Grid { job_ms, ..GRID }, ..gaps(&[stored], 0) };
        assert_eq!(drawn(&gaps, &rule), wanted);
    }
}

#[test]
fn the_first_time_suffices_if_its_series_have_all_others() {
    let rule = [recorded(&[("a=1", "v")])];
    let probe = |line| Gaps { evaluated: 1, ..gaps(&[("a=1", line)], 0) }.fill(&rule, |_, _| ());
    assert_eq!(probe("vvvvvvvv").map(|counts| (counts.present, counts.filled)), Some((8, 0)));
    assert_eq!(probe("vvvv.vvv"), None);
}

proptest! {
    #[test]
    fn a_second_run_adds_nothing(lines in ["[v.]{8}"; 2], had in ["[vx.]{8}"; 2]) {
        let rule = [recorded(&[("a=1", &lines[0]), ("a=2", &lines[1])])];
        let first = gaps(&[("a=1", &had[0]), ("a=2", &had[1])], 0);
        let mut stored = StoredSeries::clone(&first.stored);
        first.fill(&rule, |labels, samples| {
            let times = stored.get_mut(labels).expect("both are stored");
            for (time_ms, value) in samples {
                let is_marker = matches!(value, chunk::Value::Float(it) if it.is_nan());
                assert!(!times.values_ms.contains(time_ms));
                assert!(!is_marker || !times.markers_ms.contains(time_ms));
                times.markers_ms.retain(|marker_ms| marker_ms != time_ms);
                let all = if is_marker { &mut times.markers_ms } else { &mut times.values_ms };
                all.push(*time_ms);
                all.sort_unstable();
            }
        });
        let added = drawn(&Gaps { stored: Arc::new(stored), ..first }, &rule);
        prop_assert_eq!(added, Vec::<String>::new());
    }
}
