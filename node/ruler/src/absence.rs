//! Decides how long a rule may wait for silent inputs. One that reports missing data must not.

use std::sync::Arc;

use query::syntax::{BinaryOp, Expr, ExprKind, parse};
use rules::{Group, Rule};

use super::links::feeds_alert;

/// An alert on the result of these is about samples that have not arrived.
const AGING_FUNCTIONS: [&str; 3] = ["time", "count_over_time", "present_over_time"];

/// What a rule does while all its inputs are silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InSilence {
    GoesOn,
    /// An alert reads it, and would resolve or fire once its last result has left the lookback.
    WaitsWithinLookback,
    Waits,
}

/// `groups` are all those of its tenant.
pub(super) fn in_silence(rule: &Rule, groups: &[Arc<Group>]) -> InSilence {
    let (None, Ok(expr)) = (&rule.alerting, parse(&rule.expr)) else { return InSilence::GoesOn };
    let has_default = may_need_no_data(&expr);
    if calls(&expr, |name| name == "timestamp")
        || has_default && calls(&expr, |name| name.starts_with("absent"))
    {
        InSilence::GoesOn
    } else if !feeds_alert(rule, groups) {
        // `or vector(0)` then just fills a graph, which should get the right values.
        InSilence::Waits
    } else if has_default || calls(&expr, |name| AGING_FUNCTIONS.contains(&name)) {
        InSilence::GoesOn
    } else {
        InSilence::WaitsWithinLookback
    }
}

/// Whether a single evaluation before its input exists would notify somebody.
pub(super) fn fires_on_absence(rule: &Rule) -> bool {
    rule.alerting.as_ref().is_some_and(|it| it.for_ms == 0)
        && parse(&rule.expr).is_ok_and(|expr| calls(&expr, |name| name.starts_with("absent")))
}

fn calls(expr: &Expr, is_wanted: fn(&str) -> bool) -> bool {
    matches!(&expr.kind, ExprKind::Call { function, .. } if is_wanted(function.name))
        || expr.children().any(|child| calls(child, is_wanted))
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
            has_offset(lhs)
                || calls(lhs, |name| name.ends_with("_over_time"))
                || may_need_no_data(lhs)
        }
        ExprKind::Binary { op: BinaryOp::Or, .. } => expr.children().any(may_need_no_data),
        _ => expr.children().all(may_need_no_data),
    }
}

#[cfg(test)]
mod tests {
    use super::InSilence::{GoesOn, Waits, WaitsWithinLookback};
    use super::*;

    #[test]
    fn a_default_value_reports_absence_only_to_an_alert() {
        for (expr, expected) in [
            ("absent(up)", [GoesOn, GoesOn]),
            ("sum(absent_over_time(up[1m])) or 0 * sum(up)", [GoesOn, GoesOn]),
            ("time() - max(timestamp(up))", [GoesOn, GoesOn]),
            ("(count(up) or vector(0)) < bool 1", [Waits, GoesOn]),
            ("up offset 10m unless up", [Waits, GoesOn]),
            ("(sum(errors) or vector(0)) / sum(requests)", [Waits, WaitsWithinLookback]),
            ("up and on () absent(maintenance)", [Waits, WaitsWithinLookback]),
            ("time() - max(last_success)", [Waits, GoesOn]),
            ("count_over_time(up[2m])", [Waits, GoesOn]),
            ("up unless maintenance", [Waits, WaitsWithinLookback]),
            ("2 * rate(requests[5m])", [Waits, WaitsWithinLookback]),
        ] {
            let found = ["up", "b"].map(|read| {
                let rest = format!("{{record: b, expr: a}}, {{alert: C, expr: {read}}}");
                let text = format!("name: g\nrules: [{{record: a, expr: '{expr}'}}, {rest}]");
                let groups = [Arc::new(rules::read_group(&text).unwrap())];
                in_silence(&groups[0].rules[0], &groups)
            });
            assert_eq!(found, expected, "{expr}");
        }
    }
}
