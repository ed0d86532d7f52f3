//! Completes the calls of info(): the second argument becomes the selector of the info series, with
//! a metric name and with the time shift that all selectors of the first argument share.

use std::sync::LazyLock;

use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher};

use crate::functions::Kind;
use crate::syntax::{At, Expr, ExprKind, Selector, Span, TimeShift, Type};

/// The info metric of calls that name none.
const TARGET_INFO: &str = "target_info";

/// Matches the names of all info metrics. Compiled once for all queries.
static ANY_INFO: LazyLock<Matcher> = LazyLock::new(|| {
    let any = Matcher::new(METRIC_NAME, MatchOp::Regex, ".+_info");
    any.expect("the pattern is valid")
});

/// Completes all calls of info() in a tree. Its durations must be resolved.
pub(super) fn complete(expr: &mut Expr) {
    let mut next_id = next_selector_id(expr);
    complete_below(expr, &mut next_id);
}

fn next_selector_id(expr: &Expr) -> usize {
    let own = match &expr.kind {
        ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => selector.id + 1,
        _ => 0,
    };
    expr.children().map(next_selector_id).max().unwrap_or(0).max(own)
}

fn complete_below(expr: &mut Expr, next_id: &mut usize) {
    expr.children_mut().for_each(|child| complete_below(child, next_id));
    if let ExprKind::Call { function, args } = &mut expr.kind
        && matches!(function.kind, Kind::Info)
    {
        let (at, offset_ms) = reference(&args[0], (None, 0)).unwrap_or_default();
        let shift = TimeShift { at, offset_ms, offset: None };
        let (id, matchers, span) = match args.get(1).map(|arg| (&arg.kind, arg.span)) {
            Some((ExprKind::Selector(asked), span)) => (asked.id, effective(&asked.matchers), span),
            _ => {
                *next_id += 1;
                (*next_id - 1, effective(&[]), expr.span)
            }
        };
        args.truncate(1);
        args.push(info_selector(id, matchers, shift, span));
    }
    expr.refresh();
}

fn info_selector(id: usize, matchers: Vec<Matcher>, shift: TimeShift, span: Span) -> Expr {
    let selector = Selector { id, name: None, matchers, shift, extension: None };
    Expr::new(ExprKind::Selector(selector), span)
}

/// Adds a matcher on the metric's name: `target_info` if there is none yet, `.+_info` if all of
/// them only exclude names.
fn effective(matchers: &[Matcher]) -> Vec<Matcher> {
    let mut out = matchers.to_vec();
    let mut names = matchers.iter().filter(|m| m.name() == METRIC_NAME).peekable();
    if names.peek().is_none() {
        out.push(Matcher::equal(METRIC_NAME, TARGET_INFO));
    } else if names.all(Matcher::is_negative) {
        out.push(ANY_INFO.clone());
    }
    out
}

/// An `@`, and an offset in milliseconds.
type Reference = (Option<At>, i64);

/// The time at which all series of an expression are read, if they share one. `outer` is that of
/// the subqueries around it.
fn reference(expr: &Expr, outer: Reference) -> Option<Reference> {
    let shifted = |shift: &TimeShift| match shift.at {
        Some(_) => (shift.at, shift.offset_ms),
        None => (outer.0, outer.1.saturating_add(shift.offset_ms)),
    };
    match &expr.kind {
        ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => {
            Some(match shifted(&selector.shift) {
                (Some(At::Timestamp(ms)), offset_ms) => {
                    (Some(At::Timestamp(ms.saturating_sub(offset_ms))), 0)
                }
                other => other,
            })
        }
        ExprKind::Subquery { expr, shift, .. } => reference(expr, shifted(shift)),
        ExprKind::Call { function, args } if matches!(function.kind, Kind::Info) => {
            reference(&args[0], outer)
        }
        _ => {
            let has_series = |it: &&Expr| matches!(it.value_type(), Type::Vector | Type::Matrix);
            let mut all = expr.children().filter(has_series).map(|child| reference(child, outer));
            all.next()?.filter(|first| all.all(|other| other == Some(*first)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(query: &str) -> String {
        let mut expr = crate::syntax::parse(query).unwrap();
        complete(&mut expr);
        expr.to_string()
    }

    #[test]
    fn the_second_argument_is_the_info_series() {
        for (query, wanted) in [
            ("info(a)", "info(a, {__name__=\"target_info\"})"),
            (
                "info(a @ 5 offset 1m, {b=\"c\"})",
                "info(a @ 5.000 offset 1m, {__name__=\"target_info\",b=\"c\"} @ -55.000)",
            ),
            ("info(a, {__name__!=\"b\"})", "info(a, {__name__!=\"b\",__name__=~\".+_info\"})"),
            ("info(a, {__name__=\"b\"})", "info(a, {__name__=\"b\"})"),
        ] {
            assert_eq!(completed(query), wanted);
        }
    }

    #[test]
    fn the_info_series_are_shifted_only_as_all_inputs_are() {
        for (input, shift) in [
            ("sum_over_time((a offset 1s + b offset 1s)[5m:] offset 2s)", " offset 3s"),
            ("a @ 7 * scalar(b) or b @ 8 offset 1s", " @ 7.000"),
            ("a offset 1s + b", ""),
            ("a @ 7 or vector(1)", ""),
        ] {
            let found = completed(&format!("info({input})"));
            assert!(found.ends_with(&format!("\"target_info\"}}{shift})")), "{found}");
        }
    }

    #[test]
    fn a_call_with_a_fixed_time_stays_invariant() {
        for (query, invariant) in [("info(a @ 5)", true), ("info(a)", false)] {
            let mut expr = crate::syntax::parse(query).unwrap();
            complete(&mut expr);
            assert_eq!(expr.invariant, invariant, "{query}");
        }
    }
}
