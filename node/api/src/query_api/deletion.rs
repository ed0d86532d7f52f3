//! Prometheus' `admin/tsdb/delete_series` and `clean_tombstones`, with the status and the undo that
//! Cortex has designed for them.

use std::collections::BTreeSet;
use std::hash::BuildHasher;

use actix_web::{HttpRequest, HttpResponse, web};
use blocks::permit::DeleteSeries;
use cluster::state::{DeletionChange, DeletionPhase, SERIES_DELETION_BYTES_MAX, SeriesDeletion};
use cluster::{Answer, ClusterError};
use env::server::endpoints::DELETION_PATHS;
use env::server::tenancy::Named;
use proto::TenantName;
use proto::maps::FixedHasher;
use read::TenantScope;
use read::sources::TimeRange;
use read::{EndpointReach, ReaderKind};
use serde_json::json;
use tenants::users::Tenants;

use super::QueryApi;
use super::form::Form;
use super::params::{Params, invalid, parse_filters};
use super::reply::{ApiError, found, respond};
use crate::admin::AdminEdge;
use crate::tenant::may_choose_tenant;
use env::server::guard::caller_of;

mod correction;
mod preview;
mod review;
mod status;
mod times;

/// The header of a response that has the ID of a new deletion.
pub const ID_HEADER: &str = "X-Granary-Request-Id";
/// Most bytes of all selectors of a deletion. Every node keeps them for good.
const SELECTOR_BYTES_MAX: usize = 4 << 10;

/// Whether `--web.enable-admin-api` is set.
pub struct AnonymousDeletion(pub bool);

pub fn configure(config: &mut web::ServiceConfig) {
    let [series, cancel, clean] = DELETION_PATHS.map(web::resource);
    config.service(series.get(list).post(delete).put(delete));
    config.service(cancel.post(undo).put(undo)).service(clean.post(finalize).put(finalize));
}

/// A request that may delete series.
struct Call<'a> {
    request: &'a HttpRequest,
    api: &'a QueryApi,
    edge: &'a AdminEdge,
    params: Params,
}

type Api = web::Data<QueryApi>;
type Edge = web::Data<AdminEdge>;

async fn delete(request: HttpRequest, body: Form, api: Api, edge: Edge) -> HttpResponse {
    let outcome = async {
        if Params::of(&request, &body).is_ok_and(|params| params.get("revision").is_some()) {
            let names = ["revision", "listed_ms", "dry_run", "start", "end"];
            return Call::of(&request, &body, &api, &edge, &names)?.correct().await;
        }
        let names = ["match[]", "start", "end", "dry_run", "skip_delay", "tenant_label", "replace"];
        Call::of(&request, &body, &api, &edge, &names)?.delete().await
    };
    respond(outcome.await)
}

async fn undo(request: HttpRequest, body: Form, api: Api, edge: Edge) -> HttpResponse {
    respond(async { Call::of(&request, &body, &api, &edge, &["request_id"])?.undo().await }.await)
}

async fn finalize(request: HttpRequest, body: Form, api: Api, edge: Edge) -> HttpResponse {
    respond(async { Call::of(&request, &body, &api, &edge, &[])?.finalize().await }.await)
}

async fn list(request: HttpRequest, api: Api, edge: Edge) -> HttpResponse {
    respond(Call::of(&request, &[], &api, &edge, &["match[]"]).and_then(|call| {
        if call.params.get("match[]").is_some() {
            return Err(ApiError::bad_data("GET only lists deletions; use POST to delete series"));
        }
        let scope = call.scope()?;
        let state = edge.cluster.state();
        let own = state.series_deletions().filter(|deletion| is_in(&scope, deletion));
        let rows = own.map(|deletion| status::row_of(deletion, &state, &edge));
        found(&Vec::from_iter(rows), BTreeSet::new())
    }))
}

fn is_in(scope: &TenantScope, deletion: &SeriesDeletion) -> bool {
    TenantName::new(&deletion.tenant).is_ok_and(|tenant| scope.has(&tenant))
}

impl<'a> Call<'a> {
    fn of(
        request: &'a HttpRequest,
        body: &[u8],
        api: &'a QueryApi,
        edge: &'a AdminEdge,
        names: &[&str],
    ) -> Result<Call<'a>, ApiError> {
        let allows_anyone = request.app_data::<AnonymousDeletion>().is_some_and(|flag| flag.0);
        if caller_of(request).name.is_empty() && !allows_anyone {
            return Err(ApiError::forbidden(
                "deleting series needs a user with the permission delete (--http.config), or \
                 --web.enable-admin-api",
            ));
        }
        let params = Params::of(request, body)?;
        // A parameter that is ignored could make a deletion larger, or turn a preview into one.
        if !body.is_empty() && params.len() == Params::of(request, &[])?.len() {
            return Err(ApiError::unsupported("send the parameters in the URL or as a form"));
        }
        params.check_names(&[names, &["tenant"]].concat())?;
        Ok(Call { request, api, edge, params })
    }

    /// The tenants that the request names, or else all of its user.
    fn scope(&self) -> Result<TenantScope, ApiError> {
        let parts = self.api.parts();
        let Named { tenants: named, has_own_header } =
            self.api.named(self.request, &self.params)?;
        let caller = caller_of(self.request);
        let has_one = matches!(&caller.tenants, Tenants::Some(own) if own.len() == 1);
        let is_trusted = has_one || has_own_header || may_choose_tenant(self.request);
        if parts.settings.enforce_tenancy && !is_trusted {
            return Err(ApiError::unauthorized(format!(
                "the header {} must name the tenant (--query.enforce-tenancy)",
                parts.tenant_header
            )));
        }
        if let Some(foreign) = named.iter().flatten().find(|tenant| !caller.may_name(tenant)) {
            let user = &caller.name;
            return Err(ApiError::forbidden(format!(
                "user {user} may not delete series of {foreign}"
            )));
        }
        Ok(match (named, &caller.tenants) {
            (Some(named), _) => TenantScope::Only(named),
            (None, Tenants::All) => TenantScope::All,
            (None, Tenants::Some(own)) => TenantScope::Only(own.clone()),
        })
    }

    fn tenant(&self) -> Result<TenantName, ApiError> {
        self.scope()?.payer().ok_or_else(|| {
            let header = &self.api.parts().tenant_header;
            ApiError::bad_data(format!(
                "name one tenant in the header {header} or the parameter tenant"
            ))
        })
    }

    fn now_ms(&self) -> Result<i64, ApiError> {
        let lease = self.edge.cluster.lease();
        let now_ms = lease.cluster_time_ms().filter(|_| lease.valid());
        now_ms.ok_or_else(|| ApiError::unavailable("this node has no lease"))
    }

    async fn delete(&self) -> Result<HttpResponse, ApiError> {
        let tenant = self.tenant()?;
        let texts = self.params.selector_texts()?;
        let is_replaced = self.params.flag("replace", false)?;
        let bytes: usize = texts.iter().map(String::len).sum();
        if texts.is_empty() {
            return Err(ApiError::bad_data("no match[] parameter provided"));
        } else if bytes > SELECTOR_BYTES_MAX && !is_replaced {
            let why =
                format!("they have {bytes} bytes; one deletion may have {SELECTOR_BYTES_MAX}");
            return Err(invalid("match[]", &why));
        }
        let now_ms = self.now_ms()?;
        let start_ms = self.params.time("start")?.unwrap_or(i64::MIN);
        let end_ms = self.params.time("end")?.unwrap_or(now_ms).min(now_ms);
        let [start, end] = ["start", "end"].map(|name| self.params.get(name)?.trim().parse().ok());
        times::check(start, end, now_ms as f64 / 1000.0)
            .map_err(|(name, why)| invalid(name, why))?;
        if start_ms > end_ms {
            return Err(invalid("start", "it is after the end, or in the future"));
        }
        let times = TimeRange { start_ms, end_ms };
        let is_dry_run = self.params.flag("dry_run", false)?;
        let skips_delay = self.params.flag("skip_delay", false)?;
        let mut options = self.api.querier.options(TenantScope::Only([tenant.clone()].into()));
        options.replica_labels.clear();
        options.partial_response = true;
        options.reader = ReaderKind::Maintenance;
        options.reach = EndpointReach::OnlyWarn;
        // A selector must delete the series that a query with it shows.
        let omits_by_default = self.api.querier.omits_tenant_label(ReaderKind::Query);
        let omits_label = !self.params.flag("tenant_label", !omits_by_default)?;
        // The later steps of a correction read its selectors as queries do by default.
        let is_decided = match self.params.get("tenant_label") {
            None => !omits_label,
            Some(_) => !is_replaced || omits_label == omits_by_default,
        };
        options.omits_tenant_label = omits_label;
        let running = self.api.querier.admit(options.clone()).await?;
        let selectors = running.parse(texts.clone(), |texts| parse_filters(&texts)).await??;
        let mut deletion = SeriesDeletion::default();
        for (text, shown) in texts.iter().zip(&selectors) {
            let tenant_label = &self.api.parts().tenant_label;
            if !is_decided {
                preview::check_one_meaning(text, shown, &tenant, tenant_label)?;
            }
            preview::check_selector(text, shown, &tenant, tenant_label, omits_label)?;
            deletion.matchers.extend(running.stored_matchers(shown).await?.into_iter().map(
                |all| {
                    all.iter()
                        .map(|m| (m.name().to_owned(), m.op(), m.value().to_owned()))
                        .collect()
                },
            ));
        }
        deletion.tenant = tenant.to_string();
        deletion.selectors = texts;
        deletion.user.clone_from(&caller_of(self.request).name);
        (deletion.start_ms, deletion.end_ms, deletion.created_ms) = (start_ms, end_ms, now_ms);
        let delay_ms = if skips_delay { 0 } else { self.edge.blocks.undo_delay_ms() };
        deletion.final_ms = now_ms.saturating_add(delay_ms);
        if deletion.bytes() > SERIES_DELETION_BYTES_MAX {
            return Err(invalid("match[]", "there are too many matchers for one deletion"));
        }
        if is_replaced {
            self.check_correction(&selectors, times)?;
        }
        if is_dry_run {
            let state = self.edge.cluster.state();
            match preview::of(&running, state.clone(), &deletion, &selectors, times).await {
                Err(error) if error.is_over_limit() => drop(running),
                outcome => return outcome,
            }
            let running = self.api.querier.admit(options).await?;
            return preview::of_metrics(&running, state, &deletion, &selectors, times).await;
        }
        drop(running);
        let node = self.edge.cluster.node_id();
        let key =
            (node.0, &deletion.tenant, &deletion.selectors, start_ms, end_ms, now_ms, delay_ms);
        let hash = FixedHasher::default().hash_one(key);
        deletion.id = format!("{hash:016x}");
        if is_replaced {
            return self.begin_correction(deletion.staging(hash)).await;
        }
        let SeriesDeletion { id, user, selectors, .. } = deletion.clone();
        let selectors = json!(selectors).to_string();
        tracing::warn!(audit = true, user, %tenant, id, selectors, start_ms, end_ms, skips_delay, "a deletion is requested");
        self.propose(DeletionChange::Request(Box::new(deletion))).await?;
        Ok(HttpResponse::NoContent().insert_header((ID_HEADER, id)).finish())
    }

    async fn undo(&self) -> Result<HttpResponse, ApiError> {
        let id = self.params.get("request_id");
        let id = id.ok_or_else(|| invalid("request_id", "it is missing"))?.to_owned();
        let scope = self.scope()?;
        self.check_bucket()?;
        let time_ms = self.now_ms()?;
        let state = self.edge.cluster.state();
        if !state.series_deletions().any(|deletion| deletion.id == id && is_in(&scope, deletion)) {
            return Err(ApiError::not_found(format!("there is no deletion {id:?}")));
        }
        tracing::warn!(
            audit = true,
            user = caller_of(self.request).name,
            id,
            "an undo is requested"
        );
        self.propose(DeletionChange::Undo { id, time_ms }).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    async fn finalize(&self) -> Result<HttpResponse, ApiError> {
        let tenant = self.tenant()?;
        self.check_bucket()?;
        let time_ms = self.now_ms()?;
        let state = self.edge.cluster.state();
        let pending = state.series_deletions().filter(|deletion| {
            deletion.tenant == tenant.as_str() && deletion.phase == DeletionPhase::Pending
        });
        let ids = Vec::from_iter(pending.map(|deletion| deletion.id.clone()));
        if !ids.is_empty() {
            let user = &caller_of(self.request).name;
            tracing::warn!(audit = true, user, %tenant, ids = ids.join(","), "erasing is requested");
            self.propose(DeletionChange::Finalize { ids, time_ms }).await?;
        }
        Ok(HttpResponse::NoContent().finish())
    }

    /// After a restore, only the bucket knows whether a deletion is still pending.
    fn check_bucket(&self) -> Result<(), ApiError> {
        let listings = self.edge.blocks.shipping().map(|shipping| shipping.listings());
        let is_refused = self.edge.blocks.custody().check::<DeleteSeries>().is_err();
        let Some(listings) = listings.filter(|_| is_refused) else {
            return Ok(());
        };
        let why = listings.why_behind().or_else(|| listings.status().error).unwrap_or_default();
        Err(ApiError::unavailable(format!(
            "this node has not compared its state with the bucket yet; {why}"
        )))
    }

    async fn propose(&self, change: DeletionChange) -> Result<(), ApiError> {
        match self.edge.cluster.change_deletions(change).await {
            Ok(Answer::Done) => {
                self.edge.cluster.wait_for_others().await;
                Ok(())
            }
            Ok(Answer::Refused(why)) | Err(ClusterError::Refused(why)) => {
                let user = &caller_of(self.request).name;
                tracing::warn!(audit = true, user, why, "the request was refused");
                Err(ApiError::conflict(why))
            }
            Err(error) => Err(ApiError::unavailable(format!(
                "{error}; `granary series ls` shows whether the change was made"
            ))),
        }
    }
}
