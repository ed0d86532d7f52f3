//! `status/usage`: what series cost, who reads them, and what a rule would save.

use std::cmp::Reverse;

use actix_web::{HttpRequest, HttpResponse, web};
use proto::labels::METRIC_NAME;
use read::sources::TimeRange;
use read::sources::usage::{BlockRange, UsageAmount, UsageSums};
use ruler::backfill_client::date;
use serde::{Deserialize, Serialize};
use telemetry::tracking::Question;

use super::QueryApi;
use super::answer::Answer;
use super::params::{Params, invalid, parse_filters};
use super::reply::{ApiError, respond, written};
use super::rules::RulesApi;
use preview::{Change, Preview, Savings};
use readers::{Evidence, Readers, recorded_by};

pub mod preview;
mod readers;

const LIMIT: usize = 100;
const LIMIT_MAX: usize = 100_000;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageReport {
    pub time_ms: i64,
    /// `bucket`, or `disks` without one.
    pub source: String,
    /// `None` if there is one row for each tenant.
    pub label: Option<String>,
    /// Of all selected series, whether or not they are unused.
    pub totals: Totals,
    pub ranges: Vec<BlockRange>,
    pub reads_since_ms: Option<i64>,
    /// An unused metric was not read from this time on.
    pub unused_since_ms: Option<i64>,
    pub rows_matched: usize,
    pub rows: Vec<Row>,
    pub preview: Option<Preview>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    pub active_series: u64,
    pub bytes: u64,
    pub uncompacted_bytes: u64,
    pub unused_bytes: Option<u64>,
    pub marked_bytes: u64,
    pub deleted_bytes: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Row {
    pub tenant: String,
    pub value: String,
    #[serde(flatten)]
    pub amount: UsageAmount,
    /// One copy of the active series, at the average size of a series in this node's head.
    pub memory_bytes: Option<u64>,
    /// Only metrics have readers.
    pub readers: Option<Readers>,
}

struct Asked {
    label: Option<String>,
    times: TimeRange,
    only_unused: bool,
    /// A read up to this time does not make a metric used.
    unused_since_ms: i64,
    /// The row with the greatest rank comes first.
    rank: fn(&Row) -> u64,
    limit: usize,
    change: Option<Change>,
}

impl Asked {
    fn of(params: &Params, tenant_label: &str, now_ms: i64) -> Result<Asked, ApiError> {
        let label = match params.get("by").unwrap_or("metric") {
            "metric" => METRIC_NAME,
            "tenant" => tenant_label,
            name => name.strip_prefix("label:").unwrap_or(name),
        };
        if label.is_empty() || label.contains(',') || params.all("by").count() > 1 {
            return Err(invalid("by", "give tenant, metric or the name of one label"));
        }
        let unused_for_ms = params.duration("unused_for")?;
        if unused_for_ms.is_some_and(|ms| ms <= 0) {
            return Err(invalid("unused_for", "it must be greater than zero"));
        }
        let rank: fn(&Row) -> u64 = match params.get("sort").unwrap_or("bytes") {
            "bytes" => |row| row.amount.bytes,
            "series" => |row| row.amount.active_series,
            "read" => |row| u64::MAX - row.readers.as_ref().map_or(0, Readers::last_ms) as u64,
            "name" => |_| 0,
            _ => return Err(invalid("sort", "it must be bytes, series, read or name")),
        };
        let asked = Asked {
            label: (label != tenant_label).then(|| label.to_owned()),
            times: TimeRange {
                start_ms: params.time("start")?.unwrap_or(i64::MIN),
                end_ms: params.time("end")?.unwrap_or(i64::MAX),
            },
            only_unused: params.flag("unused", unused_for_ms.is_some())?,
            unused_since_ms: unused_for_ms.map_or(0, |ms| now_ms.saturating_sub(ms).max(0)),
            rank,
            limit: params.limit()?.unwrap_or(params.get("limit").map_or(LIMIT, |_| LIMIT_MAX)),
            change: Change::of(params)?,
        };
        if asked.times.end_ms <= asked.times.start_ms {
            return Err(invalid("end", "it must be after start"));
        }
        if (asked.only_unused || asked.change.is_some()) && label != METRIC_NAME {
            return Err(invalid("by", "unused metrics and previews need a report by metric"));
        }
        let has_times = params.get("start").or(params.get("end")).is_some();
        if asked.change.is_some() && (has_times || asked.only_unused) {
            return Err(ApiError::bad_data("a preview does not accept start, end or unused"));
        }
        Ok(asked)
    }

    /// Filters, sorts and limits the rows.
    fn choose(&self, report: &mut UsageReport) {
        let rows = &mut report.rows;
        let unused = rows.iter().filter(|row| row.is_unused()).map(|row| row.amount.bytes);
        report.totals.unused_bytes = report.reads_since_ms.map(|_| unused.sum());
        rows.retain(|row| !self.only_unused || row.is_unused());
        report.rows_matched = rows.len();
        rows.sort_by_key(|row| Reverse((self.rank)(row)));
        rows.truncate(self.limit.min(LIMIT_MAX));
        report.ranges.retain(|range| range.bytes > 0);
    }
}

impl Row {
    fn is_unused(&self) -> bool {
        self.readers.as_ref().is_some_and(|readers| readers.unused)
    }
}

/// Sorts the ranges, and adds up equal ones.
fn joined(mut ranges: Vec<BlockRange>) -> Vec<BlockRange> {
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let is_same = BlockRange { bytes: kept.bytes, ..*next } == *kept;
        kept.bytes += if is_same { next.bytes } else { 0 };
        is_same
    });
    ranges
}

impl UsageReport {
    fn of(sums: UsageSums, series_bytes: Option<u64>) -> UsageReport {
        let UsageSums { ranges, marked_bytes, deleted_bytes, .. } = sums;
        let ranges = joined(ranges);
        let mut totals = Totals { marked_bytes, deleted_bytes, ..Totals::default() };
        let mut rows = Vec::new();
        for (tenant, own) in sums.rows {
            for (value, amount) in own {
                totals.active_series += amount.active_series;
                totals.bytes += amount.bytes;
                totals.uncompacted_bytes += amount.uncompacted_bytes;
                let memory_bytes = series_bytes.map(|bytes| bytes * amount.active_series);
                let tenant = tenant.clone();
                rows.push(Row { tenant, value, amount, memory_bytes, readers: None });
            }
        }
        UsageReport { totals, ranges, rows, ..UsageReport::default() }
    }
}

pub(super) async fn show(
    request: HttpRequest,
    api: web::Data<QueryApi>,
    rules: web::Data<RulesApi>,
) -> HttpResponse {
    respond(api.usage(&request, &rules).await)
}

impl QueryApi {
    async fn usage(&self, request: &HttpRequest, api: &RulesApi) -> Result<HttpResponse, ApiError> {
        let params = Params::of(request, &[])?;
        let options = self.options(request, &params)?;
        let reporter = api.reporter.clone();
        let now_ms = self.parts().clock.now_ms();
        let mut asked = Asked::of(&params, &reporter.tenant_label, now_ms)?;
        // Rules, reads and the size of the head say something about series that selectors hide.
        let sees_all = options.policy.is_none();
        if !sees_all && (asked.only_unused || asked.change.is_some()) {
            let why = "a user with selectors may not see who reads a metric";
            return Err(ApiError::forbidden(why));
        }
        let texts = params.selector_texts()?;
        if texts.len() > 1 {
            return Err(invalid("match[]", "give at most one selector"));
        }
        let scope = options.scope.clone();
        let peers_time = options.timeout.min(self.parts().settings.timeout) / 2;
        let running = self.querier.admit(options).await?;
        let matchers = running.parse(texts.clone(), |texts| parse_filters(&texts)).await??.concat();
        let limits = &self.parts().limits;
        let proposal = asked.change.map(|change| {
            change.propose(&scope, &texts.concat(), &matchers, &reporter.tenant_label, limits)
        });
        let mut proposal = proposal.transpose()?;
        if let (Some(proposal), Some(Change::Drop), Some(tenant)) =
            (&mut proposal, asked.change, scope.payer())
        {
            let reporter = reporter.clone();
            proposal.recorded =
                running.compute(move || recorded_by(&reporter, tenant.as_str())).await?;
        }
        let found = running.usage(&matchers, asked.label.clone(), asked.times, async |mut all| {
            all.change = proposal.as_ref().and_then(|proposal| proposal.cutoffs(now_ms));
            all.recorded.extend(proposal.iter().flat_map(|it| &it.recorded).cloned());
            reporter.gather_stored(&scope, all, running.slot(), peers_time).await
        });
        let (mut sums, mut warnings) = found.await?;
        let mut reads = None;
        if sees_all && asked.label.as_deref() == Some(METRIC_NAME) {
            let gathered = reporter.gather_queries(&scope, Question::ReadsByTenant).await;
            if let missing @ 1.. = gathered.missing.len() {
                sums.gaps.insert(format!("{missing} nodes did not report the metrics they read"));
            }
            reads = Some(gathered.reports.into_iter().map(|(_, it)| it.tenant_reads).collect());
        }
        warnings.extend(running.accept_gaps(std::mem::take(&mut sums.gaps))?);
        let body = running.compute(move || {
            let head = reporter.head.stats();
            let held: u64 = head.partitions.iter().map(|partition| partition.held_bytes).sum();
            let series_bytes =
                (held + head.symbol_bytes).checked_div(head.series()).filter(|_| sees_all);
            let savings = Savings::take(&mut sums);
            let mut report = UsageReport::of(sums, series_bytes);
            report.time_ms = now_ms;
            report.label.clone_from(&asked.label);
            report.source = if reporter.meter.bucket.is_some() { "bucket" } else { "disks" }.into();
            if let Some(reads) = reads {
                let evidence = Evidence::new(&reporter, &scope, reads, proposal.is_some());
                let since_ms = evidence.fill(&mut report.rows, asked.unused_since_ms).min(now_ms);
                report.reads_since_ms = Some(since_ms);
                report.unused_since_ms = Some(since_ms.max(asked.unused_since_ms));
                if (1..since_ms).contains(&asked.unused_since_ms) {
                    let since = date(since_ms);
                    warnings.insert(format!("these metrics may have been read before {since}"));
                }
            }
            report.preview = proposal.map(|proposal| proposal.preview(&report, &savings));
            // A young cluster has no blocks yet.
            if report.totals.bytes == 0 && params.get("sort").is_none_or(|sort| sort == "bytes") {
                asked.rank = |row| row.amount.active_series;
            }
            asked.choose(&mut report);
            written(&report, warnings)
        });
        let answer = Answer::written(body.await??, running.slot().clone());
        Ok(answer.response(self.parts().blocking.clone()))
    }
}
