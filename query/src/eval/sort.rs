//! sort and sort_by_label: they decide the order of an instant query's result.

use std::cmp::Ordering;

use super::{Matrix, Run, Sink};
use crate::dictionary::NameId;
use crate::error::QueryError;
use crate::plan::{Grid, QueryKind};
use crate::syntax::Expr;

impl Run<'_> {
    fn warn_sort(&mut self, at: usize) {
        if self.plan.kind == QueryKind::Range {
            let text = "sort is ineffective for range queries since results are always ordered \
                        by labels";
            self.notes.warn(&self.plan.query, at, text);
        }
    }

    /// sort and sort_desc, by value; NaN last.
    pub(super) fn sorted(
        &mut self,
        call: &Expr,
        arg: &Expr,
        descending: bool,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        self.warn_sort(call.span.start);
        let mut matrix = Matrix::new(grid.count);
        self.stream(arg, grid, &mut |run, mut row| {
            if row.remove_histograms() && row.is_absent() {
                return Ok(());
            }
            run.keep(&mut matrix, row)
        })?;
        if grid.count == 1 {
            let mut order: Vec<usize> = (0..matrix.len()).collect();
            order.sort_by(|a, b| by_value(matrix.at(*a, 0), matrix.at(*b, 0), descending));
            matrix = matrix.reordered(&order);
        }
        self.forward(matrix, sink)
    }

    /// sort_by_label and sort_by_label_desc. The whole label set decides ties.
    pub(super) fn sorted_by_label(
        &mut self,
        call: &Expr,
        args: &[Expr],
        descending: bool,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        self.warn_sort(call.span.start);
        let mut names = Vec::new();
        for arg in &args[1..] {
            let name = self.text(arg)?;
            names.push(self.names.intern_name(name));
        }
        let matrix = self.collect(&args[0], grid)?;
        let mut order = matrix.order_by_labels(&self.names);
        if descending {
            order.reverse();
        }
        order.sort_by(|a, b| {
            let ordering = self.by_labels(&matrix, &names, *a, *b);
            if descending { ordering.reverse() } else { ordering }
        });
        let matrix = matrix.reordered(&order);
        self.forward(matrix, sink)
    }

    fn by_labels(&self, matrix: &Matrix, names: &[NameId], a: usize, b: usize) -> Ordering {
        let mut orderings = names.iter().map(|name| {
            let a = self.names.value_of(matrix.labels(a), *name);
            natural(a, self.names.value_of(matrix.labels(b), *name))
        });
        orderings.find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
    }
}

fn by_value(a: f64, b: f64, descending: bool) -> Ordering {
    match (a.is_nan(), b.is_nan()) {
        (false, false) if descending => b.partial_cmp(&a).unwrap_or(Ordering::Equal),
        (false, false) => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
        (a, b) => a.cmp(&b),
    }
}

/// Compares texts in their natural order, in which runs of digits are numbers.
fn natural(mut a: &str, mut b: &str) -> Ordering {
    loop {
        let (part_a, rest_a) = split_run(a, true);
        let (part_b, rest_b) = split_run(b, true);
        if !part_a.is_empty() && !part_b.is_empty() {
            let number_a = part_a.trim_start_matches('0');
            let number_b = part_b.trim_start_matches('0');
            let ordering = number_a.len().cmp(&number_b.len()).then(number_a.cmp(number_b));
            if ordering.is_ne() {
                return ordering;
            }
            a = rest_a;
            b = rest_b;
            continue;
        }
        let (part_a, rest_a) = split_run(a, false);
        let (part_b, rest_b) = split_run(b, false);
        let ordering = part_a.cmp(part_b);
        if ordering.is_ne() {
            return ordering;
        }
        if part_a.is_empty() {
            return a.cmp(b);
        }
        a = rest_a;
        b = rest_b;
    }
}

/// Splits a text after its leading run of digits, or of anything but digits.
fn split_run(text: &str, of_digits: bool) -> (&str, &str) {
    let end = text.bytes().position(|b| b.is_ascii_digit() != of_digits);
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_texts_compare_as_numbers() {
        for (less, more) in [("2", "10"), ("4m5", "4m600"), ("1.2.3", "1.11.3"), ("", "a")] {
            assert_eq!(natural(less, more), Ordering::Less, "{less} {more}");
            assert_eq!(natural(more, less), Ordering::Greater, "{less} {more}");
        }
        assert_eq!(natural("a1", "a1"), Ordering::Equal);
    }
}
