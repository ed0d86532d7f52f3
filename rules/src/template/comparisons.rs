//! Go's comparisons. Those of `gotmpl` fail for NaN, and know no durations.

use std::cmp::Ordering;

use gotmpl::Value;

use super::functions::Outcome;
use super::time::Typed;

pub(super) const NAMES: [&str; 6] = ["eq", "ne", "lt", "le", "gt", "ge"];

pub(super) fn compare(name: &str, args: &[Value]) -> Outcome {
    Ok(Value::Bool(match (name, args) {
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            let mut results = others.iter().map(|other| is_equal(first, other));
            results.find(|result| *result != Ok(false)).unwrap_or(Ok(false))?
        }
        ("ne", [left, right]) => !is_equal(left, right)?,
        ("lt", [left, right]) => order(left, right)?.is_some_and(Ordering::is_lt),
        ("le", [left, right]) => order(left, right)?.is_some_and(Ordering::is_le),
        // Go negates `le` and `lt`, so NaN is greater than everything.
        ("gt", [left, right]) => order(left, right)?.is_none_or(Ordering::is_gt),
        ("ge", [left, right]) => order(left, right)?.is_none_or(Ordering::is_ge),
        _ => return Err(format!("it takes 2 arguments, not {}", args.len())),
    }))
}

fn is_equal(left: &Value, right: &Value) -> Result<bool, String> {
    match (left, right) {
        (Value::Nil, _) | (_, Value::Nil) | (Value::Bool(_), Value::Bool(_)) => Ok(left == right),
        _ => Ok(order(left, right)? == Some(Ordering::Equal)),
    }
}

/// `None` if one of them is NaN.
fn order(left: &Value, right: &Value) -> Result<Option<Ordering>, String> {
    match (left, right, integer(left).zip(integer(right))) {
        (.., Some((left, right))) => Ok(Some(left.cmp(&right))),
        (Value::Float(left), Value::Float(right), _) => Ok(left.partial_cmp(right)),
        (Value::String(left), Value::String(right), _) => Ok(Some(left.cmp(right))),
        _ => Err(format!(
            "incompatible types for comparison: {} and {}",
            left.type_name(),
            right.type_name()
        )),
    }
}

fn integer(value: &Value) -> Option<i128> {
    match value {
        Value::Int(number) => Some((*number).into()),
        Value::Uint(number) => Some((*number).into()),
        _ => Typed::of(value).map(|typed| typed.number.into()),
    }
}
