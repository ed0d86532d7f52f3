//! The steps of a correction: `replace=true` begins one, and `revision` previews or finishes it.

use std::collections::BTreeSet;
use std::time::Duration;

use actix_web::HttpResponse;
use cluster::ClusterState;
use cluster::state::{DeletionChange, REVISION_LABEL, SERIES_DELETION_BYTES_MAX, SeriesDeletion};
use proto::{Matcher, TenantName};
use read::names::Selectors;
use read::sources::TimeRange;
use read::{EndpointReach, ReaderKind};
use read::{RunningQuery, Staged, TenantScope};
use ruler::backfill_client::HOUR_MS;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Call, ID_HEADER};
use crate::query_api::params::{invalid, parse_filters};
use crate::query_api::reply::{ApiError, found};
use crate::responses::deletions::{BegunCorrection, CorrectionCounts};
use env::server::guard::caller_of;

const LIST_WAIT_MAX: Duration = Duration::from_secs(10);

/// Whether a correction may have to fill a gap of rules, or a deleted or expired range.
fn may_lack_samples(state: &ClusterState, tenant: &TenantName) -> bool {
    state.rules.tenants.contains_key(tenant.as_str())
        || state.cutoffs(|name| name == tenant.as_str()).next().is_some()
        || state.series_deletions().any(|it| it.tenant == tenant.as_str() && !it.is_of_revision())
}

/// The time before which a retention rule may hide the new samples.
fn cutoff_ms(state: &ClusterState, replacing: &SeriesDeletion) -> Option<i64> {
    let revision = [Matcher::equal(REVISION_LABEL, &replacing.id)];
    let selectors =
        Vec::from_iter(replacing.tombstones().map(|it| [&revision[..], &it.matchers[..]].concat()));
    let all = state.cutoffs(|name| name == replacing.tenant).flat_map(|(_, own)| own.all());
    let near = all.filter(|cutoff| selectors.iter().any(|selector| cutoff.may_match(selector)));
    near.map(|cutoff| cutoff.end_ms + 1).max().filter(|ms| replacing.start_ms < *ms)
}

impl Call<'_> {
    pub(super) fn check_correction(
        &self,
        selectors: &Selectors,
        times: TimeRange,
    ) -> Result<(), ApiError> {
        let state = self.edge.cluster.state();
        if state.members.len() > 1 && !self.edge.cluster.has_bucket() {
            return Err(ApiError::conflict("a correction needs a bucket that all nodes share"));
        }
        let replica_labels = &self.api.parts().settings.replica_labels;
        if selectors.iter().flatten().any(|it| replica_labels.iter().any(|name| name == it.name()))
        {
            let why = "queries could still choose the other server: leave the replica label out";
            return Err(invalid("match[]", why));
        }
        // A deletion takes whole downsampled windows, and a revision could not refill their rest.
        if times.start_ms % HOUR_MS != 0 || (times.end_ms + 1) % HOUR_MS != 0 {
            return Err(invalid("end", "a correction replaces whole hours that have ended"));
        }
        Ok(())
    }

    pub(super) async fn begin_correction(
        &self,
        staging: SeriesDeletion,
    ) -> Result<HttpResponse, ApiError> {
        if staging.bytes() > SERIES_DELETION_BYTES_MAX {
            return Err(invalid("match[]", "there are too many matchers for one correction"));
        }
        let id = staging.staged_revision().unwrap_or_default().to_owned();
        let began = BegunCorrection { revision: id, began_ms: staging.created_ms };
        self.propose(DeletionChange::Request(Box::new(staging))).await?;
        found(&began, BTreeSet::new())
    }

    /// `listed_ms` is a cluster time at which the bucket had the whole revision.
    pub(super) async fn correct(&self) -> Result<HttpResponse, ApiError> {
        let tenant = self.tenant()?;
        let id = self.params.get("revision").unwrap_or_default().to_owned();
        let listed_ms = self.params.number("listed_ms")?;
        let listed_ms = listed_ms.ok_or_else(|| invalid("listed_ms", "it is missing"))?;
        let version = self.api.parts().sources.list_version();
        let (own_ms, _) = version.ok_or_else(|| ApiError::conflict("this node has no bucket"))?;
        if own_ms <= listed_ms {
            return Err(ApiError::unavailable("the bucket is being listed"));
        }
        let state = self.edge.cluster.state();
        let mut own = state.series_deletions().filter(|it| it.tenant == tenant.as_str());
        let replacing = own.find_map(|it| it.staged().filter(|replacing| replacing.id == id));
        let replacing = replacing
            .ok_or_else(|| ApiError::not_found(format!("there is no correction {id:?}")))?;
        if self.params.flag("dry_run", false)? {
            let staged = Staged::of(&state, &tenant, &id).map_err(ApiError::conflict)?;
            let Some(start_ms) = self.params.time("start")? else {
                return self.compare(&tenant, replacing, staged).await;
            };
            let times = TimeRange { start_ms, end_ms: self.params.required_time("end")? };
            return self.review(&tenant, replacing, staged, times).await;
        }
        self.check_bucket()?;
        let time_ms = self.now_ms()?;
        let user = &caller_of(self.request).name;
        let SeriesDeletion { selectors, start_ms, end_ms, .. } = replacing;
        let selectors = json!(selectors).to_string();
        tracing::warn!(audit = true, user, %tenant, id, selectors, start_ms, end_ms, "a correction is requested");
        self.propose(DeletionChange::Correct { id: id.clone(), time_ms }).await?;
        // So that the caller's next query does not warn.
        let listed = async {
            while self.api.parts().sources.list_version().map_or(0, |it| it.0) < time_ms {
                sleep(LIST_WAIT_MAX / 100).await;
            }
        };
        timeout(LIST_WAIT_MAX, listed).await.ok();
        Ok(HttpResponse::NoContent().insert_header((ID_HEADER, id)).finish())
    }

    /// Counts the series before and after a correction.
    async fn compare(
        &self,
        tenant: &TenantName,
        replacing: &SeriesDeletion,
        staged: Staged,
    ) -> Result<HttpResponse, ApiError> {
        let before = self.count_series(tenant, replacing, None).await?;
        let after = self.count_series(tenant, replacing, Some(staged)).await?;
        if before == 0 && !may_lack_samples(&self.edge.cluster.state(), tenant) {
            return Err(ApiError::conflict(format!(
                "tenant {tenant} has no such series at these times: check its name, or import \
                 without --replace"
            )));
        }
        let cutoff_ms = cutoff_ms(&self.edge.cluster.state(), replacing);
        let counts = CorrectionCounts { series_before: before, series_after: after, cutoff_ms };
        found(&counts, BTreeSet::new())
    }

    async fn count_series(
        &self,
        tenant: &TenantName,
        replacing: &SeriesDeletion,
        staged: Option<Staged>,
    ) -> Result<usize, ApiError> {
        let (running, selectors) = self.read_of(tenant, replacing, staged).await?;
        let times = TimeRange { start_ms: replacing.start_ms, end_ms: replacing.end_ms };
        Ok(running.label_sets(&selectors, times).await?.items.len())
    }

    /// A read of the series of a correction, as they are or as they will be.
    pub(super) async fn read_of(
        &self,
        tenant: &TenantName,
        replacing: &SeriesDeletion,
        staged: Option<Staged>,
    ) -> Result<(RunningQuery<'_>, Selectors), ApiError> {
        let querier = &self.api.querier;
        let mut options = querier.options(TenantScope::Only([tenant.clone()].into()));
        options.partial_response = false;
        options.reader = ReaderKind::Maintenance;
        options.reach = EndpointReach::Nowhere;
        options.omits_tenant_label = querier.omits_tenant_label(ReaderKind::Query);
        options.staged = staged;
        let running = querier.admit(options).await?;
        let texts = replacing.selectors.clone();
        let selectors = running.parse(texts, |texts| parse_filters(&texts)).await??;
        Ok((running, selectors))
    }
}
