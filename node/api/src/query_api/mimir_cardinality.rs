//! `cardinality/*`, in Mimir's formats. These have no place for a warning, so a partial result is
//! an error.

use actix_web::{HttpRequest, HttpResponse, web};
use read::cardinality::{LabelCount, LabelCounts};
use read::label_sets::LabelSets;
use read::names::Found;
use read::sources::TimeRange;
use read::{ReaderKind, RunningQuery};
use serde_json::{Value, json};

use super::QueryApi;
use super::answer::Answer;
use super::form::Form;
use super::params::{Params, invalid, parse_filters};
use super::reply::{ApiError, Body, respond};

/// Entries of a list, as in Mimir.
const LIMIT: usize = 20;
const LIMIT_MAX: usize = 500;
const NAMES_MAX: usize = 100;
/// Mimir considers a series active for so long after its last sample.
const ACTIVE_MS: i64 = 20 * 60_000;

pub(crate) async fn names(
    request: HttpRequest,
    body: Form,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    respond(api.label_cardinality(&request, &body, false).await)
}

pub(crate) async fn values(
    request: HttpRequest,
    body: Form,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    respond(api.label_cardinality(&request, &body, true).await)
}

pub(crate) async fn active(
    request: HttpRequest,
    body: Form,
    api: web::Data<QueryApi>,
) -> HttpResponse {
    respond(api.active_series(&request, &body).await)
}

impl QueryApi {
    async fn admit_strictly(
        &self,
        request: &HttpRequest,
        params: &Params,
    ) -> Result<RunningQuery<'_>, ApiError> {
        let mut options = self.options(request, params)?;
        options.partial_response = false;
        options.forbids_partial = true;
        options.reader = ReaderKind::Unattended;
        Ok(self.querier.admit(options).await?)
    }

    async fn label_cardinality(
        &self,
        request: &HttpRequest,
        body: &[u8],
        has_values: bool,
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let limit = params.get("limit").map_or(Some(LIMIT), |text| text.parse().ok());
        let limit = limit.filter(|limit| *limit <= LIMIT_MAX);
        let limit = limit.ok_or_else(|| invalid("limit", &format!("give 0 to {LIMIT_MAX}")))?;
        let names = has_values.then(|| Vec::from_iter(params.all("label_names[]").map(Into::into)));
        if names.as_ref().is_some_and(|names| !(1..=NAMES_MAX).contains(&names.len())) {
            return Err(invalid("label_names[]", &format!("give 1 to {NAMES_MAX} names")));
        }
        let running = self.admit_strictly(request, &params).await?;
        let texts = Vec::from_iter(params.get("selector").map(str::to_owned));
        let matchers = running.parse(texts, |texts| parse_filters(&texts)).await??.concat();
        let counts = running.label_counts(&matchers, names, limit).await?;
        let body = running.compute(move || match has_values {
            true => values_of(counts).to_string(),
            false => names_of(counts, limit).to_string(),
        });
        Ok(self.respond_plainly(&running, body.await?.into_bytes()))
    }

    async fn active_series(
        &self,
        request: &HttpRequest,
        body: &[u8],
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let selector =
            params.get("selector").ok_or_else(|| invalid("selector", "it is missing"))?;
        let now_ms = self.parts().clock.now_ms();
        let times = TimeRange { start_ms: now_ms - ACTIVE_MS, end_ms: now_ms };
        let running = self.admit_strictly(request, &params).await?;
        let texts = vec![selector.to_owned()];
        running.screen_lookup(&texts, times).await?;
        let selectors = running.parse(texts, |texts| parse_filters(&texts)).await??;
        let budget = running.slot().budget.clone();
        let body = running.encode_label_sets(&selectors, times, move |found: Found<LabelSets>| {
            let mut body = br#"{"data":"#.to_vec();
            found.items.write_json(&budget, &mut body)?;
            body.push(b'}');
            Ok(body)
        });
        Ok(self.respond_plainly(&running, body.await?))
    }

    fn respond_plainly(&self, running: &RunningQuery<'_>, json: Vec<u8>) -> HttpResponse {
        let answer = Answer::written(Body::from(json), running.slot().clone());
        answer.response(self.parts().blocking.clone())
    }
}

fn names_of(LabelCounts { mut labels, .. }: LabelCounts, limit: usize) -> Value {
    labels.sort_by_key(|label| std::cmp::Reverse(label.values));
    let top = labels.iter().take(limit);
    let top = top.map(|it| json!({"label_name": it.name, "label_values_count": it.values}));
    json!({
        "label_values_count_total": labels.iter().map(|label| label.values).sum::<u64>(),
        "label_names_count": labels.len(),
        "cardinality": Value::from_iter(top),
    })
}

fn values_of(LabelCounts { series, mut labels }: LabelCounts) -> Value {
    labels.sort_by_key(|label| std::cmp::Reverse(label.series));
    let labels = labels.into_iter().map(|LabelCount { name, values, series, top }| {
        let top =
            top.iter().map(|(value, count)| json!({"label_value": value, "series_count": count}));
        json!({
            "label_name": name, "label_values_count": values, "series_count": series,
            "cardinality": Value::from_iter(top),
        })
    });
    json!({"series_count_total": series, "labels": Value::from_iter(labels)})
}
