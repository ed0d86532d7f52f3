//! `query_exemplars`.

use actix_web::{HttpRequest, HttpResponse, web};
use proto::Exemplar;
use read::names::Found;
use read::sources::TimeRange;
use read::{SeriesExemplars, selectors_of};
use serde::{Serialize, Serializer};
use serde_json::Number;

use super::QueryApi;
use super::answer::Answer;
use super::form::Form;
use super::labels::LabelObject;
use super::params::Params;
use super::reply::{ApiError, respond, written};

/// The exemplars of all series that a query selects.
pub async fn query(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.exemplars(&request, &body).await)
}

impl QueryApi {
    async fn exemplars(
        &self,
        request: &HttpRequest,
        body: &[u8],
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let start_ms = params.time("start")?.unwrap_or(i64::MIN);
        let end_ms = params.time("end")?.unwrap_or(i64::MAX);
        if end_ms < start_ms {
            return Err(ApiError::bad_data("end timestamp must not be before start timestamp"));
        }
        let options = self.options(request, &params)?;
        let query = params.query().to_owned();
        let running = self.querier.admit(options).await?;
        running.screen_lookup(std::slice::from_ref(&query), TimeRange { start_ms, end_ms }).await?;
        let selectors = running.compute(move || selectors_of(&query)).await?;
        let selectors = selectors.map_err(|error| ApiError::bad_data(error.to_string()))?;
        if selectors.is_empty() {
            return Ok(HttpResponse::NoContent().finish());
        }
        let found = running.exemplars(&selectors, TimeRange { start_ms, end_ms }).await?;
        let body = running.compute(move || {
            let Found { items, warnings } = found;
            written(&items.iter().map(SeriesObject::of).collect::<Vec<_>>(), warnings)
        });
        let answer = Answer::written(body.await??, running.slot().clone());
        Ok(answer.response(self.parts().blocking.clone()))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SeriesObject<'s> {
    series_labels: LabelObject<'s>,
    exemplars: ExemplarList<'s>,
}

impl SeriesObject<'_> {
    fn of(series: &SeriesExemplars) -> SeriesObject<'_> {
        let exemplars = ExemplarList(&series.exemplars);
        SeriesObject { series_labels: LabelObject(&series.labels), exemplars }
    }
}

struct ExemplarList<'e>(&'e [Exemplar]);

#[derive(Serialize)]
struct ExemplarObject<'e> {
    labels: LabelObject<'e>,
    value: String,
    timestamp: Number,
}

impl Serialize for ExemplarList<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|exemplar| ExemplarObject {
            labels: LabelObject(&exemplar.labels),
            value: query::json::sample_text(exemplar.value),
            timestamp: seconds(exemplar.timestamp_ms),
        }))
    }
}

/// Whole seconds have no fraction, as in Prometheus.
fn seconds(time_ms: i64) -> Number {
    let exact = Number::from_f64(time_ms as f64 / 1000.0).filter(|_| time_ms % 1000 != 0);
    exact.unwrap_or_else(|| Number::from(time_ms / 1000))
}
