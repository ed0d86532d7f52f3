//! The native histograms of a series that are in no closed chunk yet: an open chunk, and those that
//! came out of order. They lie beside its floats, so that series without them pay one bit,
//! and a pointer if a later series of their partition has some.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::histogram::{FlatHistogram, FloatHistogram};

use super::chunks::AppliedFrame;
use super::lines::FLAG_HISTOGRAMS;
use super::options::CHUNK_SAMPLES_MAX;
use super::partition::Partition;
use super::parts::PartIndex;
use crate::chunk::{ChunkError, ChunkWriter, HistogramEncoder, HistogramIter, sample_count};
use crate::series::{Chunk, ChunkView, ENCODING_XOR};

/// Late histograms of a series become chunks when they have so many bytes.
const LATE_BYTES_MAX: usize = 64 << 10;
/// Memory of a late histogram, beside its body.
const LATE_ENTRY_BYTES: usize = 64;

/// The series of a partition that have had histograms.
#[derive(Debug, Default)]
pub(crate) struct Histograms {
    by_slot: Vec<Option<Box<SeriesHistograms>>>,
    held_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct SeriesHistograms {
    /// Time of the newest histogram that the series ever had.
    pub last_ms: Option<i64>,
    open: Option<(PartIndex, HistogramEncoder)>,
    late: BTreeMap<(i64, PartIndex), Box<[u8]>>,
    late_bytes: usize,
}

impl Histograms {
    pub fn held_bytes(&self) -> u64 {
        (self.held_bytes + size_of_val(&*self.by_slot)) as u64
    }

    pub fn remove(&mut self, slot: u32) {
        let removed = self.by_slot.get_mut(slot as usize).and_then(Option::take);
        self.held_bytes -= removed.map_or(0, |series| series.held_bytes());
        if self.held_bytes == 0 {
            self.by_slot = Vec::new();
        }
    }

    #[inline]
    pub fn get(&self, slot: u32) -> Option<&SeriesHistograms> {
        self.by_slot.get(slot as usize)?.as_deref()
    }

    /// Changes a series, which is added if it is missing, and counts its memory.
    #[inline]
    fn change<T>(&mut self, slot: u32, change: impl FnOnce(&mut SeriesHistograms) -> T) -> T {
        if self.by_slot.len() <= slot as usize {
            self.by_slot.resize_with(slot as usize + 1, || None);
        }
        let series = self.by_slot[slot as usize].get_or_insert_with(|| {
            let series = Box::<SeriesHistograms>::default();
            self.held_bytes += series.held_bytes();
            series
        });
        self.held_bytes -= series.held_bytes();
        let result = change(series);
        self.held_bytes += series.held_bytes();
        result
    }
}

impl SeriesHistograms {
    /// Whether a histogram at `t` is newer than all before.
    #[inline]
    pub fn is_newest(&self, t: i64) -> bool {
        self.last_ms < Some(t)
    }

    /// Loads the memory that its next histogram changes, without waiting for it.
    #[inline]
    pub fn prefetch(&self) {
        self.open.iter().for_each(|(_, encoder)| encoder.prefetch());
    }

    /// The parts in which it has samples; one may occur more than once.
    pub fn parts(&self) -> impl Iterator<Item = PartIndex> {
        let open = self.open.iter().map(|(part, _)| *part);
        open.chain(self.late.keys().map(|(_, part)| *part))
    }

    pub fn visit(&self, mut visit: impl FnMut(PartIndex, ChunkView<'_>)) {
        self.open.iter().for_each(|(part, encoder)| visit(*part, encoder.view()));
        self.late_chunks().iter().for_each(|(part, chunk)| visit(*part, chunk.view()));
    }

    fn late_chunks(&self) -> Vec<(PartIndex, Chunk)> {
        let mut writers: BTreeMap<PartIndex, ChunkWriter> = BTreeMap::new();
        for ((t, part), body) in &self.late {
            writers.entry(*part).or_default().push_histogram(*t, &decoded(body));
        }
        let chunks = writers.into_iter().map(|(part, writer)| (part, writer.finish()));
        chunks.flat_map(|(part, all)| all.into_iter().map(move |chunk| (part, chunk))).collect()
    }

    #[inline]
    fn held_bytes(&self) -> usize {
        let open = self.open.as_ref().map_or(0, |(_, encoder)| encoder.held_bytes());
        size_of::<SeriesHistograms>() + open + self.late_bytes
    }
}

fn decoded(body: &[u8]) -> FlatHistogram {
    let mut histogram = FlatHistogram::default();
    histogram.decode(body).expect("the head encoded the body");
    histogram
}

fn histogram_at(chunk: ChunkView<'_>, t: i64) -> Option<Arc<FloatHistogram>> {
    if chunk.encoding == ENCODING_XOR || !chunk.overlaps(t, t) {
        return None;
    }
    let mut samples = HistogramIter::new(chunk.encoding, chunk.data).ok()?.flatten();
    samples.find(|(at, _)| *at >= t).filter(|(at, _)| *at == t)?.1
}

impl Partition {
    #[inline]
    pub(super) fn histograms_of(&self, slot: u32) -> Option<&SeriesHistograms> {
        self.histograms.get(slot)
    }

    /// Applies a histogram of a journaled frame. It is new, or beats the stored one.
    pub(super) fn apply_histogram(
        &mut self,
        slot: u32,
        t: i64,
        histogram: &FlatHistogram,
        frame: AppliedFrame,
    ) {
        let part = self.parts.open_for(t, frame.now_ms, frame.position);
        if self.histograms_of(slot).is_some_and(|series| !series.is_newest(t)) {
            self.counters.out_of_order += 1;
            return self.put_late(slot, part, t, histogram);
        }
        let full = self.histograms.change(slot, |series| {
            series.last_ms = Some(t);
            if let Some((of, encoder)) = &mut series.open
                && *of == part
                && encoder.try_push(t, histogram)
            {
                return None;
            }
            series.open.replace((part, HistogramEncoder::of(t, histogram)))
        });
        if let Some((part, encoder)) = full {
            self.store_closed(slot, part, encoder.view());
        }
        self.count_histograms(slot, part, 1);
    }

    fn put_late(&mut self, slot: u32, part: PartIndex, t: i64, histogram: &FlatHistogram) {
        let mut body = Vec::new();
        histogram.encode(&mut body);
        let mut is_new = true;
        let chunks = self.histograms.change(slot, |series| {
            series.last_ms = series.last_ms.max(Some(t));
            series.late_bytes += body.len() + LATE_ENTRY_BYTES;
            if let Some(beaten) = series.late.insert((t, part), body.into()) {
                series.late_bytes -= beaten.len() + LATE_ENTRY_BYTES;
                is_new = false;
            }
            if series.late.len() < CHUNK_SAMPLES_MAX.into() && series.late_bytes < LATE_BYTES_MAX {
                return Vec::new();
            }
            let chunks = series.late_chunks();
            series.late.clear();
            series.late_bytes = 0;
            chunks
        });
        chunks.iter().for_each(|(part, chunk)| self.store_closed(slot, *part, chunk.view()));
        self.count_histograms(slot, part, u64::from(is_new));
    }

    fn count_histograms(&mut self, slot: u32, part: PartIndex, count: u64) {
        self.hot.at_mut(slot).flags |= FLAG_HISTOGRAMS;
        self.parts.at_mut(part).samples += count;
        self.scratch.applied += count;
    }

    /// The histogram stored for a timestamp of a series, the greatest if there are several. It
    /// decodes chunks, so it is only for re-sent and out-of-order samples.
    pub(super) fn stored_histogram(&self, slot: u32, t: i64) -> Option<Arc<FloatHistogram>> {
        let series = self.histograms_of(slot).filter(|series| !series.is_newest(t))?;
        let late = series.late.range((t, PartIndex::MIN)..=(t, PartIndex::MAX));
        let mut found: Vec<_> = late.map(|(_, body)| Arc::new(decoded(body).to_float())).collect();
        found.extend(series.open.iter().filter_map(|(_, open)| histogram_at(open.view(), t)));
        self.visit_closed_at(slot, t, |chunk| found.extend(histogram_at(chunk, t)));
        found.into_iter().max_by(|a, b| a.cmp_copies(b))
    }

    /// Records that a closed chunk with histograms up to this time was restored.
    pub(super) fn note_histograms(&mut self, slot: u32, last_ms: i64) {
        self.histograms.change(slot, |series| series.last_ms = series.last_ms.max(Some(last_ms)));
        self.hot.at_mut(slot).flags |= FLAG_HISTOGRAMS;
    }

    /// Restores a chunk of a checkpoint: adds the histograms that frames before it did not bring.
    pub(super) fn restore_histograms(
        &mut self,
        slot: u32,
        part: PartIndex,
        chunk: ChunkView<'_>,
    ) -> Result<(), ChunkError> {
        let samples = HistogramIter::new(chunk.encoding, chunk.data)?;
        if self.histograms_of(slot).is_none_or(|series| series.is_newest(chunk.min_ms)) {
            self.histograms.change(slot, |series| series.last_ms = Some(chunk.max_ms));
            self.store_closed(slot, part, chunk);
            self.count_histograms(slot, part, sample_count(chunk.data).map_or(0, u64::from));
            return Ok(());
        }
        let mut flat = FlatHistogram::default();
        for sample in samples {
            let (t, histogram) = sample?;
            let Some(histogram) = histogram else { continue };
            if self.stored_histogram(slot, t).is_none_or(|old| old.cmp_copies(&histogram).is_lt()) {
                flat.set(&histogram);
                self.put_late(slot, part, t, &flat);
            }
        }
        Ok(())
    }

    /// Frees the open and late histograms of a series that are in dropped parts, and counts them.
    pub(super) fn sweep_histograms(&mut self, slot: u32) -> u64 {
        if self.histograms_of(slot).is_none() {
            return 0;
        }
        let parts = &self.parts;
        self.histograms.change(slot, |series| {
            let open = series.open.take_if(|(part, _)| parts.at(*part).dropped);
            let mut swept = open.map_or(0, |(_, encoder)| u64::from(encoder.samples()));
            for (_, body) in series.late.extract_if(.., |(_, part), _| parts.at(*part).dropped) {
                series.late_bytes -= body.len() + LATE_ENTRY_BYTES;
                swept += 1;
            }
            swept
        })
    }
}
