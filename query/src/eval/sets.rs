//! and, or, unless: they keep or drop each value by the presence of its key on the other side.

use super::groups::{Groups, Keying};
use super::{ABSENT, Matrix, Reservation, Run, Sink, any_present, is_present};
use crate::dictionary::PairId;
use crate::error::QueryError;
use crate::matrix::row_bytes;
use crate::plan::Grid;
use crate::syntax::{BinaryOp, Expr, Matching};

/// Whether any series has a value, for each key and step.
struct Presence {
    keying: Keying,
    groups: Groups,
    /// `[group][step]`
    present: Vec<bool>,
    steps: usize,
    memory: Reservation,
}

impl Presence {
    fn of(run: &Run<'_>, keying: Keying, matrix: &Matrix) -> Result<Presence, QueryError> {
        let groups = Groups::default();
        let steps = matrix.steps();
        let memory = Reservation::default();
        let mut presence = Presence { keying, groups, present: Vec::new(), steps, memory };
        for index in 0..matrix.len() {
            let key = presence.keying.key(run, matrix.labels(index));
            let (group, new) = presence.groups.number(key);
            if new {
                let key_bytes = row_bytes(1, presence.groups.labels.get(group).len());
                run.account.grow(&mut presence.memory, steps + key_bytes)?;
                presence.present.resize(presence.present.len() + steps, false);
            }
            let slots = &mut presence.present[group * steps..(group + 1) * steps];
            for (slot, value) in slots.iter_mut().zip(matrix.values(index)) {
                *slot |= is_present(*value);
            }
        }
        Ok(presence)
    }

    /// Removes the values of a row at steps at which the presence of its key is `unwanted`.
    fn mask(&self, run: &Run<'_>, labels: &[PairId], values: &mut [f64], unwanted: bool) {
        let group = self.groups.find(&self.keying.key(run, labels));
        for (step, value) in values.iter_mut().enumerate() {
            let present = group.is_some_and(|group| self.present[group * self.steps + step]);
            if present == unwanted {
                *value = ABSENT;
            }
        }
    }
}

impl Run<'_> {
    pub(super) fn set_rows(
        &mut self,
        op: BinaryOp,
        lhs: &Expr,
        rhs: &Expr,
        matching: &Matching,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let keying = Keying::matching(self, matching);
        if op == BinaryOp::Or {
            return self.union(lhs, rhs, keying, grid, sink);
        }
        let right = self.collect(rhs, grid)?;
        let presence = Presence::of(self, keying, &right)?;
        self.release(&right);
        drop(right);
        let unwanted = op == BinaryOp::Unless;
        self.stream(lhs, grid, &mut |run, mut row| {
            presence.mask(run, row.labels, &mut row.values, unwanted);
            if any_present(&row.values) { sink(run, row) } else { Ok(()) }
        })
    }

    fn union(
        &mut self,
        lhs: &Expr,
        rhs: &Expr,
        keying: Keying,
        grid: Grid,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let left = self.collect(lhs, grid)?;
        let presence = Presence::of(self, keying, &left)?;
        self.forward(left, sink)?;
        self.stream(rhs, grid, &mut |run, mut row| {
            presence.mask(run, row.labels, &mut row.values, true);
            if any_present(&row.values) { sink(run, row) } else { Ok(()) }
        })
    }
}
