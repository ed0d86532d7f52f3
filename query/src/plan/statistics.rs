//! Finds the selectors whose native histograms need only count and sum, not the buckets.

use std::collections::BTreeSet;

use crate::functions::{Kind, Window};
use crate::syntax::{AggregateOp, BinaryOp, Expr, ExprKind};

/// Ids of the selectors within functions of count and sum. Those in a subquery keep their buckets,
/// because resets are found by comparing its results.
pub(super) fn of_statistics(expr: &Expr) -> BTreeSet<usize> {
    let mut ids = BTreeSet::new();
    collect(expr, false, &mut ids);
    ids
}

fn collect(expr: &Expr, wanted: bool, ids: &mut BTreeSet<usize>) {
    let wanted = match &expr.kind {
        ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
            if wanted {
                ids.insert(selector.id);
            }
            return;
        }
        ExprKind::Subquery { .. } => return,
        ExprKind::Call { function, .. }
            if let Kind::HistogramNumber { statistics_only, .. } = function.kind =>
        {
            statistics_only
        }
        kind => wanted && ignores_buckets(kind),
    };
    expr.children().for_each(|child| collect(child, wanted, ids));
}

/// Whether an operation is known to give the same counts and sums without buckets. `+` and `-` do
/// not: they drop a point whose reset hints conflict, and hints replace the buckets.
fn ignores_buckets(kind: &ExprKind) -> bool {
    use AggregateOp::{Avg, Count, Group, LimitRatio, Limitk, Sum};
    use BinaryOp::{And, Div, Mul, Or, Unless};
    use Window::{Delta, First, Idelta, Increase, Irate, Last, Rate};
    match kind {
        ExprKind::Paren(_) | ExprKind::Unary { .. } => true,
        ExprKind::Binary { op, .. } => matches!(op, Mul | Div | And | Or | Unless),
        ExprKind::Aggregate { op, .. } => {
            matches!(op, Sum | Avg | Count | Group | Limitk | LimitRatio)
        }
        ExprKind::Call { function, .. } => matches!(
            function.kind,
            Kind::Window(Rate | Increase | Irate | Delta | Idelta | First | Last)
                | Kind::Window(Window::Sum | Window::Avg)
                | Kind::LabelReplace
                | Kind::LabelJoin
                | Kind::SortByLabel { .. }
                | Kind::Info
        ),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::parse;

    #[test]
    fn buckets_are_left_out_if_no_function_needs_them() {
        for (query, selectors) in [
            ("histogram_count(sum(rate(x[5m])))", 1),
            ("histogram_sum(x) / histogram_count(y)", 2),
            ("histogram_stddev(x) + x", 0),
            ("histogram_count(x + y) or histogram_count(x == y)", 0),
            ("histogram_count(x / histogram_stddev(y) * changes(z[5m]))", 1),
            ("histogram_count(x </ 1)", 0),
            ("histogram_count(rate(x[5m:1m]))", 0),
        ] {
            assert_eq!(of_statistics(&parse(query).unwrap()).len(), selectors, "{query}");
        }
    }
}
