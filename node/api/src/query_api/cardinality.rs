//! `status/tsdb`.

use actix_web::{HttpRequest, HttpResponse, web};
use read::cardinality::{Cardinality, Count};
use read::names::Found;
use serde_json::{Value, json};

use super::QueryApi;
use super::answer::Answer;
use super::params::{Params, invalid, parse_filters};
use super::reply::{ApiError, respond, written};

/// Entries of each list, as in Prometheus.
const LIMIT: usize = 10;
const LIMIT_MAX: usize = 10_000;

/// `status/tsdb`.
pub async fn tsdb(request: HttpRequest, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.cardinality(&request).await)
}

impl QueryApi {
    async fn cardinality(&self, request: &HttpRequest) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let (options, omission) = self.options_and_omission(request, &params)?;
        let limit = params.get("limit").map_or(Some(LIMIT), |text| text.parse().ok());
        let limit = limit.filter(|limit| (1..=LIMIT_MAX).contains(limit)).ok_or_else(|| {
            ApiError::bad_data(format!("limit must be a positive number, at most {LIMIT_MAX}"))
        })?;
        let mut texts = params.selector_texts()?;
        texts.retain(|text| !text.trim().is_empty());
        if texts.len() > 1 {
            return Err(invalid("match[]", "give at most one selector"));
        }
        let running = self.querier.admit(options).await?;
        let matchers = running.parse(texts, |texts| parse_filters(&texts)).await??.concat();
        let Found { items, mut warnings } = running.cardinality_matching(&matchers, limit).await?;
        warnings.extend(omission);
        let body = running.compute(move || written(&data_of(items), warnings)).await??;
        Ok(Answer::written(body, running.slot().clone()).response(self.parts().blocking.clone()))
    }
}

fn data_of(found: Cardinality) -> Value {
    json!({
        "headStats": {
            "numSeries": found.series,
            "numLabelPairs": found.pairs,
            "chunkCount": found.chunks,
            // The times of an empty head are those of Prometheus.
            "minTime": found.times.map_or(i64::MAX, |times| times.start_ms),
            "maxTime": found.times.map_or(i64::MIN, |times| times.end_ms),
        },
        "seriesCountByMetricName": list_of(found.series_by_metric),
        "labelValueCountByLabelName": list_of(found.values_by_name),
        "memoryInBytesByLabelName": list_of(found.bytes_by_name),
        "seriesCountByLabelValuePair": list_of(found.series_by_pair),
        "seriesCountByTenant": list_of(found.series_by_tenant),
    })
}

fn list_of(counts: Vec<Count>) -> Value {
    counts.into_iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}
