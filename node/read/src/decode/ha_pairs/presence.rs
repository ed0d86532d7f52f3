//! Applies the rule to downsampled data, which has no stale markers and no single scrapes.
//!
//! A chunk knows the times of its first and its last raw sample, and the downsampler ends a chunk
//! at each stale marker. So a series lives from its first sample until its group's next scrape
//! after the last one. The first server on which any series of the group lives is the leader.

use std::ops::Range;

use storage::ChunkView;
use storage::chunk::{Aggregates, ChunkError, ENCODING_AGGREGATES, raw_sample_count};

use super::{LOOKBACK_MS, Server};
use crate::decode::downsampled::whole;

/// If the exporter sets the timestamps, the series of one scrape can be so far apart.
const SPREAD_MS: i64 = 45_000;

/// One server's chunks of a series, of any resolution.
pub(crate) struct ServerSpans<'c> {
    server: Server,
    /// Sorted by their first sample.
    spans: Vec<Span<'c>>,
}

#[derive(Clone, Copy)]
struct Span<'c> {
    first_ms: i64,
    last_ms: i64,
    /// Whether `first_ms` is the time of a sample, and not just the start of its window.
    is_exact: bool,
    is_downsampled: bool,
    chunk: ChunkView<'c>,
}

impl<'c> ServerSpans<'c> {
    /// Each chunk comes with its resolution.
    pub fn of(server: Server, chunks: impl Iterator<Item = (ChunkView<'c>, i64)>) -> Self {
        let mut spans = Vec::from_iter(chunks.map(|(chunk, resolution_ms)| {
            let ChunkView { min_ms, max_ms: last_ms, encoding, .. } = chunk;
            let parts = (encoding == ENCODING_AGGREGATES).then(|| Aggregates::of(chunk));
            // For a histogram, Thanos stores only the time of the first window.
            let first_ms = match parts.and_then(Result::ok) {
                Some(it) => it.first_ms().filter(|ms| *ms < min_ms || it.min.is_some()),
                None => Some(min_ms),
            };
            let window_ms = min_ms.saturating_sub(min_ms.rem_euclid(resolution_ms.max(1)));
            Span {
                first_ms: first_ms.unwrap_or(window_ms),
                last_ms,
                is_exact: first_ms.is_some(),
                is_downsampled: resolution_ms > 0,
                chunk,
            }
        }));
        spans.sort_by_key(|span| span.first_ms);
        ServerSpans { server, spans }
    }

    /// The times for which it has downsampled values.
    pub fn downsampled_ms(&self) -> impl Iterator<Item = Range<i64>> {
        let spans = self.spans.iter().filter(|span| span.is_downsampled);
        spans.map(|span| span.first_ms..span.last_ms.saturating_add(1))
    }
}

impl Span<'_> {
    /// The mean distance between its raw samples, if it has two.
    fn interval_ms(&self) -> Result<Option<i64>, ChunkError> {
        let samples = match self.chunk.encoding {
            ENCODING_AGGREGATES => {
                whole(Aggregates::of(self.chunk)?.count, "count")?.values.iter().sum::<f64>() as i64
            }
            _ => raw_sample_count(self.chunk).map_or(0, i64::from),
        };
        let length_ms = self.last_ms.saturating_sub(self.first_ms);
        Ok((samples > 1).then(|| (length_ms / (samples - 1)).clamp(1, LOOKBACK_MS)))
    }
}

/// A time in which one server has a series without a break.
struct Period {
    times_ms: Range<i64>,
    interval_ms: i64,
}

/// What one server has of a group.
struct ServerPresence {
    server: Server,
    lookback_ms: i64,
    /// The first and the last sample of each chunk, sorted.
    chunks_ms: Vec<[i64; 2]>,
    /// The times at which any of its series lives, sorted and disjoint.
    up_ms: Vec<Range<i64>>,
}

/// When the servers of a group have which series.
pub(crate) struct GroupPresence {
    servers: Vec<ServerPresence>,
    /// For the series that have a single sample.
    interval_ms: i64,
}

impl GroupPresence {
    /// `series` has the chunks of each series, by server.
    pub fn of(
        servers: &[Server],
        series: &[Vec<ServerSpans<'_>>],
        lookback_ms: i64,
    ) -> Result<Self, ChunkError> {
        let copies = series.iter().flatten();
        let mut group = GroupPresence { servers: Vec::new(), interval_ms: LOOKBACK_MS };
        for span in copies.clone().flat_map(|copy| &copy.spans) {
            group.interval_ms = span.interval_ms()?.unwrap_or(LOOKBACK_MS);
            if group.interval_ms < LOOKBACK_MS {
                break;
            }
        }
        for &server in servers {
            let own = copies.clone().filter(|copy| copy.server == server);
            let spans = own.clone().flat_map(|copy| &copy.spans).filter(|span| span.is_exact);
            let mut chunks_ms = Vec::from_iter(spans.map(|span| [span.first_ms, span.last_ms]));
            chunks_ms.sort_unstable();
            let mut found = ServerPresence { server, lookback_ms, chunks_ms, up_ms: Vec::new() };
            let mut up_ms = Vec::new();
            for copy in own {
                up_ms.extend(
                    found.periods(copy, group.interval_ms)?.into_iter().map(|it| it.times_ms),
                );
            }
            found.up_ms = united(up_ms);
            group.servers.push(found);
        }
        Ok(group)
    }

    pub fn bytes(&self) -> usize {
        let each = self.servers.iter();
        each.map(|it| size_of_val(it) + size_of_val(&it.chunks_ms[..]) + size_of_val(&it.up_ms[..]))
            .sum()
    }

    /// The times at which a series is shown, sorted and disjoint.
    pub fn shown_ms(&self, copies: &[ServerSpans<'_>]) -> Result<Vec<Range<i64>>, ChunkError> {
        let mut shown = Vec::new();
        // Where an earlier server leads, and has the series or has lacked it for a short time.
        let mut lately: Vec<Range<i64>> = Vec::new();
        for (place, own) in self.servers.iter().enumerate() {
            let Some(copy) = copies.iter().find(|it| it.server == own.server) else { continue };
            let before = self.servers[..place].iter().filter(|it| {
                it.server.shard == own.server.shard && !it.server.is_receiver
                    || !it.server.is_labeled()
            });
            let periods = own.periods(copy, self.interval_ms)?;
            for Period { times_ms, interval_ms } in &periods {
                let new = times_ms.start..times_ms.start.saturating_add(2 * interval_ms);
                let waits = lately.iter().chain([&new]).flat_map(|wait| {
                    before.clone().flat_map(|earlier| within(&earlier.up_ms, wait.clone()))
                });
                shown.extend(without(times_ms.clone(), &united(waits.collect())));
            }
            let ended = periods.iter().filter(|it| own.outlasts(it));
            let each = ended.map(|it| (it.times_ms.end, 2 * it.interval_ms));
            lately.extend(each.map(|(end_ms, wait_ms)| end_ms..end_ms.saturating_add(wait_ms)));
        }
        Ok(united(shown))
    }
}

impl ServerPresence {
    fn periods(&self, copy: &ServerSpans<'_>, usual_ms: i64) -> Result<Vec<Period>, ChunkError> {
        let mut periods = Vec::new();
        let mut spans = copy.spans.iter().peekable();
        while let Some(mut last) = spans.next() {
            let first_ms = last.first_ms;
            while let Some(next) = spans.next_if(|it| self.goes_on(last.last_ms, it.first_ms)) {
                last = if next.last_ms > last.last_ms { next } else { last };
            }
            let interval_ms = last.interval_ms()?.unwrap_or(usual_ms);
            // A slow series ends as a raw one does.
            let shown_ms = if interval_ms < LOOKBACK_MS { interval_ms } else { self.lookback_ms };
            let mut end_ms = last.last_ms.saturating_add(shown_ms);
            // The mean distance is a little off, but a successor begins at the very next scrape.
            if let Some([next_ms, _]) =
                self.after(last.last_ms).first().filter(|_| interval_ms < LOOKBACK_MS)
                && *next_ms < end_ms.saturating_add(interval_ms / 10)
            {
                end_ms = *next_ms;
            }
            periods.push(Period { times_ms: first_ms..end_ms, interval_ms });
        }
        Ok(periods)
    }

    /// Whether a series has really ended, and not just with the server: that goes on, or has a
    /// successor.
    fn outlasts(&self, Period { times_ms, interval_ms }: &Period) -> bool {
        let later_ms = times_ms.end.saturating_add(SPREAD_MS);
        let next = self.after(times_ms.end.saturating_sub(*interval_ms)).first();
        within(&self.up_ms, later_ms..later_ms.saturating_add(LOOKBACK_MS)).next().is_some()
            || next.is_some_and(|[first_ms, _]| *first_ms < later_ms)
    }

    /// The chunks that begin after a time.
    fn after(&self, time_ms: i64) -> &[[i64; 2]] {
        &self.chunks_ms[self.chunks_ms.partition_point(|[first_ms, _]| *first_ms <= time_ms)..]
    }

    /// Whether a series lasts from one chunk to the next: no other one has lived in between.
    fn goes_on(&self, last_ms: i64, next_ms: i64) -> bool {
        let mut between =
            self.after(last_ms).iter().take_while(|[first_ms, _]| *first_ms < next_ms);
        next_ms.saturating_sub(last_ms) <= LOOKBACK_MS.max(self.lookback_ms)
            && between.all(|[_, ms]| *ms >= next_ms)
    }
}

/// Sorts ranges, and joins those that touch.
pub(crate) fn united(mut all: Vec<Range<i64>>) -> Vec<Range<i64>> {
    all.sort_unstable_by_key(|it| it.start);
    all.dedup_by(|later, earlier| {
        let touches = later.start <= earlier.end;
        if touches {
            earlier.end = earlier.end.max(later.end);
        }
        touches
    });
    all
}

/// The parts of sorted, disjoint ranges that are within `limit`.
fn within(all: &[Range<i64>], limit: Range<i64>) -> impl Iterator<Item = Range<i64>> {
    let later = all[all.partition_point(|it| it.end <= limit.start)..].iter();
    let near = later.take_while(move |it| it.start < limit.end);
    near.map(move |it| it.start.max(limit.start)..it.end.min(limit.end))
}

/// The parts of `whole` that are outside of sorted, disjoint ranges.
pub(crate) fn without(whole: Range<i64>, holes: &[Range<i64>]) -> Vec<Range<i64>> {
    let mut from = whole.start;
    let holes = within(holes, whole.clone()).chain(Some(whole.end..whole.end));
    let parts = holes.map(|hole| std::mem::replace(&mut from, hole.end)..hole.start);
    parts.filter(|part| part.start < part.end).collect()
}
