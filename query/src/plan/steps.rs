//! What a single step of a range query depends on.

use super::{Plan, QueryKind, Times};
use crate::functions::Kind;
use crate::queryable::Aggregate;
use crate::syntax::{At, DurationExpr, Expr, ExprKind, TimeShift};

impl Plan {
    /// Whether it is a range query whose steps have the same values wherever it starts and ends.
    pub fn has_independent_steps(&self) -> bool {
        // For a subquery in `rate`, a source may keep a counter continuous from its first step on.
        let is_continued = self.needed().iter().any(|(_, request)| {
            request.range_ms == 0 && Aggregate::of(request.function) == Aggregate::Counter
        });
        self.kind == QueryKind::Range && !is_continued && !any(&self.expr, &sees_range)
    }

    /// The last time that a step reads.
    pub(crate) fn last_read_ms(&self, step: usize) -> i64 {
        let time_ms = self.grid.at(step);
        let times = Times { start: time_ms, end: time_ms, resolution_max_ms: 0 };
        let mut requests = Vec::new();
        self.collect(self.root(), times, self.grid.step_ms, "", &mut requests);
        requests.iter().map(|(_, request)| request.end_ms).max().unwrap_or(i64::MIN)
    }

    /// Whether each function is evaluated at each step, and at no other time.
    pub(crate) fn evaluates_only_steps(&self) -> bool {
        !any(&self.expr, &|expr| match expr.kind {
            ExprKind::Subquery { .. } => true,
            ExprKind::Call { .. } => expr.invariant,
            _ => false,
        })
    }
}

fn any(expr: &Expr, holds: &impl Fn(&Expr) -> bool) -> bool {
    holds(expr) || expr.children().any(|child| any(child, holds))
}

fn sees_range(expr: &Expr) -> bool {
    let has_range =
        |duration: &Option<Box<DurationExpr>>| duration.as_deref().is_some_and(is_of_range);
    let is_shifted = |shift: &TimeShift| {
        matches!(shift.at, Some(At::Start | At::End)) || has_range(&shift.offset)
    };
    match &expr.kind {
        ExprKind::Selector(selector) => is_shifted(&selector.shift),
        ExprKind::Range { selector, range, .. } => is_shifted(&selector.shift) || has_range(range),
        ExprKind::Subquery { range, step, shift, .. } => {
            is_shifted(shift) || has_range(range) || has_range(step)
        }
        // `info` matches by the labels of all steps.
        ExprKind::Call { function, .. } => matches!(
            function.kind,
            Kind::QueryStart | Kind::QueryEnd | Kind::QueryRange | Kind::Info
        ),
        _ => false,
    }
}

fn is_of_range(duration: &DurationExpr) -> bool {
    match duration {
        DurationExpr::Range => true,
        DurationExpr::Number { .. } | DurationExpr::Step => false,
        DurationExpr::Paren(inner) | DurationExpr::Negative(inner) => is_of_range(inner),
        DurationExpr::Binary(_, one, other) => is_of_range(one) || is_of_range(other),
    }
}
