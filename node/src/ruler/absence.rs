//! Recognizes recording rules that report missing data, and therefore must not wait for it.

use std::sync::Arc;

use query::syntax::{BinaryOp, Expr, ExprKind, parse};
use rules::{Group, Rule};

/// `groups` are all those of its tenant.
pub(super) fn reports_absence(rule: &Rule, groups: &[Arc<Group>]) -> bool {
    parse(&rule.expr).is_ok_and(|expr| {
        // `or vector(0)` usually just fills a graph, which should get the right values.
        calls(&expr, "timestamp")
            || may_need_no_data(&expr) && (calls(&expr, "absent") || feeds_alert(rule, groups))
    })
}

fn calls(expr: &Expr, name_part: &str) -> bool {
    matches!(&expr.kind, ExprKind::Call { function, .. } if function.name.contains(name_part))
        || expr.children().any(|child| calls(child, name_part))
}

fn has_offset(expr: &Expr) -> bool {
    matches!(&expr.kind, ExprKind::Selector(selector) if selector.shift.offset_ms > 0)
        || expr.children().any(has_offset)
}

/// Whether it can have a result without any current samples.
fn may_need_no_data(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Selector(_) | ExprKind::Range { .. } => false,
        ExprKind::Call { function, .. } if function.name.starts_with("absent") => true,
        // As in `up offset 10m unless up`.
        ExprKind::Binary { op: BinaryOp::Unless, lhs, .. } => {
            has_offset(lhs) || calls(lhs, "_over_time") || may_need_no_data(lhs)
        }
        ExprKind::Binary { op: BinaryOp::Or, .. } => expr.children().any(may_need_no_data),
        _ => expr.children().all(may_need_no_data),
    }
}

fn feeds_alert(rule: &Rule, groups: &[Arc<Group>]) -> bool {
    let mut others = Vec::from_iter(groups.iter().flat_map(|group| &group.rules));
    let mut readers = vec![rule];
    while let Some(reader) = readers.pop() {
        if reader.alerting.is_some() {
            return true;
        }
        readers.extend(others.extract_if(.., |other| other.selects_by_name(&reader.name)));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_value_reports_absence_only_to_an_alert() {
        for (expr, expected) in [
            ("absent(up)", [true, true]),
            ("sum(absent_over_time(up[1m])) or 0 * sum(up)", [true, true]),
            ("time() - max(timestamp(up))", [true, true]),
            ("(count(up) or vector(0)) < bool 1", [false, true]),
            ("up offset 10m unless up", [false, true]),
            ("(sum(errors) or vector(0)) / sum(requests)", [false, false]),
            ("up and on () absent(maintenance)", [false, false]),
            ("up unless maintenance", [false, false]),
            ("2 * rate(requests[5m])", [false, false]),
        ] {
            let found = ["up", "b"].map(|read| {
                let rest = format!("{{record: b, expr: a}}, {{alert: C, expr: {read}}}");
                let text = format!("name: g\nrules: [{{record: a, expr: '{expr}'}}, {rest}]");
                let groups = [Arc::new(rules::read_group(&text).unwrap())];
                reports_absence(&groups[0].rules[0], &groups)
            });
            assert_eq!(found, expected, "{expr}");
        }
    }
}
