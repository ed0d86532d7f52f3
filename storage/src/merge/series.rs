//! Merges the series of all inputs in the order of their labels.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use proto::tombstones::DeletedTimes;

use super::MergeError;
use super::downsample::downsample;
use super::input::Input;
use crate::StorageError;
use crate::block::MergedWriter;
use crate::block::index::LabelReference;
use crate::chunk::{
    Packing, for_each_sample, join_floats, merge_chunks, pack_floats, unpack_floats,
};
use crate::erase::trim;
use crate::series::Chunk;

/// What happens to the chunks of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    /// Raw chunks stay raw.
    Merge,
    /// The same, and floats become decimal chunks.
    Pack(Packing),
    /// Decimal chunks become XOR chunks, and nothing is joined.
    Unpack,
    /// Raw chunks are merged, then downsampled to so many milliseconds.
    Downsample(i64),
    /// Chunks that are downsampled to so many milliseconds stay as they are.
    Copy(i64),
}

impl Treatment {
    fn apply(self, chunks: Vec<Chunk>, deleted: &DeletedTimes) -> Result<Vec<Chunk>, StorageError> {
        let chunks = unpack_floats(chunks)?;
        match self {
            Treatment::Merge => trim(join_floats(merge_chunks(chunks)?)?, deleted, 0),
            Treatment::Pack(packing) => by_side(chunks, deleted, |side| pack_floats(side, packing)),
            Treatment::Unpack => trim(chunks, deleted, 0),
            Treatment::Downsample(to_ms) => {
                by_side(chunks, deleted, |side| downsample(side, to_ms))
            }
            Treatment::Copy(resolution_ms) => trim(chunks, deleted, resolution_ms),
        }
    }
}

/// Converts the kept samples on each side of the deleted ranges. No chunk may span such a range, or
/// the result would be rewritten again.
fn by_side(
    chunks: Vec<Chunk>,
    deleted: &DeletedTimes,
    convert: impl Fn(&[Chunk]) -> Result<Vec<Chunk>, StorageError>,
) -> Result<Vec<Chunk>, StorageError> {
    let raw = trim(merge_chunks(chunks)?, deleted, 0)?;
    let side_of = |chunk: &Chunk| deleted.ranges_before(chunk.min_ms);
    let mut all = Vec::new();
    for side in raw.chunk_by(|a, b| side_of(a) == side_of(b)) {
        all.append(&mut convert(side)?);
    }
    Ok(all)
}

/// The inputs, each at its first series that is not written yet.
pub(super) struct SeriesMerge {
    /// Sorted by time.
    inputs: Vec<Input>,
    treatment: Treatment,
    times_ms: RangeInclusive<i64>,
    /// The least labels of all inputs.
    labels: Vec<LabelReference>,
    /// The inputs that have these labels.
    members: Vec<usize>,
}

impl SeriesMerge {
    pub(super) fn new(
        inputs: Vec<Input>,
        treatment: Treatment,
        times_ms: RangeInclusive<i64>,
    ) -> SeriesMerge {
        SeriesMerge { inputs, treatment, times_ms, labels: Vec::new(), members: Vec::new() }
    }

    /// Writes series until it has read `series_max` of them or a segment is closed. Returns `false`
    /// once all inputs are read.
    pub(super) async fn write_some(
        &mut self,
        writer: &mut MergedWriter,
        series_max: usize,
    ) -> Result<bool, MergeError> {
        let closed = writer.closed_segments().len();
        let mut series = 0;
        while series < series_max && writer.closed_segments().len() == closed {
            self.find_least();
            let Some(first) = self.members.first() else { return Ok(false) };
            if !writer.accepts(&self.labels) {
                return Err(self.inputs[*first].damaged("a label is empty or too long"));
            }
            let deleted =
                self.members.iter().flat_map(|at| self.inputs[*at].tombstones()).collect();
            let chunks = match self.treatment.apply(self.read_chunks().await?, &deleted) {
                Ok(chunks) => chunks,
                Err(error) => return Err(self.find_cause(error).await),
            };
            writer.add(&self.labels, &chunks)?;
            for member in &self.members {
                self.inputs[*member].advance().await?;
            }
            series += self.members.len();
        }
        Ok(true)
    }

    /// Most inputs have most series, so a heap would take more comparisons than this loop.
    fn find_least(&mut self) {
        self.members.clear();
        let mut least: Option<&[LabelReference]> = None;
        for (at, input) in self.inputs.iter().enumerate() {
            let Some(labels) = input.labels() else { continue };
            match least.map_or(Ordering::Less, |least| labels.cmp(least)) {
                Ordering::Less => {
                    least = Some(labels);
                    self.members.clear();
                    self.members.push(at);
                }
                Ordering::Equal => self.members.push(at),
                Ordering::Greater => {}
            }
        }
        self.labels.clear();
        self.labels.extend_from_slice(least.unwrap_or_default());
    }

    async fn read_chunks(&mut self) -> Result<Vec<Chunk>, MergeError> {
        let mut chunks = Vec::with_capacity(self.members.len());
        for member in &self.members {
            let input = &mut self.inputs[*member];
            let last = chunks.len().saturating_sub(1);
            input.read_chunks(&self.times_ms, &mut chunks).await?;
            if matches!(self.treatment, Treatment::Copy(_))
                && !chunks[last..].is_sorted_by(|a, b| a.max_ms < b.min_ms)
            {
                return Err(input.damaged("downsampled chunks of a series overlap"));
            }
        }
        Ok(chunks)
    }

    /// Names the input that has a malformed chunk of this series, if there is one.
    async fn find_cause(&mut self, error: StorageError) -> MergeError {
        for member in &self.members {
            let input = &mut self.inputs[*member];
            let mut chunks = Vec::new();
            if input.read_chunks(&self.times_ms, &mut chunks).await.is_ok()
                && let Err(error) = chunks.iter().try_for_each(check_samples)
            {
                return input.blame(error);
            }
        }
        error.into()
    }
}

fn check_samples(chunk: &Chunk) -> Result<(), StorageError> {
    let mut is_within = true;
    for_each_sample(chunk, |time_ms, _| is_within &= chunk.overlaps(time_ms, time_ms))?;
    if !is_within {
        return Err(StorageError::corrupt("a chunk", "its times are not those in the index"));
    }
    Ok(())
}
