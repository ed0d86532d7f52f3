//! `query` and `query_range`.

use std::sync::Once;
use std::time::Duration;

use actix_web::http::Version;
use actix_web::{HttpRequest, HttpResponse, web};
use query::{QueryResult, QueryTimes};
use read::notices::{Notice, Notices};

use super::QueryApi;
use super::answer::Answer;
use super::form::Form;
use super::params::{Params, invalid};
use super::reply::{ApiError, TRUNCATED, respond};

/// Most points of a series in the answer to a range query.
const POINTS_MAX: u64 = 11_000;

/// `query`: at one time.
pub async fn instant(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.answer(&request, &body, instant_times).await)
}

/// `query_range`: over a range of times.
pub async fn range(request: HttpRequest, body: Form, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.answer(&request, &body, range_times).await)
}

fn instant_times(api: &QueryApi, params: &Params) -> Result<QueryTimes, ApiError> {
    Ok(QueryTimes::Instant(params.time("time")?.unwrap_or_else(|| api.parts().clock.now_ms())))
}

fn range_times(_: &QueryApi, params: &Params) -> Result<QueryTimes, ApiError> {
    let start_ms = params.required_time("start")?;
    let end_ms = params.required_time("end")?;
    if end_ms < start_ms {
        return Err(invalid("end", "end timestamp must not be before start time"));
    }
    let step_ms = params.required_duration("step")?;
    if step_ms <= 0 {
        let why = "zero or negative query resolution step widths are not accepted. Try a positive \
                   integer";
        return Err(invalid("step", why));
    }
    if end_ms.abs_diff(start_ms) / step_ms.unsigned_abs() > POINTS_MAX {
        return Err(ApiError::bad_data(
            "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query \
             resolution (?step=XX)",
        ));
    }
    Ok(QueryTimes::Range { start_ms, end_ms, step_ms })
}

/// The resolution to which data may be downsampled. `auto`, which may be the default, gives each
/// step at least five values.
fn resolution_max_ms(
    params: &Params,
    times: QueryTimes,
    is_auto_default: bool,
) -> Result<i64, ApiError> {
    let name = "max_source_resolution";
    let is_auto = params.get(name).map_or(is_auto_default, |asked| asked == "auto");
    if is_auto {
        return Ok(match times {
            QueryTimes::Instant(_) => 0,
            QueryTimes::Range { step_ms, .. } => step_ms / 5,
        });
    }
    let asked_ms = params.duration(name)?.unwrap_or(0);
    if asked_ms < 0 {
        return Err(invalid(name, "it must not be negative"));
    }
    Ok(asked_ms)
}

type TimesOf = fn(&QueryApi, &Params) -> Result<QueryTimes, ApiError>;

impl QueryApi {
    async fn answer(
        &self,
        request: &HttpRequest,
        body: &[u8],
        times_of: TimesOf,
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, body)?;
        let mut response = ResponseOptions::of(&params)?;
        let mut options = self.options(request, &params)?;
        let times = times_of(self, &params).inspect_err(|it| self.querier.refuse(&options, it))?;
        if matches!(times, QueryTimes::Instant(_)) && params.time("time")?.is_none() {
            response.warning = self.parts().sources.views.why_time_is_uncertain();
        }
        options.resolution_max_ms =
            resolution_max_ms(&params, times, self.parts().settings.auto_downsampling)?;
        options.lookback = lookback(&params)?.unwrap_or(options.lookback);
        options.origin.iter_mut().for_each(|origin| origin.times = Some(times));
        options.stats = response.stats.is_some();
        options.uses_cache =
            matches!(times, QueryTimes::Range { .. }) && !params.flag("nocache", false)?;
        let running = self.querier.admit(options).await?;
        let slot = running.slot().clone();
        let knows_chunks = request.version() >= Version::HTTP_11;
        let names_replica_labels = params.all("replicaLabels[]").any(|name| !name.is_empty());
        let answer = running.evaluate_noting(
            params.query().to_owned(),
            times,
            move |notices| review_replica_labels(notices, names_replica_labels),
            move |mut result| {
                response.apply(&mut result);
                Answer::of(result, slot, knows_chunks)
            },
        );
        Ok(answer.await??.response(self.parts().blocking.clone()))
    }
}

/// A request that names its own replica labels needs no advice on the flag.
fn review_replica_labels(notices: &mut Notices, are_named: bool) {
    notices.retain(|it| !(are_named && matches!(it, Notice::NotDeduplicated { .. })));
    if let Some(notice) = notices.iter().find(|it| matches!(it, Notice::NotDeduplicated { .. })) {
        // The operator who set the flag may never see a response.
        static LOGGED: Once = Once::new();
        LOGGED.call_once(|| tracing::warn!("{notice}"));
    }
}

fn lookback(params: &Params) -> Result<Option<Duration>, ApiError> {
    let asked = params.parsed_duration("lookback_delta").map_err(|why| {
        ApiError::bad_data(format!("error parsing lookback delta duration: {why}"))
    })?;
    Ok(asked.filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.unsigned_abs())))
}

/// What the parameters change in the response, after the evaluation.
struct ResponseOptions {
    limit: Option<usize>,
    stats: Option<String>,
    warning: Option<String>,
}

impl ResponseOptions {
    fn of(params: &Params) -> Result<ResponseOptions, ApiError> {
        let stats = params.get("stats").map(str::to_owned);
        Ok(ResponseOptions { limit: params.limit()?, stats, warning: None })
    }

    fn apply(&self, result: &mut QueryResult) {
        result.warnings.extend(self.warning.clone());
        if self.limit.is_some_and(|limit| result.truncate(limit)) {
            result.warnings.push(TRUNCATED.to_owned());
        }
        let Some(stats) = &self.stats else { return };
        if !["true", "all"].contains(&stats.as_str()) {
            result.warnings.push(format!(
                "value {stats:?} for parameter \"stats\" is deprecated and will be rejected in the \
                 next major release, use \"true\" or \"all\""
            ));
        }
    }
}
