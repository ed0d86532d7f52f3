//! Names the recording rules whose results a correction has made wrong.

use std::collections::{BTreeMap, BTreeSet};

use api::responses::rules::RuleGroups;
use proto::Matcher;
use proto::labels::METRIC_NAME;
use query::{Engine, Plan, QueryTimes};
use ruler::backfill_client::{HOUR_MS, date};

use crate::admin::{ApiResponse, Question};
use crate::correction::Scope;
use crate::grid::printable;

/// `metrics` are those that the scope had before the correction, and has after it.
pub(super) fn warn(scope: &Scope<'_>, metrics: &BTreeSet<String>, now_ms: i64) {
    let tenant = scope.tenant.as_str();
    let found = Question::below_api(scope.node, &["rules"]).and_then(|question| {
        // Every node has the definitions, even if an evaluator is down.
        let question = question.with("partial_response", "true");
        question
            .with("tenant", tenant)
            .with("type", "record")
            .answer_of::<ApiResponse<RuleGroups>>()
    });
    let rules = match found {
        Ok(found) => Vec::from_iter(
            found
                .data
                .groups
                .into_iter()
                .flat_map(|group| group.rules)
                .map(|rule| (rule.name, rule.query)),
        ),
        Err(error) => {
            return eprintln!("warning: recording rules may have read the old samples: {error}");
        }
    };
    let readers = readers(&rules, metrics);
    if !readers.is_empty() {
        eprintln!(
            "warning: recording rules have read the old samples. To correct their results, and \
             those of the rules that read them, run this with --node and --objstore.config-file:"
        );
    }
    for (metric, reach_ms) in readers {
        let end_ms = scope.times.end.saturating_add(reach_ms);
        // A backfill replaces only hours that have ended.
        let ended_ms = now_ms - now_ms % HOUR_MS;
        let later = match end_ms > ended_ms {
            true => format!("  # and later for the times until {}", date(end_ms)),
            false => String::new(),
        };
        eprintln!(
            "  granary rules backfill --replace --tenant={tenant} --rule='{}' --start={} --end={}{later}",
            printable(&metric).replace('\'', r"'\''"),
            date(scope.times.start),
            date(end_ms.min(ended_ms)),
        );
    }
}

/// Of rules with these names and queries, those that may read the metrics, and how far back.
fn readers(rules: &[(String, String)], metrics: &BTreeSet<String>) -> BTreeMap<String, i64> {
    let mut readers = BTreeMap::new();
    for (name, query) in rules.iter().filter(|(name, _)| !metrics.contains(name)) {
        let plan = Engine::default().prepare(query, QueryTimes::Instant(0));
        for request in plan.iter().flat_map(Plan::requests) {
            if metrics.iter().any(|metric| selects(&request.matchers, metric)) {
                let reach_ms: &mut i64 = readers.entry(name.clone()).or_default();
                *reach_ms = request.start_ms.saturating_neg().max(*reach_ms);
            }
        }
    }
    readers
}

fn selects(matchers: &[Matcher], metric: &str) -> bool {
    matchers.iter().all(|it| it.name() != METRIC_NAME || it.matches(metric))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_named_with_its_longest_range() {
        let rules = [("a", "sum(b) + rate(b[1d])"), ("c", "sum(other)"), ("d", "{job='j'}[1h:]")];
        let rules = rules.map(|(name, query)| (name.into(), query.into()));
        let found = readers(&rules, &["b".to_owned()].into());
        assert_eq!(Vec::from_iter(found.keys()), ["a", "d"]);
        assert!((86_399_999..=86_400_000).contains(&found["a"]), "{found:?}");
    }
}
