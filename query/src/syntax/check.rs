//! Type check of a tree, with Prometheus' texts. It runs after the parser, so a query with errors
//! in both gets the syntax error.

use std::collections::BTreeSet;

use proto::labels::METRIC_NAME;

use super::ParseError;
use super::ast::{Cardinality, Expr, ExprKind, Matching, Selector};
use super::operators::{AggregateOp, BinaryOp};
use crate::functions::{Function, Kind, Type};

type Checked = Result<(), ParseError>;

/// Checks `expr` and all its subexpressions.
pub(super) fn check(query: &str, expr: &Expr) -> Checked {
    let checker = Checker { query };
    checker.check(expr)
}

/// The same, but `expr` itself may be a selector of all series.
pub(super) fn check_filter(query: &str, expr: &Expr) -> Checked {
    match &expr.kind {
        ExprKind::Selector(selector) => Checker { query }.selector(expr, selector, false),
        _ => check(query, expr),
    }
}

struct Checker<'q> {
    query: &'q str,
}

impl Checker<'_> {
    fn error(&self, at: usize, message: impl Into<String>) -> Checked {
        Err(ParseError::new(self.query, at, message))
    }

    fn check(&self, expr: &Expr) -> Checked {
        match &expr.kind {
            ExprKind::Call { function, args } => return self.call(expr, function, args),
            ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
                return self.selector(expr, selector, true);
            }
            _ => expr.children().try_for_each(|child| self.check(child))?,
        }
        match &expr.kind {
            ExprKind::Unary { expr: inner, .. } => self.unary(expr, inner),
            ExprKind::Binary { op, lhs, rhs, returns_bool, matching } => {
                self.binary(expr, *op, lhs, rhs, *returns_bool, matching)
            }
            ExprKind::Aggregate { op, expr: inner, param, .. } => {
                self.aggregate(*op, inner, param.as_deref())
            }
            ExprKind::Subquery { expr: inner, .. } => match inner.value_type() {
                Type::Vector => Ok(()),
                found => {
                    let found = found.name();
                    let message =
                        format!("subquery is only allowed on instant vector, got {found} instead");
                    self.error(expr.span.start, message)
                }
            },
            _ => Ok(()),
        }
    }

    fn unary(&self, expr: &Expr, inner: &Expr) -> Checked {
        match inner.value_type() {
            Type::Scalar | Type::Vector => Ok(()),
            found => self.error(
                expr.span.start,
                format!(
                    "unary expression only allowed on expressions of type scalar or instant \
                     vector, got {:?}",
                    found.to_string()
                ),
            ),
        }
    }

    /// Refuses a selector of all series if it `must_select`, as it may be a typo.
    fn selector(&self, expr: &Expr, selector: &Selector, must_select: bool) -> Checked {
        let Some(name) = &selector.name else {
            let all = selector.matchers.iter().all(|matcher| matcher.matches_empty());
            return match all && must_select {
                true => self.error(
                    expr.span.start,
                    "vector selector must contain at least one non-empty matcher",
                ),
                false => Ok(()),
            };
        };
        // The last matcher is the one for `name`.
        let others = &selector.matchers[..selector.matchers.len() - 1];
        match others.iter().find(|matcher| matcher.name() == METRIC_NAME) {
            Some(twice) => {
                let other = twice.value();
                let message = format!("metric name must not be set twice: {name:?} or {other:?}");
                self.error(expr.span.start, message)
            }
            None => Ok(()),
        }
    }

    fn binary(
        &self,
        expr: &Expr,
        op: BinaryOp,
        lhs: &Expr,
        rhs: &Expr,
        returns_bool: bool,
        matching: &Matching,
    ) -> Checked {
        let scalars = [lhs, rhs].iter().all(|side| side.value_type() == Type::Scalar);
        let vectors = [lhs, rhs].iter().all(|side| side.value_type() == Type::Vector);
        let operator_at = self.operator_after(lhs);
        if returns_bool && !op.is_comparison() {
            let message = "bool modifier can only be used on comparison operators";
            return self.error(operator_at, message);
        }
        if op.is_comparison() && !returns_bool && scalars {
            let message = "comparisons between scalars must use BOOL modifier";
            return self.error(operator_at, message);
        }
        if let Some(name) = on_and_include(matching) {
            let message = format!("label {name:?} must not occur in ON and GROUP clause at once");
            return self.error(operator_at, message);
        }
        for side in [lhs, rhs] {
            if !matches!(side.value_type(), Type::Scalar | Type::Vector) {
                let message = "binary expression must contain only scalar and instant vector types";
                return self.error(side.span.start, message);
            }
        }
        match modifiers(op, vectors, matching) {
            Some(message) => self.error(expr.span.start, message),
            None => Ok(()),
        }
    }

    /// The position of the operator after its left operand.
    fn operator_after(&self, lhs: &Expr) -> usize {
        let rest = &self.query[lhs.span.end..];
        lhs.span.end + (rest.len() - rest.trim_start().len())
    }

    fn aggregate(&self, op: AggregateOp, inner: &Expr, param: Option<&Expr>) -> Checked {
        self.expect_type(inner, Type::Vector, "aggregation expression")?;
        match (op.param_type(), param) {
            (Some(wanted), Some(param)) => self.expect_type(param, wanted, "aggregation parameter"),
            _ => Ok(()),
        }
    }

    fn call(&self, expr: &Expr, function: &Function, args: &[Expr]) -> Checked {
        let count = args.len();
        let (least, most) = function.argument_counts();
        let expected = match most {
            Some(most) if least == most && count != least => least.to_string(),
            _ if count < least => format!("at least {least}"),
            Some(most) if count > most => format!("at most {most}"),
            _ => return self.arguments(expr, function, args),
        };
        let name = function.name;
        let message = format!("expected {expected} argument(s) in call to {name:?}, got {count}");
        self.error(expr.span.start, message)
    }

    fn arguments(&self, call: &Expr, function: &Function, args: &[Expr]) -> Checked {
        let place = format!("call to function {:?}", function.name);
        for (i, arg) in args.iter().enumerate() {
            if matches!(function.kind, Kind::Info) && i == 1 {
                self.label_selector(call, arg)?;
            } else {
                self.check(arg)?;
            }
            self.expect_type(arg, function.argument_type(i), &place)?;
        }
        Ok(())
    }

    /// Checks the second argument of info(): a selector without a name.
    fn label_selector(&self, call: &Expr, arg: &Expr) -> Checked {
        if arg.value_type() != Type::Vector {
            let found = arg.value_type();
            let message =
                format!("expected type instant vector in call to function \"info\", got {found}");
            return self.error(call.span.start, message);
        }
        let message = match &arg.kind {
            ExprKind::Selector(selector) if selector.name.is_none() => {
                return self.selector(arg, selector, false);
            }
            ExprKind::Selector(_) => "expected label selectors only, got vector selector instead",
            _ => "expected label selectors only",
        };
        self.error(arg.span.start, message)
    }

    fn expect_type(&self, arg: &Expr, wanted: Type, place: &str) -> Checked {
        let found = arg.value_type();
        if found == wanted {
            return Ok(());
        }
        let message = format!("expected type {wanted} in {place}, got {found}");
        self.error(arg.span.start, message)
    }
}

/// The first label that is in `on` and also in `group_left` or `group_right`.
fn on_and_include(matching: &Matching) -> Option<&String> {
    if !matching.on {
        return None;
    }
    let include: BTreeSet<&String> = matching.include.iter().collect();
    matching.labels.iter().find(|name| include.contains(name))
}

/// The error in the modifiers of a binary operator, if there is one. `vectors` tells whether both
/// operands are vectors.
fn modifiers(op: BinaryOp, vectors: bool, matching: &Matching) -> Option<String> {
    let fills = matching.fill_left.is_some() || matching.fill_right.is_some();
    if !vectors && !matching.labels.is_empty() {
        return Some("vector matching only allowed between instant vectors".to_owned());
    }
    if !vectors && fills {
        let message = "filling in missing series only allowed between instant vectors";
        return Some(message.to_owned());
    }
    let op = op.is_set().then_some(op)?;
    if !vectors {
        let op = op.name();
        return Some(format!("set operator {op:?} not allowed in binary scalar expression"));
    }
    if matching.cardinality != Cardinality::OneToOne {
        return Some(format!("no grouping allowed for {:?} operation", op.name()));
    }
    fills.then(|| "filling in missing series not allowed for set operators".to_owned())
}
