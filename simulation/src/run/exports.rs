//! Reads samples through the StoreAPI and remote read (I32).

use std::error::Error;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use prost::Message;
use proto::Labels;
use proto::histogram::FlatHistogram;
use proto::remote_read::read_request::ResponseType;
use proto::remote_read::{self, ChunkedReadResponse, ReadRequest, ReadResponse};
use proto::remote_write::read_histogram;
use proto::thanos::series_response::Result as SeriesResult;
use proto::thanos::{self, SeriesRequest, SeriesResponse};
use proto::varint::take_uvarint;
use storage::Chunk;
use tokio::time::timeout;

use super::SharedCell;
use super::reading::{self, QUERY_LIMIT, TENANT_LABEL};
use crate::history::{Answer, Question, ReadSeries};
use crate::invariants::i09_bucket_whole::DELETED_TENANT;
use crate::invariants::i32_readers::{Exported, check_equal};
use crate::trace::SharedTrace;
use crate::violation::Violation;
use crate::workload::encode::{compress, decompress};
use crate::workload::histogram;
use crate::world::clock::true_ms;
use crate::world::store_api;

/// Why an answer has not the form that readers expect.
type Malformed = Box<dyn Error>;

/// A way to read samples without PromQL.
#[derive(Clone, Copy, Debug)]
pub enum Reader {
    /// The StoreAPI, with so many series in a message.
    StoreApi(i64),
    RemoteRead(ResponseType),
}

pub const READERS: [Reader; 4] = [
    Reader::StoreApi(0),
    Reader::StoreApi(4),
    Reader::RemoteRead(ResponseType::Samples),
    Reader::RemoteRead(ResponseType::StreamedXorChunks),
];

/// Reads the samples of all series from a time on, and lets the history judge them. `None` if the
/// query failed, as remote read does in place of a warning.
pub async fn query(
    reader: Reader,
    host: usize,
    from_ms: i64,
    shared: &SharedCell,
) -> Option<Answer> {
    let mut question = reading::question_for_all(shared, host);
    question.from_ms = question.from_ms.max(from_ms);
    question.shows_stale = true;
    let mut exported = Exported::default();
    let warnings = match reader {
        Reader::StoreApi(batch) => {
            let trace = shared.borrow().trace.clone();
            add_messages(ask_store_api(&question, batch, &trace).await?, &mut exported)
        }
        Reader::RemoteRead(form) => {
            let body = reading::send(host, shared, read_request(&question, form)?).await?;
            match form {
                ResponseType::Samples => add_samples(&body, &mut exported).map(|()| 0),
                ResponseType::StreamedXorChunks => add_frames(&body, &mut exported).map(|()| 0),
            }
        }
    };
    let mut shared = shared.borrow_mut();
    let about = format!("{reader:?} of {}", question.node);
    shared.trace.event(format!("{about} answers with {warnings:?} warnings"));
    shared.checked("I32");
    let answer = warnings.and_then(|warnings| {
        let mut series = exported.read(&question, TENANT_LABEL)?;
        series.retain(|series| series.key.tenant.as_str() != DELETED_TENANT);
        Ok(Answer { ended_ms: true_ms(), is_complete: warnings == 0, series })
    });
    let judged = match &answer {
        Ok(answer) => shared.history.judge(&question, answer),
        Err(why) => Err(Violation::new("I32", why.to_string())),
    };
    shared.keep_violation(judged.map_err(|broken| {
        Violation::new(broken.invariant, format!("{about}: {}", broken.evidence))
    }));
    answer.ok()
}

/// Compares the answers of all readers with that of PromQL, on a node at rest.
pub async fn compare(host: usize, shared: &SharedCell) -> Result<(), Violation> {
    let (question, promql) = reading::ask_for_all(host, shared).await;
    let promql = complete(promql, "PromQL")?;
    for reader in READERS {
        let name = format!("{reader:?} of {}", question.node);
        let exported = complete(query(reader, host, i64::MIN, shared).await, &name)?;
        check_equal(&name, &promql, &exported)?;
    }
    Ok(())
}

fn complete(answer: Option<Answer>, reader: &str) -> Result<Answer, Violation> {
    let answer = answer.filter(|answer| answer.is_complete);
    answer.ok_or_else(|| Violation::new("I32", format!("{reader} has no complete answer at rest")))
}

/// All series with their stale markers; `None` unless the response is complete and well-formed.
pub async fn read_store_api(question: &Question, trace: &SharedTrace) -> Option<Vec<ReadSeries>> {
    let mut exported = Exported::default();
    let warnings = add_messages(ask_store_api(question, 0, trace).await?, &mut exported).ok()?;
    exported.read(question, TENANT_LABEL).ok().filter(|_| warnings == 0)
}

async fn ask_store_api(
    question: &Question,
    response_batch_size: i64,
    trace: &SharedTrace,
) -> Option<Vec<SeriesResponse>> {
    let r#type = thanos::label_matcher::Type::Neq.into();
    let named = thanos::LabelMatcher { r#type, name: "__name__".to_owned(), value: String::new() };
    let request = SeriesRequest {
        min_time: question.from_ms,
        max_time: question.to_ms,
        matchers: vec![named],
        response_batch_size,
        ..SeriesRequest::default()
    };
    let node = &question.node;
    let answer =
        timeout(QUERY_LIMIT, store_api::series(node, request, trace.clone())).await.ok()?;
    answer.inspect_err(|status| trace.event(format!("{node} fails: {}", status.code()))).ok()
}

/// Returns the number of warnings.
fn add_messages(
    messages: Vec<SeriesResponse>,
    exported: &mut Exported,
) -> Result<usize, Malformed> {
    let mut warnings = 0;
    let mut encoded = Vec::new();
    for message in messages {
        match message.result.ok_or("an empty message")? {
            SeriesResult::Series(series) => encoded.push(series),
            SeriesResult::Batch(batch) => encoded.extend(batch.series),
            SeriesResult::Warning(_) => warnings += 1,
        }
    }
    for series in encoded {
        let series = thanos::Series::decode(series)?;
        let labels = Labels::from_pairs(series.labels.iter().map(|l| (&l.name, &l.value)))?;
        for chunk in series.chunks {
            let raw = chunk.raw.ok_or("a chunk is not raw")?;
            let encoding = u8::try_from(raw.r#type + 1)?;
            let chunk =
                Chunk { min_ms: chunk.min_time, max_ms: chunk.max_time, encoding, data: raw.data };
            exported.add_chunk(&labels, &chunk)?;
        }
    }
    Ok(warnings)
}

fn read_request(question: &Question, form: ResponseType) -> Option<Request<Full<Bytes>>> {
    let r#type = remote_read::label_matcher::Type::Neq.into();
    let name = "__name__".to_owned();
    let query = remote_read::Query {
        start_timestamp_ms: question.from_ms,
        end_timestamp_ms: question.to_ms,
        matchers: vec![remote_read::LabelMatcher { r#type, name, value: String::new() }],
        hints: None,
    };
    let queries = vec![query.encode_to_vec().into()];
    let request = ReadRequest { queries, accepted_response_types: vec![form.into()] };
    let body = Full::new(compress(&request.encode_to_vec()));
    Request::post("/api/v1/read?dedup=false").header("content-encoding", "snappy").body(body).ok()
}

fn add_samples(body: &[u8], exported: &mut Exported) -> Result<(), Malformed> {
    let response = ReadResponse::decode(&decompress(body).ok_or("it is not snappy")?[..])?;
    let mut flat = FlatHistogram::default();
    for series in response.results.iter().flat_map(|result| &result.timeseries) {
        let floats = series.samples.iter().map(|sample| (sample.timestamp, sample.value.to_bits()));
        let mut samples: Vec<_> = floats.collect();
        for message in &series.histograms {
            let time_ms = read_histogram(message, &mut flat)?.time_ms;
            samples.push((time_ms, histogram::bits_of(&flat.to_float())));
        }
        if !series.samples.is_empty() && !series.histograms.is_empty() {
            samples.sort_by_key(|(t, _)| *t);
        }
        exported.add(&labels_of(&series.labels)?, &samples)?;
    }
    Ok(())
}

/// A frame has its length, a checksum of 4 bytes, and a message.
fn add_frames(mut body: &[u8], exported: &mut Exported) -> Result<(), Malformed> {
    while let Some(length) = take_uvarint(&mut body) {
        let frame = body.split_off(..usize::try_from(length)? + 4).ok_or("a short frame")?;
        for series in ChunkedReadResponse::decode(&frame[4..])?.chunked_series {
            let labels = labels_of(&series.labels)?;
            for remote_read::Chunk { min_time_ms, max_time_ms, r#type, data } in series.chunks {
                let encoding = u8::try_from(r#type)?;
                let chunk = Chunk { min_ms: min_time_ms, max_ms: max_time_ms, encoding, data };
                exported.add_chunk(&labels, &chunk)?;
            }
        }
    }
    Ok(())
}

fn labels_of(labels: &[remote_read::Label]) -> Result<Labels, Malformed> {
    Ok(Labels::from_pairs(labels.iter().map(|label| (&label.name, &label.value)))?)
}
