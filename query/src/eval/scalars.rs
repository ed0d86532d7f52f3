//! Scalar expressions: one number for each step.

use super::binary::{arithmetic, compare};
use super::kernels::seconds;
use super::{Reservation, Run, present};
use crate::error::QueryError;
use crate::functions::Kind;
use crate::plan::{Grid, QueryKind};
use crate::syntax::{Expr, ExprKind};

/// The values of a scalar expression over a grid.
pub(super) enum Scalar {
    /// The same at every step.
    Constant(f64),
    Steps(Vec<f64>, Reservation),
}

impl Scalar {
    #[inline]
    pub(super) fn at(&self, step: usize) -> f64 {
        match self {
            Scalar::Constant(value) => *value,
            Scalar::Steps(values, _) => values[step],
        }
    }

    fn map(self, f: impl Fn(f64) -> f64) -> Scalar {
        match self {
            Scalar::Constant(value) => Scalar::Constant(f(value)),
            Scalar::Steps(values, memory) => {
                Scalar::Steps(values.into_iter().map(f).collect(), memory)
            }
        }
    }

    fn zip(self, other: Scalar, f: impl Fn(f64, f64) -> f64) -> Scalar {
        match (self, other) {
            (Scalar::Constant(a), b) => b.map(|b| f(a, b)),
            (a, Scalar::Constant(b)) => a.map(|a| f(a, b)),
            (Scalar::Steps(a, memory), Scalar::Steps(b, _)) => {
                Scalar::Steps(a.into_iter().zip(b).map(|(a, b)| f(a, b)).collect(), memory)
            }
        }
    }
}

impl Run<'_> {
    pub(super) fn scalar(&mut self, expr: &Expr, grid: Grid) -> Result<Scalar, QueryError> {
        self.advance(grid.count)?;
        match &expr.kind {
            ExprKind::Number { value, .. } => Ok(Scalar::Constant(*value)),
            ExprKind::Paren(inner) => self.scalar(inner, grid),
            ExprKind::Unary { negative, expr } => {
                let value = self.scalar(expr, grid)?;
                Ok(if *negative { value.map(|v| -v) } else { value })
            }
            ExprKind::Binary { op, lhs, rhs, .. } => {
                let lhs = self.scalar(lhs, grid)?;
                let rhs = self.scalar(rhs, grid)?;
                let op = *op;
                if op.is_comparison() {
                    return Ok(lhs.zip(rhs, |a, b| f64::from(u8::from(compare(op, a, b)))));
                }
                Ok(lhs.zip(rhs, |a, b| arithmetic(op, a, b)))
            }
            ExprKind::Call { function, args } => self.scalar_call(function.kind, args, grid),
            _ => Err(QueryError::execution("the expression is no scalar")),
        }
    }

    fn scalar_call(&mut self, kind: Kind, args: &[Expr], grid: Grid) -> Result<Scalar, QueryError> {
        let first = self.plan.start_ms;
        let end = self.plan.end_ms;
        Ok(match kind {
            Kind::Time => {
                let memory = self.reserve_steps(grid, size_of::<f64>())?;
                Scalar::Steps((0..grid.count).map(|i| seconds(grid.at(i))).collect(), memory)
            }
            Kind::Pi => Scalar::Constant(std::f64::consts::PI),
            Kind::QueryStart => Scalar::Constant(seconds(first)),
            Kind::QueryEnd => Scalar::Constant(seconds(end)),
            Kind::QueryRange => Scalar::Constant(seconds(end.saturating_sub(first))),
            Kind::QueryStep if self.plan.kind == QueryKind::Instant => Scalar::Constant(0.0),
            Kind::QueryStep => Scalar::Constant(seconds(self.plan.step_ms)),
            Kind::MinOf | Kind::MaxOf => {
                let a = self.scalar(&args[0], grid)?;
                let b = self.scalar(&args[1], grid)?;
                let loses = if matches!(kind, Kind::MinOf) { f64::gt } else { f64::lt };
                a.zip(b, |a, b| if a.is_nan() || loses(&a, &b) { b } else { a })
            }
            Kind::Scalar => self.scalar_of_vector(&args[0], grid)?,
            _ => return Err(QueryError::execution("the function yields no scalar")),
        })
    }

    /// The value of the only series at each step; NaN unless there is exactly one.
    fn scalar_of_vector(&mut self, expr: &Expr, grid: Grid) -> Result<Scalar, QueryError> {
        let memory = self.reserve_steps(grid, size_of::<f64>() + size_of::<u8>())?;
        let mut values = vec![f64::NAN; grid.count];
        let mut counts = vec![0u8; grid.count];
        self.stream(expr, grid, &mut |_, mut row| {
            row.remove_histograms();
            for (step, value) in present(&row.values) {
                counts[step] = counts[step].saturating_add(1);
                values[step] = if counts[step] == 1 { value } else { f64::NAN };
            }
            Ok(())
        })?;
        Ok(Scalar::Steps(values, memory))
    }

    pub(super) fn bytes<'e>(&self, expr: &'e Expr) -> Result<&'e [u8], QueryError> {
        match &expr.without_parens().kind {
            ExprKind::String(bytes) => Ok(bytes),
            _ => Err(QueryError::execution("the expression is no string")),
        }
    }

    /// The text of a string expression. Fails if it is not UTF-8.
    pub(super) fn text<'e>(&self, expr: &'e Expr) -> Result<&'e str, QueryError> {
        std::str::from_utf8(self.bytes(expr)?)
            .map_err(|_| QueryError::execution("a string argument is not valid UTF-8"))
    }
}
