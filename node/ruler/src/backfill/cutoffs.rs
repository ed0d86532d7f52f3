//! Notes where retention rules hide the inputs or the results of a backfill.

use cluster::ClusterState;
use proto::Matcher;
use proto::labels::METRIC_NAME;
use query::{Engine, QueryTimes};
use tenants::source_tenants::SourceTenants;

use super::order::Rules;
use crate::backfill_client::date;
use crate::backfill_client::wire::Plan;
use crate::definition::Definition;

pub(super) fn check(
    state: &ClusterState,
    definition: &Definition,
    sources: Option<&SourceTenants>,
    rules: &Rules,
    plan: &mut Plan,
) {
    let own = definition.tenant.as_str();
    let start_ms = rules.times.start_ms;
    for rule in rules.positions.iter().map(|at| &definition.group.rules[*at]) {
        let name = &rule.name;
        let first = Engine::default().prepare(&rule.expr, QueryTimes::Instant(start_ms));
        for request in first.iter().flat_map(query::Plan::requests) {
            let found = first_ms(state, &request.matchers, |tenant| {
                sources.map_or(tenant == own, |it| it.includes(tenant))
            });
            plan.missing.extend(found.filter(|ms| request.start_ms < *ms).map(|ms| {
                format!("a retention rule may hide what {name} reads from before {}", date(ms))
            }));
        }
        let found = first_ms(state, &[Matcher::equal(METRIC_NAME, name)], |tenant| tenant == own);
        plan.warnings.extend(found.filter(|ms| start_ms < *ms).map(|ms| {
            format!("a retention rule may hide the results of {name} from before {}", date(ms))
        }));
    }
}

/// The latest cutoff that may apply to a selector in some tenants.
fn first_ms(state: &ClusterState, selector: &[Matcher], of: impl Fn(&str) -> bool) -> Option<i64> {
    let all = state.cutoffs(of).flat_map(|(_, cutoffs)| cutoffs.all());
    all.filter(|cutoff| cutoff.may_match(selector)).map(|cutoff| cutoff.end_ms + 1).max()
}
