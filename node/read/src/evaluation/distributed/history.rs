//! Divides the steps of a range query that need the bucket into pieces for different nodes.
//!
//! Pieces begin at fixed times, and go to the nodes in turn. So a dashboard's next query finds each
//! piece in the cache of the same node.

use std::ops::Range;

use query::pieces::Splitting;
use query::{Grid, Plan, SelectRequest};

use crate::context::TimeRange;
use crate::evaluation::workspace::QuerySpace;

const DAY_MS: i64 = 24 * 3_600_000;
/// More pieces would even out the load, but each reads the index of its blocks again.
const PIECES_PER_NODE_MAX: i64 = 3;

/// One piece: consecutive steps of a range query.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StepRange {
    pub steps: Range<usize>,
    /// The piece's index, counted from the Unix epoch. It determines the node.
    pub number: i64,
}

/// Whether a query is long enough for several pieces.
pub(super) fn may_be_divided(plan: &Plan, space: &QuerySpace) -> bool {
    let grid = plan.grid();
    let is_long = grid.end_ms().saturating_sub(grid.start_ms) > DAY_MS;
    grid.count > 1
        && (is_long && space.context().sources.list_version().is_some() || is_forced(space))
}

/// Whether a request reads enough history to be worth several nodes.
pub(super) fn is_long(request: &SelectRequest) -> bool {
    request.end_ms.saturating_sub(request.start_ms) > 2 * DAY_MS
}

pub(super) fn is_forced(space: &QuerySpace) -> bool {
    space.settings.splitting == Splitting::Always
}

/// Divides a plan's steps into pieces, up to the last step that reads `stored` times. Returns no
/// pieces if a single one would contain all steps.
pub(super) fn pieces_of(plan: &Plan, stored: TimeRange, nodes: usize) -> Vec<StepRange> {
    let first = plan.piece(0..1);
    let requests = first.requests().iter();
    let window_ms = requests.clone().map(|it| it.end_ms.saturating_sub(it.start_ms)).max();
    let lag_ms = requests.map(|it| plan.grid().start_ms.saturating_sub(it.start_ms)).max();
    let end_ms = stored.end_ms.saturating_add(lag_ms.unwrap_or(0));
    let span_min_ms = window_ms.unwrap_or(0).max(DAY_MS);
    pieces(plan.grid(), TimeRange { end_ms, ..stored }, span_min_ms, nodes)
}

/// Two pieces for the first half of the steps, however short they are.
pub(super) fn forced_pieces(grid: Grid) -> Vec<StepRange> {
    let halves = [(0..grid.count / 4, 0), (grid.count / 4..grid.count / 2, 1)].into_iter();
    let pieces = halves.map(|(steps, number)| StepRange { steps, number });
    pieces.filter(|piece| !piece.steps.is_empty()).collect()
}

fn pieces(grid: Grid, stored: TimeRange, span_min_ms: i64, nodes: usize) -> Vec<StepRange> {
    let first_ms = stored.start_ms.max(grid.start_ms);
    let last_ms = stored.end_ms.min(grid.end_ms());
    let even_ms = last_ms.saturating_sub(first_ms) / (PIECES_PER_NODE_MAX * nodes.max(1) as i64);
    let days = (span_min_ms.max(even_ms) - 1) / DAY_MS + 1;
    let span_ms = (days.unsigned_abs().next_power_of_two() as i64).saturating_mul(DAY_MS);
    let mut pieces: Vec<StepRange> = Vec::new();
    for step in (0..grid.count).take_while(|step| grid.at(*step) <= last_ms) {
        let number = grid.at(step).max(first_ms).div_euclid(span_ms);
        match pieces.last_mut().filter(|last| last.number == number) {
            Some(last) => last.steps.end = step + 1,
            None => pieces.push(StepRange { steps: step..step + 1, number }),
        }
    }
    pieces.retain(|piece| piece.steps.len() < grid.count);
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first steps and the numbers of the pieces of a query with one step per day.
    fn borders(days: Range<i64>, stored: Range<i64>, nodes: usize) -> Vec<(usize, i64)> {
        let count = days.clone().count();
        let grid = Grid { start_ms: days.start * DAY_MS + 5, step_ms: DAY_MS, count };
        let stored = TimeRange { start_ms: stored.start * DAY_MS, end_ms: stored.end * DAY_MS - 1 };
        let pieces = pieces(grid, stored, DAY_MS, nodes);
        assert!(pieces.windows(2).all(|two| two[0].steps.end == two[1].steps.start));
        pieces.into_iter().map(|piece| (piece.steps.start, piece.number)).collect()
    }

    #[test]
    fn a_later_query_has_the_same_pieces() {
        assert_eq!(borders(100..110, 0..200, 1), [(0, 25), (4, 26), (8, 27)]);
        assert_eq!(borders(103..113, 0..200, 1), [(0, 25), (1, 26), (5, 27), (9, 28)]);
    }

    #[test]
    fn only_the_times_in_the_bucket_count() {
        assert_eq!(borders(0..365, 300..303, 6), [(0, 300), (301, 301), (302, 302)]);
        assert_eq!(borders(0..365, 0..1, 6), [(0, 0)]);
        assert_eq!(borders(0..365, 364..365, 6), []);
        assert_eq!(borders(0..30, 0..30, 6).len(), 15);
    }
}
