//! Finds the labels that all results of a query have. It may miss some, but invents none.

use std::collections::BTreeMap;

use proto::MatchOp;
use proto::labels::METRIC_NAME;
use query::syntax::{AggregateOp, BinaryOp, Expr, ExprKind, Type};

/// Functions that keep the labels of their one vector, beside those named `*_over_time`.
const KEEPING: [&str; 14] = [
    "abs",
    "ceil",
    "changes",
    "clamp",
    "clamp_max",
    "clamp_min",
    "delta",
    "deriv",
    "floor",
    "increase",
    "irate",
    "predict_linear",
    "rate",
    "round",
];

/// Names and values. No value is empty.
pub(crate) fn of(expr: &Expr) -> BTreeMap<String, String> {
    match &expr.kind {
        ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
            let fixed = selector.matchers.iter().filter(|it| {
                it.op() == MatchOp::Equal && it.name() != METRIC_NAME && !it.value().is_empty()
            });
            // The engine adds and removes labels with reserved names.
            let fixed = fixed.filter(|it| !it.name().starts_with("__"));
            fixed.map(|it| (it.name().to_owned(), it.value().to_owned())).collect()
        }
        ExprKind::Paren(inner)
        | ExprKind::Unary { expr: inner, .. }
        | ExprKind::Subquery { expr: inner, .. } => of(inner),
        ExprKind::Aggregate { op: AggregateOp::CountValues, .. } => BTreeMap::new(),
        ExprKind::Aggregate { expr, labels, without, .. } => {
            let mut fixed = of(expr);
            fixed.retain(|name, _| labels.contains(name) != *without);
            fixed
        }
        ExprKind::Binary { op, lhs, rhs, matching, .. } => {
            let [left, right] = [lhs, rhs].map(|side| of(side));
            if rhs.value_type() == Type::Scalar || matches!(op, BinaryOp::And | BinaryOp::Unless) {
                return left;
            }
            if lhs.value_type() == Type::Scalar {
                return right;
            }
            let shared = left.into_iter().filter(|(name, value)| {
                right.get(name) == Some(value) && matching.labels.contains(name) == matching.on
            });
            shared.collect()
        }
        ExprKind::Call { function, args } => {
            let name = function.name;
            let is_over_time = name.ends_with("_over_time") && !name.starts_with("absent");
            let series = args.iter().find(|arg| arg.value_type() != Type::Scalar);
            let mut fixed = series.map(of).unwrap_or_default();
            if name == "histogram_quantile" {
                fixed.remove("le");
            } else if !is_over_time && !KEEPING.contains(&name) {
                fixed.clear();
            }
            fixed
        }
        ExprKind::Number { .. } | ExprKind::String(_) => BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use crate::read_group;

    #[test]
    fn a_rule_reads_another_one_unless_their_labels_exclude_that() {
        for (writer, selector, expected) in [
            ("expr: e, labels: {w: long}", "m{w='short'}", false),
            ("expr: e, labels: {w: long}", "m{w=~'lo.*'}", true),
            ("expr: e, labels: {w: long}", "m{other='x'}", true),
            ("expr: e, labels: {w: long}", "n", false),
            ("expr: \"2 * avg_over_time(e{w='long'}[7d])\"", "m{w!='long'}", false),
            ("expr: \"sum by (w) (e{w='long'}) / sum by (w) (f{w='long'})\"", "m{w='s'}", false),
            ("expr: \"e{w='long'}\", labels: {w: short}", "m{w='short'}", true),
            ("expr: \"e{w='long'}\", labels: {w: ''}", "m{w=''}", true),
            ("expr: \"sum(e{w='long'})\"", "m{w=''}", true),
            ("expr: \"e{w='long'} or e\"", "m{w='short'}", true),
            ("expr: \"e{w='long'} / ignoring (w) f{w='long'}\"", "m{w=''}", true),
            ("expr: \"label_replace(e{w='long'}, 'w', 's', '', '')\"", "m{w='s'}", true),
        ] {
            let rules = format!("[{{record: m, {writer}}}, {{record: r, expr: \"{selector}\"}}]");
            let group = read_group(&format!("name: g\nrules: {rules}")).unwrap();
            let found = group.rules[1].may_read_results_of(&group.rules[0]);
            assert_eq!(found, expected, "{writer} and {selector}");
        }
    }
}
