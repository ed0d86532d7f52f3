//! Finds the legs of a query: the parts that can be computed from one shard of series at a time.
//!
//! A leg has one selector and treats each of its series alone, up to a final aggregation. The
//! inside of any other subquery is a leg too, which is split like a range query. The rest of the
//! query is evaluated once all legs are done.

use proto::Matcher;
use proto::labels::METRIC_NAME;

use super::{Grid, Plan};
use crate::eval::METADATA_LABELS;
use crate::functions::Kind;
use crate::queryable::Aggregate;
use crate::syntax::{AggregateOp, Expr, ExprKind, Type};

/// Stands for the request of a selector that a plan must not read.
const NO_REQUEST: usize = usize::MAX;

/// What a plan computes.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// The query's value, from the results of these legs.
    Root(Vec<Leg>),
    Leg(Leg),
}

#[derive(Clone, Debug)]
pub(crate) struct Leg {
    /// Leads from the root to its expression, by the index of a child on each level.
    pub path: Vec<usize>,
    /// The times at which the evaluation of the root asks for it.
    pub grid: Grid,
    pub kind: LegKind,
}

/// How the results of shards are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LegKind {
    /// Their rows are the rows of the expression.
    Rows,
    /// Their accumulators are merged.
    Fold,
    /// `topk` or `bottomk` chooses again among their rows.
    Top,
    /// `absent` has a value where it has one in all shards.
    Absent,
    /// The rows of `count_values` are added up.
    Counts,
    /// It is split by its steps, and those into legs.
    Steps,
}

impl Leg {
    fn aggregates(&self) -> bool {
        !matches!(self.kind, LegKind::Rows | LegKind::Steps)
    }

    pub(crate) fn expr<'p>(&self, plan: &'p Plan) -> &'p Expr {
        plan.expr_at(&self.path)
    }

    /// The expression whose value the combined result is.
    pub(crate) fn replaces<'p>(&self, plan: &'p Plan) -> &'p Expr {
        let expr = self.expr(plan);
        match &expr.kind {
            ExprKind::Aggregate { expr: argument, .. } if self.kind == LegKind::Top => argument,
            _ => expr,
        }
    }
}

impl Plan {
    fn expr_at<'p>(&'p self, path: &[usize]) -> &'p Expr {
        let child = |expr: &'p Expr, at: &usize| expr.children().nth(*at).expect("a valid path");
        path.iter().fold(&*self.expr, child)
    }

    pub(crate) fn root(&self) -> &Expr {
        self.expr_at(&self.root)
    }

    /// Whether it evaluates the inside of a subquery.
    pub(crate) fn is_subquery(&self) -> bool {
        !self.root.is_empty() && matches!(self.role, Role::Root(_))
    }

    /// The plans of the legs, and the plan of the rest.
    pub(crate) fn legs(&self) -> (Vec<Plan>, Plan) {
        self.with_legs(self.all_legs())
    }

    pub fn has_aggregating_leg(&self) -> bool {
        self.all_legs().iter().any(Leg::aggregates)
    }

    /// The plans of the legs that aggregate, and the plan of the rest, which gets their results.
    pub fn aggregating_legs(&self) -> (Vec<Plan>, Plan) {
        self.with_legs(self.all_legs().into_iter().filter(Leg::aggregates).collect())
    }

    fn all_legs(&self) -> Vec<Leg> {
        let mut legs = Vec::new();
        self.find_legs(self.root(), self.grid, &mut self.root.clone(), &mut legs);
        legs
    }

    fn with_legs(&self, legs: Vec<Leg>) -> (Vec<Plan>, Plan) {
        let mut others = selectors_of(self.root());
        let mut plans = Vec::new();
        for leg in &legs {
            let own = selectors_of(leg.expr(self));
            others.retain(|id| !own.contains(id));
            plans.push(match leg.kind {
                LegKind::Steps => {
                    let inside = self.reading(&own, Role::Root(Vec::new()));
                    Plan { root: leg.path.clone(), grid: leg.grid, ..inside }
                }
                _ => self.reading(&own, Role::Leg(leg.clone())),
            });
        }
        (plans, self.reading(&others, Role::Root(legs)))
    }

    /// The plan of a leg for those of its series that also match these matchers.
    pub(crate) fn shard(&self, matchers: &[Matcher]) -> Plan {
        let mut shard = self.clone();
        shard.requests.iter_mut().for_each(|request| request.matchers.extend_from_slice(matchers));
        shard.shard_matchers += matchers.len();
        shard
    }

    /// Whether series of a leg that differ in this label may be in different shards. Those that
    /// become equal when their name is dropped must meet.
    pub fn may_shard_by(&self, label: &str) -> bool {
        let Role::Leg(leg) = &self.role else { return false };
        match label {
            METRIC_NAME => !self.may_collide_within(leg.expr(self)),
            _ => !METADATA_LABELS.contains(&label),
        }
    }

    /// Whether a function of counters is applied to what the expression at this path gives.
    fn is_inside_rate(&self, path: &[usize]) -> bool {
        (0..path.len()).any(|depth| is_rate(self.expr_at(&path[..depth])))
    }

    fn may_collide_within(&self, expr: &Expr) -> bool {
        self.may_collide(expr, false) || expr.children().any(|child| self.may_collide_within(child))
    }

    /// A plan with only the requests of these selectors.
    fn reading(&self, selectors: &[usize], role: Role) -> Plan {
        let mut kept = Vec::from_iter(selectors.iter().map(|id| self.request_of[*id]));
        kept.sort_unstable();
        kept.dedup();
        let mut request_of = vec![NO_REQUEST; self.request_of.len()];
        for id in selectors {
            request_of[*id] = kept.partition_point(|index| *index < self.request_of[*id]);
        }
        Plan {
            query: self.query.clone(),
            expr: self.expr.clone(),
            role,
            root: self.root.clone(),
            is_piece: true,
            requests: kept.iter().map(|index| self.requests[*index].clone()).collect(),
            request_of,
            aggregates: self.aggregates.clone(),
            statistics_only: self.statistics_only.clone(),
            ..*self
        }
    }

    fn find_legs(&self, expr: &Expr, mut grid: Grid, path: &mut Vec<usize>, legs: &mut Vec<Leg>) {
        if expr.value_type() == Type::Vector {
            if expr.invariant && grid.count > 1 {
                grid = Grid::instant(grid.start_ms);
            }
            if let Some(kind) = kind_of(expr) {
                return legs.push(Leg { path: path.clone(), grid, kind });
            }
        }
        let mut children = usize::MAX;
        match &expr.kind {
            ExprKind::Subquery { expr, range_ms, step_ms, shift, .. } => {
                let Some(inner) = self.subquery_grid(shift, grid, *range_ms, *step_ms) else {
                    return;
                };
                // It fails at once, whereas its pieces could take until the timeout.
                if inner.count > self.options.samples_max {
                    return;
                }
                grid = inner;
                let stays_whole = self.is_inside_rate(path) && has_totals(expr);
                if !expr.invariant
                    && !reads_nothing(expr)
                    && kind_of(expr.without_parens()).is_none()
                    && !stays_whole
                {
                    return legs.push(Leg {
                        path: [path, &[0][..]].concat(),
                        grid,
                        kind: LegKind::Steps,
                    });
                }
            }
            // It reads its second argument by itself.
            ExprKind::Call { function, .. } if matches!(function.kind, Kind::Info) => children = 1,
            _ => {}
        }
        for (at, child) in expr.children().take(children).enumerate() {
            path.push(at);
            self.find_legs(child, grid, path, legs);
            path.pop();
        }
    }
}

/// `None` if a vector expression is no leg.
fn kind_of(expr: &Expr) -> Option<LegKind> {
    use AggregateOp::*;
    if let ExprKind::Call { function, args } = &expr.kind
        && matches!(function.kind, Kind::Absent | Kind::AbsentOverTime)
    {
        return args.iter().all(treats_series_alone).then_some(LegKind::Absent);
    }
    let ExprKind::Aggregate { op, expr: argument, param, .. } = &expr.kind else {
        return treats_series_alone(expr).then_some(LegKind::Rows);
    };
    let kind = match op {
        Sum | Avg | Stddev | Stdvar | Count | Min | Max | Group => LegKind::Fold,
        // The argument of an aggregation that changes over time may have a grid of its own.
        Topk | Bottomk if expr.invariant == argument.invariant => LegKind::Top,
        CountValues => LegKind::Counts,
        Topk | Bottomk | Limitk | LimitRatio | Quantile => return None,
    };
    (treats_series_alone(argument) && param.as_deref().is_none_or(reads_nothing)).then_some(kind)
}

/// Whether an expression has one selector, and computes each of its rows from one series.
fn treats_series_alone(expr: &Expr) -> bool {
    let is_per_series = match &expr.kind {
        ExprKind::Selector(_) | ExprKind::Range { .. } => return true,
        ExprKind::Number { .. } | ExprKind::String(_) | ExprKind::Aggregate { .. } => false,
        ExprKind::Paren(_) | ExprKind::Unary { .. } | ExprKind::Subquery { .. } => true,
        ExprKind::Binary { lhs, rhs, .. } => lhs.value_type() != rhs.value_type(),
        ExprKind::Call { function, .. } => matches!(
            function.kind,
            Kind::Window(_)
                | Kind::Math(_)
                | Kind::Date(_)
                | Kind::Clamp
                | Kind::ClampMin
                | Kind::ClampMax
                | Kind::Round
                | Kind::Timestamp
                | Kind::StartTimestamp
                | Kind::HistogramNumber { .. }
        ),
    };
    let mut reading = expr.children().filter(|child| !reads_nothing(child));
    is_per_series && reading.next().is_some_and(treats_series_alone) && reading.next().is_none()
}

fn is_rate(expr: &Expr) -> bool {
    matches!(&expr.kind, ExprKind::Call { function, .. }
        if Aggregate::of(function.name) == Aggregate::Counter)
}

/// Whether an expression may pass on the totals of counters. Those depend on where a read begins if
/// they are downsampled or of an HA pair, so a rate would see a reset between two pieces of time.
pub(super) fn has_totals(expr: &Expr) -> bool {
    use AggregateOp::{Count, CountValues, Group};
    match &expr.kind {
        ExprKind::Selector(_) | ExprKind::Range { .. } => true,
        ExprKind::Aggregate { op: Count | CountValues | Group, .. } => false,
        _ => !is_rate(expr) && expr.children().any(has_totals),
    }
}

fn reads_nothing(expr: &Expr) -> bool {
    !matches!(expr.kind, ExprKind::Selector(_) | ExprKind::Range { .. })
        && expr.children().all(reads_nothing)
}

fn selectors_of(expr: &Expr) -> Vec<usize> {
    match &expr.kind {
        ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => vec![selector.id],
        _ => expr.children().flat_map(selectors_of).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EngineOptions, QueryTimes};

    fn plan(query: &str) -> Plan {
        Plan::new(query, QueryTimes::Instant(0), EngineOptions::default()).unwrap()
    }

    #[test]
    fn legs_end_where_series_meet() {
        for (query, expected, other_requests) in [
            ("sum(rate(x[5m]) * 2) / 3", "Fold sum(rate(x[5m]) * 2)", 0),
            ("topk(3, x) + on () max(sum by (a) (y))", "Top topk(3, x), Fold sum by (a) (y)", 0),
            ("count_values('v', x)", "Counts count_values(\"v\", x)", 0),
            ("quantile(0.5, -x)", "Rows -x", 0),
            ("sum(x * y)", "Rows x, Rows y", 0),
            ("clamp_min(x, scalar(y))", "Rows x, Rows y", 0),
            ("topk(scalar(y), x)", "Rows y, Rows x", 0),
            ("max_over_time(sum(x)[1h:1m])", "Fold sum(x)", 0),
            ("sum(label_replace(x, 'a', '', 'b', ''))", "Rows x", 0),
            ("info(x)", "Rows x", 1),
            ("absent_over_time(x[1h])", "Absent absent_over_time(x[1h])", 0),
            ("max_over_time(sum(x / x)[1h:1m])", "Steps sum(x / x)", 0),
            ("increase(sum(sum by (g) (x))[5d:1h])", "Fold sum by (g) (x)", 0),
            ("increase(sum(x or x)[5d:1h])", "Rows x, Rows x", 0),
            ("increase(count(x and x)[5d:1h])", "Steps count(x and x)", 0),
            ("rate((max(x) * 2)[5d:1h])", "Fold max(x)", 0),
            ("resets((sum(rate(x[5m])) * 2)[5d:1h])", "Steps (sum(rate(x[5m])) * 2)", 0),
            ("max_over_time(sum(sum by (g) (x))[5d:1h])", "Steps sum(sum by (g) (x))", 0),
            ("x[1h]", "", 1),
        ] {
            let (legs, rest) = plan(query).legs();
            let found = legs.iter().map(|plan| {
                assert_eq!(plan.requests().len(), 1, "{query}");
                let Role::Leg(leg) = &plan.role else { return format!("Steps {}", plan.root()) };
                format!("{:?} {}", leg.kind, leg.expr(plan))
            });
            assert_eq!(found.collect::<Vec<_>>().join(", "), expected);
            assert_eq!(rest.requests().len(), other_requests, "{query}");
        }
    }

    #[test]
    fn series_that_may_collide_stay_in_one_shard() {
        for (query, by_name) in [
            ("sum({job='a'})", true),
            ("sum(rate({job='a'}[5m]))", false),
            ("rate(x[5m])", true),
            ("rate({__name__=~'x'}[5m])", true),
            ("rate({__name__=~'x|y'}[5m])", false),
        ] {
            let leg = plan(query).legs().0.remove(0);
            assert_eq!(leg.may_shard_by("__name__"), by_name, "{query}");
            assert!(leg.may_shard_by("job") && !leg.may_shard_by("__temporality__"));
        }
    }
}
