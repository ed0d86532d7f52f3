//! integral: the area under the samples of a window, in value times seconds.

use proto::kahan::Sum;

use super::{Call, seconds};
use crate::queryable::Columns;

/// Which value holds between two samples.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::eval) enum Strategy {
    Earlier,
    Later,
    #[default]
    Mean,
}

impl Strategy {
    /// The strategy that the function's second argument names.
    pub(in crate::eval) fn of(number: f64) -> Option<Strategy> {
        match number {
            0.0 => Some(Strategy::Earlier),
            1.0 => Some(Strategy::Later),
            2.0 => Some(Strategy::Mean),
            _ => None,
        }
    }

    /// NaN counts as zero.
    #[inline]
    fn height(self, both: [f64; 2]) -> Sum {
        let [earlier, later] = both.map(|value| if value.is_nan() { 0.0 } else { value });
        match self {
            Strategy::Earlier => Sum { sum: earlier, compensation: 0.0 },
            Strategy::Later => Sum { sum: later, compensation: 0.0 },
            Strategy::Mean => {
                let mut twice = Sum { sum: earlier, compensation: 0.0 };
                twice.add(later);
                Sum { sum: earlier.midpoint(later), compensation: twice.compensation / 2.0 }
            }
        }
    }
}

/// Each window adds up its own areas. Prefix sums would make it depend on where the read begins.
pub(super) fn integrals(call: &Call, columns: &Columns, areas: &mut Vec<Sum>, out: &mut [f64]) {
    let mut known = None;
    call.windows.sweep(&columns.timestamps, |step, range| {
        let strategy = Strategy::of(call.params[0].at(step)).unwrap_or_default();
        if known.replace(strategy) != Some(strategy) {
            let pairs = columns.timestamps.array_windows().zip(columns.values.array_windows());
            areas.clear();
            areas.extend(pairs.map(|([from_ms, to_ms], values)| {
                let width = seconds(to_ms.saturating_sub(*from_ms));
                let Sum { sum, compensation } = strategy.height(*values);
                Sum { sum: sum * width, compensation: compensation * width }
            }));
        }
        let mut total = Sum::default();
        for area in &areas[range.start..range.end - 1] {
            total.compensation += area.compensation;
            total.add(area.sum);
        }
        out[step] = total.both();
    });
}
