//! Keeps a counter continuous across a switch of server.
//!
//! One server may see older values than the other, for example through a cache. `rate` would treat
//! that drop as a reset. So the new server's values are shifted until it sees a real reset.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;
use query::Columns;

use super::ServerCursor;
use super::windows::common_base;

/// If one server lags by at most this time, a reset that both servers see counts only once.
const LAG_MS_MAX: i64 = 300_000;

/// A sample of one server. For a native histogram, `value` is the observation count.
#[derive(Clone, Copy)]
struct ServerValue<'c> {
    cursor: ServerCursor<'c>,
    time_ms: i64,
    value: f64,
}

impl<'c> ServerValue<'c> {
    /// Returns `None` for stale markers and other non-finite values.
    fn of(cursor: ServerCursor<'c>) -> Option<ServerValue<'c>> {
        let time_ms = cursor.time_ms()?;
        let value = cursor.number();
        value.is_finite().then_some(ServerValue { cursor, time_ms, value })
    }

    fn histogram(self) -> Option<&'c Arc<FloatHistogram>> {
        self.cursor.samples.histograms.get(self.cursor.at)
    }

    /// The server's earlier values back to `since_ms`, newest first.
    fn earlier(self, since_ms: i64) -> impl Iterator<Item = ServerValue<'c>> {
        let cursors = std::iter::successors(self.cursor.previous(), |cursor| cursor.previous());
        cursors
            .take_while(move |cursor| cursor.time_ms() >= Some(since_ms))
            .filter_map(ServerValue::of)
    }

    fn fell_since(self, since_ms: i64) -> bool {
        self.earlier(since_ms).any(|earlier| earlier.value > self.value)
    }

    /// Downsampled counters add up their increases, and never fall.
    fn is_downsampled(self) -> bool {
        !self.cursor.samples.resolutions_ms.is_empty()
    }
}

/// What happened to the counter between two values of the result.
enum CounterStep {
    /// The scraped values give the right increase, so the current shift stays.
    AsSeen,
    Increase(f64),
    Reset,
}

/// A value as a server scraped it, and as the result shows it. Storing only their difference would
/// add a rounding error, and a value that is slightly too small looks like a reset.
#[derive(Clone, Copy)]
struct Shift {
    seen: f64,
    shown: f64,
}

#[derive(Default)]
pub(super) struct PairCounter<'c> {
    last: Option<ServerValue<'c>>,
    shift: Option<Shift>,
    /// The last histogram of the result.
    histogram: Option<Arc<FloatHistogram>>,
    /// The offset that is added to the server's histograms.
    histogram_shift: Option<FloatHistogram>,
    /// Until this time, the next reset repeats one that the result has from the other server.
    echo_until_ms: Option<i64>,
}

impl<'c> PairCounter<'c> {
    /// Shifts the last sample of `columns`, which the caller has just copied from `sample`.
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

    /// Whether later values depend on the earlier ones.
    pub(super) fn is_shifted(&self) -> bool {
        self.shift.is_some() || self.histogram_shift.is_some()
    }

    /// Appends up to `length` floats from `first` on, and stops at a decrease. Returns how many.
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

    /// Classifies the step between two values of the same server.
    fn next(&mut self, old: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
        if new.value >= old.value {
            return CounterStep::AsSeen;
        }
        let is_echo = self.echo_until_ms.take().is_some_and(|until_ms| new.time_ms <= until_ms);
        if is_echo { CounterStep::Increase(new.value) } else { CounterStep::Reset }
    }

    /// Classifies the step from the last value of one server to the first value of the other.
    fn change(&mut self, old: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
        self.echo_until_ms = None;
        if let Some([old_base, new_base]) = common_base([old.cursor, new.cursor]) {
            let shown = old.value - old_base.number();
            return CounterStep::Increase((new.value - new_base.number() - shown).max(0.0));
        }
        let resolution_ms = new.cursor.samples.resolution_ms(new.cursor.at);
        let since_ms = old.time_ms.saturating_sub(LAG_MS_MAX.max(resolution_ms));
        let Some(base) = new.earlier(since_ms).find(|base| base.time_ms <= old.time_ms) else {
            // Downsampled totals include each server's own resets, so a difference lasts.
            let earlier = new.earlier(i64::MIN).find(|base| base.time_ms <= old.time_ms);
            if let Some(base) = earlier.filter(|_| new.is_downsampled() && self.is_shifted()) {
                return interpolated(old, base, new);
            }
            // There is no value to compare with. A reset starts near 0, a lag near the old value.
            let is_reset = new.value < old.value / 2.0 && !old.is_downsampled();
            return if is_reset { CounterStep::Reset } else { at_least_level(old, new) };
        };
        // After an outage of the new server, the old one has caught up with `base` even if it lags.
        let after_base = old.earlier(base.time_ms.saturating_add(1)).last();
        let lags = after_base.is_some_and(|it| it.value < base.value) && !old.fell_since(since_ms);
        if base.value <= old.value && old.value <= new.value && (!lags || old.is_downsampled()) {
            return CounterStep::AsSeen;
        }
        if new.value < base.value {
            // The new server sees a reset now. If `old` is low too, its server has already seen it.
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
        interpolated(old, base, new)
    }

    fn float(&mut self, old: f64, new: f64, step: &CounterStep) -> f64 {
        let last = self.shown(old);
        self.shift = match step {
            CounterStep::AsSeen => self.shift,
            CounterStep::Increase(increase) => Some(Shift { seen: new, shown: last + increase }),
            CounterStep::Reset if new < last => None,
            // `new` is not below the last result and cannot show a reset, so add it as an increase.
            CounterStep::Reset => Some(Shift { seen: new, shown: last + new }),
        };
        self.shown(new)
    }

    fn shown(&self, seen: f64) -> f64 {
        self.shift.map_or(seen, |shift| shift.shown + (seen - shift.seen))
    }

    /// Converts the first histogram after a switch, whose own hint refers to a sample that is not
    /// in the result. `base` is the new server's equivalent of the result's last histogram.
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

/// The histogram that the new server has, or would have, at the time of `old`.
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

/// The step for servers that disagree: a share of the new server's own increase since `base`.
fn interpolated(old: ServerValue<'_>, base: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
    let share =
        new.time_ms.abs_diff(old.time_ms) as f64 / new.time_ms.abs_diff(base.time_ms) as f64;
    CounterStep::Increase((new.value - base.value).max(0.0) * share)
}

/// The step for a switch without a reset and with an unknown increase: the result must not fall.
fn at_least_level(old: ServerValue<'_>, new: ServerValue<'_>) -> CounterStep {
    if new.value >= old.value { CounterStep::AsSeen } else { CounterStep::Increase(0.0) }
}
