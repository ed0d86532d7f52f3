//! The edge for OpenTelemetry: OTLP over HTTP, on the port for writes.

use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use actix_web::{HttpRequest, HttpResponse, web};
use otlp::{Counts, Encoding, Format, Sink, SinkError};
use proto::histogram::FlatHistogram;
use proto::{MetricType, Times};
use tokio::time::Instant;

use super::receive::{Refusal, durable_header, length_of, observe, writer_of};
use crate::server::endpoints::{OTLP_PATHS, write_refusal};
use crate::tenants::otlp_file::OtlpFile;
use crate::write::outcome::{WriteOutcome, rejection_text};
use crate::write::{Ingester, RequestBuilder, WriteError};

/// Mounts the paths.
pub(crate) fn configure(config: &mut web::ServiceConfig) {
    for path in OTLP_PATHS {
        config.route(path, web::post().to(export));
    }
}

/// A request whose good part is durable.
struct Exported {
    encoding: Encoding,
    counts: Counts,
    outcome: WriteOutcome,
}

async fn export(
    request: HttpRequest,
    payload: web::Payload,
    ingester: web::Data<Ingester>,
    file: web::Data<OtlpFile>,
) -> HttpResponse {
    let started = Instant::now();
    let exported = write(&ingester, &file, &request, payload).await;
    observe(&ingester, &request, started, exported.as_ref().err());
    match exported {
        Ok(exported) => exported.response(),
        Err(refusal) => {
            let mut response = HttpResponse::build(refusal.status());
            if let Some(seconds) = refusal.retry_after() {
                response.insert_header((RETRY_AFTER, seconds));
            }
            write_refusal(&request, response.finish(), &refusal.to_string())
        }
    }
}

async fn write(
    ingester: &Ingester,
    file: &OtlpFile,
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<Exported, Refusal> {
    let tenant = writer_of(ingester, request)?;
    let format = format_of(request.headers())?;
    let settings = file.of(&tenant);
    let mut counts = Counts::default();
    let written = ingester.write_body(&tenant, length_of(request), payload, |builder, body| {
        let decoded = otlp::decode(body, format, &settings, &mut BuilderSink(builder));
        counts = decoded.map_err(write_error)?;
        Ok(())
    });
    let outcome = written.await?;
    Ok(Exported { encoding: format.encoding, counts, outcome })
}

fn format_of(headers: &HeaderMap) -> Result<Format, Refusal> {
    let [kind, compression] = [CONTENT_TYPE, CONTENT_ENCODING]
        .map(|name| headers.get(name).map_or("", |value| value.to_str().unwrap_or("?")));
    let encoding = Encoding::of(kind).ok_or_else(|| {
        Refusal::Unsupported(format!(
            "the content type {kind:?} is not supported; send application/x-protobuf or \
             application/json (OTLP over HTTP)"
        ))
    })?;
    match compression.to_ascii_lowercase().as_str() {
        "" | "identity" | "none" => Ok(Format { encoding, is_gzip: false }),
        "gzip" | "x-gzip" => Ok(Format { encoding, is_gzip: true }),
        other => Err(Refusal::Unsupported(format!(
            "the content encoding {other:?} is not supported; send gzip, or no compression"
        ))),
    }
}

fn write_error(error: otlp::Error) -> WriteError {
    match error {
        otlp::Error::Invalid(text) => WriteError::Invalid(text),
        otlp::Error::Sink(error) => *error.downcast().expect("the sink fails with a WriteError"),
    }
}

impl Exported {
    fn response(&self) -> HttpResponse {
        let Exported { encoding, counts, outcome } = self;
        let rejections = &outcome.rejections;
        let mut status = StatusCode::OK;
        let body = if rejections.is_empty() {
            let warning = self.warning();
            warning.map_or_else(|| encoding.success(), |text| encoding.partial_success(0, &text))
        } else if outcome.samples == 0 {
            status = StatusCode::BAD_REQUEST;
            let reasons = rejections.named.join("\n");
            encoding.status(status.as_u16(), &format!("no point was accepted: {reasons}"))
        } else {
            // Limits and conflicts count samples, and a classic histogram's point has several.
            let points = rejections.count.min(counts.points);
            encoding.partial_success(points, rejection_text(rejections).trim_end())
        };
        HttpResponse::build(status)
            .insert_header(durable_header(outcome))
            .content_type(encoding.content_type())
            .body(body)
    }

    /// Says what was left out of a request whose points are all stored.
    fn warning(&self) -> Option<String> {
        let rejections = &self.outcome.rejections;
        let stored = [&rejections.exemplars, &rejections.metadata];
        let mut reasons: Vec<String> = stored.iter().filter_map(|o| o.reason.clone()).collect();
        if self.counts.exemplars_left_out > 0 {
            let count = self.counts.exemplars_left_out;
            reasons.push(format!("{count} exemplars have no value, or their point has over 1024"));
        }
        (!reasons.is_empty())
            .then(|| format!("all points are stored, but not all else: {}", reasons.join("; ")))
    }
}

struct BuilderSink<'b, 'a>(&'b mut RequestBuilder<'a>);

impl Sink for BuilderSink<'_, '_> {
    fn reserve_body(&mut self, bytes: usize) -> Result<(), SinkError> {
        Ok(self.0.reserve_body(bytes)?)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), SinkError> {
        Ok(self.0.reserve(bytes)?)
    }

    fn accepts(&self, time_ms: i64) -> bool {
        let accepted = self.0.accepted();
        (accepted.from_ms..=accepted.to_ms).contains(&time_ms)
    }

    fn samples(&mut self, series: &[u8], samples: &[(Times, f64)]) -> Result<(), SinkError> {
        Ok(self.0.series_with(series, |writer| {
            samples.iter().for_each(|(times, value)| writer.sample(*times, *value));
        })?)
    }

    fn histogram(
        &mut self,
        series: &[u8],
        times: Times,
        histogram: &mut FlatHistogram,
    ) -> Result<(), SinkError> {
        Ok(self.0.series_with(series, |writer| writer.histogram(times, histogram))?)
    }

    fn exemplar(
        &mut self,
        series: &[u8],
        time_ms: i64,
        value: f64,
        labels: &[u8],
    ) -> Result<(), SinkError> {
        Ok(self.0.series_with(series, |writer| writer.exemplar(time_ms, value, labels))?)
    }

    fn metadata(&mut self, family: &str, metric_type: MetricType, help: &str, unit: &str) {
        self.0.metadata(family, metric_type, help, unit);
    }

    fn reject(&mut self, reason: &'static str, why: &dyn Fn() -> String) {
        self.0.reject(reason, 1, why);
    }
}
