//! Arithmetic and comparison of two vectors: one hash join on label ids for all steps.

use std::collections::BTreeMap;

use super::binary::Operation;
use super::groups::{Groups, Keying};
use super::labels::with_label;
use super::{
    ABSENT, Matrix, Row, RowLabels, Run, Sink, ValueRef, Values, any_present, is_present, put,
};
use crate::annotations::NoteSet;
use crate::dictionary::{NameId, PairId};
use crate::error::QueryError;
use crate::histogram_column::HistogramColumn;
use crate::plan::Grid;
use crate::syntax::{Cardinality, Expr, Matching};

const MANY_TO_ONE: &str = "multiple matches for labels: many-to-one matching must be explicit \
                           (group_left/group_right)";
const NOT_UNIQUE: &str = "multiple matches for labels: grouping labels must ensure unique matches";

struct Join<'m> {
    operation: Operation,
    matching: &'m Matching,
    keying: Keying,
    include: Vec<NameId>,
    /// The left side, but with `group_right` the right side.
    many: Matrix,
    /// The other side.
    one: Matrix,
    /// Replaces a missing series of `many`.
    many_fill: Option<f64>,
    /// Replaces a missing series of `one`.
    one_fill: Option<f64>,
}

/// The rows so far.
struct Joined {
    rows: Matrix,
    /// The steps at which the current group has a pair that the operator takes.
    matched: Vec<bool>,
    /// The same by the labels of the result, where a filter could hide a duplicate from `rows`.
    filtered: BTreeMap<Vec<PairId>, Vec<bool>>,
}

/// A series of one side, without its floats. A fill has no histograms.
struct Partner<'m> {
    labels: &'m [PairId],
    histograms: &'m HistogramColumn,
}

impl<'m> Partner<'m> {
    fn of(matrix: &'m Matrix, index: usize) -> Partner<'m> {
        Partner { labels: matrix.labels(index), histograms: matrix.histograms(index) }
    }
}

impl Run<'_> {
    pub(super) fn join_rows(
        &mut self,
        operation: Operation,
        lhs: &Expr,
        rhs: &Expr,
        matching: &Matching,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let left = self.collect(lhs, grid)?;
        let right = self.collect(rhs, grid)?;
        let fills = matching.fill_left.is_some() || matching.fill_right.is_some();
        if (left.len() == 0 || right.len() == 0) && !fills {
            self.release(&left);
            self.release(&right);
            return Ok(());
        }
        let swapped = matching.cardinality == Cardinality::OneToMany;
        let left = (left, matching.fill_left);
        let right = (right, matching.fill_right);
        let ((many, many_fill), (one, one_fill)) =
            if swapped { (right, left) } else { (left, right) };
        let keying = Keying::matching(self, matching);
        let include = matching.include.iter().map(|name| self.names.intern_name(name)).collect();
        let join = Join { operation, matching, keying, include, many, one, many_fill, one_fill };
        let out = self.join(&join, grid)?;
        self.release(&join.many);
        self.release(&join.one);
        let out = out.merge_equal_labels().map_err(|_| QueryError::execution(NOT_UNIQUE))?;
        self.forward(out, sink)
    }

    fn join(&mut self, join: &Join<'_>, grid: Grid) -> Result<Matrix, QueryError> {
        let mut groups = Groups::default();
        let ones = self.members(&mut groups, join, &join.one);
        let many = self.members(&mut groups, join, &join.many);
        let all: Vec<usize> = (0..join.many.len()).collect();
        let mut many_present = steps_present(&join.many, &all);
        if join.many_fill.is_some() || join.one_fill.is_some() {
            many_present.fill(true);
        }
        let rows = Matrix::new(grid.count);
        let mut out = Joined { rows, matched: vec![false; grid.count], filtered: BTreeMap::new() };
        for group in 0..groups.len() {
            self.check_cancel()?;
            let none: &[usize] = &[];
            let ones = ones.get(group).map_or(none, Vec::as_slice);
            let many = many.get(group).map_or(none, Vec::as_slice);
            self.check_unique_one(join, &groups, group, ones, &many_present)?;
            out.matched.fill(false);
            out.filtered.clear();
            for (many, one) in many.iter().flat_map(|m| ones.iter().map(move |o| (*m, *o))) {
                self.join_pair(join, many, one, &mut out)?;
            }
            self.fill_group(join, groups.labels.get(group), many, ones, &mut out)?;
        }
        Ok(out.rows)
    }

    fn members(&self, groups: &mut Groups, join: &Join<'_>, matrix: &Matrix) -> Vec<Vec<usize>> {
        let mut members: Vec<Vec<usize>> = vec![Vec::new(); groups.len()];
        for index in 0..matrix.len() {
            let key = join.keying.key(self, matrix.labels(index));
            let (group, new) = groups.number(key);
            if new {
                members.push(Vec::new());
            }
            members[group].push(index);
        }
        members
    }

    /// Fails if two series of the `one` side have the same key and a value at the same step.
    fn check_unique_one(
        &self,
        join: &Join<'_>,
        groups: &Groups,
        group: usize,
        ones: &[usize],
        many_present: &[bool],
    ) -> Result<(), QueryError> {
        if ones.len() < 2 {
            return Ok(());
        }
        for step in (0..join.one.steps()).filter(|step| many_present[*step]) {
            let mut present = ones.iter().filter(|one| is_present(join.one.at(**one, step)));
            if let (Some(first), Some(second)) = (present.next(), present.next()) {
                let swapped = join.matching.cardinality == Cardinality::OneToMany;
                let side = if swapped { "left" } else { "right" };
                let mut two = [first, second].map(|i| self.label_text(join.one.labels(*i)));
                two.sort();
                return Err(QueryError::execution(format!(
                    "found duplicate series for the match group {} on the {side} hand-side of \
                     the operation: [{}, {}];many-to-many matching not allowed: matching labels \
                     must be unique on one side",
                    self.label_text(groups.labels.get(group)),
                    two[0],
                    two[1]
                )));
            }
        }
        Ok(())
    }

    fn join_pair(
        &mut self,
        join: &Join<'_>,
        many: usize,
        one: usize,
        out: &mut Joined,
    ) -> Result<(), QueryError> {
        let many_values = join.many.values(many);
        let one_values = join.one.values(one);
        self.join_values(
            join,
            Partner::of(&join.many, many),
            Partner::of(&join.one, one),
            |step| (many_values[step], one_values[step]),
            out,
        )
    }

    /// `fill`, `fill_left` and `fill_right`: joins the series of a group with a value wherever the
    /// other side has none. As in Prometheus, an invalid operation leaves the `one` side unmatched.
    fn fill_group(
        &mut self,
        join: &Join<'_>,
        key: &[PairId],
        many: &[usize],
        ones: &[usize],
        out: &mut Joined,
    ) -> Result<(), QueryError> {
        let none = HistogramColumn::default();
        if let Some(fill) = join.one_fill {
            let fills = fills(&steps_present(&join.one, ones), fill);
            for many in many {
                self.join_values(
                    join,
                    Partner::of(&join.many, *many),
                    Partner { labels: key, histograms: &none },
                    |step| (join.many.at(*many, step), fills[step]),
                    out,
                )?;
            }
        }
        if let Some(fill) = join.many_fill {
            let fills = fills(&out.matched, fill);
            for one in ones {
                self.join_values(
                    join,
                    Partner { labels: key, histograms: &none },
                    Partner::of(&join.one, *one),
                    |step| (fills[step], join.one.at(*one, step)),
                    out,
                )?;
            }
        }
        Ok(())
    }

    /// Adds the row of two series. `values_at` returns the floats of the many and the one side.
    fn join_values(
        &mut self,
        join: &Join<'_>,
        many: Partner<'_>,
        one: Partner<'_>,
        values_at: impl Fn(usize) -> (f64, f64),
        out: &mut Joined,
    ) -> Result<(), QueryError> {
        let swapped = join.matching.cardinality == Cardinality::OneToMany;
        let (left, right) = match swapped {
            true => (one.histograms, many.histograms),
            false => (many.histograms, one.histograms),
        };
        let of_floats = left.is_empty() && right.is_empty() && !join.operation.op.is_trim();
        let is_one_to_one = join.matching.cardinality == Cardinality::OneToOne;
        self.advance(out.matched.len())?;
        let at_most = [self.reserve_copies(left)?, self.reserve_copies(right)?];
        let mut values = vec![ABSENT; out.matched.len()];
        let mut histograms = HistogramColumn::default();
        let mut notes = NoteSet::default();
        let mut taken = vec![false; values.len()];
        for (step, is_taken) in taken.iter_mut().enumerate() {
            let (m, o) = values_at(step);
            if !is_present(m) || !is_present(o) {
                continue;
            }
            // A filter keeps the value of the left side, whichever side is many.
            let (a, b) = if swapped { (o, m) } else { (m, o) };
            if of_floats {
                values[step] = join.operation.apply(a, b, a);
            } else {
                let a = ValueRef::at(a, left, step);
                let b = ValueRef::at(b, right, step);
                let value = join.operation.apply_to_kinds(a, b, a, &mut notes);
                let Ok(value) = value.map_err(|note| notes.add(note)) else { continue };
                put(value, step, &mut values, &mut histograms);
            }
            *is_taken = true;
        }
        if add_steps(&mut out.matched, &taken) && is_one_to_one {
            return Err(QueryError::execution(MANY_TO_ONE));
        }
        if !join.operation.renames() && !join.include.is_empty() {
            let labels = self.joined_labels(join, many.labels, one.labels).to_vec();
            let steps = out.filtered.entry(labels).or_insert_with(|| vec![false; taken.len()]);
            if add_steps(steps, &taken) {
                return Err(QueryError::execution(NOT_UNIQUE));
            }
        }
        self.add_notes(join.operation.at, notes, &[]);
        if !any_present(&values) {
            return Ok(());
        }
        let labels = self.joined_labels(join, many.labels, one.labels);
        let delayed = self.plan.options.delayed_name_removal;
        let drop_name = delayed && join.operation.returns_bool;
        let values = Values::Owned(values.into_boxed_slice());
        drop(at_most);
        self.keep(&mut out.rows, Row { labels: &labels, drop_name, values, histograms })
    }

    /// The labels that two series have when they are joined.
    fn joined_labels(&self, join: &Join<'_>, many: &[PairId], one: &[PairId]) -> RowLabels {
        let delayed = self.plan.options.delayed_name_removal;
        let renames = join.operation.op.makes_metric() || (join.operation.returns_bool && !delayed);
        let mut labels: RowLabels = if renames { self.without_metadata(many) } else { many.into() };
        if join.matching.cardinality == Cardinality::OneToOne {
            labels.retain(|pair| self.stays(*pair, join));
        }
        for name in &join.include {
            labels = with_label(self, &labels, *name, self.names.pair_of(one, *name));
        }
        labels
    }

    /// Whether the result of a one-to-one match keeps a label: it must be one that the match is on.
    /// `ignoring` also keeps the labels of the metric that it does not list.
    fn stays(&self, pair: PairId, join: &Join<'_>) -> bool {
        let name = self.names.name_of(pair);
        let named = join.keying.names.contains(name);
        let is_listed = || join.matching.labels.iter().any(|it| it == self.names.name(name));
        if join.matching.on { named } else { !named || self.is_metadata(name) && !is_listed() }
    }
}

/// Whether any of these series has a value, at each step.
fn steps_present(matrix: &Matrix, members: &[usize]) -> Vec<bool> {
    let mut present = vec![false; matrix.steps()];
    for index in members {
        for (slot, value) in present.iter_mut().zip(matrix.values(*index)) {
            *slot |= is_present(*value);
        }
    }
    present
}

/// Adds steps to a set, and says whether it had one of them.
fn add_steps(set: &mut [bool], steps: &[bool]) -> bool {
    // Without an early exit, the loop is vectorized.
    let mut had_one = false;
    for (has, step) in set.iter_mut().zip(steps) {
        had_one |= *has & step;
        *has |= step;
    }
    had_one
}

/// The value `fill` at each step that is not taken.
fn fills(taken: &[bool], fill: f64) -> Vec<f64> {
    taken.iter().map(|taken| if *taken { ABSENT } else { fill }).collect()
}
