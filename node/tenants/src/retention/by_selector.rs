//! A tenant's `by_selector` in the limits file: retention rules, of which the first match counts.

use cluster::state::{RETENTION_RULES_BYTES_MAX, RetentionRule};
use config::value::duration;
use proto::labels::METRIC_NAME;
use proto::tombstones::is_within;
use proto::{MatchOp, Matcher, Regexes};
use serde::Deserialize;
use serde_saphyr::Spanned;

use crate::label_policy::matchers_of;

const RULES_MAX: usize = 50;
/// Younger samples may still be in the head, or wait for compaction.
const DAYS_MIN: u64 = 2;
const DAY_MS: u128 = 86_400_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    selector: Spanned<String>,
    period: Spanned<String>,
}

/// The rules with their lines.
pub(super) fn parse(entries: Vec<Entry>) -> Result<Vec<(u64, RetentionRule)>, String> {
    let mut regexes = Regexes::default();
    let mut earlier: Vec<(u64, Vec<Matcher>)> = Vec::new();
    let mut rules = Vec::new();
    let mut bytes = 0;
    for Entry { selector, period } in entries {
        let line = selector.referenced.line();
        let matchers = matchers_of(selector.value.trim(), &mut regexes);
        let matchers =
            narrowing(matchers.map_err(|why| format!("line {line}: the selector {why}"))?);
        let days = days_of(&period.value).map_err(|why| {
            format!("line {}: the period {:?} {why}", period.referenced.line(), period.value)
        })?;
        if let Some((first, _)) = earlier.iter().find(|(_, wider)| is_within(&matchers, wider)) {
            return Err(format!(
                "line {line}: this rule never applies, because the one at line {first} matches \
                 all its series first: put the narrower rule first"
            ));
        }
        earlier.push((line, matchers.clone()));
        let rule = rule_of(matchers, days);
        bytes += rule.bytes();
        rules.push((line, rule));
        if rules.len() > RULES_MAX || bytes > RETENTION_RULES_BYTES_MAX {
            return Err(format!(
                "line {line}: a tenant may have {RULES_MAX} rules with {RETENTION_RULES_BYTES_MAX} \
                 bytes of selectors: join some with a regular expression"
            ));
        }
    }
    Ok(rules)
}

/// A list with one more rule, which is as late in it as it can be.
pub struct Insertion {
    pub rules: Vec<RetentionRule>,
    pub at: usize,
    /// Whether it takes the place of a rule with the same selector.
    pub replaces: bool,
}

impl Insertion {
    pub fn of(rules: &[RetentionRule], selector: &[Matcher], days: u32) -> Insertion {
        let own = narrowing(selector.to_vec());
        let each = rules.iter().map(|rule| narrowing(rule.compile().unwrap_or_default()));
        let wider = each.enumerate().find(|(_, wider)| is_within(&own, wider));
        let replaces = wider.as_ref().is_some_and(|(_, wider)| is_within(wider, &own));
        let at = wider.map_or(rules.len(), |(at, _)| at);
        let mut rules = rules.to_vec();
        rules.splice(at..at + usize::from(replaces), [rule_of(own, Some(days))]);
        Insertion { rules, at, replaces }
    }
}

fn rule_of(mut matchers: Vec<Matcher>, days: Option<u32>) -> RetentionRule {
    // A tombstone finds its series by a label that they have.
    if matchers.iter().all(Matcher::matches_empty) {
        matchers.push(Matcher::equal(METRIC_NAME, "").negated());
    }
    RetentionRule::new(&matchers, days)
}

fn narrowing(mut matchers: Vec<Matcher>) -> Vec<Matcher> {
    matchers.retain(|matcher| !matches_all(matcher));
    matchers
}

/// The usual ways to write that.
fn matches_all(matcher: &Matcher) -> bool {
    matches!(
        (matcher.name(), matcher.op(), matcher.value()),
        (_, MatchOp::Regex, ".*")
            | (METRIC_NAME, MatchOp::Regex, ".+")
            | (METRIC_NAME, MatchOp::NotEqual, "")
    )
}

/// `None` for no limit.
fn days_of(period: &str) -> Result<Option<u32>, String> {
    let period_ms = duration(period)?.as_millis();
    if (1..u128::from(DAYS_MIN) * DAY_MS).contains(&period_ms) {
        return Err(format!("is less than {DAYS_MIN}d; m means minutes, and 0d for ever"));
    }
    Ok(u32::try_from(period_ms.div_ceil(DAY_MS)).ok().filter(|days| *days > 0))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use storage::bucket::compaction::Retention;

    use super::{Insertion, Regexes, matchers_of};
    use crate::limits_file::Limits;

    /// The first rule is in line 5.
    fn file(rules: &[(&str, &str)]) -> String {
        let each = rules.iter().map(|(selector, period)| {
            format!("      - selector: {selector}\n        period: {period}\n")
        });
        "retention:\n  tenants:\n    a:\n      by_selector:\n".to_owned() + &String::from_iter(each)
    }

    #[test]
    fn an_invalid_rule_names_its_line_and_changes_nothing() {
        let limits = Limits::fixed(&file(&[("up", "7d")])).unwrap();
        let limits = limits.showing(vec!["tenant_id".to_owned()]).unwrap();
        let before = limits.retention_rules();
        for (rules, line, cause) in [
            (&[("up", "6m")][..], 6, "m means minutes"),
            (&[("up", "1d")], 6, "less than 2d"),
            (&[("up", "30")], 6, "\"30\""),
            (&[("up", "7d"), ("sum(up)", "7d")], 7, "is not a selector"),
            (&[("''", "7d")], 5, "the selector"),
            (&[("{job=\"x\"}", "7d")], 5, ""),
            (&[("'{__name__=~\".+\"}'", "7d"), ("'{job=\"slo\"}'", "5y")], 7, "never applies"),
            (&[("'{__name__=~\"u.*\"}'", "7d"), ("up", "5y")], 7, "never applies"),
            (&[("'{tenant_id=\"a\"}'", "0d")], 5, "tenant_id"),
        ] {
            let error = limits.replace(file(rules)).unwrap_err();
            assert!(error.contains(&format!("line {line}")) && error.contains(cause), "{error}");
            assert_eq!(limits.retention_rules(), before);
        }
    }

    #[test]
    fn a_new_rule_goes_before_the_first_one_that_would_leave_it_no_series() {
        let rules = [("'{job=\"slo\"}'", "5y"), ("'{__name__=~\"u.*\"}'", "30d"), ("'{}'", "90d")];
        for (known, selector, at, replaces) in [
            (0, "up", 0, false),
            (1, "up", 1, false),
            (3, "up", 1, false),
            (3, "up{job='slo'}", 0, false),
            (3, "{team='x'}", 2, false),
            (3, "{job='slo'}", 0, true),
            (3, "{__name__=~'.+'}", 2, true),
        ] {
            let (all, _) = Limits::fixed(&file(&rules)).unwrap().retention_rules();
            let matchers = matchers_of(selector, &mut Regexes::default()).unwrap();
            let found = Insertion::of(&all["a"][..known], &matchers, 7);
            assert_eq!((found.at, found.replaces), (at, replaces), "{selector}");
            assert_eq!(found.rules.len(), known + usize::from(!replaces));
            assert_eq!(found.rules[at].days(), Some(7));
        }
    }

    fn checksum(rules: &[(&str, &str)]) -> u64 {
        Limits::fixed(&file(rules)).unwrap().retention_checksum(Retention::default())
    }

    #[test]
    fn nodes_agree_on_the_meaning_of_rules_and_not_on_their_spelling() {
        let first = checksum(&[("up{a='1'}", "1w"), ("x", "0")]);
        assert_eq!(first, checksum(&[("'{a=\"1\", __name__=\"up\"}'", "168h"), ("x", "0d")]));
        assert_ne!(first, checksum(&[("x", "0"), ("up{a='1'}", "1w")]));
        assert_ne!(first, checksum(&[("up{a='1'}", "8d"), ("x", "0")]));
    }

    proptest! {
        #[test]
        fn a_period_is_never_shortened(hours in 1..100_000_u32) {
            let days = super::days_of(&format!("{hours}h")).ok();
            prop_assert_eq!(days, (hours >= 48).then_some(Some(hours.div_ceil(24))));
        }

        #[test]
        fn any_selector_is_accepted_or_has_its_line_named(text in r#"[a{}=~!",.*( ]{0,12}"#) {
            let parsed = Limits::fixed(&file(&[(&format!("'{text}'"), "7d")]));
            prop_assert!(parsed.err().is_none_or(|error| error.contains("line 5")));
        }
    }
}
