//! `read`: Prometheus' remote read, with samples or with chunks in frames.
//!
//! The whole answer is written before its first byte is sent, so every error has a status. A stream
//! that ended early would look complete.

use actix_web::http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue};
use actix_web::{HttpRequest, HttpResponse, web};
use prost::Message;
use proto::Times;
use proto::histogram::{CounterResetHint, FlatHistogram};
use proto::read_request::{RemoteQuery, RequestError, decode_remote_read};
use proto::remote_read::read_request::ResponseType;
use proto::remote_read::{self as pb, ChunkedReadResponse, ChunkedSeries};
use proto::remote_write::put_histogram;
use proto::varint::put_uvarint;
use proto::wire::{put_bytes_field, put_double_field, put_varint_field};
use query::{Aggregate, Columns};
use read::export::wire::{by_message, put_field_head, put_labels};
use read::export::{ChunkForm, Export, ExportRequest};
use read::sources::TimeRange;
use read::{Budget, ReadError, ReaderKind};
use storage::Chunk;

use super::QueryApi;
use super::answer::Answer;
use super::form::read_body;
use super::params::Params;
use super::reply::ApiError;

mod verbatim;

pub(crate) use verbatim::VERBATIM_HEADER;
pub use verbatim::{CAVEATS_HEADER, Caveat};

const SAMPLES_TYPE: &str = "application/x-protobuf";
const CHUNKS_TYPE: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";

/// `read`.
pub async fn read(
    request: HttpRequest,
    payload: web::Payload,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    api.remote_read(&request, payload).await.unwrap_or_else(|error| error.plain_response())
}

impl QueryApi {
    async fn remote_read(
        &self,
        request: &HttpRequest,
        payload: web::Payload,
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let is_for_export = params.flag("export", false)?;
        let reader = if is_for_export { ReaderKind::Export } else { ReaderKind::RemoteRead };
        let (mut options, hides_tenant) = self.export_options(request, &params, reader)?;
        if is_for_export {
            options.partial_response = params.flag("partial_response", false)?;
        }
        let encoding = request.headers().get(CONTENT_ENCODING);
        if encoding.is_some_and(|name| !name.as_bytes().eq_ignore_ascii_case(b"snappy")) {
            return Err(ApiError::unsupported("the Content-Encoding of remote read is snappy"));
        }
        let sent = read_body(payload).await?;
        let running = self.querier.admit(options).await?;
        let read = running.compute(move || decode_remote_read(&sent)).await?.map_err(refused)?;
        let mut body = Vec::new();
        let all = read.queries.into_iter().map(|query| export_request(query, hides_tenant));
        let mut all = Vec::from_iter(all);
        if is_for_export {
            all = Vec::from_iter(verbatim::joined(all));
        }
        for (number, wanted) in (0..).zip(all) {
            let output = Output { number, labels_only: wanted.labels_only };
            let written = running.export(wanted, move |export| {
                match read.response_type {
                    ResponseType::Samples => output.put_samples(export, &mut body)?,
                    ResponseType::StreamedXorChunks => output.put_frames(export, &mut body)?,
                }
                Ok(body)
            });
            body = written.await?.items;
        }
        let slot = running.slot().clone();
        let headers = match read.response_type {
            ResponseType::Samples => {
                let budget = slot.budget.clone();
                body = running.compute(move || compress(&body, &budget)).await??;
                vec![(CONTENT_TYPE, SAMPLES_TYPE), (CONTENT_ENCODING, "snappy")]
            }
            ResponseType::StreamedXorChunks => vec![(CONTENT_TYPE, CHUNKS_TYPE)],
        };
        let caveats = is_for_export.then(|| verbatim::caveats(&slot.notices()));
        let mut response = Answer::written(body, slot).response(self.parts().blocking.clone());
        let mark = is_for_export.then(|| (HeaderName::from_static(VERBATIM_HEADER), "true"));
        for (name, value) in headers.into_iter().chain(mark) {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        for caveat in caveats.into_iter().flatten() {
            response.headers_mut().append(HeaderName::from_static(CAVEATS_HEADER), caveat);
        }
        Ok(response)
    }
}

fn refused(error: RequestError) -> ApiError {
    match error {
        RequestError::TooLarge => ApiError::too_large(error.to_string()),
        _ => ApiError::bad_data(error.to_string()),
    }
}

fn export_request(query: RemoteQuery, hides_tenant: bool) -> ExportRequest {
    let RemoteQuery { matchers, start_ms, end_ms, function } = query;
    ExportRequest {
        aggregate: Aggregate::of(&function),
        labels_only: function == "series",
        hides_tenant,
        ..ExportRequest::new(vec![matchers], TimeRange { start_ms, end_ms })
    }
}

fn compress(body: &[u8], budget: &Budget) -> Result<Vec<u8>, ReadError> {
    budget.take(snap::raw::max_compress_len(body.len()) as u64)?;
    let mut compressed = snap::raw::Encoder::new().compress_vec(body).map_err(|error| {
        ReadError::Limit(format!("{error}: ask for STREAMED_XOR_CHUNKS, or for fewer samples"))
    })?;
    compressed.shrink_to_fit();
    Ok(compressed)
}

/// Writes the answer to one query.
#[derive(Clone, Copy)]
struct Output {
    /// The query's place in the request, from 0.
    number: i64,
    labels_only: bool,
}

impl Output {
    /// Appends a `QueryResult` to a `ReadResponse`.
    fn put_samples(self, export: &Export, body: &mut Vec<u8>) -> Result<(), ReadError> {
        let start = body.len();
        let mut columns = Columns::default();
        let mut message = Vec::new();
        for series in export.series() {
            if !self.labels_only {
                series.read(&mut columns)?;
                if columns.is_empty() {
                    continue;
                }
            }
            message.clear();
            put_labels(&mut message, series.labels());
            put_columns(&mut message, &columns);
            export.charge(message.len())?;
            put_bytes_field(body, 1, &message);
        }
        let mut head = Vec::new();
        put_field_head(&mut head, 1, body.len() - start);
        body.splice(start..start, head);
        Ok(())
    }

    /// Appends frames with one series each: Prometheus reads only the first series of a frame.
    fn put_frames(self, export: &Export, body: &mut Vec<u8>) -> Result<(), ReadError> {
        let mut labels = Vec::new();
        for series in export.series() {
            labels.clear();
            put_labels(&mut labels, series.labels());
            if self.labels_only {
                self.put_frame(export, &labels, &[], body)?;
                continue;
            }
            for chunks in by_message(&series.chunks(ChunkForm::Trimmed)?) {
                self.put_frame(export, &labels, chunks, body)?;
            }
        }
        Ok(())
    }

    /// Appends the length of a `ChunkedReadResponse`, its checksum, and itself.
    fn put_frame(
        self,
        export: &Export,
        labels: &[u8],
        chunks: &[Chunk],
        body: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        let chunks = chunks.iter().map(|chunk| pb::Chunk {
            min_time_ms: chunk.min_ms,
            max_time_ms: chunk.max_ms,
            r#type: i32::from(chunk.encoding),
            data: chunk.data.clone(),
        });
        let series = ChunkedSeries { labels: Vec::new(), chunks: chunks.collect() };
        let frame = ChunkedReadResponse { chunked_series: Vec::new(), query_index: self.number };
        let mut message = frame.encode_to_vec();
        put_field_head(&mut message, 1, labels.len() + series.encoded_len());
        message.extend_from_slice(labels);
        series.encode(&mut message).expect("a vector grows");
        export.charge(message.len())?;
        put_uvarint(body, message.len() as u64);
        body.extend_from_slice(&crc32c::crc32c(&message).to_be_bytes());
        body.append(&mut message);
        Ok(())
    }
}

/// Appends the samples and histograms of a `TimeSeries`.
fn put_columns(series: &mut Vec<u8>, columns: &Columns) {
    let mut sample = Vec::new();
    let mut flat = FlatHistogram::default();
    for (at, time_ms) in columns.timestamps.iter().copied().enumerate() {
        sample.clear();
        let Some(histogram) = columns.histograms.get(at) else {
            put_double_field(&mut sample, 1, columns.values[at]);
            put_varint_field(&mut sample, 2, time_ms.cast_unsigned());
            put_bytes_field(series, 2, &sample);
            continue;
        };
        flat.set(histogram);
        // Other hints speak of the sample before, which may be another one after a merge of copies.
        if !flat.is_gauge() {
            flat.counter_reset_hint = CounterResetHint::Unknown;
        }
        put_histogram(&mut sample, Times { time_ms, start_ms: 0 }, &flat);
        put_bytes_field(series, 4, &sample);
    }
}

#[cfg(test)]
mod tests {
    use proto::remote_write::read_histogram;

    use super::*;

    #[test]
    fn a_series_of_samples_carries_floats_and_histograms() {
        let positive = vec![(-1, 1.5), (3, 2.0)];
        let sent = FlatHistogram { count: 3.5, sum: 9.0, positive, ..FlatHistogram::default() };
        let mut columns = Columns::default();
        columns.push(-1, 0.5);
        columns.push_histogram(2, sent.to_float().into());
        let mut message = Vec::new();
        put_columns(&mut message, &columns);
        let series = pb::TimeSeries::decode(&message[..]).unwrap();
        assert_eq!(series.samples, [pb::Sample { value: 0.5, timestamp: -1 }]);
        let mut found = FlatHistogram::default();
        assert_eq!(read_histogram(&series.histograms[0], &mut found).unwrap().time_ms, 2);
        assert_eq!((found.count, found.positive), (sent.count, sent.positive));
    }
}
