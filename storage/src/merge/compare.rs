//! Reads a result back and compares it with its inputs, before it has a `meta.json`.
//!
//! It shares little code with the merge, so that one bug does not deceive both. Above all, it finds
//! deleted series by the texts of their labels, and not by the postings.

use std::collections::VecDeque;

use proto::labels::put_label;
use proto::tombstones::{DeletedTimes, label_texts};

use super::input::{InputFiles, Location, blame};
use super::series::Treatment;
use super::{AHEAD_BYTES_MAX, Merge, MergeError, STEP_SERIES};
use crate::StorageError;
use crate::block::ahead::ReadAhead;
use crate::block::index::{ChunkLocation, Index};
use crate::block::verify::give_way;
use crate::block::{BlockMeta, samples_of};
use crate::chunk::{ChunkError, Value, for_each_sample};
use crate::erase::{may_have, trim};
use crate::series::Chunk;

impl Merge<'_> {
    /// Whether the job changes the encoding of samples, or rewrites one block to erase some.
    pub(super) fn is_compared(&self) -> bool {
        match self.treatment {
            Treatment::Pack(_) | Treatment::Unpack => true,
            Treatment::Merge | Treatment::Copy(_) => {
                self.metas.iter().any(BlockMeta::is_packed)
                    || self.metas.len() == 1 && !self.erasing.tombstones.is_empty()
            }
            Treatment::Downsample(_) => false,
        }
    }

    /// Fails unless the result has exactly the samples of the inputs that no tombstone covers.
    pub(super) async fn compare(
        &self,
        locations: &[Location<'_>],
        result: &BlockMeta,
        written: Location<'_>,
    ) -> Result<(), MergeError> {
        let ahead_bytes = (self.memory_bytes / 4 / self.metas.len() as u64).min(AHEAD_BYTES_MAX);
        let mut inputs = Vec::new();
        for (meta, location) in self.metas.iter().zip(locations) {
            let opened = Cursor::open(meta, *location, ahead_bytes).await;
            inputs.push(opened.map_err(|error| blame(meta.ulid, error))?);
        }
        let mut output = Cursor::open(result, written, ahead_bytes).await?;
        let of_all = Vec::from_iter(self.metas.iter().map(|meta| self.erasing.labels_of_all(meta)));
        let tombstones = Vec::from_iter(self.erasing.tombstones.iter().filter(|tombstone| {
            may_have(tombstone, result.min_time, result.max_time, result.resolution_ms())
        }));
        for number in 1_usize.. {
            let next = inputs.iter().chain([&output]).filter_map(Cursor::labels);
            let least = next.min_by(|a, b| label_texts(a).cmp(label_texts(b)));
            let Some(labels) = least.map(<[u8]>::to_vec) else { break };
            let mut given = Vec::new();
            let mut matching = Vec::new();
            for (at, input) in inputs.iter_mut().enumerate() {
                let taken = input.take(&labels, &mut given).await;
                if taken.map_err(|error| blame(self.metas[at].ulid, error))? {
                    let external = of_all[at].iter().map(|(n, v)| [n.as_bytes(), v.as_bytes()]);
                    let texts = external.chain(label_texts(&labels));
                    matching
                        .extend(tombstones.iter().copied().filter(|t| t.matches(texts.clone())));
                }
            }
            let mut found = Vec::new();
            output.take(&labels, &mut found).await?;
            if !is_kept(given, &matching.into_iter().collect(), found, result.resolution_ms())? {
                // The labels may be those of a deleted series, which must not reach a log.
                let text = format!(
                    "the result is discarded, because series {number} differs from that in {}. \
                     Nothing is lost; please report this bug",
                    self.metas[0].ulid
                );
                return Err(StorageError::Invalid(text).into());
            }
            if number.is_multiple_of(STEP_SERIES) {
                give_way().await;
            }
        }
        Ok(())
    }
}

/// Whether `found` has exactly the `given` samples that are not deleted.
fn is_kept(
    given: Vec<Chunk>,
    deleted: &DeletedTimes,
    found: Vec<Chunk>,
    resolution_ms: i64,
) -> Result<bool, StorageError> {
    if deleted.is_empty() && given == found {
        return Ok(true);
    }
    // The counters next to an erased window are computed anew, so there are no bits to compare.
    if resolution_ms > 0 {
        return Ok(trim(given, deleted, resolution_ms)? == found);
    }
    let mut given = Samples::of(given);
    let mut found = Samples::of(found);
    while let Some((time_ms, value)) = given.take()? {
        if !deleted.covers(time_ms, time_ms)
            && !found.take()?.is_some_and(|it| it.0 == time_ms && it.1.cmp_copies(&value).is_eq())
        {
            return Ok(false);
        }
    }
    Ok(found.take()?.is_none())
}

/// The samples that a query finds in chunks, in order. A long series is never decoded whole.
struct Samples {
    /// In both lists the earliest is last.
    chunks: Vec<Chunk>,
    decoded: Vec<(i64, Value)>,
}

impl Samples {
    fn of(mut chunks: Vec<Chunk>) -> Samples {
        chunks.sort_by_key(|chunk| std::cmp::Reverse(chunk.min_ms));
        Samples { chunks, decoded: Vec::new() }
    }

    fn take(&mut self) -> Result<Option<(i64, Value)>, ChunkError> {
        let Samples { chunks, decoded } = self;
        while let Some(chunk) = chunks.pop_if(|it| decoded.last().is_none_or(|s| it.min_ms <= s.0))
        {
            for_each_sample(&chunk, |time_ms, value| {
                decoded.extend(chunk.overlaps(time_ms, time_ms).then_some((time_ms, value)));
            })?;
            decoded.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| b.1.cmp_copies(&a.1)));
            decoded.dedup_by_key(|sample| sample.0);
        }
        Ok(decoded.pop())
    }
}

/// The series of a block that are not compared yet.
struct Cursor {
    index: Index,
    segments: ReadAhead,
    unread: std::vec::IntoIter<u32>,
    /// The next series, with their canonical labels.
    ahead: VecDeque<(Vec<u8>, Vec<ChunkLocation>)>,
}

impl Cursor {
    async fn open(
        meta: &BlockMeta,
        location: Location<'_>,
        ahead_bytes: u64,
    ) -> Result<Cursor, StorageError> {
        let mut files = InputFiles::find(meta, location).await.map_err(|failure| failure.error)?;
        let segments = ReadAhead::new(std::mem::take(&mut files.segments), ahead_bytes);
        let index = Index::open(files.into_index()).await?;
        let unread = index.select(&[]).await?.ids.into_iter();
        let mut cursor = Cursor { index, segments, unread, ahead: VecDeque::new() };
        cursor.read_ahead().await?;
        Ok(cursor)
    }

    async fn read_ahead(&mut self) -> Result<(), StorageError> {
        let index = &self.index;
        let ids = Vec::from_iter(self.unread.by_ref().take(STEP_SERIES));
        let entries = index.series(&ids, |_| false).await?;
        let texts = index.texts(&entries).await?;
        for entry in entries {
            let mut labels = Vec::new();
            for (name, value) in entry.labels {
                let name = index.symbol(name, &texts)?;
                put_label(&mut labels, name.as_bytes(), index.symbol(value, &texts)?.as_bytes());
            }
            self.ahead.push_back((labels, entry.chunks));
        }
        Ok(())
    }

    fn labels(&self) -> Option<&[u8]> {
        self.ahead.front().map(|(labels, _)| labels.as_slice())
    }

    /// Appends the chunks of the next series if it has these labels, and returns whether it has.
    async fn take(&mut self, labels: &[u8], chunks: &mut Vec<Chunk>) -> Result<bool, StorageError> {
        let next = self.ahead.pop_front_if(|(own, _)| own == labels);
        let Some((_, locations)) = next else { return Ok(false) };
        for location in locations {
            let chunk = self.segments.chunk(location).await?;
            chunks.extend((samples_of(&chunk)? > 0).then_some(chunk));
        }
        if self.ahead.is_empty() {
            self.read_ahead().await?;
        }
        Ok(true)
    }
}
