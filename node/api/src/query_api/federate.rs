//! `/federate`: the latest sample of each selected series, as a target would show it.

mod format;
mod protobuf;
mod text;

use std::borrow::Cow;
use std::sync::Arc;

use actix_web::http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use actix_web::{HttpRequest, HttpResponse, web};
use config::millis;
use proto::histogram::CounterResetHint;
use proto::labels::{DELTA, METRIC_NAME, TEMPORALITY_LABEL};
use proto::{FloatHistogram, MatchOp, Matcher, is_stale};
use query::Columns;
use read::export::{Export, ExportRequest, ExportedSeries};
use read::sources::TimeRange;
use read::{ReadError, ReaderKind};

use self::format::Format;
use super::QueryApi;
use super::answer::Answer;
use super::params::{Params, parse_filters};
use super::reply::ApiError;

/// `/federate`.
pub(crate) async fn federate(request: HttpRequest, api: web::Data<QueryApi>) -> HttpResponse {
    api.federate(&request).await.unwrap_or_else(|error| error.plain_response())
}

impl QueryApi {
    async fn federate(&self, request: &HttpRequest) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let texts = params.selector_texts()?;
        let (options, hides_tenant) =
            self.export_options(request, &params, ReaderKind::Federation)?;
        let accept = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok());
        let format = Format::accepted_by(accept.unwrap_or_default());
        let lookback_ms = millis(options.lookback);
        let running = self.querier.admit(options).await?;
        let end_ms = self.parts().clock.now_ms();
        let times = TimeRange { start_ms: end_ms.saturating_sub(lookback_ms), end_ms };
        if !texts.is_empty() {
            running.screen_lookup(&texts, times).await?;
        }
        let mut selectors = running.compute(move || parse_filters(&texts)).await??;
        // A scrape would miss some deltas, and see others twice.
        let no_deltas = Matcher::new(TEMPORALITY_LABEL, MatchOp::NotEqual, DELTA);
        let no_deltas = no_deltas.expect("only regular expressions can fail");
        selectors.iter_mut().for_each(|matchers| matchers.push(no_deltas.clone()));
        let wanted = ExportRequest::new(selectors, times);
        let wanted = ExportRequest { latest_only: true, hides_tenant, ..wanted };
        let body = running.export(wanted, move |export| write(export, format)).await?.items;
        let answer = Answer::written(body, running.slot().clone());
        let mut response = answer.response(self.parts().blocking.clone());
        let content_type = HeaderValue::from_static(format.content_type());
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        Ok(response)
    }
}

/// The latest sample of a series.
struct Latest<'e> {
    /// The metric's name as the format writes it.
    name: Cow<'e, str>,
    series: ExportedSeries<'e>,
    time_ms: i64,
    value: f64,
    histogram: Option<Arc<FloatHistogram>>,
}

/// The samples of a family have one name and one kind. Prometheus reads all histograms of a family
/// as native or as classic ones, by its first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Float,
    Histogram { is_gauge: bool, is_custom: bool },
}

impl Latest<'_> {
    fn family(&self) -> (&str, Kind) {
        let kind = self.histogram.as_ref().map_or(Kind::Float, |histogram| Kind::Histogram {
            is_gauge: histogram.counter_reset_hint == CounterResetHint::Gauge,
            is_custom: histogram.is_custom(),
        });
        (&self.name, kind)
    }
}

fn write(export: &Export, format: Format) -> Result<Vec<u8>, ReadError> {
    let mut all = Vec::new();
    let mut columns = Columns::default();
    for series in export.series() {
        series.read(&mut columns)?;
        let Some(at) = columns.len().checked_sub(1) else { continue };
        let name = series.labels().find(|(name, _)| *name == METRIC_NAME);
        // The formats have no stale markers, and no series without a name.
        let Some((_, name)) = name.filter(|_| !is_stale(columns.values[at])) else { continue };
        let histogram = columns.histograms.get(at).cloned();
        export.charge(size_of::<Latest>() + histogram.as_ref().map_or(0, |found| found.bytes()))?;
        let name = format.metric_name(name);
        let time_ms = columns.timestamps[at];
        all.push(Latest { name, series, time_ms, value: columns.values[at], histogram });
    }
    all.sort_by(|a, b| a.family().cmp(&b.family()));
    let mut body = Vec::new();
    for family in all.chunk_by(|a, b| a.family() == b.family()) {
        if format.is_protobuf {
            protobuf::put_family(export, family, format, &mut body)?;
        } else {
            text::put_family(export, family, format, &mut body)?;
        }
    }
    Ok(body)
}

/// The upper bounds of custom buckets, each with the observations up to it. `+Inf` is left out.
fn cumulative_buckets(histogram: &FloatHistogram) -> impl Iterator<Item = (f64, f64)> {
    let mut buckets = histogram.positive.iter().peekable();
    let mut total = 0.0;
    (0..).zip(histogram.custom_values.iter()).map(move |(index, bound)| {
        total += buckets.next_if(|(at, _)| *at == index).map_or(0.0, |(_, count)| count);
        (*bound, total)
    })
}
