//! `status/metric_names_stats`, with the parameters and keys of VictoriaMetrics.

use actix_web::{HttpRequest, HttpResponse, web};
use proto::labels::METRIC_NAME;
use proto::{MatchOp, Matcher};
use read::names::Found;
use read::sources::TimeRange;
use serde_json::{Value, json};
use telemetry::tracking::Question;
use telemetry::tracking::reads::{Reads, ReadsReport};

use super::QueryApi;
use super::params::{Params, invalid};
use super::reply::{ApiError, respond};
use super::rules::RulesApi;

const LIMIT: usize = 1_000;
const LIMIT_MAX: usize = 100_000;
/// The list has the metrics that had samples in this time.
const RECENT_MS: i64 = 3 * 3_600_000;

pub(super) async fn show(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: web::Data<RulesApi>,
) -> HttpResponse {
    respond(api.metric_reads(&request, &rules).await)
}

impl QueryApi {
    async fn metric_reads(
        &self,
        request: &HttpRequest,
        rules: &RulesApi,
    ) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let (options, omission) = self.options_and_omission(request, &params)?;
        let limit = params.limit()?.unwrap_or(LIMIT).min(LIMIT_MAX);
        let count_max = params.number("le")?.and_then(|most| u64::try_from(most).ok());
        let pattern = params.get("match_pattern").map(|text| format!(".*(?:{text}).*"));
        let scope = options.scope.clone();
        let running = self.querier.admit(options).await?;
        let pattern = running.compute(move || {
            pattern.map(|it| Matcher::new(METRIC_NAME, MatchOp::Regex, &it)).transpose()
        });
        let pattern = pattern.await?.map_err(|e| invalid("match_pattern", &e.to_string()))?;
        let now_ms = self.parts().clock.now_ms();
        let times = TimeRange { start_ms: now_ms - RECENT_MS, end_ms: i64::MAX };
        let Found { items, mut warnings } =
            running.label_values(METRIC_NAME, &Vec::new(), times).await?;
        warnings.extend(omission);
        let gathered = rules.reporter.gather_queries(&scope, Question::Reads).await;
        if let missing @ 1.. = gathered.missing.len() {
            let gap = format!("the reads of {missing} nodes that did not respond are missing");
            warnings.extend(running.accept_gaps([gap].into())?);
        }
        let lost_until_ms = rules.reporter.reads_lost_until_ms().min(now_ms);
        let response = running.compute(move || {
            let mut all = ReadsReport::default();
            gathered.reports.iter().for_each(|(_, report)| all.add(&report.reads));
            let mut names = Vec::from_iter(items);
            names.retain(|name| pattern.as_ref().is_none_or(|pattern| pattern.matches(name)));
            let mut records = all.of_metrics(names);
            records.retain(|(_, reads)| count_max.is_none_or(|most| reads.count <= most));
            records.sort_by_key(|(_, reads)| reads.count);
            let response = json!({
                "status": "success",
                "statsCollectedSince": all.since_ms.max(lost_until_ms) / 1000,
                "statsCollectedRecordsTotal": records.len(),
                "records": records.into_iter().take(limit).map(record_of).collect::<Value>(),
                "warnings": warnings,
            });
            response.to_string()
        });
        Ok(HttpResponse::Ok().content_type("application/json").body(response.await?))
    }
}

fn record_of(metric: (String, Reads)) -> Value {
    let (name, reads) = metric;
    json!({
        "metricName": name,
        "queryRequestsCount": reads.count,
        "lastRequestTimestamp": reads.last_ms() / 1000,
        "lastRuleTimestamp": reads.rule_ms / 1000,
    })
}
