//! Binary operators on two values that may be histograms.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::{CounterResetHint, Trim};

use super::Operation;
use crate::annotations::{HistogramOperation, Note, NoteSet};
use crate::eval::{Value, ValueRef, is_present};
use crate::syntax::BinaryOp;

impl Operation {
    /// Applies the operator. A filter's result is `kept`, or `None` if it drops the value.
    ///
    /// # Errors
    /// The operator does not take these operands.
    pub(in crate::eval) fn apply_to_kinds(
        self,
        a: ValueRef<'_>,
        b: ValueRef<'_>,
        kept: ValueRef<'_>,
        notes: &mut NoteSet,
    ) -> Result<Option<Value>, Note> {
        use BinaryOp::*;
        use ValueRef::{Float, Histogram};
        Ok(match (a, self.op, b) {
            (Float(a), op, Float(b)) if !op.is_trim() => {
                let value = match kept {
                    Float(kept) => self.apply(a, b, kept),
                    Histogram(_) => return Ok(None),
                };
                is_present(value).then_some(Value::Float(value))
            }
            (Float(factor), Mul, Histogram(histogram))
            | (Histogram(histogram), Mul, Float(factor)) => {
                changed(histogram, |histogram| histogram.scale(factor))
            }
            (Histogram(histogram), Div, Float(divisor)) => {
                changed(histogram, |histogram| histogram.divide(divisor))
            }
            (Histogram(histogram), TrimUpper, Float(limit)) => {
                changed(histogram, |histogram| histogram.trim(limit, Trim::KeepBelow))
            }
            (Histogram(histogram), TrimLower, Float(limit)) => {
                changed(histogram, |histogram| histogram.trim(limit, Trim::KeepAbove))
            }
            (Histogram(a), Add | Sub, Histogram(b)) => Some(self.sum(a, b, notes)?),
            (Histogram(a), Equal, Histogram(b)) => self.filtered(a.same(b), a),
            (Histogram(a), NotEqual, Histogram(b)) => self.filtered(!a.same(b), a),
            (a, op, b) => {
                return Err(Note::IncompatibleTypes { lhs: kind(a), op: op.name(), rhs: kind(b) });
            }
        })
    }

    fn filtered(self, holds: bool, kept: &Arc<FloatHistogram>) -> Option<Value> {
        if self.returns_bool {
            return Some(Value::Float(f64::from(u8::from(holds))));
        }
        holds.then(|| Value::Histogram(Arc::clone(kept)))
    }

    /// Sum or difference. It fails if bucket layouts or counter reset hints contradict each other.
    fn sum(
        self,
        a: &Arc<FloatHistogram>,
        b: &FloatHistogram,
        notes: &mut NoteSet,
    ) -> Result<Value, Note> {
        let mut sum = a.as_ref().clone();
        let is_difference = self.op == BinaryOp::Sub;
        let merged = if is_difference { sum.subtract(b) } else { sum.add(b) };
        let operation = match is_difference {
            true => HistogramOperation::Subtraction,
            false => HistogramOperation::Addition,
        };
        let merged = merged.map_err(|_| Note::IncompatibleBuckets { op: self.op.name() })?;
        if merged.resets_conflict {
            return Err(Note::ResetsConflict(operation));
        }
        notes.add_merged(merged, operation);
        if is_difference {
            sum.counter_reset_hint = CounterResetHint::Gauge;
        }
        sum.compact();
        Ok(sum.into())
    }
}

fn kind(value: ValueRef<'_>) -> &'static str {
    match value {
        ValueRef::Float(_) => "float",
        ValueRef::Histogram(_) => "histogram",
    }
}

/// Applies `change` to a copy of a histogram.
fn changed(
    histogram: &Arc<FloatHistogram>,
    change: impl FnOnce(&mut FloatHistogram),
) -> Option<Value> {
    let mut histogram = histogram.as_ref().clone();
    change(&mut histogram);
    histogram.compact();
    Some(histogram.into())
}
