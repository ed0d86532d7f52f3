//! Checks the selectors of a deletion, and shows what it would delete.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::HttpResponse;
use cluster::ClusterState;
use cluster::state::SeriesDeletion;
use proto::labels::METRIC_NAME;
use proto::{Labels, MatchOp, Matcher, TenantName};
use read::names::{Found, Selectors};
use read::sources::TimeRange;
use read::{LabelRules, RunningQuery, selectors_of};
use tenants::stored_group::unpack;

use crate::query_api::params::invalid;
use crate::query_api::reply::{ApiError, json_body, written};
use crate::responses::deletions::{DeletionPreview, ReadingRule, pairs_of};

const EXAMPLES_MAX: usize = 10;
const RULES_MAX: usize = 100;
/// A series with a sample this close to the time of the request is probably still being written.
const ACTIVE_MS: i64 = 120_000;
/// A pattern that matches all of these is taken to match any name or value.
const PROBES: [&str; 6] = ["a", "up", "Z_9", "go_gc:rate5m", "node_cpu_seconds_total", "x1"];

/// Refuses a selector that deletes other series with the tenant label than without it.
pub(super) fn check_one_meaning(
    text: &str,
    matchers: &[Matcher],
    tenant: &TenantName,
    tenant_label: &str,
) -> Result<(), ApiError> {
    let own = Matcher::equal(tenant_label, tenant.as_str());
    let rules = LabelRules { tenant_label: tenant_label.to_owned(), ..LabelRules::default() };
    let mut names = matchers.iter().filter(|it| **it != own).map(Matcher::name);
    let Some(name) = names.find(|it| *it == tenant_label || rules.exports_of(it).is_some()) else {
        return Ok(());
    };
    let why = format!(
        "the matcher on {name} in {text} has two meanings. Remove it, or say which one you want \
         with the parameter tenant_label (--tenant-label). With false, {tenant_label} is the label \
         that was sent. With true, it is the tenant, and a sent one is exported_{tenant_label}. A \
         correction accepts only false"
    );
    Err(invalid("match[]", &why))
}

/// Refuses a selector that matches all series of the tenant, or that names another tenant.
pub(super) fn check_selector(
    text: &str,
    matchers: &[Matcher],
    tenant: &TenantName,
    tenant_label: &str,
    omits_label: bool,
) -> Result<(), ApiError> {
    let (of_tenant, others): (Vec<_>, Vec<_>) = matchers.iter().partition(|matcher| {
        // Without the label, a matcher that excludes the tenant's name selects by a sent label.
        matcher.name() == tenant_label && (!omits_label || matcher.matches(tenant.as_str()))
    });
    let why = if of_tenant.iter().any(|matcher| !matcher.matches(tenant.as_str())) {
        format!("{text} matches no series of the tenant {tenant}")
    } else if others.iter().all(|matcher| matches_all(matcher)) {
        format!(
            "{text} matches all series. To delete a time range, name a label, as in \
             {{job=~\".+\"}}. To delete the whole history, run `granary tenant delete {tenant}`"
        )
    } else if others.iter().all(|matcher| matcher.matches_empty()) {
        format!("{text} needs a matcher that does not match the empty value")
    } else {
        return Ok(());
    };
    Err(invalid("match[]", &why))
}

fn matches_all(matcher: &Matcher) -> bool {
    let names_exceptions = matcher.is_negative() && !matcher.value().is_empty();
    matcher.op() != MatchOp::Equal
        && !names_exceptions
        && (matcher.name() == METRIC_NAME || matcher.matches_empty())
        && PROBES.iter().all(|probe| matcher.matches(probe))
}

pub(super) async fn of(
    running: &RunningQuery<'_>,
    state: Arc<ClusterState>,
    deletion: &SeriesDeletion,
    selectors: &Selectors,
    times: TimeRange,
) -> Result<HttpResponse, ApiError> {
    let Found { items: series, warnings } = running.label_sets(selectors, times).await?;
    let recent = TimeRange { start_ms: deletion.created_ms - ACTIVE_MS, end_ms: i64::MAX };
    let active =
        running.encode_label_sets(selectors, recent, |found| Ok(found.items.count())).await?;
    let mut preview = outline(deletion, times);
    preview.series = Some(series.len());
    preview.active_series = Some(active);
    preview.examples = series.iter().take(EXAMPLES_MAX).map(pairs_of).collect();
    let tenant = deletion.tenant.clone();
    let rules = running.compute(move || rules_reading(&state, &tenant, &series, false));
    preview.rules = rules.await?;
    Ok(json_body(written(&preview, warnings)?.of_query(running.slot())))
}

/// The same if the series do not fit into the memory of a query: only their metrics.
pub(super) async fn of_metrics(
    running: &RunningQuery<'_>,
    state: Arc<ClusterState>,
    deletion: &SeriesDeletion,
    selectors: &Selectors,
    times: TimeRange,
) -> Result<HttpResponse, ApiError> {
    let Found { items: names, warnings } =
        running.label_values(METRIC_NAME, selectors, times).await?;
    let mut preview = outline(deletion, times);
    preview.metrics = names.iter().take(EXAMPLES_MAX).cloned().collect();
    let metrics =
        names.iter().filter_map(|name| Labels::from_pairs([(METRIC_NAME, name.as_str())]).ok());
    let metrics = Vec::from_iter(metrics);
    let tenant = deletion.tenant.clone();
    preview.rules = running.compute(move || rules_reading(&state, &tenant, &metrics, true)).await?;
    Ok(json_body(written(&preview, warnings)?.of_query(running.slot())))
}

fn outline(deletion: &SeriesDeletion, times: TimeRange) -> DeletionPreview {
    DeletionPreview {
        tenant: deletion.tenant.clone(),
        start_ms: Some(times.start_ms).filter(|start_ms| *start_ms > i64::MIN),
        end_ms: times.end_ms,
        final_ms: deletion.final_ms,
        ..DeletionPreview::default()
    }
}

/// With `by_name`, the other labels of the series are unknown.
fn rules_reading(
    state: &ClusterState,
    tenant: &str,
    series: &[Labels],
    by_name: bool,
) -> Vec<ReadingRule> {
    let mut by_metric: BTreeMap<&str, Vec<&Labels>> = BTreeMap::new();
    series
        .iter()
        .for_each(|labels| by_metric.entry(labels.metric_name()).or_default().push(labels));
    let selects_some = |matchers: &Vec<Matcher>| {
        let mut metrics = by_metric.iter().filter(|(metric, _)| {
            matchers.iter().all(|matcher| matcher.name() != METRIC_NAME || matcher.matches(metric))
        });
        metrics.any(|(_, series)| {
            by_name
                || series.iter().any(|labels| {
                    proto::throttle::point();
                    matchers.iter().all(|it| it.matches(labels.get(it.name()).unwrap_or("")))
                })
        })
    };
    let mut rules = Vec::new();
    for (key, stored) in state.rules.of(tenant) {
        for rule in unpack(&stored.packed).map(|group| group.rules).unwrap_or_default() {
            if rules.len() < RULES_MAX
                && selectors_of(&rule.expr).iter().flatten().any(selects_some)
            {
                let namespace = key.namespace.clone();
                let group = key.name.clone();
                rules.push(ReadingRule { namespace, group, name: rule.name });
            }
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query_api::params::parse_filters;

    #[test]
    fn only_the_own_name_means_the_same_with_and_without_the_tenant_label() {
        for (text, has_one_meaning) in [
            (r#"up{job="x"}"#, true),
            (r#"up{tenant_id="a"}"#, true),
            (r#"up{tenant_id="b"}"#, false),
            (r#"up{tenant_id=~"a|b"}"#, false),
            (r#"up{tenant_id!="b"}"#, false),
            (r#"up{exported_tenant_id=""}"#, false),
        ] {
            let matchers = parse_filters(&[text.to_owned()]).unwrap().concat();
            let checked =
                check_one_meaning(text, &matchers, &TenantName::new("a").unwrap(), "tenant_id");
            assert_eq!(checked.is_ok(), has_one_meaning, "{text}");
        }
    }

    #[test]
    fn selectors_that_match_everything_point_to_the_deletion_of_the_tenant() {
        for (text, refusal) in [
            (r#"{__name__=~".+"}"#, "tenant delete a"),
            (r#"{__name__!=""}"#, "tenant delete a"),
            (r#"{__name__=~"\\w.*", job=~".*"}"#, "tenant delete a"),
            (r#"{tenant_id="a"}"#, "tenant delete a"),
            ("{}", "tenant delete a"),
            (r#"up{tenant_id="b"}"#, "no series of the tenant a"),
            (r#"{tenant_id="a", job!="keep"}"#, "needs a matcher"),
            (r#"{__name__=~".+", job!="keep"}"#, ""),
            (r#"{password=~".+"}"#, ""),
            (r#"up{tenant_id="a"}"#, ""),
        ] {
            let matchers = parse_filters(&[text.to_owned()]).unwrap().concat();
            let checked =
                check_selector(text, &matchers, &TenantName::new("a").unwrap(), "tenant_id", false);
            let error = checked.err().map(|error| error.to_string()).unwrap_or_default();
            assert!(
                error.contains(refusal) && error.is_empty() == refusal.is_empty(),
                "{text}: {error}"
            );
        }
    }
}
