//! topk and bottomk: the highest or lowest values of each step. As the rows stream in, only those
//! are kept that are among the best so far at some step.
//!
//! Of equal values, the one whose labels sort first wins. The order of rows depends on the nodes
//! that responded and on how the query was split, and a result must not.

use std::cell::LazyCell;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::rc::Rc;

use super::Aggregation;
use super::with_parameter::count_of;
use crate::dictionary::{Interner, PairId};
use crate::error::QueryError;
use crate::eval::groups::{Groups, Keying};
use crate::eval::scalars::Scalar;
use crate::eval::{Run, SAMPLE_BYTES, Sink};
use crate::matrix::{Matrix, row_bytes};
use crate::plan::{Grid, QueryKind};
use crate::row::is_present;
use crate::syntax::AggregateOp;

/// A value among the best. The worst one is the greatest in the heap, as it is removed first.
struct Best {
    value: f64,
    /// Index among the kept rows.
    row: usize,
    /// See [`sort_key`].
    labels: Rc<String>,
    top: bool,
}

impl Ord for Best {
    fn cmp(&self, other: &Best) -> Ordering {
        rank(self.top, self.value, other.value)
            .then_with(|| (&self.labels, self.row).cmp(&(&other.labels, other.row)))
    }
}

impl PartialOrd for Best {
    fn partial_cmp(&self, other: &Best) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Best {
    fn eq(&self, other: &Best) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Best {}

struct Group {
    /// One heap for each step.
    steps: Vec<BinaryHeap<Best>>,
    /// Indices of its kept rows, ascending.
    rows: Vec<usize>,
    /// Values that all heaps together have room for.
    capacity: usize,
}

impl Run<'_> {
    pub(super) fn top_rows(
        &mut self,
        aggregation: &Aggregation<'_>,
        param: &Scalar,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let top = aggregation.op == AggregateOp::Topk;
        // The counts, and the values that one row may add to the heaps.
        let mut memory = self.reserve_steps(grid, size_of::<usize>() + size_of::<Best>())?;
        let counts: Vec<usize> = (0..grid.count).map(|step| count_of(param.at(step))).collect();
        let keying = Keying::grouping(self, aggregation.labels, aggregation.without);
        let mut numbers = Groups::default();
        let mut groups = Vec::<Group>::new();
        let mut kept = Matrix::new(grid.count);
        self.stream_ranked(aggregation, grid, &mut |run, row| {
            let (number, new) = numbers.number(keying.key(run, row.labels));
            if new {
                run.charge(grid.count)?;
                let heap_bytes = size_of::<BinaryHeap<Best>>() - SAMPLE_BYTES;
                let key_bytes = row_bytes(1, numbers.labels.get(number).len());
                run.account.grow(&mut memory, grid.count * heap_bytes + key_bytes)?;
                let steps = counts.iter().map(|_| BinaryHeap::new()).collect();
                groups.push(Group { steps, rows: Vec::new(), capacity: 0 });
            }
            let group = &mut groups[number];
            let capacity = group.capacity;
            let labels = LazyCell::new(|| Rc::new(sort_key(&run.names, row.labels)));
            if group.offer(top, kept.len(), &labels, &row.values, &counts) {
                let bytes = (group.capacity - capacity) * size_of::<Best>() + labels.capacity();
                drop(labels);
                run.account.grow(&mut memory, bytes)?;
                group.rows.push(kept.len());
                run.keep(&mut kept, row)?;
            }
            Ok(())
        })?;
        self.discharge(groups.len() * grid.count);
        // The result of an instant query is sorted by rank.
        let ranked = self.plan.kind == QueryKind::Instant && grid.count == 1;
        let best = best_only(&kept, groups, ranked);
        self.release(&kept);
        drop((kept, memory));
        self.charge(best.samples())?;
        self.charge_rows(best.row_bytes())?;
        self.forward(best, sink)
    }
}

impl Group {
    /// Adds the values of a row that are among the best. Returns whether there was any.
    fn offer(
        &mut self,
        top: bool,
        row: usize,
        labels: &LazyCell<Rc<String>, impl FnOnce() -> Rc<String>>,
        values: &[f64],
        counts: &[usize],
    ) -> bool {
        let mut taken = false;
        let slots = values.iter().zip(counts).zip(&mut self.steps);
        for ((value, count), heap) in slots.filter(|((value, _), _)| is_present(**value)) {
            let best = || Best { value: *value, row, labels: Rc::clone(labels), top };
            if heap.len() < *count {
                let capacity = heap.capacity();
                if capacity == 0 {
                    // A push would make room for four, and most groups keep fewer.
                    heap.reserve_exact(1);
                }
                heap.push(best());
                self.capacity += heap.capacity() - capacity;
                taken = true;
            } else if let Some(mut worst) = heap.peek_mut()
                && rank(top, *value, worst.value)
                    .then_with(|| (**labels).cmp(&worst.labels))
                    .is_lt()
            {
                *worst = best();
                taken = true;
            }
        }
        taken
    }
}

/// The kept rows, group by group, with only the best values.
fn best_only(kept: &Matrix, groups: Vec<Group>, ranked: bool) -> Matrix {
    let mut best = Matrix::new(kept.steps());
    let mut place = vec![0; kept.len()];
    for group in groups {
        let steps: Vec<Vec<Best>> =
            group.steps.into_iter().map(BinaryHeap::into_sorted_vec).collect();
        let by_rank = steps.first().filter(|_| ranked);
        let rows = by_rank.map_or(group.rows, |best| best.iter().map(|b| b.row).collect());
        for row in rows {
            place[row] = best.len();
            best.push_empty(kept.labels(row), kept.drop_name(row));
        }
        for (step, values) in steps.into_iter().enumerate() {
            for Best { value, row, .. } in values {
                best.values_mut(place[row])[step] = value;
            }
        }
    }
    best
}

/// A text that sorts as the labels do.
fn sort_key(names: &Interner, labels: &[PairId]) -> String {
    let pairs = labels.iter().map(|pair| names.pair(*pair));
    let bytes = pairs.clone().map(|(name, value)| name.len() + value.len() + 2).sum();
    let mut key = String::with_capacity(bytes);
    key.extend(pairs.flat_map(|(name, value)| [name, "\0", value, "\0"]));
    key
}

/// Orders by rank: the highest value first (the lowest, unless `top`), NaN last.
fn rank(top: bool, a: f64, b: f64) -> Ordering {
    match (a.is_nan(), b.is_nan()) {
        (true, true) => Ordering::Equal,
        (true, false) => Ordering::Greater,
        (false, true) => Ordering::Less,
        _ if top => b.partial_cmp(&a).unwrap_or(Ordering::Equal),
        _ => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
    }
}
