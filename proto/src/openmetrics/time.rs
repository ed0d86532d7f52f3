//! Reads timestamps. OpenMetrics has seconds, Prometheus' text format milliseconds, and files do
//! not say which they are.

use std::fmt;

use super::{LineError, TimeOptions, beginning, expected};

/// The year 1, in milliseconds since 1970.
const EARLIEST_MS: i64 = -62_135_596_800_000;

/// What a timestamp counts since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// As in OpenMetrics.
    Seconds,
    /// As in Prometheus' text format.
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

impl TimeUnit {
    /// Right for all times between 1974 and the year 5000.
    fn of_size(number: f64) -> TimeUnit {
        match number.abs() {
            ..1e11 => TimeUnit::Seconds,
            ..1e14 => TimeUnit::Milliseconds,
            ..1e17 => TimeUnit::Microseconds,
            _ => TimeUnit::Nanoseconds,
        }
    }

    fn to_ms(self, number: f64) -> i64 {
        let ms = match self {
            TimeUnit::Seconds => number * 1e3,
            TimeUnit::Milliseconds => number,
            TimeUnit::Microseconds => number / 1e3,
            TimeUnit::Nanoseconds => number / 1e6,
        };
        // Finer digits are cut off. But a float may lie just below the millisecond that it means.
        let nearest = ms.round();
        (if (ms - nearest).abs() < 0.0005 { nearest } else { ms }) as i64
    }
}

impl fmt::Display for TimeUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TimeUnit::Seconds => "seconds",
            TimeUnit::Milliseconds => "milliseconds",
            TimeUnit::Microseconds => "microseconds",
            TimeUnit::Nanoseconds => "nanoseconds",
        })
    }
}

#[derive(Debug)]
pub(super) struct Timestamps {
    options: TimeOptions,
    /// The first valid one, as it is written.
    first: Option<f64>,
}

impl Timestamps {
    pub(super) fn new(options: TimeOptions) -> Timestamps {
        Timestamps { options, first: None }
    }

    pub(super) fn guessed_unit(&self) -> Option<TimeUnit> {
        self.first.filter(|_| self.options.unit.is_none()).map(TimeUnit::of_size)
    }

    /// Milliseconds since 1970. `may_be_cut`: the file ends with this word.
    pub(super) fn read(&mut self, word: Option<&str>, may_be_cut: bool) -> Result<i64, LineError> {
        let Some(word) = word else { return self.options.default_ms.ok_or(LineError::NoTimestamp) };
        let number = word.parse::<f64>().ok().filter(|number| number.is_finite());
        let number = number.ok_or_else(|| expected("a timestamp such as 1700000000.5", word))?;
        // Each lost digit makes it a tenth.
        if may_be_cut && self.first.is_some_and(|first| number.abs() < first / 5.0) {
            return Err(LineError::CutOff(beginning(word)));
        }
        let unit = self.options.unit.unwrap_or_else(|| TimeUnit::of_size(number));
        if let Some(first) = self.guessed_unit().filter(|first| *first != unit) {
            return Err(LineError::MixedUnits(beginning(word), unit, first));
        }
        let ms = unit.to_ms(number);
        if !(EARLIEST_MS..=self.options.latest_ms).contains(&ms) {
            let side = if ms < EARLIEST_MS { "before the year 1" } else { "in the future" };
            return Err(LineError::OutOfRange(beginning(word), unit, side));
        }
        self.first.get_or_insert(number);
        Ok(ms)
    }
}
