//! Makes a counter of deltas.

use std::sync::Arc;

use proto::FloatHistogram;
use proto::histogram::CounterResetHint;
use query::Columns;

use crate::read::{QuerySlot, ReadError};

/// The sum of all deltas up to each one. NaN and stale markers stay, and add nothing.
pub(super) fn running_totals(deltas: &Columns, slot: &QuerySlot) -> Result<Columns, ReadError> {
    let mut totals = Columns::default();
    let mut float_total = 0.0;
    let mut histogram_total = None;
    for (at, (time_ms, value)) in deltas.timestamps.iter().zip(&deltas.values).enumerate() {
        if let Some(delta) = deltas.histograms.get(at) {
            let total = Arc::new(added(histogram_total.as_deref(), delta));
            totals.push_histogram(*time_ms, total.clone());
            histogram_total = Some(total);
            // A total may have far more buckets than any of its deltas.
            slot.hold_decoded(totals.samples())?;
            slot.check()?;
        } else if value.is_nan() {
            totals.push(*time_ms, *value);
        } else {
            float_total += value;
            totals.push(*time_ms, float_total);
        }
    }
    Ok(totals)
}

/// Custom and exponential buckets cannot be added. The total then begins anew, as after a restart.
fn added(total: Option<&FloatHistogram>, delta: &FloatHistogram) -> FloatHistogram {
    let sum = total.cloned().and_then(|mut sum| sum.add(delta).is_ok().then_some(sum));
    let sum = sum.unwrap_or_else(|| delta.clone());
    // Deltas are gauges, and their total is not.
    FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..sum }
}
