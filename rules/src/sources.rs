//! Refuses groups with `source_tenants` that would silently read other series than they seem to.

use proto::TenantName;

use crate::group::Rule;
use crate::spec::GroupSpec;

const SOURCES_MAX: usize = 400;
/// The label in which Mimir shows the tenant.
const MIMIR_LABEL: &str = "__tenant_id__";

pub(crate) fn check(spec: &GroupSpec, rules: &[Rule]) -> Result<(), String> {
    let names = &spec.source_tenants;
    if names.is_empty() {
        return Ok(());
    }
    if names.len() > SOURCES_MAX {
        return Err(format!("source_tenants may have {SOURCES_MAX} entries: use a pattern with *"));
    }
    names.iter().try_for_each(|name| check_name(name))?;
    if spec.to_json().contains(MIMIR_LABEL) {
        return Err(format!(
            "no series has Mimir's label {MIMIR_LABEL}: use the tenant label, by default tenant_id"
        ));
    }
    let mut recording = rules.iter().filter(|rule| rule.alerting.is_none());
    // A rule that reads its own name shows that the sources have such a metric.
    let chained = recording.find(|rule| {
        !rule.names_metric(&rule.name) && rules.iter().any(|other| other.names_metric(&rule.name))
    });
    chained.map_or(Ok(()), |rule| {
        Err(format!(
            "another rule reads {}, but a group with source_tenants does not see its own results: \
             move that rule to a group without them",
            rule.name
        ))
    })
}

/// Refuses names that mean something else than their author thinks. A stored group may have some.
pub(crate) fn check_literal(spec: &GroupSpec) -> Result<(), String> {
    let mut names = spec.source_tenants.iter();
    names.find(|name| TenantName::literal(&name.replace('*', "x")).is_err()).map_or(
        Ok(()),
        |name| {
            Err(format!("source_tenants has {name:?}: write an exact name, or a pattern with *"))
        },
    )
}

fn check_name(name: &str) -> Result<(), String> {
    TenantName::new(name).map_err(|error| format!("source_tenants: {error}"))?;
    let mut before = name.match_indices(".*").map(|(at, _)| &name[..at]);
    if before.any(|text| !text.ends_with(char::is_alphanumeric)) {
        return Err(format!("source_tenants has the regular expression {name:?}: write * for .*"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_rule_that_cannot_find_its_series_is_refused() {
        for (rules, error) in [
            ("{record: x, expr: sum(up)}, {alert: A, expr: x > 1}", Some("its own results")),
            ("{alert: A, expr: x > 1}, {record: x, expr: sum(up)}", Some("its own results")),
            ("{record: x, expr: sum(x)}, {record: y, expr: max(x)}", None),
            ("{record: x, expr: sum(up) by (__tenant_id__)}", Some("by default tenant_id")),
            ("{alert: A, expr: up, labels: {t: '{{ $labels.__tenant_id__ }}'}}", Some("Mimir")),
        ] {
            let text = format!("{{name: g, source_tenants: [a], rules: [{rules}]}}");
            match (crate::read_group(&text), error) {
                (Err(found), Some(error)) => assert!(found[0].message.contains(error), "{rules}"),
                (found, error) => assert!(found.is_ok() && error.is_none(), "{rules}"),
            }
        }
    }
}
