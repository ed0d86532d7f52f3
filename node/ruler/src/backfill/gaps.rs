//! Decides which results of a backfill are stored: those of the times that have too few.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::tombstones::Tombstones;
use proto::{Labels, STALE_NAN_BITS};
use read::past::{StoredSeries, StoredTimes};
use read::sources::TimeRange;
use rules::Value;
use storage::chunk::{self, ChunkWriter};

use crate::backfill_client::date;
use crate::backfill_client::wire::{Counts, Outcome, Part, Series, hull};

#[cfg(test)]
mod tests;

/// Most series times steps of one part.
const CELLS_MAX: usize = 2 << 20;
const STEPS_BEFORE_MAX: i64 = 20;
/// Most bytes of labels and chunks in one response. As JSON they must fit into what commands read.
const BYTES_MAX: usize = 24 << 20;

/// The evaluations of one rule.
#[derive(Debug, Default)]
pub(super) struct Recorded {
    /// The samples of each are in order.
    pub series: BTreeMap<Labels, Vec<(i64, Value)>>,
    /// Why it has failed, by step.
    pub failures: BTreeMap<usize, String>,
}

pub(super) fn is_too_large(series: usize, steps: usize) -> bool {
    series.saturating_mul(steps) > CELLS_MAX
}

/// The evaluation times of a part, and some around them, which tell which series end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grid {
    pub first_ms: i64,
    pub interval_ms: i64,
    pub len: usize,
    /// The steps of the part are those from this one on, except for the last one.
    pub own: usize,
    /// The first and last time of the job.
    pub job_ms: (i64, i64),
    pub lookback_ms: i64,
}

impl Grid {
    pub(super) fn of(part: &Part, lookback_ms: i64) -> Grid {
        let interval_ms = part.job.interval_ms;
        let own = (lookback_ms / interval_ms).clamp(1, STEPS_BEFORE_MAX);
        Grid {
            first_ms: part.first_ms - own * interval_ms,
            interval_ms,
            len: (own + part.steps + 1) as usize,
            own: own as usize,
            job_ms: (part.job.first_ms, part.job.last_ms),
            lookback_ms,
        }
    }

    fn is_own(self, step: usize) -> bool {
        (self.own..self.len - 1).contains(&step)
    }

    fn is_of_job(self, step: usize) -> bool {
        (self.job_ms.0..=self.job_ms.1).contains(&self.time_ms(step))
    }

    /// The steps whose results the part stores.
    fn filled(self) -> impl Iterator<Item = usize> {
        (0..self.len).filter(move |step| self.is_own(*step) && self.is_of_job(*step))
    }

    pub(super) fn time_ms(self, step: usize) -> i64 {
        self.first_ms + step as i64 * self.interval_ms
    }

    /// The times of the stored samples that matter.
    pub(super) fn times_around(self) -> TimeRange {
        let start_ms = self.first_ms - self.interval_ms.max(self.lookback_ms);
        TimeRange { start_ms, end_ms: self.time_ms(self.len) }
    }

    /// The nearest step: another ruler may have recorded at other times of the interval.
    fn step_of(self, time_ms: i64) -> Option<usize> {
        let step = (time_ms - self.first_ms + self.interval_ms / 2).div_euclid(self.interval_ms);
        usize::try_from(step).ok().filter(|step| *step < self.len)
    }

    fn steps_of(self, times_ms: &[i64]) -> impl Iterator<Item = usize> {
        times_ms.iter().filter_map(move |time_ms| self.step_of(*time_ms))
    }

    /// The steps whose result an instant query would find together with one of these samples.
    fn steps_beside(self, stored: &StoredTimes) -> impl Iterator<Item = usize> {
        let first_after = move |time_ms: i64| {
            let step = (time_ms - self.first_ms).div_euclid(self.interval_ms) + 1;
            step.clamp(0, self.len as i64) as usize
        };
        stored.values_ms.iter().enumerate().flat_map(move |(at, time_ms)| {
            let marker = stored.markers_ms.partition_point(|marker_ms| marker_ms < time_ms);
            let ends = [stored.values_ms.get(at + 1), stored.markers_ms.get(marker)];
            let end_ms =
                ends.into_iter().flatten().fold(time_ms + self.lookback_ms, |a, b| a.min(*b));
            first_after(time_ms - self.interval_ms)..first_after(end_ms - 1)
        })
    }
}

/// What a time of a rule has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Has {
    Nothing,
    /// A series of its metric that differs from its results only by further or fewer labels.
    OtherLabels,
    Result,
}

/// Which series of a rule are stored at one step.
#[derive(Clone, Copy, Default)]
struct Share {
    /// One that no other rule records.
    has_own: bool,
    has_some: bool,
    lacking: usize,
    /// Stored series that the rule does not give now. They stand in for lacking ones, as after a
    /// change of the rule or a tie in `topk`.
    surplus: usize,
}

/// The state of a series at one step.
#[derive(Clone, Default)]
struct Cell<'r> {
    is_evaluated: bool,
    /// Whether a rule that has this series has failed.
    has_failed: bool,
    is_stored: bool,
    has_marker: bool,
    new: Option<&'r Value>,
}

#[derive(Clone)]
pub(super) struct Gaps {
    pub grid: Grid,
    /// The steps that were evaluated, from the first one on.
    pub evaluated: usize,
    pub stored: Arc<StoredSeries>,
    /// When rules recorded from incomplete data. At other times, a series that a result lacks
    /// means that the rule has changed.
    pub incomplete: Vec<TimeRange>,
    pub has_exact_labels: bool,
    /// Whether a correction begins here. It deletes the markers of series that no rule gives any
    /// more, so later rules would still read those.
    pub ends_former: bool,
    /// Whether several rules record the metric. One may go on with a series of another.
    pub is_shared: bool,
    /// The series of the tenant's other rules for the metric.
    pub of_others: BTreeSet<Labels>,
    pub tombstones: Option<Arc<Tombstones>>,
}

impl Gaps {
    /// `None` if steps that were not evaluated may lack results.
    pub(super) fn outcome(&self, rules: &[Recorded]) -> Option<Outcome> {
        let mut series = Vec::new();
        let mut bytes = 0;
        let counts = self.fill(rules, |labels, samples| {
            let mut writer = ChunkWriter::default();
            samples.iter().for_each(|(time_ms, value)| writer.push(*time_ms, value));
            let chunks = writer.finish();
            bytes += labels.as_bytes().len();
            bytes += chunks.iter().map(|chunk| chunk.data.len() + 32).sum::<usize>();
            series.extend((bytes <= BYTES_MAX).then(|| Series::encode(labels, &chunks)));
        })?;
        Some(match bytes <= BYTES_MAX {
            true => Outcome::Filled { series, counts },
            false => Outcome::TooLarge(format!("the results have over {BYTES_MAX} bytes")),
        })
    }

    /// Calls `store` for each series with new samples.
    fn fill(
        &self,
        rules: &[Recorded],
        mut store: impl FnMut(&Labels, &[(i64, chunk::Value)]),
    ) -> Option<Counts> {
        let mut counts = Counts::default();
        let taken = Vec::from_iter(rules.iter().map(|rule| self.taken(rule, rules, &mut counts)));
        if self.grid.filled().any(|step| step >= self.evaluated) && self.may_have_gaps(&taken) {
            return None;
        }
        let mut filled = vec![vec![false; self.grid.len]; rules.len()];
        for labels in BTreeSet::from_iter(rules.iter().flat_map(|rule| rule.series.keys())) {
            let mut cells = self.stored_cells(labels);
            for (at, rule) in rules.iter().enumerate() {
                let Some(samples) = rule.series.get(labels) else { continue };
                rule.failures.keys().for_each(|step| cells[*step].has_failed = true);
                for (time_ms, value) in samples {
                    let Some(step) = self.grid.step_of(*time_ms) else { continue };
                    cells[step].is_evaluated = true;
                    let is_taken = taken[at][step] != Has::Nothing || cells[step].is_stored;
                    if is_taken || !self.grid.is_of_job(step) {
                        continue;
                    } else if self.is_deleted(labels, *time_ms) {
                        counts.deleted_samples += u64::from(self.grid.is_own(step));
                    } else {
                        // As in a live evaluation, the first rule with these labels wins.
                        cells[step].new.get_or_insert(value);
                        filled[at][step] = true;
                    }
                }
            }
            let samples = self.samples_of(labels, &cells, &taken);
            if !samples.is_empty() {
                store(labels, &samples);
            }
        }
        let marker = chunk::Value::Float(f64::from_bits(STALE_NAN_BITS));
        for labels in self.stored.keys().filter(|it| self.ends_former && self.is_former(it, rules))
        {
            store(labels, &[(self.grid.job_ms.0, marker.clone())]);
        }
        for step in self.grid.filled() {
            for (at, rule) in rules.iter().enumerate() {
                let now = Some((self.grid.time_ms(step), self.grid.time_ms(step)));
                let spans = &mut counts.spans;
                spans.filled = hull(spans.filled, now.filter(|_| filled[at][step]));
                match (taken[at][step], rule.failures.get(&step)) {
                    (Has::Result, _) => {
                        counts.present += 1;
                        spans.present = hull(spans.present, now);
                        let incomplete = now.filter(|_| self.is_incomplete(step));
                        spans.incomplete = hull(spans.incomplete, incomplete);
                    }
                    (Has::OtherLabels, _) => counts.other += 1,
                    (Has::Nothing, None) => counts.filled += u64::from(filled[at][step]),
                    (Has::Nothing, Some(why)) => {
                        counts.failed += 1;
                        let time_ms = self.grid.time_ms(step);
                        counts.failure.get_or_insert_with(|| format!("{}: {why}", date(time_ms)));
                    }
                }
            }
        }
        Some(counts)
    }

    /// Whether a series goes on until the job begins, and no rule gives it.
    fn is_former(&self, labels: &Labels, rules: &[Recorded]) -> bool {
        let StoredTimes { values_ms, markers_ms } = &self.stored[labels];
        let [value_ms, marker_ms] =
            [values_ms, markers_ms].map(|all| all.iter().rfind(|ms| **ms < self.grid.job_ms.0));
        value_ms > marker_ms
            && !self.of_others.contains(labels)
            && !rules.iter().any(|rule| rule.series.contains_key(labels))
    }

    fn may_have_gaps(&self, taken: &[Vec<Has>]) -> bool {
        self.grid.filled().any(|step| {
            self.is_incomplete(step) || taken.iter().any(|steps| steps[step] == Has::Nothing)
        })
    }

    fn is_incomplete(&self, step: usize) -> bool {
        let time_ms = self.grid.time_ms(step);
        self.incomplete.iter().any(|it| (it.start_ms..=it.end_ms).contains(&time_ms))
    }

    /// Whether a time has only some series of a rule. Another rule may have stored those.
    pub(super) fn has_partial_results(&self, rules: &[Recorded]) -> bool {
        let mut shares = rules.iter().flat_map(|rule| self.shares(rule, rules));
        shares.any(|share| share.has_some && share.lacking > 0)
    }

    fn shares(&self, rule: &Recorded, all: &[Recorded]) -> Vec<Share> {
        let mut shares = vec![Share::default(); self.grid.len];
        for labels in BTreeSet::from_iter(rule.series.keys().chain(self.stored.keys())) {
            let samples = rule.series.get(labels);
            let recorders = all.iter().filter(|it| it.series.contains_key(labels)).count();
            let is_own =
                !self.of_others.contains(labels) && recorders == usize::from(samples.is_some());
            let mut cells = self.stored_cells(labels);
            let steps = samples.into_iter().flatten().filter_map(|(ms, _)| self.grid.step_of(*ms));
            steps.for_each(|step| cells[step].is_evaluated = true);
            for (step, (share, cell)) in shares.iter_mut().zip(cells).enumerate() {
                let is_of_rule = if self.is_shared { cell.is_evaluated } else { samples.is_some() };
                let is_lacking = cell.is_evaluated && !cell.is_stored;
                share.has_own |= cell.is_stored && is_of_rule && is_own;
                share.has_some |= cell.is_stored && is_of_rule;
                share.lacking +=
                    usize::from(is_lacking && !self.is_deleted(labels, self.grid.time_ms(step)));
                share.surplus += usize::from(cell.is_stored && !cell.is_evaluated && is_own);
            }
        }
        shares
    }

    fn taken(&self, rule: &Recorded, all: &[Recorded], counts: &mut Counts) -> Vec<Has> {
        let shares = self.shares(rule, all).into_iter();
        let mut steps = Vec::from_iter(shares.enumerate().map(|(step, share)| {
            let has_gap = share.lacking > share.surplus && self.is_incomplete(step);
            let is_taken = share.has_own && !has_gap || share.has_some && share.lacking == 0;
            if is_taken { Has::Result } else { Has::Nothing }
        }));
        let mut likenesses: BTreeMap<Vec<&str>, Likeness<'_>> = BTreeMap::new();
        for (labels, stored) in self.stored.iter() {
            if !self.has_exact_labels
                && !self.of_others.contains(labels)
                && !all.iter().any(|it| it.series.contains_key(labels))
            {
                let names = likenesses.entry(labels.iter().map(|(name, _)| name).collect());
                if names.or_insert_with(|| Likeness::of(rule, labels)).fits(labels) {
                    counts.other_series.get_or_insert_with(|| labels.to_string());
                    let beside = self.grid.steps_beside(stored);
                    beside.for_each(|step| steps[step] = steps[step].max(Has::OtherLabels));
                }
            }
        }
        steps
    }

    fn stored_cells<'r>(&self, labels: &Labels) -> Vec<Cell<'r>> {
        let mut cells = vec![Cell::default(); self.grid.len];
        if let Some(stored) = self.stored.get(labels) {
            self.grid.steps_of(&stored.values_ms).for_each(|step| cells[step].is_stored = true);
            self.grid.steps_of(&stored.markers_ms).for_each(|step| cells[step].has_marker = true);
        }
        cells
    }

    /// The new values of a series, and a stale marker wherever it ends without one.
    fn samples_of(
        &self,
        labels: &Labels,
        cells: &[Cell<'_>],
        taken: &[Vec<Has>],
    ) -> Vec<(i64, chunk::Value)> {
        let mut samples = Vec::new();
        // The last step before this one, apart from those that have failed.
        let mut before = &Cell::default();
        let outlasted = self.outlasted_step(cells, taken);
        for (step, cell) in cells.iter().enumerate().take(self.evaluated) {
            let has_sample = cell.new.is_some() || cell.is_stored || cell.has_marker;
            if cell.has_failed && !has_sample {
                continue;
            }
            let has_ended = before.new.is_some()
                || before.is_stored && before.is_evaluated && !cell.is_evaluated
                || outlasted == Some(step);
            before = cell;
            let time_ms = self.grid.time_ms(step);
            // After the job's end, the group's evaluator may still have to record this time.
            let is_settled =
                self.grid.is_of_job(step) || taken.iter().any(|steps| steps[step] != Has::Nothing);
            if !self.grid.is_own(step) || !is_settled {
                continue;
            } else if let Some(value) = cell.new {
                // It wins over the marker of an evaluation that found nothing.
                samples.push((
                    time_ms,
                    match value {
                        Value::Float(value) => chunk::Value::Float(*value),
                        Value::Histogram(value) => chunk::Value::Histogram(value.clone()),
                    },
                ));
            } else if has_ended && !has_sample && !self.is_deleted(labels, time_ms) {
                samples.push((time_ms, chunk::Value::Float(f64::from_bits(STALE_NAN_BITS))));
            }
        }
        samples
    }

    /// The first gap after a series' stored values, if those still show there and the rule lacks
    /// the series. Another ruler may have recorded it for longer, as MetricsQL's `rate` does.
    fn outlasted_step(&self, cells: &[Cell<'_>], taken: &[Vec<Has>]) -> Option<usize> {
        let last = cells.iter().rposition(|cell| cell.is_stored).filter(|_| !self.is_shared)?;
        let gap = (last + 1..self.evaluated).find(|step| {
            self.grid.is_of_job(*step) && taken.iter().all(|steps| steps[*step] == Has::Nothing)
        })?;
        let is_shown = self.grid.time_ms(gap) - self.grid.time_ms(last) < self.grid.lookback_ms
            && cells[last..gap].iter().all(|cell| !cell.has_marker);
        is_shown.then_some(gap)
    }

    fn is_deleted(&self, labels: &Labels, time_ms: i64) -> bool {
        self.tombstones.as_ref().is_some_and(|all| all.covers(labels, time_ms))
    }
}

/// The results of a rule, reduced to the label names that they share with some stored series.
struct Likeness<'r> {
    names: BTreeSet<Vec<&'r str>>,
    reduced: BTreeSet<Vec<(&'r str, &'r str)>>,
}

impl<'r> Likeness<'r> {
    fn of(rule: &'r Recorded, stored: &Labels) -> Likeness<'r> {
        let reduced = BTreeSet::from_iter(rule.series.keys().map(|labels| {
            Vec::from_iter(labels.iter().filter(|(name, _)| stored.get(name).is_some()))
        }));
        let names = reduced.iter().map(|pairs| pairs.iter().map(|(name, _)| *name).collect());
        Likeness { names: names.collect(), reduced }
    }

    /// Whether the series has the value of some result for each name that both have.
    fn fits(&self, stored: &'r Labels) -> bool {
        self.names.iter().any(|names| {
            let shared = stored.iter().filter(|(name, _)| names.contains(name));
            self.reduced.contains(&Vec::from_iter(shared))
        })
    }
}
