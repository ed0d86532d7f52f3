//! The rows that a right answer has.

use std::collections::BTreeMap;

use proto::Labels;

use super::Aggregation;
use crate::violation::Violation;

/// Relative error of sums of fractions.
const TOLERANCE: f64 = 1e-9;

/// The possible values of a row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bound {
    /// Whether it may be missing.
    pub may_be_absent: bool,
    /// Least value.
    pub low: f64,
    /// Greatest value.
    pub high: f64,
    /// Additional error through rounding; 0 if every step is exact.
    pub slack: f64,
}

impl Bound {
    /// A row with one of these values; `None` if there are none.
    pub(super) fn of(values: &[f64], may_be_absent: bool) -> Option<Bound> {
        let low = values.iter().copied().reduce(f64::min)?;
        let high = values.iter().copied().reduce(f64::max)?;
        Some(Bound { may_be_absent, low, high, slack: 0.0 })
    }

    /// Whether only one value is right.
    pub fn is_exact(&self) -> bool {
        !self.may_be_absent && self.low == self.high
    }

    fn takes(&self, value: f64) -> bool {
        self.low - self.slack <= value && value <= self.high + self.slack
    }

    /// Least contribution to a sum; an absent row adds 0.
    fn least(&self) -> f64 {
        if self.may_be_absent { self.low.min(0.0) } else { self.low }
    }

    /// Greatest contribution to a sum.
    fn most(&self) -> f64 {
        if self.may_be_absent { self.high.max(0.0) } else { self.high }
    }

    pub(super) fn plus(self, other: Bound) -> Bound {
        Bound {
            may_be_absent: self.may_be_absent && other.may_be_absent,
            low: self.least() + other.least(),
            high: self.most() + other.most(),
            slack: self.slack + other.slack,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Expected {
    invariant: &'static str,
    about: String,
    rows: BTreeMap<Labels, Bound>,
}

impl Expected {
    pub(super) fn new(invariant: &'static str, about: String) -> Expected {
        Expected { invariant, about, rows: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, row: Labels, bound: Bound, aggregation: Aggregation) {
        match (self.rows.get_mut(&row), aggregation) {
            (Some(sum), Aggregation::Count | Aggregation::Sum) => *sum = sum.plus(bound),
            _ => {
                self.rows.insert(row, bound);
            }
        }
    }

    /// The invariant that a wrong answer breaks.
    pub fn invariant(&self) -> &'static str {
        self.invariant
    }

    /// The rows, by labels.
    pub fn rows(&self) -> &BTreeMap<Labels, Bound> {
        &self.rows
    }

    /// Whether only one answer is right.
    pub fn is_exact(&self) -> bool {
        self.rows.values().all(Bound::is_exact)
    }

    /// Checks the rows of an answer.
    pub fn check(&self, found: &[(Labels, f64)]) -> Result<(), Violation> {
        let mut seen = BTreeMap::new();
        for (labels, value) in found {
            if seen.insert(labels, *value).is_some() {
                return Err(self.broken(format!("the row {labels} is there twice")));
            }
            let Some(bound) = self.rows.get(labels) else {
                return Err(self.broken(format!("the row {labels} with {value} must not be there")));
            };
            if !bound.takes(*value) {
                let Bound { low, high, .. } = bound;
                let text = format!("the row {labels} is {value}, not within {low}..={high}");
                return Err(self.broken(text));
            }
        }
        let needed = self.rows.iter().find(|(row, b)| !b.may_be_absent && !seen.contains_key(row));
        match needed {
            None => Ok(()),
            Some((row, Bound { low, high, .. })) => {
                Err(self.broken(format!("the row {row} with {low}..={high} is missing")))
            }
        }
    }

    fn broken(&self, text: String) -> Violation {
        Violation::new(self.invariant, format!("{}: {text}", self.about))
    }
}

/// The rounding error of a value.
pub(super) fn slack_of(value: f64) -> f64 {
    value.abs() * TOLERANCE
}
