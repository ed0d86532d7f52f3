//! Writes exported series as the messages of `Store.Series`.

use bytes::Bytes;
use prost::Message;
use proto::thanos::SeriesRequest;
use proto::thanos::chunk::Encoding;
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::{self as pb, Aggr, AggrChunk, SeriesBatch};
use query::Aggregate;
use read::ReadError;
use read::export::wire::{MESSAGE_BYTES, by_message, put_labels};
use read::export::{ChunkForm, Export, ExportedSeries};
use storage::chunk::{
    Aggregates, ENCODING_AGGREGATES, ENCODING_FLOAT_HISTOGRAM, ENCODING_HISTOGRAM,
};
use storage::{Chunk, ChunkView};

use super::call::limit_of;

/// The parts of a downsampled chunk.
const PARTS: [Aggr; 5] = [Aggr::Count, Aggr::Sum, Aggr::Min, Aggr::Max, Aggr::Counter];

/// What a request says about the form of its answer.
pub(super) struct SeriesWriter {
    /// The wanted parts of downsampled chunks, sorted, each once.
    parts: Vec<Aggr>,
    skips_chunks: bool,
    series_max: usize,
    batch_series_max: usize,
}

impl SeriesWriter {
    pub(super) fn of(request: &SeriesRequest) -> SeriesWriter {
        let parts = PARTS.into_iter().filter(|part| request.aggregates.contains(&i32::from(*part)));
        SeriesWriter {
            parts: parts.collect(),
            skips_chunks: request.skip_chunks,
            series_max: limit_of(request.limit),
            batch_series_max: usize::try_from(request.response_batch_size).unwrap_or(0),
        }
    }

    /// What stands for a window where downsampled chunks cannot be sent as they are. Thanos takes
    /// a raw chunk in place of any aggregate.
    pub(super) fn aggregate(&self) -> Aggregate {
        match self.parts[..] {
            [Aggr::Sum] => Aggregate::Sum,
            [Aggr::Min] => Aggregate::Min,
            [Aggr::Max] => Aggregate::Max,
            [Aggr::Counter] => Aggregate::Counter,
            _ => Aggregate::Average,
        }
    }

    /// Thanos asks for one part, or for the two that give a mean. No sample can stand for a count.
    pub(super) fn mixes_aggregates(&self) -> bool {
        self.parts == [Aggr::Count]
            || !matches!(self.parts[..], [] | [_] | [Aggr::Count, Aggr::Sum])
    }

    pub(super) fn takes_counters(&self) -> bool {
        self.parts.contains(&Aggr::Counter)
    }

    pub(super) fn write(&self, export: &Export) -> Result<Vec<SeriesResult>, ReadError> {
        let mut messages = Vec::new();
        let mut written = 0;
        let mut last: Option<ExportedSeries<'_>> = None;
        for series in export.series() {
            // Thanos joins series with equal labels, so they count once.
            let is_new = last.is_none_or(|last| last.labels().ne(series.labels()));
            if is_new && written == self.series_max {
                break;
            }
            let before = messages.len();
            self.put_series(export, series, &mut messages)?;
            if messages.len() > before {
                written += usize::from(is_new);
                last = Some(series);
            }
        }
        Ok(self.batched(messages))
    }

    fn put_series(
        &self,
        export: &Export,
        series: ExportedSeries<'_>,
        messages: &mut Vec<Bytes>,
    ) -> Result<(), ReadError> {
        let mut labels = Vec::new();
        put_labels(&mut labels, series.labels());
        if self.skips_chunks {
            export.charge(size_of::<SeriesResult>() + labels.capacity())?;
            messages.push(labels.into());
            return Ok(());
        }
        let chunks = series.chunks(ChunkForm::Stored(&|stored| self.accepts(stored)))?;
        for chunks in by_message(&chunks) {
            let chunks = chunks.iter().map(|chunk| self.chunk(chunk)).collect::<Result<_, _>>()?;
            let rest = pb::Series { labels: Vec::new(), chunks };
            let bytes = labels.len() + rest.encoded_len();
            export.charge(size_of::<SeriesResult>() + bytes)?;
            let mut message = Vec::with_capacity(bytes);
            message.extend_from_slice(&labels);
            rest.encode(&mut message).expect("a vector grows");
            messages.push(message.into());
        }
        Ok(())
    }

    /// Native histograms have no minimum and no maximum, and Thanos fails on a missing part.
    fn accepts(&self, stored: &Aggregates<'_>) -> bool {
        !self.parts.is_empty() && self.parts.iter().all(|part| part_of(stored, *part).is_some())
    }

    fn chunk(&self, chunk: &Chunk) -> Result<AggrChunk, ReadError> {
        let times = AggrChunk { min_time: chunk.min_ms, max_time: chunk.max_ms, ..<_>::default() };
        if chunk.encoding != ENCODING_AGGREGATES {
            return Ok(AggrChunk { raw: Some(sent(chunk.view(), chunk)), ..times });
        }
        let stored = Aggregates::of(chunk.view())?;
        let [count, sum, min, max, counter] = PARTS.map(|part| {
            let wanted = part_of(&stored, part).filter(|_| self.parts.contains(&part));
            wanted.map(|view| sent(view, chunk))
        });
        Ok(AggrChunk { count, sum, min, max, counter, ..times })
    }

    fn batched(&self, messages: Vec<Bytes>) -> Vec<SeriesResult> {
        if self.batch_series_max <= 1 {
            return messages.into_iter().map(SeriesResult::Series).collect();
        }
        let mut batches: Vec<SeriesBatch> = Vec::new();
        let mut bytes = 0;
        for message in messages {
            bytes += message.len();
            match batches.last_mut() {
                Some(last)
                    if last.series.len() < self.batch_series_max && bytes <= MESSAGE_BYTES =>
                {
                    last.series.push(message);
                }
                _ => {
                    bytes = message.len();
                    batches.push(SeriesBatch { series: vec![message] });
                }
            }
        }
        batches.into_iter().map(SeriesResult::Batch).collect()
    }
}

fn part_of<'c>(stored: &Aggregates<'c>, part: Aggr) -> Option<ChunkView<'c>> {
    match part {
        Aggr::Raw => None,
        Aggr::Count => stored.count,
        Aggr::Sum => stored.sum,
        Aggr::Min => stored.min,
        Aggr::Max => stored.max,
        Aggr::Counter => stored.counter,
    }
}

/// `view` is `whole` or a part of it, in one of the three encodings that exports have.
fn sent(view: ChunkView<'_>, whole: &Chunk) -> pb::Chunk {
    let encoding = match view.encoding {
        ENCODING_HISTOGRAM => Encoding::Histogram,
        ENCODING_FLOAT_HISTOGRAM => Encoding::FloatHistogram,
        _ => Encoding::Xor,
    };
    pb::Chunk { r#type: encoding.into(), data: whole.data.slice_ref(view.data) }
}
