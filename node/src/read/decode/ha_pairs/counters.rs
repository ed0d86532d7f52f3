//! Continues a counter across a change of server.
//!
//! One server may see older values than the other, as through a cache. A function of counters would
//! take the step down for a reset. So the values of the new server are shifted until it sees one.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;
use query::Columns;

use super::ServerCursor;
use super::windows::common_base;

/// How much older the values of one server may be, for a reset that both see to count once.
const LAG_MS_MAX: i64 = 300_000;

/// A value of one server. For a native histogram it is the count.
#[derive(Clone, Copy)]
struct ServerValue<'c> {
    cursor: ServerCursor<'c>,
    time_ms: i64,
    value: f64,
}

impl<'c> ServerValue<'c> {
    /// `None` for a stale marker and other values that are no number.
    fn of(cursor: ServerCursor<'c>) -> Option<ServerValue<'c>> {
        let time_ms = cursor.time_ms()?;
        let value = cursor.number();
        value.is_finite().then_some(ServerValue { cursor, time_ms, value })
    }

    fn histogram(self) -> Option<&'c Arc<FloatHistogram>> {
        self.cursor.samples.histograms.get(self.cursor.at)
    }

    /// The server's values before this one and since a time, the latest first.
    fn earlier(self, since_ms: i64) -> impl Iterator<Item = ServerValue<'c>> {
        let cursors = std::iter::successors(self.cursor.previous(), |cursor| cursor.previous());
        cursors
            .take_while(move |cursor| cursor.time_ms() >= Some(since_ms))
            .filter_map(ServerValue::of)
    }

    /// Whether the server saw a reset since a time.
    fn fell_since(self, since_ms: i64) -> bool {
        self.earlier(since_ms).any(|earlier| earlier.value > self.value)
    }

    /// Downsampled counters add up their increases, and never fall.
    fn is_downsampled(self) -> bool {
        !self.cursor.samples.resolutions_ms.is_empty()
    }
}

/// What happened to the counter between two values of the answer.
enum CounterStep {
    /// The new value differs from the last one as the servers saw them.
    AsSeen,
    Increase(f64),
    Reset,
}

/// A value as a server saw it, and as the answer has it. Their difference would have a rounding
/// error, and a value that is a little too small is a reset.
#[derive(Clone, Copy)]
struct Shift {
    seen: f64,
    shown: f64,
}

/// The state of one counter in the answer.
#[derive(Default)]
pub(super) struct PairCounter<'c> {
    last: Option<ServerValue<'c>>,
    shift: Option<Shift>,
    /// The last histogram of the answer.
    histogram: Option<Arc<FloatHistogram>>,
    /// What the answer's histograms have more than the server's.
    histogram_shift: Option<FloatHistogram>,
    /// Until this time the next reset is one that the answer has from the other server already.
    echo_until_ms: Option<i64>,
}

impl<'c> PairCounter<'c> {
    /// Corrects the sample that was just appended to `columns`.
    pub(super) fn correct(&mut self, sample: ServerCursor<'c>, columns: &mut Columns) {
        let Some(new) = ServerValue::of(sample) else { return };
        let Some(old) = self.last.replace(new) else {
            self.histogram = new.histogram().cloned();
            return;
        };
        let is_change = !std::ptr::eq(old.cursor.samples, sample.samples);
        let step = if is_change { self.change(old, new) } else { self.next(old, new) };
        let at = columns.len() - 1;
        match (old.histogram(), new.histogram()) {
            (None, None) => columns.values[at] = self.float(old.value, new.value, &step),
            (Some(before), Some(seen)) if seen.counter_reset_hint != CounterResetHint::Gauge => {
                let shown = if is_change {
                    self.first_histogram(
                        counterpart(old, new).as_ref().unwrap_or(seen),
                        seen,
                        &step,
                    )
                } else {
                    self.next_histogram(before, seen)
                };
                columns.histograms.set(at, shown.clone());
                self.histogram = Some(shown);
            }
            (_, seen) => {
                *self = PairCounter {
                    last: Some(new),
                    histogram: seen.cloned(),
                    ..PairCounter::default()
                };
            }
        }
    }

    /// Appends up to `length` floats that follow the last one and do not fall. Returns how many.
    pub(super) fn append_rising(
        &mut self,
        first: ServerCursor<'c>,
        length: usize,
        columns: &mut Columns,
    ) -> usize {
        let ServerCursor { samples, at } = first;
        if !samples.histograms.is_empty() || !samples.values[at - 1].is_finite() {
            return 0;
        }
        let steps = samples.values[at - 1..at + length].array_windows();
        let length = steps.take_while(|[old, new]| old <= new && *new < f64::INFINITY).count();
        let base = columns.len();
        columns.append(samples, at..at + length);
        columns.values[base..].iter_mut().for_each(|value| *value = self.shown(*value));
        self.last = ServerValue::of(ServerCursor { samples, at: at + length - 1 });
        length
    }

    /// The step between two values of one server.
    fn next(&mut self, old: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
        if new.value >= old.value {
            return CounterStep::AsSeen;
        }
        let is_echo = self.echo_until_ms.take().is_some_and(|until_ms| new.time_ms <= until_ms);
        if is_echo { CounterStep::Increase(new.value) } else { CounterStep::Reset }
    }

    /// The step from the last value of one server to the first one of the other.
    fn change(&mut self, old: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
        self.echo_until_ms = None;
        if let Some([old_base, new_base]) = common_base([old.cursor, new.cursor]) {
            let shown = old.value - old_base.number();
            return CounterStep::Increase((new.value - new_base.number() - shown).max(0.0));
        }
        let resolution_ms = new.cursor.samples.resolution_ms(new.cursor.at);
        let since_ms = old.time_ms.saturating_sub(LAG_MS_MAX.max(resolution_ms));
        let Some(base) = new.earlier(since_ms).find(|base| base.time_ms <= old.time_ms) else {
            // Nothing compares the servers. A reset begins at 0, and a lag is near the old value.
            let is_reset = new.value < old.value / 2.0 && !old.is_downsampled();
            return if is_reset { CounterStep::Reset } else { at_least_level(old, new) };
        };
        if base.value <= old.value && old.value <= new.value {
            return CounterStep::AsSeen;
        }
        if new.value < base.value {
            // The new server sees a reset now. The old one has seen it if its value is low, too.
            let is_reset = new.value < old.value && old.value >= base.value / 2.0;
            return if is_reset { CounterStep::Reset } else { at_least_level(old, new) };
        }
        match (old.fell_since(since_ms), new.fell_since(since_ms)) {
            (false, true) if new.value < old.value => return CounterStep::Reset,
            (true, false) if base.value > old.value => {
                self.echo_until_ms = Some(old.time_ms.saturating_add(LAG_MS_MAX));
            }
            _ => {}
        }
        // The servers disagree, so only the new one's own values tell the increase.
        let share =
            new.time_ms.abs_diff(old.time_ms) as f64 / new.time_ms.abs_diff(base.time_ms) as f64;
        CounterStep::Increase((new.value - base.value) * share)
    }

    fn float(&mut self, old: f64, new: f64, step: &CounterStep) -> f64 {
        let last = self.shown(old);
        self.shift = match step {
            CounterStep::AsSeen => self.shift,
            CounterStep::Increase(increase) => Some(Shift { seen: new, shown: last + increase }),
            CounterStep::Reset if new < last => None,
            // The answer cannot fall to this value, but it keeps the increase.
            CounterStep::Reset => Some(Shift { seen: new, shown: last + new }),
        };
        self.shown(new)
    }

    fn shown(&self, seen: f64) -> f64 {
        self.shift.map_or(seen, |shift| shift.shown + (seen - shift.seen))
    }

    /// The first histogram of a server. Its own hint compares it with one that the answer lacks.
    /// `base` is the one of that server which stands for the last one of the result.
    fn first_histogram(
        &mut self,
        base: &FloatHistogram,
        seen: &FloatHistogram,
        step: &CounterStep,
    ) -> Arc<FloatHistogram> {
        match step {
            CounterStep::AsSeen => {}
            CounterStep::Increase(_) => {
                self.histogram_shift = self.histogram.as_deref().and_then(|last| {
                    let mut shift = last.clone();
                    shift.subtract(base).ok().map(|_| shift)
                });
            }
            CounterStep::Reset => {
                self.histogram_shift = None;
                let counter_reset_hint = CounterResetHint::Reset;
                return Arc::new(FloatHistogram { counter_reset_hint, ..seen.clone() });
            }
        }
        self.shifted(seen)
    }

    fn next_histogram(
        &mut self,
        before: &FloatHistogram,
        seen: &Arc<FloatHistogram>,
    ) -> Arc<FloatHistogram> {
        if self.histogram_shift.is_some() && seen.is_reset_after(before) {
            return self.first_histogram(seen, seen, &CounterStep::Reset);
        }
        if self.histogram_shift.is_some() { self.shifted(seen) } else { seen.clone() }
    }

    fn shifted(&self, seen: &FloatHistogram) -> Arc<FloatHistogram> {
        let mut shown = seen.clone();
        if self.histogram_shift.as_ref().is_some_and(|shift| shown.add(shift).is_err()) {
            return Arc::new(seen.clone());
        }
        shown.counter_reset_hint = CounterResetHint::NotReset;
        Arc::new(shown)
    }
}

/// The histogram that the new server has, or would have, at the time of the old one's value.
fn counterpart(old: ServerValue<'_>, new: ServerValue<'_>) -> Option<Arc<FloatHistogram>> {
    let Some(bases) = common_base([old.cursor, new.cursor]) else {
        let same = new.earlier(old.time_ms).find(|it| it.time_ms == old.time_ms)?;
        return same.histogram().filter(|_| same.value <= new.value).cloned();
    };
    let [old_base, new_base] = bases.map(|it| it.samples.histograms.get(it.at));
    let mut histogram = FloatHistogram::clone(new_base?);
    histogram.add(old.histogram()?).ok()?;
    histogram.subtract(old_base?).ok()?;
    (histogram.count <= new.value).then(|| Arc::new(histogram))
}

/// The step for a change of server that is no reset, and whose increase nothing else tells.
fn at_least_level(old: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
    if new.value >= old.value { CounterStep::AsSeen } else { CounterStep::Increase(0.0) }
}
