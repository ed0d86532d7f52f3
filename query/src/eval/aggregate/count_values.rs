//! count_values: one series for each value of a group.

use super::Aggregation;
use crate::error::QueryError;
use crate::eval::groups::{Groups, Keying};
use crate::eval::histogram::value_text;
use crate::eval::labels::with_label;
use crate::eval::{Run, Sink};
use crate::matrix::Matrix;
use crate::numbers::go_float;
use crate::plan::Grid;
use crate::row::{is_present, present};
use crate::syntax::quote;

impl Run<'_> {
    pub(super) fn count_values(
        &mut self,
        aggregation: Aggregation<'_>,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let label = match aggregation.param {
            Some(param) => self.bytes(param)?,
            None => &[],
        };
        let label = std::str::from_utf8(label).ok().filter(|label| !label.is_empty());
        let Some(label) = label else {
            let bytes = aggregation.param.map_or(Ok(&[][..]), |param| self.bytes(param))?;
            let name = quote(bytes);
            return Err(QueryError::execution(format!("invalid label name {name}")));
        };
        let name = self.names.intern_name(label);
        let keying = Keying::grouping(self, aggregation.labels, aggregation.without);
        let is_left_out = keying.without && keying.names.contains(name);
        let mut groups = Groups::default();
        let mut out = Matrix::new(grid.count);
        self.stream(aggregation.expr, grid, &mut |run, row| {
            let base = keying.key(run, row.labels);
            for (step, value) in present(&row.values) {
                let text = match row.histograms.get(step) {
                    Some(histogram) => value_text(histogram),
                    None => go_float(value),
                };
                let pair = run.make_label(name, &text)?;
                let key = with_label(run, &base, name, (!is_left_out).then_some(pair));
                let (group, new) = groups.number(key);
                if new {
                    run.keep_empty(&mut out, groups.labels.get(group), row.drop_name)?;
                }
                let slot = &mut out.values_mut(group)[step];
                *slot = if is_present(*slot) { *slot + 1.0 } else { 1.0 };
            }
            Ok(())
        })?;
        self.forward(out, sink)
    }
}
