//! Holds back the deltas of a request, to add those of one series that fall in one millisecond.
//!
//! A stored sample is known by series and millisecond, so the second delta would otherwise be a
//! conflict. The sum does not depend on the order in the request: a retry gives the same bits.

use proto::histogram::{CounterResetHint, FlatHistogram};
use proto::{STALE_NAN_BITS, SeriesId, Times, is_stale};

use crate::defect::{Defect, Stop};
use crate::messages::Kind;
use crate::point::{Point, Scalars};
use crate::{PackedLabels, Sink, SinkError, histograms};

/// Where the current metric is in the request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stream {
    /// A hash of its resource, scope and name. Several streams may make one series.
    pub hash: u64,
    /// The number of its `ResourceMetrics`.
    pub entry: usize,
}

/// The point that deltas come from.
struct Origin<'a> {
    message: &'a [u8],
    /// For a native histogram, the kind of the point: it is read again at the end.
    native: Option<Kind>,
    time_ms: i64,
    /// Equal for equal points of one stream. A point without a start names no interval, so it
    /// repeats no other point of the request.
    identity: Option<u64>,
    entry: usize,
    /// Recognizes a retry in another request.
    content: u64,
}

pub(crate) fn mix(hash: u64, bytes: &[u8]) -> u64 {
    SeriesId::of(bytes, hash).0 as u64
}

/// A hash of the times and values. A time with nanoseconds is unique to its sender, and identifies
/// a retry even if another Collector has changed the resource. Senders that round their times to
/// a step, as Micrometer does, differ only in their stream.
fn content_of(point: &Point<'_>, stream: Stream) -> u64 {
    let Scalars { start_ns, time_ns, value, count, sum, .. } = point.scalars;
    let words = [start_ns, time_ns, value.to_bits(), count, sum.unwrap_or(0.0).to_bits()];
    let buckets = point.values.iter().map(|count| count.to_bits());
    let seed = if time_ns.is_multiple_of(1_000_000) { stream.hash } else { 0 };
    words.into_iter().chain(buckets).fold(seed, |hash, word| mix(hash, &word.to_le_bytes()))
}

struct Delta {
    series: SeriesId,
    /// The float, or the sum of the histogram.
    value: f64,
    /// Position in [`Deltas::labels`].
    labels: u32,
    /// Index in [`Deltas::origins`].
    origin: u32,
}

#[derive(Default)]
pub(crate) struct Deltas<'a> {
    body_bytes: usize,
    labels: PackedLabels,
    origins: Vec<Origin<'a>>,
    pending: Vec<Delta>,
}

impl<'a> Deltas<'a> {
    pub(crate) fn new(body_bytes: usize) -> Deltas<'a> {
        Deltas { body_bytes, ..Deltas::default() }
    }

    /// Begins a point. [`Deltas::push`] then adds its samples.
    pub(crate) fn begin(
        &mut self,
        point: &Point<'a>,
        native: Option<Kind>,
        stream: Stream,
        sink: &mut dyn Sink,
    ) -> Result<(), SinkError> {
        sink.reserve(size_of::<Origin<'_>>())?;
        self.origins.push(Origin {
            message: point.message,
            native,
            time_ms: point.time_ms(),
            identity: (point.scalars.start_ns != 0).then(|| mix(stream.hash, point.message)),
            entry: stream.entry,
            content: content_of(point, stream),
        });
        Ok(())
    }

    pub(crate) fn push(
        &mut self,
        series: &[u8],
        value: f64,
        sink: &mut dyn Sink,
    ) -> Result<(), Stop> {
        let numbers = [self.labels.push(series), self.origins.len() - 1].map(u32::try_from);
        let [Ok(labels), Ok(origin)] = numbers else { return Err(Defect::TooManyDeltas.into()) };
        sink.reserve(self.labels.charge(series.len(), self.body_bytes) + size_of::<Delta>())?;
        let sent = SeriesId::of(series, 0);
        // Equal points of series that relabeling merges are no retries of each other.
        self.origins[origin as usize].content ^= sent.0 as u64;
        let series = sink.relabeled_id(series).unwrap_or(sent);
        self.pending.push(Delta { series, value, labels, origin });
        Ok(())
    }

    /// Hands all deltas to the sink, after the last point.
    pub(crate) fn finish(mut self, sink: &mut dyn Sink) -> Result<(), Stop> {
        let mut pending = std::mem::take(&mut self.pending);
        pending.sort_unstable_by_key(|delta| {
            let Origin { time_ms, identity, entry, .. } = *self.origin(delta);
            (delta.series, time_ms, delta.value.to_bits(), identity, entry)
        });
        // In the order of the request, the sink can pack the labels as tightly as they are here.
        let mut by_series = Vec::from_iter(pending.chunk_by(|a, b| a.series == b.series));
        by_series.sort_unstable_by_key(|deltas| deltas[0].labels);
        let mut series = Vec::new();
        let mut floats = Vec::new();
        let mut natives = Natives::default();
        for deltas in by_series {
            self.labels.read(deltas[0].labels as usize, &mut series);
            floats.clear();
            for same in deltas.chunk_by(|a, b| self.origin(a).time_ms == self.origin(b).time_ms) {
                let times = Times::at(self.origin(&same[0]).time_ms);
                let origins = self.without_retries(same).map(|delta| self.origin(delta));
                let has_natives = natives.write(&series, times, origins, sink)?;
                match self.floats(same).map(|(_, value)| value).reduce(|sum, value| sum + value) {
                    Some(sum) => {
                        let parts = &mut self.floats(same);
                        let total = sink.total_with_earlier(&series, times.time_ms, parts);
                        floats.push((times, total.unwrap_or(sum)));
                    }
                    None if has_natives => {}
                    None => floats.push((times, f64::from_bits(STALE_NAN_BITS))),
                }
            }
            if !floats.is_empty() {
                sink.samples(&series, &floats)?;
            }
        }
        Ok(())
    }

    fn origin(&self, delta: &Delta) -> &Origin<'a> {
        &self.origins[delta.origin as usize]
    }

    /// The deltas of one millisecond that count. A Collector may put a retry in the batch of the
    /// first try, as another `ResourceMetrics`. Equal points within one of those are separate
    /// measurements, for example after an attribute was deleted.
    fn without_retries<'d>(&'d self, same: &'d [Delta]) -> impl Iterator<Item = &'d Delta> {
        let equal = same.chunk_by(|a, b| {
            let identity = self.origin(a).identity;
            identity.is_some() && identity == self.origin(b).identity
        });
        equal.flat_map(|copies| {
            let by_entry = copies.chunk_by(|a, b| self.origin(a).entry == self.origin(b).entry);
            by_entry.max_by_key(|of_entry| of_entry.len()).unwrap_or_default()
        })
    }

    /// The content hash and the value of each float that counts, without stale markers.
    fn floats<'d>(&'d self, same: &'d [Delta]) -> impl Iterator<Item = (u64, f64)> {
        self.without_retries(same).filter_map(|delta| {
            let origin = self.origin(delta);
            let is_float = origin.native.is_none() && !is_stale(delta.value);
            is_float.then_some((origin.content, delta.value))
        })
    }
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
    fn write<'o>(
        &mut self,
        series: &[u8],
        times: Times,
        origins: impl Iterator<Item = &'o Origin<'a>>,
        sink: &mut dyn Sink,
    ) -> Result<bool, Stop>
    where
        'a: 'o,
    {
        let mut added = 0;
        for origin in origins {
            let Some(kind) = origin.native else { continue };
            self.point.read(kind, origin.message)?;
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
