//! Dense accumulators `[group][step]` for the aggregations that fold one value after the other.

use proto::kahan::Sum;
use serde::{Deserialize, Serialize};

use crate::eval::SAMPLE_BYTES;
use crate::eval::means::Mean;
use crate::row::{ABSENT, Values, is_present, present_mut, present_span};
use crate::syntax::AggregateOp;

/// Count, mean, and sum of the squared distances from the mean (Welford's method).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Variance {
    count: f64,
    mean: f64,
    squares: f64,
}

impl Variance {
    #[inline]
    fn add(&mut self, value: f64) {
        self.count += 1.0;
        let delta = value - self.mean;
        self.mean += delta / self.count;
        self.squares += delta * (value - self.mean);
    }

    /// Chan's formula.
    fn merge(&mut self, other: &Variance) {
        if self.count == 0.0 {
            *self = *other;
        } else if other.count > 0.0 {
            let count = self.count + other.count;
            let delta = other.mean - self.mean;
            self.mean += delta * (other.count / count);
            self.squares += other.squares + delta * delta * (self.count * other.count / count);
            self.count = count;
        }
    }

    fn finish(&self) -> f64 {
        self.squares / self.count
    }
}

/// The aggregations that fold one value after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Fold {
    Sum,
    Avg,
    Stddev,
    Stdvar,
    Count,
    Min,
    Max,
    Group,
}

/// The accumulators of an aggregation: one for each group and step.
#[derive(Serialize, Deserialize)]
pub(super) struct Accumulators {
    fold: Fold,
    groups: Vec<Group>,
}

/// The accumulators of a group at each step.
#[derive(Serialize, Deserialize)]
pub(super) enum Group {
    /// The values of the only row so far.
    One(Box<[f64]>),
    Sums {
        /// [`ABSENT`] while there is no value.
        sums: Box<[f64]>,
        /// What rounding has taken from each sum; empty until a second row comes.
        lost: Box<[f64]>,
    },
    Means(Box<[Mean]>),
    Variances(Box<[Variance]>),
    /// Counts, minima, maxima, or ones.
    Plain(Box<[f64]>),
}

impl Accumulators {
    /// Accumulators for an operator; `None` if it needs all values of a group at once.
    pub(super) fn new(op: AggregateOp) -> Option<Accumulators> {
        let fold = match op {
            AggregateOp::Sum => Fold::Sum,
            AggregateOp::Avg => Fold::Avg,
            AggregateOp::Stddev => Fold::Stddev,
            AggregateOp::Stdvar => Fold::Stdvar,
            AggregateOp::Count => Fold::Count,
            AggregateOp::Min => Fold::Min,
            AggregateOp::Max => Fold::Max,
            AggregateOp::Group => Fold::Group,
            AggregateOp::Topk
            | AggregateOp::Bottomk
            | AggregateOp::Limitk
            | AggregateOp::LimitRatio
            | AggregateOp::CountValues
            | AggregateOp::Quantile => return None,
        };
        Some(Accumulators { fold, groups: Vec::new() })
    }

    /// Adds a group with its first row. Many groups never get a second one.
    pub(super) fn begin(&mut self, first: Values<'_>) {
        self.groups.push(Group::One(first.into_boxed()));
    }

    /// Memory that a group needs for a further row, beyond that of one sample for each step.
    #[inline]
    pub(super) fn growth_bytes(&self, group: usize) -> usize {
        let Group::One(first) = &self.groups[group] else { return 0 };
        first.len() * (self.slot_bytes() - SAMPLE_BYTES)
    }

    /// Memory of one step of a group with several rows.
    #[inline]
    pub(super) fn slot_bytes(&self) -> usize {
        match self.fold {
            Fold::Avg => size_of::<Mean>(),
            Fold::Stddev | Fold::Stdvar => size_of::<Variance>(),
            Fold::Sum | Fold::Count | Fold::Min | Fold::Max | Fold::Group => SAMPLE_BYTES,
        }
    }

    pub(super) fn add(&mut self, group: usize, row: &[f64]) {
        let group = &mut self.groups[group];
        if let Group::One(first) = group {
            let first = std::mem::take(first);
            *group = Group::of(self.fold, first);
        }
        group.add(self.fold, row);
    }

    /// Adds the rows of another aggregation's group. The next free number begins a group.
    pub(super) fn merge(&mut self, group: usize, mut other: Group) {
        let Some(own) = self.groups.get_mut(group) else { return self.groups.push(other) };
        if matches!(own, Group::One(_)) {
            std::mem::swap(own, &mut other);
        }
        match other {
            Group::One(row) => self.add(group, &row),
            other => own.merge(self.fold, &other),
        }
    }

    pub(super) fn into_groups(self) -> impl Iterator<Item = Group> {
        self.groups.into_iter()
    }

    /// The result of each group.
    pub(super) fn finish(self) -> impl Iterator<Item = Box<[f64]>> {
        let fold = self.fold;
        self.groups.into_iter().map(move |group| match group {
            Group::One(first) => Group::of(fold, first).finish(fold),
            group => group.finish(fold),
        })
    }
}

impl Group {
    /// The accumulators after one row.
    fn of(fold: Fold, first: Box<[f64]>) -> Group {
        let mut group = match fold {
            Fold::Sum => {
                // As if added to a sum of zero: -0.0 becomes 0.0, and rounding takes nothing.
                let mut sums = first;
                present_mut(&mut sums).for_each(|(_, sum)| *sum += 0.0);
                return Group::Sums { sums, lost: Box::default() };
            }
            Fold::Avg => Group::Means(vec![Mean::default(); first.len()].into()),
            Fold::Stddev | Fold::Stdvar => {
                Group::Variances(vec![Variance::default(); first.len()].into())
            }
            Fold::Count | Fold::Min | Fold::Max | Fold::Group => {
                let mut slots = first;
                present_mut(&mut slots).for_each(|(_, slot)| *slot = plain(fold, ABSENT, *slot));
                return Group::Plain(slots);
            }
        };
        group.add(fold, &first);
        group
    }

    fn add(&mut self, fold: Fold, row: &[f64]) {
        match self {
            Group::One(_) => {}
            Group::Sums { sums, lost } => {
                if lost.is_empty() {
                    *lost = vec![0.0; sums.len()].into();
                }
                add_to_sums(sums, lost, row);
            }
            Group::Means(slots) => {
                let slots = slots.iter_mut().zip(row).filter(|(_, v)| is_present(**v));
                slots.for_each(|(slot, value)| slot.add(*value));
            }
            Group::Variances(slots) => {
                let slots = slots.iter_mut().zip(row).filter(|(_, v)| is_present(**v));
                slots.for_each(|(slot, value)| slot.add(*value));
            }
            // With a constant operator the loop has no branches.
            Group::Plain(slots) => match fold {
                Fold::Min => add_to_plain(Fold::Min, slots, row),
                Fold::Max => add_to_plain(Fold::Max, slots, row),
                Fold::Count => add_to_plain(Fold::Count, slots, row),
                fold => add_to_plain(fold, slots, row),
            },
        }
    }

    /// Both have several rows of the same aggregation.
    fn merge(&mut self, fold: Fold, other: &Group) {
        match (self, other) {
            (Group::Sums { sums, lost }, Group::Sums { sums: others, lost: also_lost }) => {
                add_to_sums(sums, lost, others);
                lost.iter_mut().zip(also_lost).for_each(|(lost, also_lost)| *lost += also_lost);
            }
            (Group::Means(slots), Group::Means(others)) => {
                slots.iter_mut().zip(others).for_each(|(slot, other)| slot.merge(other));
            }
            (Group::Variances(slots), Group::Variances(others)) => {
                slots.iter_mut().zip(others).for_each(|(slot, other)| slot.merge(other));
            }
            (Group::Plain(slots), Group::Plain(others)) => {
                for (slot, other) in slots.iter_mut().zip(others).filter(|(_, v)| is_present(**v)) {
                    *slot = match fold {
                        Fold::Count if is_present(*slot) => *slot + other,
                        Fold::Count => *other,
                        _ => plain(fold, *slot, *other),
                    };
                }
            }
            _ => unreachable!("groups of one aggregation have the same kind"),
        }
    }

    fn finish(self, fold: Fold) -> Box<[f64]> {
        match self {
            Group::One(values) | Group::Plain(values) => values,
            Group::Sums { mut sums, lost } => {
                let slots = sums.iter_mut().zip(&lost).filter(|(sum, _)| is_present(**sum));
                slots.for_each(|(sum, lost)| *sum = Sum { sum: *sum, compensation: *lost }.both());
                sums
            }
            Group::Means(slots) => slots
                .iter()
                .map(|mean| if mean.count > 0.0 { mean.finish() } else { ABSENT })
                .collect(),
            Group::Variances(slots) => {
                let is_stddev = fold == Fold::Stddev;
                slots
                    .iter()
                    .map(|slot| match slot.finish() {
                        _ if slot.count == 0.0 => ABSENT,
                        variance if is_stddev => variance.sqrt(),
                        variance => variance,
                    })
                    .collect()
            }
        }
    }
}

/// Adds a row without branches, so that the compiler can vectorise the loop.
fn add_to_sums(sums: &mut [f64], lost: &mut [f64], row: &[f64]) {
    let span = present_span(row);
    let slots = sums[span.start..].iter_mut().zip(&mut lost[span.start..]);
    for ((sum, lost), value) in slots.zip(&row[span]) {
        let before = if is_present(*sum) { *sum } else { 0.0 };
        let mut next = Sum { sum: before, compensation: *lost };
        next.add(*value);
        let is_there = is_present(*value);
        *sum = if is_there { next.sum } else { *sum };
        *lost = if is_there { next.compensation } else { *lost };
    }
}

#[inline(always)]
fn add_to_plain(fold: Fold, slots: &mut [f64], row: &[f64]) {
    let span = present_span(row);
    for (slot, value) in slots[span.start..].iter_mut().zip(&row[span]) {
        *slot = if is_present(*value) { plain(fold, *slot, *value) } else { *slot };
    }
}

#[inline]
fn plain(fold: Fold, slot: f64, value: f64) -> f64 {
    let first = !is_present(slot);
    match fold {
        Fold::Group => 1.0,
        Fold::Count if first => 1.0,
        Fold::Count => slot + 1.0,
        // Any number replaces a NaN.
        Fold::Min if first || slot > value || slot.is_nan() => value,
        Fold::Max if first || slot < value || slot.is_nan() => value,
        Fold::Min | Fold::Max | Fold::Sum | Fold::Avg | Fold::Stddev | Fold::Stdvar => slot,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results of the groups. Each row comes with the number of its group.
    fn folded(op: AggregateOp, rows: &[(usize, [f64; 2])]) -> Vec<Box<[f64]>> {
        let mut accumulators = Accumulators::new(op).unwrap();
        for (group, mut row) in rows.iter().copied() {
            match group < accumulators.groups.len() {
                true => accumulators.add(group, &row),
                false => accumulators.begin(Values::Borrowed(&mut row)),
            }
        }
        accumulators.finish().collect()
    }

    #[test]
    fn groups_are_absent_where_nothing_was() {
        let rows = [(0, [ABSENT, -0.0]), (1, [1.0, ABSENT]), (1, [2.0, ABSENT])];
        let sums = folded(AggregateOp::Sum, &rows);
        assert!(!is_present(sums[0][0]) && !is_present(sums[1][1]));
        assert_eq!((sums[0][1].to_bits(), sums[1][0]), (0, 3.0));
    }

    #[test]
    fn a_first_row_counts_like_any_other() {
        use AggregateOp::*;
        for op in [Sum, Avg, Stddev, Stdvar, Count, Min, Max, Group] {
            let x = [5.0, ABSENT];
            let y = [-3.0, 7.0];
            let one = folded(op, &[(0, [ABSENT; 2]), (0, x)]);
            assert_eq!(one[0][0], folded(op, &[(0, x)])[0][0], "{op:?}");
            assert_eq!(folded(op, &[(0, x), (0, y)]), folded(op, &[(0, y), (0, x)]), "{op:?}");
        }
    }
}
