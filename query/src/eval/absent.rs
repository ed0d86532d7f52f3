//! absent and absent_over_time.

use std::collections::BTreeMap;

use proto::MatchOp;

use super::{ABSENT, METADATA_LABELS, Row, RowLabels, Run, Sink, any_present, present};
use crate::error::QueryError;
use crate::functions::Window;
use crate::plan::Grid;
use crate::syntax::{Expr, ExprKind};

impl Run<'_> {
    pub(super) fn absent(
        &mut self,
        arg: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let _memory = self.reserve_row(grid)?;
        let mut values = vec![1.0; grid.count];
        self.stream(arg, grid, &mut |_, row| {
            present(&row.values).for_each(|(step, _)| values[step] = ABSENT);
            Ok(())
        })?;
        self.emit_absent(arg, &mut values, sink)
    }

    pub(super) fn absent_over_time(
        &mut self,
        arg: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let _memory = self.reserve_row(grid)?;
        let mut values = vec![1.0; grid.count];
        self.window(Window::Present, std::slice::from_ref(arg), grid, &mut |_, row| {
            present(&row.values).for_each(|(step, _)| values[step] = ABSENT);
            Ok(())
        })?;
        self.emit_absent(arg, &mut values, sink)
    }

    fn emit_absent(
        &mut self,
        arg: &Expr,
        values: &mut [f64],
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        if !any_present(values) {
            return Ok(());
        }
        let labels = self.required_labels(arg);
        sink(self, Row::floats(&labels, false, values))
    }

    /// The labels that a selector requires by an `=` matcher. As in Prometheus, which reads the
    /// matchers in order, a later matcher on the same name removes the label.
    fn required_labels(&mut self, arg: &Expr) -> RowLabels {
        let selector = match &arg.kind {
            ExprKind::Selector(selector) | ExprKind::Range { selector, .. } => selector,
            _ => return RowLabels::new(),
        };
        let mut required: BTreeMap<&str, &str> = BTreeMap::new();
        for matcher in selector.matchers.iter().filter(|m| !METADATA_LABELS.contains(&m.name())) {
            if required.contains_key(matcher.name()) {
                // The name stays in the map, so that no further `=` matcher adds it again.
                required.insert(matcher.name(), "");
            } else if matcher.op() == MatchOp::Equal {
                required.insert(matcher.name(), matcher.value());
            }
        }
        let pairs = required.into_iter().filter(|(_, value)| !value.is_empty());
        pairs.map(|(name, value)| self.names.intern(name, value)).collect()
    }
}
