//! Holds back the deltas of a request, to add those of one series that fall in one millisecond.
//!
//! A stored sample is known by series and millisecond, so the second delta would otherwise be a
//! conflict. The sum does not depend on the order in the request: a retry gives the same bits.

use std::ops::Range;

use proto::histogram::{CounterResetHint, FlatHistogram};
use proto::{HashKey, STALE_NAN_BITS, SeriesId, Times, is_stale};

use crate::defect::Stop;
use crate::messages::Kind;
use crate::point::Point;
use crate::{Sink, SinkError, histograms};

/// The point that a delta comes from.
#[derive(Clone, Copy, Default)]
pub(crate) struct Origin<'a> {
    message: &'a [u8],
    /// Equal for a point that is in the request twice, as when a Collector puts a retry in the
    /// batch of the first try. A point without a start names no interval, so it repeats no other.
    identity: Option<u64>,
}

impl<'a> Origin<'a> {
    /// `stream` is a hash of the point's resource, scope and metric.
    pub(crate) fn of(point: &Point<'a>, stream: u64) -> Origin<'a> {
        let has_start = point.scalars.start_ns != 0;
        let identity = has_start.then(|| mix(stream, point.message));
        Origin { message: point.message, identity }
    }
}

/// A hash of another one and some bytes.
pub(crate) fn mix(hash: u64, bytes: &[u8]) -> u64 {
    SeriesId::of(bytes, hash).0 as u64
}

/// One sample of a series of deltas.
pub(crate) struct Delta<'a> {
    pub time_ms: i64,
    /// The float, or the sum of the histogram.
    pub value: f64,
    /// For a native histogram, the kind of its point: the point is read again at the end.
    pub native: Option<Kind>,
    pub origin: Origin<'a>,
}

struct Pending<'a> {
    /// The labels in [`Deltas::labels`], and their hash.
    series: Range<usize>,
    hash: u64,
    delta: Delta<'a>,
}

#[derive(Default)]
pub(crate) struct Deltas<'a> {
    labels: Vec<u8>,
    pending: Vec<Pending<'a>>,
}

impl<'a> Deltas<'a> {
    pub(crate) fn push(
        &mut self,
        series: &[u8],
        delta: Delta<'a>,
        sink: &mut dyn Sink,
    ) -> Result<(), SinkError> {
        sink.reserve(series.len() + size_of::<Pending<'_>>())?;
        let start = self.labels.len();
        self.labels.extend_from_slice(series);
        let hash = HashKey::default().hash_bytes(series);
        self.pending.push(Pending { series: start..self.labels.len(), hash, delta });
        Ok(())
    }

    /// Hands all deltas to the sink, after the last point.
    pub(crate) fn finish(self, sink: &mut dyn Sink) -> Result<(), Stop> {
        let Deltas { labels, mut pending } = self;
        pending.sort_unstable_by(|a, b| {
            let series = a.hash.cmp(&b.hash).then_with(|| a.of(&labels).cmp(b.of(&labels)));
            series.then_with(|| a.order().cmp(&b.order()))
        });
        pending.dedup_by(|a, b| {
            a.delta.origin.identity.is_some() && a.order() == b.order() && a.is_with(b, &labels)
        });
        let mut floats = Vec::new();
        let mut natives = Natives::default();
        for of_series in pending.chunk_by(|a, b| a.is_with(b, &labels)) {
            let series = of_series[0].of(&labels);
            floats.clear();
            for same in of_series.chunk_by(|a, b| a.delta.time_ms == b.delta.time_ms) {
                let times = Times::at(same[0].delta.time_ms);
                let has_natives = natives.write(series, times, same, sink)?;
                match float_sum(same) {
                    Some(sum) => floats.push((times, sum)),
                    None if has_natives => {}
                    None => floats.push((times, f64::from_bits(STALE_NAN_BITS))),
                }
            }
            if !floats.is_empty() {
                sink.samples(series, &floats)?;
            }
        }
        Ok(())
    }
}

impl Pending<'_> {
    fn of<'l>(&self, labels: &'l [u8]) -> &'l [u8] {
        &labels[self.series.clone()]
    }

    /// Whether both belong to one series.
    fn is_with(&self, other: &Pending<'_>, labels: &[u8]) -> bool {
        self.hash == other.hash && self.of(labels) == other.of(labels)
    }

    fn order(&self) -> (i64, u64, Option<u64>) {
        (self.delta.time_ms, self.delta.value.to_bits(), self.delta.origin.identity)
    }
}

/// The sum of the floats that are no stale markers.
fn float_sum(same: &[Pending<'_>]) -> Option<f64> {
    let floats = same.iter().filter(|pending| pending.delta.native.is_none());
    let values = floats.map(|pending| pending.delta.value).filter(|value| !is_stale(*value));
    values.reduce(|sum, value| sum + value)
}

/// Buffers for adding native histograms.
#[derive(Default)]
struct Natives<'a> {
    point: Point<'a>,
    sum: FlatHistogram,
    next: FlatHistogram,
}

impl<'a> Natives<'a> {
    /// Writes the sum of the histograms of one millisecond. Returns whether there are any.
    fn write(
        &mut self,
        series: &[u8],
        times: Times,
        same: &[Pending<'a>],
        sink: &mut dyn Sink,
    ) -> Result<bool, Stop> {
        let mut added = 0;
        for Pending { delta, .. } in same {
            let Some(kind) = delta.native else { continue };
            self.point.read(kind, delta.origin.message)?;
            histograms::set(&mut self.next, kind, &self.point)?;
            self.next.counter_reset_hint = CounterResetHint::Gauge;
            if added == 0 {
                std::mem::swap(&mut self.sum, &mut self.next);
            } else if histograms::can_add(&self.sum, &self.next) {
                let FlatHistogram { positive, negative, .. } = &self.next;
                sink.reserve(size_of_val(&positive[..]) + size_of_val(&negative[..]))?;
                histograms::add(&mut self.sum, &self.next);
            } else {
                // The sender is told of the conflict.
                sink.histogram(series, times, &mut self.next)?;
            }
            added += 1;
        }
        if added > 1 {
            histograms::join_buckets(&mut self.sum);
        }
        if added > 0 {
            sink.histogram(series, times, &mut self.sum)?;
        }
        Ok(added > 0)
    }
}
