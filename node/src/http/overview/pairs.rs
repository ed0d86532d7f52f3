//! `pairs`: the HA pairs of tenants with their elected servers, and what other tenants would save.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use proto::TenantName;
use proto::rpc::{TenantUsage, UsageResponse};
use serde::{Deserialize, Serialize};

use super::usage::{RefusalRow, add, refusal_rows};
use super::{Asked, Coverage, Failure, OverviewEdge, bad_request, seen};
use crate::metrics::pairs::PairCounts;
use crate::read::{Querier, TenantScope};
use crate::tenants::users::Tenants;

mod saving;
mod state;

pub(crate) use saving::Saving;
pub(crate) use state::{PairRow, PairState};

/// Time limit for the estimate. It ends before the command line gives up on the response.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(20);
/// An estimate for more tenants reads all that the caller has, because a pattern selects them.
const NAMED_TENANTS_MAX: usize = 200;
/// Standbys count as stored for this long after their requests did not fit into memory.
const FULL_FOR_MS: i64 = 60_000;
/// Most warnings about pairs in the status.
const WARNINGS_MAX: usize = 10;
const INCOMPLETE: &str = "the savings may be too low, because some nodes did not respond";

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    coverage: Coverage,
    tenants: Vec<TenantPairs>,
    savings_error: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct TenantPairs {
    pub tenant: String,
    pub accept_ha_samples: bool,
    pub pairs: Vec<PairRow>,
    /// Why both servers were stored in the last hour.
    pub doubled: Vec<RefusalRow>,
    pub saving: Option<Saving>,
}

pub(super) async fn show(
    request: HttpRequest,
    edge: web::Data<OverviewEdge>,
    querier: web::Data<Querier>,
) -> Result<HttpResponse, Failure> {
    let asked = edge.asked(&request)?;
    let wants_savings = asked.get("savings").map_or(Ok(false), str::parse);
    let wants_savings =
        wants_savings.map_err(|_| bad_request("the parameter savings must be true or false"))?;
    let scope = named_scope(&asked);
    // The estimate waits for a query slot, and must not keep the views waiting meanwhile.
    let slot = edge.slot(&asked).await;
    let gathered = edge.reporter.gather_usage(&scope).await;
    let coverage = Coverage { time_ms: edge.now_ms(), ..edge.coverage(&asked, gathered.missing) };
    let reports = gathered.reports.into_iter().map(|(_, report)| report);
    let mut rows = edge.tenant_pairs(&scope, reports, coverage.time_ms);
    drop(slot);
    let mut answer = Answer { coverage, tenants: Vec::new(), savings_error: None };
    if wants_savings {
        match add_savings(&querier, scope, &mut rows).await {
            Ok(warning) => answer.coverage.warnings.extend(warning),
            Err(error) => answer.savings_error = Some(error),
        }
    }
    rows.retain(|_, row| !row.pairs.is_empty() || !row.doubled.is_empty() || row.saving.is_some());
    answer.tenants = rows.into_values().collect();
    Ok(HttpResponse::Ok().json(answer))
}

/// Names of pairs and servers are label values, which an administrator sees only of own tenants.
fn named_scope(asked: &Asked) -> TenantScope {
    let own = match &asked.caller.tenants {
        Tenants::All => TenantScope::All,
        Tenants::Some(own) => TenantScope::Only(own.clone()),
    };
    asked.scope.common(&own).unwrap_or(TenantScope::Only(BTreeSet::new()))
}

/// Estimates for the tenants without a pair, which include those that have opted in with labels
/// that their servers do not send. Returns a warning.
async fn add_savings(
    querier: &Querier,
    scope: TenantScope,
    rows: &mut BTreeMap<TenantName, TenantPairs>,
) -> Result<Option<&'static str>, String> {
    let unelected = rows.iter().filter(|(_, row)| row.pairs.is_empty() && row.doubled.is_empty());
    let unelected = BTreeSet::from_iter(unelected.map(|(tenant, _)| tenant.clone()));
    let mut options = querier.options(match unelected.len() {
        0 => return Ok(None),
        1..=NAMED_TENANTS_MAX => TenantScope::Only(unelected.clone()),
        _ => scope,
    });
    options.timeout = ESTIMATE_TIMEOUT;
    options.partial_response = true;
    let running = querier.admit(options).await.map_err(|error| error.to_string())?;
    let mut found = running.twins().await.map_err(|error| error.to_string())?;
    for (tenant, row) in rows.iter_mut().filter(|(tenant, _)| unelected.contains(*tenant)) {
        row.saving = found.items.remove(tenant.as_str()).map(|it| Saving::of(tenant, it));
    }
    Ok((!found.warnings.is_empty()).then_some(INCOMPLETE))
}

impl OverviewEdge {
    /// Pairs go by cluster time.
    fn now_ms(&self) -> i64 {
        self.reporter.cluster.lease().cluster_time_ms().unwrap_or_else(|| self.clock.now_ms())
    }

    /// The state keeps the pairs of a tenant for a day after it has switched the election off.
    fn elected_pairs(&self, scope: &TenantScope) -> BTreeMap<TenantName, Vec<PairRow>> {
        let cluster = &self.reporter.cluster;
        let now_ms = self.now_ms();
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, pair) in cluster.state().pairs() {
            let tenant = seen(scope, key.tenant());
            let Some(tenant) = tenant.filter(|it| self.limits.of_pairs(it).is_some()) else {
                continue;
            };
            let row = PairRow::of(key.name(), pair, &cluster.servers_of(key), now_ms);
            all.entry(tenant).or_default().push(row);
        }
        all
    }

    /// Has a row for each tenant with pairs, series or recent requests.
    fn tenant_pairs(
        &self,
        scope: &TenantScope,
        reports: impl Iterator<Item = UsageResponse>,
        now_ms: i64,
    ) -> BTreeMap<TenantName, TenantPairs> {
        let mut elected = self.elected_pairs(scope);
        let mut sums =
            BTreeMap::from_iter(elected.keys().map(|it| (it.clone(), TenantUsage::default())));
        for mut usage in reports.flat_map(|report| report.tenants) {
            let Some(tenant) = seen(scope, &usage.tenant) else { continue };
            usage.refusals.retain(|refusal| refusal.kind == "doubled");
            add(sums.entry(tenant).or_default(), usage);
        }
        let rows = sums.into_iter().map(|(tenant, sum)| {
            let mut row = TenantPairs { tenant: tenant.to_string(), ..TenantPairs::default() };
            if self.limits.of_pairs(&tenant).is_some() {
                row.accept_ha_samples = true;
                row.pairs = elected.remove(&tenant).unwrap_or_default();
                row.doubled = refusal_rows(sum.refusals, now_ms);
            }
            let mut recent = row.doubled.iter().filter(|it| now_ms - it.last_ms < FULL_FOR_MS);
            if recent.any(|doubled| doubled.reason == "standby_full") {
                row.pairs.iter_mut().for_each(PairRow::note_full_memory);
            }
            (tenant, row)
        });
        rows.collect()
    }

    /// For `granary status`. Pairs outside of `scope` are only counted.
    pub(crate) fn pair_warnings(&self, scope: &TenantScope) -> Vec<String> {
        let mut count = 0;
        let mut shown = Vec::new();
        for (tenant, pairs) in self.elected_pairs(&TenantScope::All) {
            for pair in &pairs {
                count += pair.problems.len();
                let problems = pair.problems.iter().filter(|_| scope.has(&tenant));
                let name = &pair.name;
                shown.extend(problems.map(|it| format!("HA pair {name:?} of {tenant}: {it}")));
            }
        }
        shown.truncate(WARNINGS_MAX);
        if count > shown.len() {
            let more = count - shown.len();
            shown.push(format!("further problems of HA pairs: {more}; see `granary pairs`"));
        }
        shown
    }

    pub(super) fn refresh_pair_gauges(&self) {
        let all = self.elected_pairs(&TenantScope::All).into_iter().map(|(tenant, pairs)| {
            let standbys = pairs.iter().flat_map(|pair| &pair.standbys);
            PairCounts {
                tenant,
                pairs: pairs.len(),
                differing_servers: standbys.filter(|standby| standby.differs).count(),
                switches_max: pairs.iter().map(|pair| pair.switches_last_hour).max().unwrap_or(0),
            }
        });
        self.reporter.metrics.set_pairs(all);
    }
}
