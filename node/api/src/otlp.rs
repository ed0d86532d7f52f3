//! The edge for OpenTelemetry: OTLP over HTTP, on the port for writes.

use std::cell::{Cell, OnceCell};

use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use actix_web::{HttpRequest, HttpResponse, web};
use env::server::endpoints::{OTLP_PATHS, write_refusal};
use otlp::{Counts, Encoding, Format, LabelLimits, ResourceAttributes, Sink, SinkError};
use proto::histogram::FlatHistogram;
use proto::{MetricType, SeriesId, Times};
use tenants::otlp_file::OtlpFile;
use tokio::time::Instant;
use write::outcome::{WriteOutcome, rejection_text};
use write::recent_deltas::RecentDeltas;
use write::request::{short_name_of, shown};
use write::resources::{Fingerprint, RecentResources};
use write::{Ingester, RequestBuilder, WriteError};

use super::receive::{Refusal, count_unsupported, durable_header, length_of, observe, writer_of};

pub fn configure(config: &mut web::ServiceConfig) {
    for path in OTLP_PATHS {
        config.route(path, web::post().to(export));
    }
}

/// A request whose good part is durable.
struct Exported {
    encoding: Encoding,
    counts: Counts,
    /// What the translation left out.
    left_out: Option<String>,
    /// The warning that resources share their series.
    merged: Option<String>,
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
    observe(&ingester, &request, started, exported.as_ref().map(|it| &it.outcome));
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
    let writer = writer_of(ingester, request)?;
    let format = format_of(request.headers());
    let (format, is_zstd) = format.inspect_err(|it| count_unsupported(ingester, &writer, it))?;
    let settings = file.of(&writer.tenant);
    let translated = Cell::new((Counts::default(), None));
    let merged = OnceCell::new();
    let written = ingester.receive(&writer, length_of(request), payload, |builder, body| {
        let plain = is_zstd.then(|| builder.decompress_zstd(body)).transpose()?;
        let mut sink = BuilderSink {
            builder,
            recent: ingester.router.recent_deltas(),
            resources: ingester.router.recent_resources(),
            merged: None,
            behind_gateways: None,
            is_body_charged: is_zstd,
            totals_ms: Vec::new(),
            left_out: None,
        };
        let decoded = otlp::decode(plain.as_deref().unwrap_or(body), format, &settings, &mut sink);
        if let Some((_, text)) = sink.merged {
            sink.builder.count_merged("resources", &text);
            merged.get_or_init(|| text);
        }
        translated.set((decoded.map_err(write_error)?, sink.left_out));
        Ok(())
    });
    let outcome = written.await?;
    let (counts, left_out) = translated.into_inner();
    let merged = merged.into_inner();
    Ok(Exported { encoding: format.encoding, counts, left_out, merged, outcome })
}

/// The format, and whether the body must first be decompressed with zstd.
fn format_of(headers: &HeaderMap) -> Result<(Format, bool), Refusal> {
    let [kind, compression] = [CONTENT_TYPE, CONTENT_ENCODING]
        .map(|name| headers.get(name).map_or("", |value| value.to_str().unwrap_or("?")));
    let encoding = Encoding::of(kind).ok_or_else(|| {
        Refusal::Unsupported(format!(
            "the content type {kind:?} is not supported; send application/x-protobuf or \
             application/json (OTLP over HTTP)"
        ))
    })?;
    match compression.to_ascii_lowercase().as_str() {
        "" | "identity" | "none" => Ok((Format { encoding, is_gzip: false }, false)),
        "zstd" => Ok((Format { encoding, is_gzip: false }, true)),
        "gzip" | "x-gzip" => Ok((Format { encoding, is_gzip: true }, false)),
        other => Err(Refusal::Unsupported(format!(
            "the content encoding {other:?} is not supported; send gzip, zstd, or no compression"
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
        let Exported { encoding, counts, outcome, .. } = self;
        let rejections = &outcome.rejections;
        let mut status = StatusCode::OK;
        let body = if rejections.is_empty() {
            let warning = self.warning();
            warning.map_or_else(|| encoding.success(), |text| encoding.partial_success(0, &text))
        } else if outcome.samples == 0 {
            status = StatusCode::BAD_REQUEST;
            let reasons = [&rejections.named[..], self.merged.as_slice()].concat().join("\n");
            // A point in conflict may have replaced the stored value.
            let summary = if rejections.has_conflicts() {
                "every point was rejected or conflicts with a stored sample"
            } else {
                "no point was accepted"
            };
            encoding.status(status.as_u16(), &format!("{summary}: {reasons}"))
        } else {
            // Limits and conflicts count samples, and a classic histogram's point has several.
            let points = rejections.count.min(counts.points);
            let text = rejection_text(rejections) + self.merged.as_deref().unwrap_or_default();
            encoding.partial_success(points, text.trim_end())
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
        reasons.extend(self.left_out.clone());
        if self.counts.exemplars_left_out > 0 {
            let count = self.counts.exemplars_left_out;
            reasons.push(format!("{count} exemplars have no value, or their point has over 1024"));
        }
        let left_out = (!reasons.is_empty())
            .then(|| format!("all points are stored, but not all else: {}", reasons.join("; ")));
        self.merged.clone().into_iter().chain(left_out).reduce(|first, next| first + "; " + &next)
    }
}

struct BuilderSink<'b, 'a> {
    builder: &'b mut RequestBuilder<'a>,
    recent: &'b RecentDeltas,
    resources: &'b RecentResources,
    /// The digest of a resource that shares its series, and the warning.
    merged: Option<(u64, String)>,
    /// The digest of the last resource that only gateways have made different.
    behind_gateways: Option<u64>,
    /// Whether the body was charged while it was decompressed.
    is_body_charged: bool,
    /// The times at which the next samples include the deltas of earlier requests, ascending.
    totals_ms: Vec<i64>,
    left_out: Option<String>,
}

impl Sink for BuilderSink<'_, '_> {
    fn reserve_body(&mut self, bytes: usize) -> Result<(), SinkError> {
        if std::mem::take(&mut self.is_body_charged) {
            return Ok(());
        }
        Ok(self.builder.reserve_body(bytes)?)
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), SinkError> {
        Ok(self.builder.reserve(bytes)?)
    }

    fn accepts(&self, time_ms: i64) -> bool {
        let accepted = self.builder.accepted();
        (accepted.from_ms..=accepted.to_ms).contains(&time_ms)
    }

    fn samples(&mut self, series: &[u8], samples: &[(Times, f64)]) -> Result<(), SinkError> {
        let mut totals_ms = self.totals_ms.drain(..).peekable();
        Ok(self.builder.series_with(series, |writer| {
            for (times, value) in samples {
                match totals_ms.next_if_eq(&times.time_ms) {
                    Some(time_ms) => writer.total(time_ms, *value),
                    None => writer.sample(*times, *value),
                }
            }
        })?)
    }

    fn histogram(
        &mut self,
        series: &[u8],
        times: Times,
        histogram: &mut FlatHistogram,
    ) -> Result<(), SinkError> {
        Ok(self.builder.series_with(series, |writer| writer.histogram(times, histogram))?)
    }

    fn exemplar(
        &mut self,
        series: &[u8],
        time_ms: i64,
        value: f64,
        labels: &[u8],
    ) -> Result<(), SinkError> {
        Ok(self.builder.series_with(series, |writer| writer.exemplar(time_ms, value, labels))?)
    }

    fn metadata(&mut self, family: &str, metric_type: MetricType, help: &str, unit: &str) {
        self.builder.raw_metadata(metric_type, [family, help, unit].map(str::as_bytes));
    }

    fn is_foreign(&mut self, series: &[u8]) -> bool {
        self.builder.is_split() && self.builder.relabeled_id(series).is_none()
    }

    fn relabeled_id(&mut self, series: &[u8]) -> Option<SeriesId> {
        self.builder.relabeled_id(series)
    }

    fn reject(&mut self, reason: &'static str, why: &dyn Fn() -> String) {
        self.builder.reject(reason, 1, why);
    }

    fn label_limits(&self) -> LabelLimits {
        let of_tenant = self.builder.label_limits();
        LabelLimits {
            names_max: of_tenant.names_max,
            name_bytes_max: of_tenant.name_bytes_max,
            value_bytes_max: of_tenant.value_bytes_max,
            bytes_max: of_tenant.bytes_max,
        }
    }

    fn warn(&mut self, what: &dyn Fn() -> String) {
        self.left_out.get_or_insert_with(what);
    }

    fn has_kept_last(&self) -> bool {
        self.builder.has_kept_last()
    }

    fn note_resource(&mut self, series: &[u8], start_ns: u64, resource: ResourceAttributes<'_>) {
        let id = self.builder.id_of(series);
        let fingerprint = Fingerprint::of(resource.iter());
        let digest = fingerprint.digest();
        let other = self.resources.record(id, start_ns, &fingerprint);
        if other.as_ref().is_some_and(|other| other.is_twin) {
            let text = format!(
                "senders with equal resources share {}, so their samples are mixed and rates are \
                 wrong: give each its own service.instance.id",
                short_name_of(series)
            );
            self.merged.get_or_insert((digest, text));
            return;
        }
        let key = other.as_ref().and_then(|other| other.telling_key(resource.iter()));
        if key.is_none() && other.is_some_and(|other| other.has_same_start) {
            // That also explains its gauges, which have no start.
            self.behind_gateways = Some(digest);
            self.merged.take_if(|(of, _)| *of == digest);
        }
        let Some(key) = key.filter(|_| self.behind_gateways != Some(digest)) else { return };
        self.merged.get_or_insert_with(|| {
            let text = format!(
                "resources that differ in the attribute {} share {}, so their samples are mixed \
                 and rates are wrong: add that attribute to promote_resource_attributes",
                shown(key),
                short_name_of(series)
            );
            (digest, text)
        });
    }

    fn total_with_earlier(
        &mut self,
        series: &[u8],
        time_ms: i64,
        parts: &mut dyn Iterator<Item = (u64, f64)>,
    ) -> Option<f64> {
        let id = self.relabeled_id(series).unwrap_or_else(|| self.builder.id_of(series));
        let total = self.recent.total(id, time_ms, parts)?;
        self.totals_ms.push(time_ms);
        Some(total)
    }
}
