//! The tree of a query.

use std::fmt;

use proto::Matcher;

use super::duration_expr::DurationExpr;
use super::operators::{AggregateOp, BinaryOp};
use crate::functions::{Function, Type};

/// Bytes `start..end` of the query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Span {
    /// First byte.
    pub start: usize,
    /// One after the last byte.
    pub end: usize,
}

#[derive(Clone, Debug)]
pub struct Expr {
    pub kind: ExprKind,
    pub span: Span,
    /// Height of the tree, 1 for a leaf.
    pub depth: usize,
    /// Whether its value is the same at every step.
    pub invariant: bool,
}

#[derive(Clone, Debug)]
pub enum ExprKind {
    Number {
        /// Its value; a duration in seconds.
        value: f64,
        /// Whether it is written as a duration.
        duration: bool,
    },
    /// A string; Go strings need not be UTF-8.
    String(Vec<u8>),
    Selector(Selector),
    Range {
        selector: Selector,
        /// Width of the window in milliseconds, at least 1.
        range_ms: i64,
        /// The width as written, unless it is a literal. The plan sets `range_ms` to its value.
        range: Option<Box<DurationExpr>>,
    },
    /// `expr[range:step]`.
    Subquery {
        /// The expression that is evaluated at each inner step.
        expr: Box<Expr>,
        /// Width of the window in milliseconds, at least 1.
        range_ms: i64,
        /// Inner step; `None` for the engine's default.
        step_ms: Option<i64>,
        /// The width as written, unless it is a literal. The plan sets `range_ms` to its value.
        range: Option<Box<DurationExpr>>,
        /// The step as written, unless it is a literal. The plan sets `step_ms` to its value.
        step: Option<Box<DurationExpr>>,
        /// `offset` and `@`.
        shift: TimeShift,
    },
    /// `(expr)`.
    Paren(Box<Expr>),
    /// `-expr`, or `+expr`.
    Unary {
        negative: bool,
        expr: Box<Expr>,
    },
    /// `lhs op rhs`.
    Binary {
        op: BinaryOp,
        lhs: Box<Expr>,
        rhs: Box<Expr>,
        returns_bool: bool,
        /// Which series belong together.
        matching: Matching,
    },
    Aggregate {
        op: AggregateOp,
        expr: Box<Expr>,
        /// The first of two arguments, if the operator takes two.
        param: Option<Box<Expr>>,
        /// Label names of `by` or `without`.
        labels: Vec<String>,
        /// Whether `labels` belong to `without`.
        without: bool,
    },
    Call {
        function: &'static Function,
        args: Vec<Expr>,
    },
}

/// An instant selector, or the part of a range selector before the bracket.
#[derive(Clone, Debug)]
pub struct Selector {
    /// Number of the selector in the query.
    pub id: usize,
    /// The metric's name before the braces.
    pub name: Option<String>,
    /// All matchers, including one for `name`.
    pub matchers: Vec<Matcher>,
    /// `offset` and `@`.
    pub shift: TimeShift,
    /// `anchored` or `smoothed`.
    pub extension: Option<Extension>,
}

/// How a range uses samples outside of its window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// `anchored`: the window starts with the last sample before it.
    Anchored,
    /// `smoothed`: the values at both ends of the window are interpolated.
    Smoothed,
}

impl fmt::Display for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Extension::Anchored => "anchored",
            Extension::Smoothed => "smoothed",
        })
    }
}

impl Selector {
    /// The metric name that an `=` matcher requires.
    pub fn metric_name(&self) -> Option<&str> {
        self.matchers
            .iter()
            .find(|m| m.name() == proto::labels::METRIC_NAME && m.op() == proto::MatchOp::Equal)
            .map(Matcher::value)
            .filter(|name| !name.is_empty())
    }
}

/// `offset` and `@` of a selector or subquery.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TimeShift {
    /// Milliseconds to look back; negative looks forward.
    pub offset_ms: i64,
    /// The offset as written, unless it is a literal. The plan sets `offset_ms` to its value.
    pub offset: Option<Box<DurationExpr>>,
    /// A fixed time instead of the time of the step.
    pub at: Option<At>,
}

/// Argument of `@`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum At {
    /// Milliseconds since the Unix epoch.
    Timestamp(i64),
    /// `start()` of the query.
    Start,
    /// `end()` of the query.
    End,
}

/// Which series on the two sides of a binary operator belong together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Matching {
    /// Whether series match `on` the labels. Otherwise they match `ignoring` the labels.
    pub on: bool,
    /// Label names of `on` or `ignoring`.
    pub labels: Vec<String>,
    /// On which side several series may match the same one.
    pub cardinality: Cardinality,
    /// Label names of `group_left` or `group_right`.
    pub include: Vec<String>,
    /// Value of series that are missing on the left side, by `fill` or `fill_left`.
    pub fill_left: Option<f64>,
    /// Value of series that are missing on the right side, by `fill` or `fill_right`.
    pub fill_right: Option<f64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cardinality {
    /// No grouping modifier.
    #[default]
    OneToOne,
    /// `group_left`.
    ManyToOne,
    /// `group_right`.
    OneToMany,
}

impl Expr {
    pub(crate) fn new(kind: ExprKind, span: Span) -> Expr {
        let mut expr = Expr { kind, span, depth: 1, invariant: false };
        expr.refresh();
        expr
    }

    /// Updates `depth` and `invariant` after a change of its parts.
    pub(crate) fn refresh(&mut self) {
        self.depth = 1 + self.children().map(|child| child.depth).max().unwrap_or(0);
        self.invariant = self.is_invariant();
    }

    pub fn children(&self) -> impl Iterator<Item = &Expr> {
        let (one, two, many): (Option<&Expr>, Option<&Expr>, &[Expr]) = match &self.kind {
            ExprKind::Subquery { expr, .. }
            | ExprKind::Paren(expr)
            | ExprKind::Unary { expr, .. } => (Some(expr), None, &[]),
            ExprKind::Binary { lhs, rhs, .. } => (Some(lhs), Some(rhs), &[]),
            ExprKind::Aggregate { expr, param, .. } => (param.as_deref(), Some(expr), &[]),
            ExprKind::Call { args, .. } => (None, None, args),
            _ => (None, None, &[]),
        };
        one.into_iter().chain(two).chain(many)
    }

    /// Direct subexpressions, mutable.
    pub fn children_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let (one, two, many): (Option<&mut Expr>, Option<&mut Expr>, &mut [Expr]) = match &mut self
            .kind
        {
            ExprKind::Subquery { expr, .. }
            | ExprKind::Paren(expr)
            | ExprKind::Unary { expr, .. } => (Some(expr), None, &mut []),
            ExprKind::Binary { lhs, rhs, .. } => (Some(lhs), Some(rhs), &mut []),
            ExprKind::Aggregate { expr, param, .. } => (param.as_deref_mut(), Some(expr), &mut []),
            ExprKind::Call { args, .. } => (None, None, args),
            _ => (None, None, &mut []),
        };
        one.into_iter().chain(two).chain(many)
    }

    fn is_invariant(&self) -> bool {
        match &self.kind {
            ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
                selector.shift.at.is_some()
            }
            ExprKind::Subquery { shift, .. } => shift.at.is_some(),
            ExprKind::Call { function, args } => {
                !function.depends_on_time() && args.iter().all(|arg| arg.invariant)
            }
            _ => self.children().all(|child| child.invariant),
        }
    }

    pub fn value_type(&self) -> Type {
        match &self.kind {
            ExprKind::Number { .. } => Type::Scalar,
            ExprKind::String(_) => Type::String,
            ExprKind::Selector(_) | ExprKind::Aggregate { .. } => Type::Vector,
            ExprKind::Range { .. } | ExprKind::Subquery { .. } => Type::Matrix,
            ExprKind::Paren(expr) | ExprKind::Unary { expr, .. } => expr.value_type(),
            ExprKind::Binary { lhs, rhs, .. } => {
                let scalars = [lhs, rhs].iter().all(|side| side.value_type() == Type::Scalar);
                if scalars { Type::Scalar } else { Type::Vector }
            }
            ExprKind::Call { function, .. } => function.returns,
        }
    }

    /// The expression inside its parentheses, if it has any.
    pub fn without_parens(&self) -> &Expr {
        let mut expr = self;
        while let ExprKind::Paren(inner) = &expr.kind {
            expr = inner;
        }
        expr
    }
}
