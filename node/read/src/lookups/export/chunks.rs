//! The samples of an exported series as chunks that do not overlap. Stored chunks are copied where
//! that is possible, and the others are decoded and written anew.

use bytes::Bytes;
use query::{Aggregate, Columns};
use storage::chunk::two_senders::is_false_reset;
use storage::chunk::{
    Aggregates, ChunkWriter, ENCODING_AGGREGATES, ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM,
    Value,
};
use storage::series::ENCODING_XOR;
use storage::{Chunk, ChunkView};

use super::{Export, ExportedSeries, level};
use crate::context::{Notice, ReadError, ReaderKind, TimeRange};
use crate::decode::samples::{Replica, SampleSpec, read_copies};

/// The encodings that all readers know.
const PORTABLE: [u8; 3] = [ENCODING_XOR, ENCODING_HISTOGRAM, ENCODING_FLOAT_HISTOGRAM];
/// Prometheus' default lookback. A longer distance between samples is a gap.
const SCRAPE_INTERVAL_MS_MAX: i64 = 300_000;

/// The chunks that a reader takes, besides raw ones within the time of its request.
#[derive(Clone, Copy)]
pub enum ChunkForm<'f> {
    /// No others.
    Trimmed,
    /// Those that reach beyond that time, and the downsampled ones that this function accepts.
    Stored(&'f dyn Fn(&Aggregates<'_>) -> bool),
}

impl ExportedSeries<'_> {
    /// The chunks in order of time. Downsampled data that the reader does not take as it is stored
    /// becomes raw chunks with one sample for each window.
    pub fn chunks(self, form: ChunkForm<'_>) -> Result<Vec<Chunk>, ReadError> {
        let Export { wanted, coarser_notice, slot, .. } = self.export;
        let mut replicas = self.export.merged.replicas(self.entry.index);
        let TimeRange { start_ms, end_ms } = wanted.times;
        replicas.iter_mut().for_each(|it| it.raw.retain(|chunk| chunk.overlaps(start_ms, end_ms)));
        if let ([only], false) = (replicas.as_slice(), self.entry.is_delta)
            && !self.export.merged.is_of_pair(self.entry.index)
            && !self.needs_leveling(only)?
            && let Some(chunks) = self.chunks_of(only, form)?
        {
            self.find_second_sender(only)?;
            if chunks.iter().any(has_downsampled_histograms) {
                self.find_notices()?;
            }
            let is_coarser = has_coarser_from(wanted.times.start_ms, &replicas, wanted);
            slot.note(coarser_notice.clone().filter(|_| is_coarser));
            return Ok(chunks);
        }
        let mut samples = Columns::default();
        self.read(&mut samples)?;
        let coarsest_ms = (0..samples.len()).map(|at| samples.resolution_ms(at)).max().unwrap_or(0);
        // The last window may have its value after the end, and totals show no resolution.
        let due_ms = next_due_ms(&samples.timestamps).filter(|_| !self.entry.is_delta);
        let rest_ms = due_ms.unwrap_or(wanted.times.start_ms);
        let is_coarser =
            coarsest_ms > wanted.resolution_max_ms || has_coarser_from(rest_ms, &replicas, wanted);
        let coarser = coarser_notice.clone().filter(|_| is_coarser);
        // The notice for another cluster mentions the means too.
        let has_only_means = self.export.mixes_aggregates
            && coarsest_ms > 0
            && coarser != Some(Notice::CoarserForCluster);
        slot.note(coarser.into_iter().chain(has_only_means.then_some(Notice::OnlyMeans)));
        Ok(encode(&samples))
    }

    fn needs_leveling(self, replica: &Replica<'_>) -> Result<bool, ReadError> {
        let Export { wanted, slot, .. } = self.export;
        let mut samples = Columns::default();
        if self.export.is_for_rates() && !replica.raw.is_empty() {
            read_copies(replica.raw.iter().copied(), wanted.times, slot, &mut samples)?;
        }
        Ok(level(&mut samples.values))
    }

    /// Two senders with identical labels make a counter fall. Our queries correct that, but the
    /// receiver of an export will not.
    fn find_second_sender(self, replica: &Replica<'_>) -> Result<(), ReadError> {
        let Export { wanted, reader, slot, .. } = self.export;
        if *reader != ReaderKind::Export || !self.is_named_counter() {
            return Ok(());
        }
        let mut samples = Columns::default();
        read_copies(replica.raw.iter().copied(), wanted.times, slot, &mut samples)?;
        let mut steps = (1..).zip(samples.values.array_windows());
        if steps
            .any(|(at, [before, value])| is_false_reset(&samples.timestamps, at, *before, *value))
        {
            slot.note([Notice::ServersDisagree { series: self.to_text() }]);
        }
        Ok(())
    }

    /// Only decoding shows the notices of stored chunks. A counter has those of the sum too.
    fn find_notices(self) -> Result<(), ReadError> {
        let mut wanted = self.export.wanted;
        if self.export.takes_counters {
            wanted.aggregate = Aggregate::Counter;
        }
        self.export.merged.read(self.entry.index, &wanted, &mut Columns::default())
    }

    /// `None` if the windows of downsampled data must be chosen or converted one by one.
    fn chunks_of(
        self,
        replica: &Replica<'_>,
        form: ChunkForm<'_>,
    ) -> Result<Option<Vec<Chunk>>, ReadError> {
        let times = self.export.wanted.times;
        let mut chunks = Vec::new();
        if !replica.downsampled.is_empty() {
            let ChunkForm::Stored(accepts) = form else { return Ok(None) };
            let Some(downsampled) = disjoint_downsampled(replica) else { return Ok(None) };
            for chunk in
                downsampled.into_iter().filter(|it| it.overlaps(times.start_ms, times.end_ms))
            {
                if !is_accepted(chunk, accepts)? {
                    return Ok(None);
                }
                chunks.push(owned(chunk));
            }
        }
        for run in overlapping_runs(&replica.raw) {
            let first = run[0];
            let is_within = times.start_ms <= first.min_ms && first.max_ms <= times.end_ms;
            let fits = is_within || matches!(form, ChunkForm::Stored(_));
            if run.len() == 1 && fits && PORTABLE.contains(&first.encoding) {
                chunks.push(owned(first));
            } else {
                // A packed chunk is sent whole, like the standard one that it stands for.
                let whole = TimeRange { start_ms: first.min_ms, end_ms: first.max_ms };
                let times = if run.len() == 1 && fits { whole } else { times };
                let mut samples = Columns::default();
                read_copies(run.iter().copied(), times, &self.export.slot, &mut samples)?;
                chunks.append(&mut encode(&samples));
            }
        }
        chunks.sort_by_key(|chunk| chunk.min_ms);
        Ok(Some(chunks))
    }
}

/// Splits sorted chunks wherever the next one begins after all before it have ended.
fn overlapping_runs<'r, 'c>(
    chunks: &'r [ChunkView<'c>],
) -> impl Iterator<Item = &'r [ChunkView<'c>]> {
    let mut end_ms = i64::MIN;
    chunks.chunk_by(move |last, next| {
        end_ms = end_ms.max(last.max_ms);
        next.min_ms <= end_ms
    })
}

/// The downsampled chunks, unless one of their windows has samples in another chunk too.
fn disjoint_downsampled<'c>(replica: &Replica<'c>) -> Option<Vec<ChunkView<'c>>> {
    let mut chunks = Vec::new();
    let mut spans = Vec::new();
    for copy in &replica.downsampled {
        for chunk in &copy.chunks {
            spans.push((start_of(chunk, copy.resolution_ms), chunk.max_ms));
            chunks.push(*chunk);
        }
    }
    for run in overlapping_runs(&replica.raw) {
        spans.push((run[0].min_ms, run.iter().map(|chunk| chunk.max_ms).max()?));
    }
    spans.sort_unstable();
    spans.is_sorted_by(|earlier, later| earlier.1 < later.0).then_some(chunks)
}

/// The start of a downsampled chunk's first window, whose value has the time of its end.
fn start_of(chunk: &ChunkView<'_>, resolution_ms: i64) -> i64 {
    chunk.min_ms.saturating_sub(chunk.min_ms.rem_euclid(resolution_ms.max(1)))
}

/// The earliest time at which a further sample may be missing. The last distance may be a gap.
fn next_due_ms(times: &[i64]) -> Option<i64> {
    let distances = times.array_windows().rev().take(2).map(|[a, b]| b.saturating_sub(*a));
    let interval_ms = distances.min().unwrap_or(1).min(SCRAPE_INTERVAL_MS_MAX);
    Some(times.last()?.saturating_add(interval_ms))
}

/// Whether a copy that is coarser than wanted has windows between a time and the wanted end.
fn has_coarser_from(start_ms: i64, replicas: &[Replica<'_>], wanted: &SampleSpec) -> bool {
    let end_ms = wanted.times.end_ms;
    let copies = replicas.iter().flat_map(|replica| &replica.downsampled);
    copies.filter(|copy| copy.resolution_ms > wanted.resolution_max_ms).any(|copy| {
        let mut chunks = copy.chunks.iter();
        chunks.any(|it| start_of(it, copy.resolution_ms).max(start_ms) <= it.max_ms.min(end_ms))
    })
}

fn is_accepted(
    chunk: ChunkView<'_>,
    accepts: &dyn Fn(&Aggregates<'_>) -> bool,
) -> Result<bool, ReadError> {
    // Thanos left raw chunks in some downsampled blocks.
    if chunk.encoding != ENCODING_AGGREGATES {
        return Ok(PORTABLE.contains(&chunk.encoding));
    }
    let parts = Aggregates::of(chunk)?;
    let all = [parts.count, parts.sum, parts.min, parts.max, parts.counter];
    Ok(all.iter().flatten().all(|part| PORTABLE.contains(&part.encoding)) && accepts(&parts))
}

fn has_downsampled_histograms(chunk: &Chunk) -> bool {
    chunk.encoding == ENCODING_AGGREGATES
        && Aggregates::of(chunk.view()).is_ok_and(|parts| parts.min.is_none())
}

fn owned(chunk: ChunkView<'_>) -> Chunk {
    let ChunkView { min_ms, max_ms, encoding, data } = chunk;
    Chunk { min_ms, max_ms, encoding, data: Bytes::copy_from_slice(data) }
}

fn encode(samples: &Columns) -> Vec<Chunk> {
    let mut writer = ChunkWriter::default();
    for (at, time_ms) in samples.timestamps.iter().enumerate() {
        let histogram = samples.histograms.get(at).cloned();
        writer
            .push(*time_ms, &histogram.map_or(Value::Float(samples.values[at]), Value::Histogram));
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::downsampled::Downsampled;

    fn views(spans: &[(i64, i64)]) -> Vec<ChunkView<'static>> {
        let spans = spans.iter().copied();
        spans.map(|(min_ms, max_ms)| ChunkView { min_ms, max_ms, encoding: 1, data: &[] }).collect()
    }

    #[test]
    fn downsampled_chunks_are_copied_only_if_no_window_is_there_twice() {
        for (downsampled, raw, is_disjoint) in [
            (&[(9, 29), (39, 45)][..], &[(50, 60), (55, 70)][..], true),
            (&[(19, 29)], &[(0, 9)], true),
            (&[(19, 29)], &[(0, 10)], false),
            (&[(19, 29)], &[(29, 40)], false),
            (&[(9, 25), (29, 39)], &[], false),
        ] {
            let copy = Downsampled { resolution_ms: 10, chunks: views(downsampled) };
            let replica = Replica { raw: views(raw), downsampled: vec![copy] };
            let found = disjoint_downsampled(&replica);
            assert_eq!(found.is_some(), is_disjoint, "{downsampled:?} {raw:?}");
        }
    }
}
