//! Metric names. An operation whose result is a new metric drops the name, at once or at the end of
//! the query. Series that have equal labels after that are merged.

use super::{METADATA_LABELS, Matrix, Row, RowLabels, Run, SAME_LABELSET, Sink};
use crate::dictionary::{Interner, NameId, PairId};
use crate::error::QueryError;
use crate::functions::{Kind, Window};
use crate::plan::Plan;
use crate::queryable::SeriesSet;
use crate::syntax::{BinaryOp, Expr, ExprKind, Type};

impl Plan {
    /// Whether rows of this expression may have equal labels, so that they must be merged. With
    /// `mixes_types`, series of one name may differ only in their type or unit.
    pub(crate) fn may_collide(&self, expr: &Expr, mixes_types: bool) -> bool {
        let has_one_name = |expr| !mixes_types && has_one_name(expr);
        let drops_at_once = !self.options.delayed_name_removal;
        match &expr.kind {
            ExprKind::Call { function, args } => match function.kind {
                Kind::LabelReplace | Kind::LabelJoin | Kind::HistogramQuantiles => true,
                Kind::Window(window) => {
                    drops_at_once
                        && !window.keeps_name()
                        && !has_one_name(&args[window.range_argument()])
                }
                Kind::Math(_)
                | Kind::Date(_)
                | Kind::Clamp
                | Kind::ClampMin
                | Kind::ClampMax
                | Kind::Round
                | Kind::Timestamp
                | Kind::StartTimestamp
                | Kind::HistogramNumber { .. } => {
                    drops_at_once && args.first().is_some_and(|arg| !has_one_name(arg))
                }
                Kind::HistogramQuantile | Kind::HistogramFraction => {
                    drops_at_once && args.last().is_some_and(|arg| !has_one_name(arg))
                }
                Kind::Time
                | Kind::Pi
                | Kind::QueryStart
                | Kind::QueryEnd
                | Kind::QueryRange
                | Kind::QueryStep
                | Kind::MinOf
                | Kind::MaxOf
                | Kind::Scalar
                | Kind::Vector
                | Kind::Absent
                | Kind::AbsentOverTime
                | Kind::Info
                | Kind::Sort { .. }
                | Kind::SortByLabel { .. } => false,
            },
            ExprKind::Unary { negative: true, expr } => drops_at_once && !has_one_name(expr),
            ExprKind::Binary { op: BinaryOp::Or, .. } => true,
            ExprKind::Binary { lhs, rhs, .. } => {
                let vector = match (lhs.value_type(), rhs.value_type()) {
                    (Type::Scalar, _) => rhs,
                    (_, Type::Scalar) => lhs,
                    _ => return false,
                };
                drops_at_once && !has_one_name(vector)
            }
            _ => false,
        }
    }
}

impl Run<'_> {
    /// Merges rows with equal labels. Fails if two of them have a value at the same step.
    pub(super) fn merged(&mut self, matrix: Matrix) -> Result<Matrix, QueryError> {
        matrix.merge_equal_labels().map_err(|_| QueryError::execution(SAME_LABELSET))
    }

    /// Drops the names of rows with `drop_name`, at the end of the query.
    pub(super) fn drop_names(&mut self, matrix: Matrix) -> Result<Matrix, QueryError> {
        if !(0..matrix.len()).any(|index| matrix.drop_name(index)) {
            return self.merged(matrix);
        }
        let mut out = Matrix::new(matrix.steps());
        let mut matrix = matrix;
        for index in 0..matrix.len() {
            let row = matrix.take_row(index);
            if !row.drop_name {
                out.push(row);
                continue;
            }
            let labels = self.without_metadata(row.labels);
            out.push(Row { labels: &labels, drop_name: false, ..row });
        }
        self.merged(out)
    }

    /// Passes on a row that is a new metric: drops the name now, or marks it to be dropped later.
    pub(super) fn emit_renamed(
        &mut self,
        row: Row<'_>,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        if self.plan.options.delayed_name_removal {
            return sink(self, Row { drop_name: true, ..row });
        }
        let labels = self.without_metadata(row.labels);
        sink(self, Row { labels: &labels, drop_name: false, ..row })
    }

    /// The labels without the metric's name, type, unit and temporality.
    pub(super) fn without_metadata(&self, labels: &[PairId]) -> RowLabels {
        let kept = labels.iter().copied();
        kept.filter(|pair| !self.is_metadata(self.names.name_of(*pair))).collect()
    }

    /// Whether a label describes the metric, not the series.
    pub(super) fn is_metadata(&self, name: NameId) -> bool {
        self.metadata.contains(&name)
    }

    /// The metric's name, or "".
    pub(super) fn metric_name(&self, labels: &[PairId]) -> &str {
        self.names.value_of(labels, self.metadata[0])
    }
}

/// Whether a selector has found one metric with two types or units, as after a sender has begun to
/// add these labels. The rows of legs may be such series too.
pub(super) fn mixes_types(sets: &[SeriesSet], has_legs: bool, names: &Interner) -> bool {
    let [name, kind, unit] = [0, 1, 2].map(|at| names.find_name(METADATA_LABELS[at]));
    if kind.is_none() && unit.is_none() {
        return false;
    }
    has_legs
        || sets.iter().any(|set| {
            let mut all = set.batches.iter().flat_map(|batch| {
                let labels = (0..batch.len()).map(|index| batch.labels(index));
                labels.map(|labels| [name, kind, unit].map(|it| names.pair_of(labels, it?)))
            });
            all.next().is_some_and(|first| all.any(|other| other[0] == first[0] && other != first))
        })
}

/// Whether all series of an expression have the same metric name, so that dropping it makes no two
/// series equal.
fn has_one_name(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
            let mut names = selector.matchers.iter().filter(|it| it.name() == METADATA_LABELS[0]);
            names.any(|matcher| matcher.set_matches().is_some_and(|names| names.len() == 1))
                || selector.metric_name().is_some()
        }
        ExprKind::Paren(expr) | ExprKind::Unary { expr, .. } | ExprKind::Subquery { expr, .. } => {
            has_one_name(expr)
        }
        ExprKind::Aggregate { labels, without, op, .. } => {
            let kept = !without && labels.iter().any(|l| METADATA_LABELS.contains(&l.as_str()));
            !kept && op.param_type() != Some(Type::Scalar)
        }
        ExprKind::Call { function, args } => match function.kind {
            Kind::Window(Window::Quantile) => has_one_name(&args[1]),
            Kind::Window(_) | Kind::Math(_) | Kind::Clamp | Kind::Round => {
                args.first().is_some_and(has_one_name)
            }
            _ => false,
        },
        _ => false,
    }
}
