//! The plan of a query: which series to select, and at which times to evaluate it.

mod grid;
mod info;
mod instant;
mod legs;
mod recipe;
mod resolution;
mod statistics;
mod steps;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use proto::{Matcher, Regexes};

use crate::error::QueryError;
use crate::in_order::Workers;
use crate::queryable::{Aggregate, SelectRequest};
use crate::syntax::{
    At, BinaryOp, Expr, ExprKind, Extension, Selector, TimeShift, parse_with, resolve,
};
use grid::grid_of;
pub use grid::{Grid, QueryKind, QueryTimes};
pub(crate) use grid::{is_too_many_samples, too_many_samples};
pub use instant::InstantQuery;
pub(crate) use legs::Role;
pub(crate) use legs::{Leg, LegKind};
pub use recipe::Recipe;
use statistics::of_statistics;

/// Most different selectors of a query. Each one is a request to every replica.
pub const SELECTORS_MAX: usize = 256;

/// Copies of a matcher and its text: in the query, the tree, the request and the source.
const COPIES: usize = 4;

/// A parsed query with the requests for its series.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) query: Arc<str>,
    pub(crate) expr: Arc<Expr>,
    pub(crate) kind: QueryKind,
    pub(crate) grid: Grid,
    pub(crate) role: Role,
    /// Leads to the expression that it evaluates: the whole query, or the inside of a subquery.
    root: Vec<usize>,
    is_piece: bool,
    /// How many of each request's last matchers select its shard.
    shard_matchers: usize,
    has_last_step: bool,
    /// The values of `start()` and `step()`. The grid of a piece may have others.
    pub(crate) start_ms: i64,
    pub(crate) step_ms: i64,
    /// The value of `end()`. That of a range may be after the last step.
    pub(crate) end_ms: i64,
    pub(crate) options: EngineOptions,
    requests: Vec<SelectRequest>,
    /// The index in `requests` for each selector id.
    request_of: Vec<usize>,
    /// What each selector needs of downsampled data, by its id.
    aggregates: Vec<Aggregate>,
    /// Ids of selectors whose histograms need no buckets.
    statistics_only: BTreeSet<usize>,
    /// Memory of the compiled regular expressions.
    regex_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct EngineOptions {
    /// How far an instant selector looks back (`--query.lookback-delta`).
    pub lookback_ms: i64,
    /// Most samples that a query may hold at one time (`--query.max-samples`).
    pub samples_max: usize,
    /// Step of subqueries without one. By default it is Prometheus' evaluation interval.
    pub subquery_step_ms: i64,
    /// Whether to count the samples that each step sees.
    pub count_samples: bool,
    /// Whether metric names are dropped at the end of the query, not by each function.
    pub delayed_name_removal: bool,
    /// Threads that evaluate one query. The result is the same for any number.
    pub workers: Workers,
}

impl Default for EngineOptions {
    fn default() -> EngineOptions {
        EngineOptions {
            lookback_ms: 5 * 60_000,
            samples_max: 50_000_000,
            subquery_step_ms: 60_000,
            count_samples: false,
            delayed_name_removal: false,
            workers: Workers::one(),
        }
    }
}

impl Plan {
    /// Parses a query and finds the requests of its selectors.
    pub fn new(query: &str, times: QueryTimes, options: EngineOptions) -> Result<Plan, QueryError> {
        let mut regexes = Regexes::default();
        let expr = parse_with(query, &mut regexes)?;
        let (kind, grid, end_ms) = grid_of(times, &expr, &options)?;
        let range_ms = end_ms.saturating_sub(grid.start_ms);
        let tree = Tree::new(query, expr, &regexes, grid.step_ms, range_ms)?;
        Ok(Plan::of(tree, kind, grid, end_ms, options))
    }

    fn of(tree: Tree, kind: QueryKind, grid: Grid, end_ms: i64, options: EngineOptions) -> Plan {
        let mut plan = Plan {
            query: tree.query,
            statistics_only: of_statistics(&tree.expr),
            expr: tree.expr,
            kind,
            grid,
            role: Role::Root(Vec::new()),
            root: Vec::new(),
            is_piece: false,
            shard_matchers: 0,
            has_last_step: true,
            start_ms: grid.start_ms,
            step_ms: grid.step_ms,
            end_ms,
            options,
            requests: Vec::new(),
            request_of: Vec::new(),
            aggregates: Vec::new(),
            regex_bytes: tree.regex_bytes,
        };
        for (id, request) in plan.needed() {
            plan.add(id, request);
        }
        plan
    }

    #[must_use]
    pub fn piece(&self, steps: Range<usize>) -> Plan {
        let mut piece = Plan {
            grid: Grid { start_ms: self.grid.at(steps.start), count: steps.len(), ..self.grid },
            requests: Vec::new(),
            is_piece: true,
            shard_matchers: 0,
            has_last_step: self.has_last_step && steps.end == self.grid.count,
            ..self.clone()
        };
        // What is read of downsampled data also depends on the expressions around its root.
        for (id, request) in piece.needed() {
            let resolution_max_ms = self.requests[self.request_of[id]].resolution_max_ms;
            piece.add(id, SelectRequest { resolution_max_ms, ..request });
        }
        piece.aggregates.clone_from(&self.aggregates);
        piece
    }

    /// The request of each selector, by its id.
    fn needed(&self) -> Vec<(usize, SelectRequest)> {
        let mut found = Vec::new();
        self.collect(self.root(), Times::of(self.grid), self.grid.step_ms, "", &mut found);
        found
    }

    /// Whether it reads only some of the query's input.
    pub fn is_piece(&self) -> bool {
        self.is_piece
    }

    /// The matchers that limit its requests to a share of the series.
    pub fn shard_matchers(&self) -> &[Matcher] {
        let all = self.requests.first().map_or(&[][..], |request| &request.matchers);
        &all[all.len().saturating_sub(self.shard_matchers)..]
    }

    /// Whether its requests end where those of the whole query do.
    pub fn has_last_step(&self) -> bool {
        self.has_last_step
    }

    /// The requests for all series that the evaluation needs, each once.
    pub fn requests(&self) -> &[SelectRequest] {
        &self.requests
    }

    pub fn query(&self) -> &str {
        &self.query
    }

    pub fn expr(&self) -> &Expr {
        &self.expr
    }

    /// The times at which the query is evaluated.
    pub fn grid(&self) -> Grid {
        self.grid
    }

    /// About how much memory the plan takes while its series are selected. Searches cache as much
    /// as their patterns take.
    pub(crate) fn bytes(&self) -> usize {
        let matchers: usize = self.requests.iter().map(|request| request.matchers.len()).sum();
        COPIES * (self.query.len() + matchers * size_of::<Matcher>()) + 2 * self.regex_bytes
    }

    pub(crate) fn request_of(&self, selector: &Selector) -> usize {
        self.request_of[selector.id]
    }

    /// What a selector needs of downsampled data.
    pub(crate) fn aggregate_of(&self, selector: &Selector) -> Aggregate {
        self.aggregates[selector.id]
    }

    /// Whether a selector's histograms need no buckets.
    pub(crate) fn needs_statistics_only(&self, selector: &Selector) -> bool {
        self.statistics_only.contains(&selector.id)
    }

    /// The time that `@` and `offset` make of the time of a step.
    pub(crate) fn shifted(&self, shift: &TimeShift, time_ms: i64) -> i64 {
        let fixed = match shift.at {
            None => time_ms,
            Some(At::Timestamp(at)) => at,
            Some(At::Start) => self.start_ms,
            Some(At::End) => self.end_ms,
        };
        fixed.saturating_sub(shift.offset_ms)
    }

    /// The times at which a subquery is evaluated for all steps of the outer grid: multiples of its
    /// own step. `None` if there are none.
    pub(crate) fn subquery_grid(
        &self,
        shift: &TimeShift,
        grid: Grid,
        range_ms: i64,
        step_ms: Option<i64>,
    ) -> Option<Grid> {
        let step = step_ms.unwrap_or(self.options.subquery_step_ms);
        let after = self.shifted(shift, grid.start_ms).saturating_sub(range_ms);
        let end = self.shifted(shift, grid.end_ms());
        let start = after.div_euclid(step).saturating_add(1).saturating_mul(step);
        if start > end {
            return None;
        }
        let count = usize::try_from((end.abs_diff(start) / step.unsigned_abs()).saturating_add(1));
        Some(Grid { start_ms: start, step_ms: step, count: count.unwrap_or(usize::MAX) })
    }

    fn add(&mut self, selector_id: usize, request: SelectRequest) {
        let aggregate = Aggregate::of(request.function);
        let resolution_max_ms = request.resolution_max_ms;
        let SelectRequest { latest_only, range_ms, function, .. } = request;
        let usable_ms = request.usable_resolution_ms();
        let index = self
            .requests
            .iter()
            .position(|other| {
                (other.start_ms, other.end_ms) == (request.start_ms, request.end_ms)
                    // Sources read downsampled data and HA pairs differently for an instant.
                    && (other.range_ms == 0) == (range_ms == 0)
                    && other.matchers == request.matchers
            })
            .unwrap_or_else(|| {
                // Keep one more than allowed, so that the engine refuses the plan.
                if self.requests.len() > SELECTORS_MAX {
                    return SELECTORS_MAX;
                }
                self.requests.push(request);
                self.requests.len() - 1
            });
        if self.request_of.len() <= selector_id {
            self.request_of.resize(selector_id + 1, 0);
            self.aggregates.resize(selector_id + 1, Aggregate::default());
        }
        self.request_of[selector_id] = index;
        self.aggregates[selector_id] = aggregate;
        let request = &mut self.requests[index];
        request.resolution_max_ms = request.resolution_max_ms.min(resolution_max_ms);
        request.latest_only &= latest_only;
        if range_ms == request.range_ms && usable_ms < request.usable_resolution_ms() {
            request.function = function;
        }
    }

    /// Appends the requests of all selectors in `expr`, which is evaluated at `times`.
    fn collect(
        &self,
        expr: &Expr,
        times: Times,
        step_ms: i64,
        function: &'static str,
        found: &mut Vec<(usize, SelectRequest)>,
    ) {
        // Through a subquery, a sum and a choice of series, a rate still reads counters.
        let is_of_counters = Aggregate::of(function) == Aggregate::Counter;
        // A downsampled total has lost its resets, and a mean shows each one twice. Only a plain
        // sum of them gives the rate of the raw samples.
        let computes = match &expr.kind {
            ExprKind::Aggregate { op, .. } => op.name() != "sum",
            ExprKind::Binary { .. } | ExprKind::Unary { .. } | ExprKind::Call { .. } => true,
            _ => false,
        };
        let needs_raw = is_of_counters && computes && legs::has_totals(expr);
        let times = if needs_raw { Times { resolution_max_ms: 0, ..times } } else { times };
        match &expr.kind {
            ExprKind::Selector(selector) => {
                let request = self.request(selector, times, None, step_ms, function);
                found.push((selector.id, request));
            }
            ExprKind::Range { selector, range_ms, .. } => {
                let request = self.request(selector, times, Some(*range_ms), step_ms, function);
                found.push((selector.id, request));
            }
            ExprKind::Subquery { expr, range_ms, step_ms, shift, .. } => {
                let end = self.shifted(shift, times.end);
                let start = self.shifted(shift, times.start).saturating_sub(*range_ms);
                let step = step_ms.unwrap_or(self.options.subquery_step_ms);
                let needed_ms = resolution::of_subquery(function, *range_ms, step);
                let resolution_max_ms = times.resolution_max_ms.min(needed_ms);
                let inner = if is_of_counters { function } else { "" };
                self.collect(expr, Times { start, end, resolution_max_ms }, step, inner, found);
            }
            ExprKind::Binary { op: BinaryOp::And | BinaryOp::Unless, lhs, rhs, .. }
                if is_of_counters =>
            {
                self.collect(lhs, times, step_ms, function, found);
                self.collect(rhs, times, step_ms, "", found);
            }
            _ => {
                let inner = match &expr.kind {
                    ExprKind::Call { function, .. } => function.name,
                    ExprKind::Aggregate { op, .. } if is_of_counters && op.name() == "sum" => {
                        function
                    }
                    ExprKind::Aggregate { op, .. } => op.name(),
                    ExprKind::Paren(_) => function,
                    ExprKind::Binary { op: BinaryOp::Add | BinaryOp::Or, .. } if is_of_counters => {
                        function
                    }
                    _ => "",
                };
                for child in expr.children() {
                    self.collect(child, times, step_ms, inner, found);
                }
            }
        }
    }

    /// The request of a range selector, or of an instant selector, which has no range.
    fn request(
        &self,
        selector: &Selector,
        times: Times,
        range_ms: Option<i64>,
        step_ms: i64,
        function: &'static str,
    ) -> SelectRequest {
        let lookback = self.options.lookback_ms;
        let start = self.shifted(&selector.shift, times.start);
        let end = self.shifted(&selector.shift, times.end);
        let before = match range_ms {
            None => lookback,
            Some(range_ms) if selector.extension.is_none() => range_ms,
            // An `anchored` or `smoothed` range also sees a sample before its window.
            Some(range_ms) => range_ms.saturating_add(lookback),
        };
        let after = if selector.extension == Some(Extension::Smoothed) { lookback } else { 0 };
        let needed_ms = match range_ms {
            Some(range_ms) => resolution::of_range(function, range_ms),
            // It looks for a sample on each side, within the lookback.
            None if selector.extension == Some(Extension::Smoothed) => {
                resolution::of_range("", lookback)
            }
            None => i64::MAX,
        };
        SelectRequest {
            matchers: selector.matchers.clone(),
            start_ms: start.saturating_sub(before).saturating_add(1),
            end_ms: end.saturating_add(after),
            step_ms,
            range_ms: range_ms.unwrap_or(0),
            function,
            resolution_max_ms: times.resolution_max_ms.min(needed_ms),
            labels_only: false,
            latest_only: range_ms.is_none() && selector.extension.is_none() && start == end,
        }
    }
}

/// A parsed query whose durations are computed for one step and range.
#[derive(Clone, Debug)]
struct Tree {
    query: Arc<str>,
    expr: Arc<Expr>,
    regex_bytes: usize,
}

impl Tree {
    fn new(
        query: &str,
        mut expr: Expr,
        regexes: &Regexes,
        step_ms: i64,
        range_ms: i64,
    ) -> Result<Tree, QueryError> {
        resolve(query, &mut expr, step_ms, range_ms)?;
        info::complete(&mut expr);
        Ok(Tree { query: Arc::from(query), expr: Arc::new(expr), regex_bytes: regexes.bytes() })
    }
}

/// First and last time at which an expression is evaluated.
#[derive(Clone, Copy)]
struct Times {
    start: i64,
    end: i64,
    /// The coarsest data that the subqueries around the expression allow.
    resolution_max_ms: i64,
}

impl Times {
    fn of(grid: Grid) -> Times {
        Times { start: grid.start_ms, end: grid.end_ms(), resolution_max_ms: i64::MAX }
    }
}

#[cfg(test)]
mod tests;
