//! Function calls that yield a vector.

use super::anchored_smoothed::check_arguments;
use super::each_series::Seen;
use super::kernels::{self, Call, Scratch, Strategy, seconds};
use super::mixed::Output;
use super::mixed::downsampled::{self, Temporality};
use super::ranges::RangeRow;
use super::{
    ABSENT, Matrix, Row, Run, Scalar, Sink, Values, any_present, deltas, mixed, present,
    present_mut,
};
use crate::annotations::NoteSet;
use crate::error::QueryError;
use crate::functions::{Function, Kind, Window};
use crate::histogram_column::HistogramColumn;
use crate::numbers::{go_float, go_general, go_max, go_min};
use crate::plan::Grid;
use crate::queryable::Columns;
use crate::syntax::{Expr, ExprKind, Selector, quote};

/// Suffixes of the names of counters.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_sum", "_count", "_bucket"];
const DELTAS_IN_SUBQUERY: &str = "a subquery repeats and skips deltas, so the result is wrong: \
    apply the function to a range selector";

impl Run<'_> {
    pub(super) fn call_rows(
        &mut self,
        expr: &Expr,
        function: &Function,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        check_arguments(function, args)?;
        match function.kind {
            Kind::Math(f) => self.map(&args[0], grid, f, sink),
            Kind::Date(f) => self.date(args, grid, f, sink),
            Kind::Window(window) => self.window(window, args, grid, sink),
            Kind::Clamp => self.clamp(args, grid, sink),
            Kind::ClampMin => {
                let least = self.scalar(&args[1], grid)?;
                self.map_steps(&args[0], grid, |i, v| go_max(least.at(i), v), sink)
            }
            Kind::ClampMax => {
                let most = self.scalar(&args[1], grid)?;
                self.map_steps(&args[0], grid, |i, v| go_min(most.at(i), v), sink)
            }
            Kind::Round => self.round(args, grid, sink),
            Kind::Vector => self.vector(&args[0], grid, sink),
            Kind::Timestamp => self.timestamp(&args[0], grid, sink),
            Kind::StartTimestamp => self.start_timestamp(&args[0], grid, sink),
            Kind::Absent => self.absent(&args[0], grid, sink),
            Kind::AbsentOverTime => self.absent_over_time(&args[0], grid, sink),
            Kind::HistogramQuantile => self.histogram_quantile(args, grid, sink),
            Kind::HistogramQuantiles => self.histogram_quantiles(args, grid, sink),
            Kind::HistogramFraction => self.histogram_fraction(args, grid, sink),
            Kind::HistogramNumber { number, .. } => {
                self.histogram_number(&args[0], number, grid, sink)
            }
            Kind::LabelReplace => self.label_replace(args, grid, sink),
            Kind::LabelJoin => self.label_join(args, grid, sink),
            Kind::Sort { descending } => self.sorted(expr, &args[0], descending, grid, sink),
            Kind::SortByLabel { descending } => {
                self.sorted_by_label(expr, args, descending, grid, sink)
            }
            Kind::Info => self.info(args, grid, sink),
            Kind::Time
            | Kind::Pi
            | Kind::QueryStart
            | Kind::QueryEnd
            | Kind::QueryRange
            | Kind::QueryStep
            | Kind::MinOf
            | Kind::MaxOf
            | Kind::Scalar => Err(QueryError::execution("the function yields no instant vector")),
        }
    }

    /// Streams a window function of a range selector or subquery.
    pub(super) fn window(
        &mut self,
        function: Window,
        args: &[Expr],
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let _memory = self.reserve_row(grid)?;
        let range = &args[function.range_argument()];
        let call = Call {
            function,
            windows: self.range_windows(range, grid)?,
            grid,
            params: self.window_params(function, args, grid)?,
            continues: [false; 2],
        };
        if let ExprKind::Range { selector, .. } = &range.without_parens().kind {
            return self.window_of_selector(&call, args, selector, sink);
        }
        let mut scratch = Scratch::default();
        let mut values = vec![ABSENT; grid.count];
        self.range_rows(range, grid, &mut |run, row| {
            let _histograms = run.account.reserve(call.windows.histogram_bytes(row.columns))?;
            values.fill(ABSENT);
            let mut histograms = HistogramColumn::default();
            let mut notes = NoteSet::default();
            let out =
                Output { values: &mut values, histograms: &mut histograms, notes: &mut notes };
            compute_window(&call, row.columns, &mut scratch, out);
            let RangeRow { labels, drop_name, .. } = row;
            if deltas::concerns(function) && run.is_delta(labels) {
                run.notes.warn(&run.plan.query, args[0].span.start, DELTAS_IN_SUBQUERY);
            }
            let values = Values::Borrowed(&mut values);
            let row = Row { labels, drop_name, values, histograms };
            run.emit_window(&call, args, row, notes, sink)
        })
    }

    fn window_of_selector(
        &mut self,
        call: &Call,
        args: &[Expr],
        selector: &Selector,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let delta = self.delta.filter(|_| deltas::concerns(call.function));
        let adds = matches!(call.function, Window::Rate | Window::Increase)
            && self.mixes_temporalities(selector);
        let mut to_add = Matrix::new(call.grid.count);
        self.each_series(
            selector,
            &call.windows,
            if call.function.interpolates() { Seen::Around } else { Seen::All },
            &|labels, columns, scratch, out| {
                if !delta.is_some_and(|delta| labels.contains(&delta)) {
                    return compute_window(call, columns, scratch, out);
                }
                let Output { values, histograms, notes } = out;
                deltas::compute(call, columns, scratch, Output { values, histograms, notes });
                any_present(values)
            },
            &mut |run, row, notes| {
                if !adds {
                    return run.emit_window(call, args, row, notes, sink);
                }
                run.add_notes(args[0].span.start, notes, row.labels);
                run.annotate_window(call, args, &row);
                run.keep_unmarked(&mut to_add, row)
            },
        )?;
        if adds { self.emit_added(to_add, sink) } else { Ok(()) }
    }

    /// Passes on a row that a window function has computed.
    fn emit_window(
        &mut self,
        call: &Call,
        args: &[Expr],
        row: Row<'_>,
        notes: NoteSet,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        self.add_notes(args[0].span.start, notes, row.labels);
        if row.is_absent() {
            return Ok(());
        }
        self.annotate_window(call, args, &row);
        match call.function.keeps_name() {
            true => sink(self, row),
            false => self.emit_renamed(row, sink),
        }
    }

    fn window_params(
        &mut self,
        function: Window,
        args: &[Expr],
        grid: Grid,
    ) -> Result<[Scalar; 2], QueryError> {
        let default = if function == Window::Integral { 2.0 } else { 0.0 };
        let mut params = [Scalar::Constant(default), Scalar::Constant(0.0)];
        let range = function.range_argument();
        let others = args.iter().enumerate().filter(|(i, _)| *i != range);
        for (param, (_, arg)) in params.iter_mut().zip(others) {
            *param = self.scalar(arg, grid)?;
        }
        if function == Window::Smoothing {
            for (name, param) in ["smoothing", "trend"].iter().zip(&params) {
                check_factor(name, param, grid)?;
            }
        }
        Ok(params)
    }

    fn annotate_window(&mut self, call: &Call, args: &[Expr], row: &Row<'_>) {
        match call.function {
            Window::Quantile => {
                let quantiles = present(&row.values).map(|(step, _)| call.params[0].at(step));
                self.warn_bad_quantiles(args[0].span.start, quantiles);
            }
            Window::Integral if let Some(arg) = args.get(1) => {
                let numbers = present(&row.values).map(|(step, _)| call.params[0].at(step));
                for number in numbers.filter(|number| Strategy::of(*number).is_none()) {
                    let number = go_general(number);
                    let text =
                        format!("strategy should be 0, 1, or 2 (default), using 2, got {number}");
                    self.notes.warn(&self.plan.query, arg.span.start, &text);
                }
            }
            Window::Rate | Window::Increase => {
                let name = self.metric_name(row.labels);
                let known = COUNTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
                if name.is_empty() || known || self.is_delta(row.labels) || !row.has_floats() {
                    return;
                }
                let text = format!(
                    "metric might not be a counter, name does not end in \
                     _total/_sum/_count/_bucket: {}",
                    quote(name.as_bytes())
                );
                self.notes.info(&self.plan.query, args[0].span.start, &text);
            }
            _ => {}
        }
    }

    fn date(
        &mut self,
        args: &[Expr],
        grid: Grid,
        part: fn(f64) -> f64,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        if let Some(arg) = args.first() {
            return self.map(
                arg,
                grid,
                |seconds| if seconds.is_nan() { seconds } else { part(seconds) },
                sink,
            );
        }
        let _memory = self.reserve_row(grid)?;
        let mut values: Vec<f64> =
            (0..grid.count).map(|i| part(grid.at(i).div_euclid(1000) as f64)).collect();
        sink(self, Row::floats(&[], false, &mut values))
    }

    fn clamp(&mut self, args: &[Expr], grid: Grid, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        let least = self.scalar(&args[1], grid)?;
        let most = self.scalar(&args[2], grid)?;
        self.stream(&args[0], grid, &mut |run, mut row| {
            row.remove_histograms();
            for (step, value) in present_mut(&mut row.values) {
                let least = least.at(step);
                let most = most.at(step);
                *value = if most < least { ABSENT } else { go_max(least, go_min(most, *value)) };
            }
            if row.is_absent() { Ok(()) } else { run.emit_renamed(row, sink) }
        })
    }

    /// Rounds halves up. Dividing by the inverse is exact for steps such as 0.1.
    fn round(&mut self, args: &[Expr], grid: Grid, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        let nearest = match args.get(1) {
            Some(arg) => self.scalar(arg, grid)?,
            None => Scalar::Constant(1.0),
        };
        self.map_steps(
            &args[0],
            grid,
            |step: usize, value: f64| {
                let inverse = 1.0 / nearest.at(step);
                (value * inverse + 0.5).floor() / inverse
            },
            sink,
        )
    }

    fn vector(&mut self, arg: &Expr, grid: Grid, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        let _memory = self.reserve_row(grid)?;
        let scalar = self.scalar(arg, grid)?;
        let mut values: Vec<f64> = (0..grid.count).map(|i| scalar.at(i)).collect();
        sink(self, Row::floats(&[], false, &mut values))
    }

    /// The time of the sample for a selector, that of the step for other expressions.
    fn timestamp(&mut self, arg: &Expr, grid: Grid, sink: &mut Sink<'_>) -> Result<(), QueryError> {
        if let ExprKind::Selector(selector) = &arg.without_parens().kind {
            return self.instant_rows(
                selector,
                grid,
                Some(|columns, at| seconds(columns.timestamps[at])),
                &mut |run, row| run.emit_renamed(row, sink),
            );
        }
        self.stream(arg, grid, &mut |run, mut row| {
            row.histograms.clear();
            present_mut(&mut row.values).for_each(|(step, value)| *value = seconds(grid.at(step)));
            run.emit_renamed(row, sink)
        })
    }

    /// The start timestamps of a selector's samples. Other expressions have no samples.
    fn start_timestamp(
        &mut self,
        arg: &Expr,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let ExprKind::Selector(selector) = &arg.without_parens().kind else { return Ok(()) };
        self.instant_rows(
            selector,
            grid,
            Some(|columns, at| seconds(columns.start_timestamp(at))),
            &mut |run, row| run.emit_renamed(row, sink),
        )
    }
}

/// Computes a window function of one series. Returns whether there is any value.
pub(super) fn compute_window(
    call: &Call,
    columns: &Columns,
    scratch: &mut Scratch,
    out: Output<'_>,
) -> bool {
    if call.continues != scratch.continues {
        // The functions that extrapolate have no parameters.
        let params = [Scalar::Constant(0.0), Scalar::Constant(0.0)];
        let call = Call { continues: scratch.continues, params, ..*call };
        return compute_window(&call, columns, scratch, out);
    }
    let Output { values, histograms, notes } = out;
    let tail = downsampled::concerns(call, columns).then(|| downsampled::raw_tail(columns));
    let plain = tail.as_ref().unwrap_or(columns);
    match mixed::concerns(call.function, plain) {
        true => mixed::compute(call, plain, scratch, Output { values, histograms, notes }),
        false => kernels::compute(call, plain, scratch, values),
    }
    if tail.is_some() {
        let out = Output { values, histograms, notes };
        downsampled::interpolate(call, columns, Temporality::Cumulative, &mut scratch.parts, out);
    }
    any_present(values)
}

fn check_factor(name: &str, param: &Scalar, grid: Grid) -> Result<(), QueryError> {
    let bad = (0..grid.count).map(|step| param.at(step)).find(|f| *f <= 0.0 || *f >= 1.0);
    match bad {
        None => Ok(()),
        Some(factor) => {
            let short = if name == "smoothing" { "sf" } else { "tf" };
            let factor = go_float(factor);
            Err(QueryError::execution(format!(
                "invalid {name} factor. Expected: 0 < {short} < 1, got: {factor}"
            )))
        }
    }
}
