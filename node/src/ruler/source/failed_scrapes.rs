//! Keeps an alert through one failed scrape of the elected server of an HA pair.

use std::collections::BTreeSet;

use journal::planted;
use proto::Labels;
use query::QueryResult;
use query::syntax::{Expr, ExprKind, parse};

use super::{Met, TenantSource};
use crate::read::Budget;
use crate::read::late::{Interruption, Late, ScrapeOutcomes};
use crate::ruler::schedule::Patience;

impl TenantSource<'_> {
    /// Those inputs of an active alert that a failed scrape has interrupted.
    pub(super) async fn failed_inputs(
        &self,
        mut all: Vec<Interruption>,
        time_ms: i64,
    ) -> Option<Late> {
        let Met { at, had_result, .. } = *self.met.lock();
        let rule = &self.definition.group.rules[at];
        let is_active = had_result && rule.alerting.is_some();
        if all.is_empty() || !is_active || planted!("failed-scrape-ends-alerts") {
            return None;
        }
        let state = self.ruler.cluster.state();
        let pairs = state.pairs().keys().filter(|key| self.reads_pair(key));
        let pairs = BTreeSet::from_iter(pairs.map(|key| key.name()));
        // Each tenant chooses the label that names its pairs.
        all.retain(|it| it.labels.values().any(|value| pairs.contains(value.as_str())));
        let from_ms = all.iter().map(|it| it.value_ms).min()?;
        let query = format!("up[{}ms]", time_ms - from_ms + 1);
        // A failure of this query must not hold up the alert.
        let source = TenantSource::new(self.ruler, self.definition, Patience::WithoutBucket);
        let (outcomes, _) =
            source.run(&query, time_ms, source.options(), outcomes_of).await.ok()?;
        let expr = parse(&rule.expr).ok()?;
        let series = Vec::from_iter(all.iter().filter(|it| outcomes.is_failure(it)).map(|it| {
            let labels = it.labels.iter().filter(|(name, _)| is_passed_on(&expr, name));
            (Labels::from_pairs(labels).unwrap_or_else(|_| Labels::empty()), time_ms - it.marker_ms)
        }));
        let lag_ms = series.iter().map(|(_, lag_ms)| *lag_ms).max()?;
        Some(Late { lag_ms, series, ..Late::default() })
    }
}

fn outcomes_of(up: QueryResult, _: &Budget) -> Result<ScrapeOutcomes, String> {
    let mut outcomes = ScrapeOutcomes::default();
    up.series().for_each(|series| outcomes.add(&series.labels, &series.samples));
    Ok(outcomes)
}

/// Whether a result that has this label has the same value as all its inputs.
fn is_passed_on(expr: &Expr, label: &str) -> bool {
    let is_changed = match &expr.kind {
        ExprKind::Binary { matching, .. } => {
            matching.on != matching.labels.iter().any(|name| name == label)
        }
        ExprKind::Call { function, args } if function.name.starts_with("label_") => {
            let written = args.get(1).map(|it| &it.without_parens().kind);
            matches!(written, Some(ExprKind::String(name)) if name == label.as_bytes())
        }
        _ => false,
    };
    !is_changed && expr.children().all(|child| is_passed_on(child, label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_and_relabeling_give_a_result_other_labels_than_its_inputs() {
        for (expr, expected) in [
            ("sum by (pod) (rate(a[1m])) / b > 1", "instance job pod"),
            ("a * on (pod) group_left (node) kube_pod_info > 0", "pod"),
            ("a unless ignoring (job) b", "instance pod"),
            ("label_replace(a, 'instance', '$1', 'pod', '(.*)') > 0", "job pod"),
        ] {
            let expr = parse(expr).unwrap();
            let kept = ["instance", "job", "pod"].into_iter().filter(|it| is_passed_on(&expr, it));
            assert_eq!(Vec::from_iter(kept).join(" "), expected);
        }
    }
}
