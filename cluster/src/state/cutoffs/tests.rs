//! Plays changes of retention rules over days.

use proto::{Labels, MatchOp, Matcher};

use super::*;
use crate::state::REVISION_LABEL;

/// `ab7` keeps the metrics `a` and `b` for seven days, and `a0` keeps `a` for ever.
fn rules(text: &str) -> Vec<RetentionRule> {
    let each = text.split_whitespace().map(|word| {
        let (names, days) = word.split_at(word.find(|it: char| it.is_ascii_digit()).unwrap());
        let matcher = Matcher::new("__name__", MatchOp::Regex, &format!("[{names}]")).unwrap();
        RetentionRule::new(&[matcher], days.parse().ok().filter(|days| *days > 0))
    });
    each.collect()
}

/// The first day that is kept of `a` and `b`.
fn first_days(tombstones: &Tombstones) -> [i64; 2] {
    ["a", "b"].map(|name| {
        let times =
            tombstones.times_of(Labels::from_pairs([("__name__", name)]).unwrap().as_bytes());
        times.ranges().first().map_or(0, |(_, last_ms)| (last_ms + 1) / DAY_MS)
    })
}

/// Each step has a day and the rules, with a `?` if the nodes differ. The delay is two days.
fn play(script: &str) -> Arc<OfTenant> {
    let mut all = TenantCutoffs::default();
    for step in script.split(", ") {
        let (day, text) = step.split_once(':').unwrap();
        for minute in 0..5 {
            let now_ms = day.parse::<i64>().unwrap() * DAY_MS + minute * 60_000;
            let terms =
                CutoffTerms { checksum: 0, now_ms, guarded_ms: now_ms, delay_ms: 2 * DAY_MS };
            all.edit("t", |own| {
                let next =
                    own.next(&rules(text.trim_end_matches('?')), terms, !text.ends_with('?'));
                next.iter().cycle().take(2).for_each(|change| own.apply(change));
            });
        }
    }
    let own = all.0.remove("t").unwrap_or_default();
    assert!(own.finals.len() <= 2, "{own:?}");
    own
}

#[test]
fn only_rules_that_all_nodes_have_had_for_the_delay_erase_samples() {
    // The first days that are shown, and the first ones that must not be erased.
    for (script, shown, kept) in [
        ("100: a7", [93, 0], [0, 0]),
        ("100: a7?", [0, 0], [0, 0]),
        ("100: a7, 101:", [0, 0], [0, 0]),
        ("100: a7, 101: a70?", [0, 0], [0, 0]),
        ("100: a7, 102: a7?", [93, 0], [0, 0]),
        ("100: a7, 101: a6, 102: a6", [95, 0], [0, 0]),
        ("100: a7, 102: a7, 103: a7, 104: a7", [97, 0], [97, 0]),
        // A typo, and its correction.
        ("100: a70, 102: a70, 103: a7", [96, 0], [0, 0]),
        ("100: a70, 102: a70, 103: a7, 104: a70", [34, 0], [34, 0]),
        // An exception is removed, moved or added.
        ("100: a0 ab7, 102: a0 ab7, 103: ab7", [96, 96], [0, 0]),
        ("100: a50 ab7, 102: a50 ab7, 103: ab7 a50", [96, 96], [0, 0]),
        ("100: ab7, 102: ab7, 103: a0 ab7", [95, 96], [0, 96]),
        // Final cutoffs never move back, and a rule that returns waits again.
        ("100: a7, 102: a7, 103: a70", [95, 0], [33, 0]),
        ("100: a7, 102: a7, 103:, 104: a7", [97, 0], [0, 0]),
        // Some nodes have changed a final rule.
        ("100: a7, 102: a7, 103:?", [95, 0], [0, 0]),
        ("100: a7, 102: a7, 103: a7?", [95, 0], [0, 0]),
        ("100: a7, 102: a7, 103: b7, 104: b6?", [95, 0], [0, 0]),
        ("100: a70, 102: a70, 103: a7, 103: a70?, 104: a70", [34, 0], [34, 0]),
        // A clock jumps.
        ("100: a7, 102: a7, 400: a7", [393, 0], [95, 0]),
        ("100: a7, 102: a7, 400: a7, 103: a7", [96, 0], [96, 0]),
    ] {
        let own = play(script);
        let last = script.rsplit(':').next().unwrap();
        let erasing = own.erasing(&rules(last.trim_end_matches('?')), !last.ends_with('?'));
        let erasing = Tombstones::new(erasing.to_vec());
        assert_eq!([&**own.hiding(), &erasing].map(first_days), [shown, kept], "{script}");
    }
}

#[test]
fn a_correction_refills_the_times_of_a_rule_as_soon_as_that_is_removed() {
    let revision = format!("{:011x}00000", 103 * DAY_MS + 1);
    let labels = Labels::from_pairs([("__name__", "a"), (REVISION_LABEL, &revision)]).unwrap();
    for (rest, is_hidden) in [
        ("a7", true),
        ("", false),
        ("b7", false),
        ("b7, 104: b6, 106: b6", false),
        ("b7, 104: b6?", false),
        ("b7, 104: b6?, 105: b6", false),
        ("b7, 104: a7", true),
    ] {
        let own = play(&format!("100: a7, 102: a7, 103: {rest}"));
        assert_eq!(own.hiding().covers(&labels, 0), is_hidden, "{rest}");
    }
}

#[test]
fn the_first_matching_rule_decides_in_every_list_of_three() {
    let all =
        Vec::from_iter(["a", "b", "ab"].into_iter().flat_map(|it| [0, 3, 9].map(|n| (it, n))));
    for number in 0..all.len().pow(3) {
        let list = [1, 9, 81].map(|place| all[number / place % 9]);
        let text = list.map(|(names, days)| format!("{names}{days}")).join(" ");
        let expected = ["a", "b"].map(|name| {
            let first = list.iter().find(|(names, _)| names.contains(name));
            first.filter(|(_, days)| *days > 0).map_or(0, |(_, days)| 100 - days)
        });
        let tombstones = Cutoffs::at(&rules(&text), 100 * DAY_MS + 5).tombstones().collect();
        assert_eq!(first_days(&Tombstones::new(tombstones)), expected, "{text}");
    }
}

#[test]
fn a_rule_that_only_keeps_series_for_longer_is_no_shortening_but_is_checked() {
    let all = RetentionRule::new(&[Matcher::equal("__name__", "").negated()], Some(30));
    let terms =
        CutoffTerms { now_ms: 100 * DAY_MS, guarded_ms: 100 * DAY_MS, ..Default::default() };
    // What is in force before the rule for all series, the new rule before that, and the outcome.
    for (before, new, is_shortening, sparing) in [
        ("", "a1825", false, 1),
        ("", "a0", false, 1),
        ("", "a7", true, 0),
        ("b1825", "a1825", false, 2),
        ("b1825", "a365", true, 2),
        // It takes `a` away from a rule that keeps it for ever.
        ("ab0", "a1825", true, 2),
    ] {
        let before = [rules(before), vec![all.clone()]].concat();
        let mut state = ClusterState::default();
        state.cutoffs.edit("t", |own| {
            own.finals = vec![Cutoffs::at(&before, terms.now_ms)];
            let change = own.next(&[rules(new), before.clone()].concat(), terms, true);
            own.apply(&change.unwrap());
        });
        assert_eq!(state.shortening_cutoffs().count(), usize::from(is_shortening), "{new}");
        assert_eq!(state.sparing_rules().count(), sparing, "{new}");
    }
}
