//! The tenants that a request may see, and its other options.

use std::borrow::Cow;
use std::time::Duration;

use actix_web::http::header::HeaderName;
use actix_web::{HttpMessage, HttpRequest};
use env::server::access::Access;
use env::server::endpoints::handler_of;
use env::server::guard::RefusesPartial;
use env::server::tenancy::{Named, TENANT_PARAMETER};
use read::{QueryOptions, ReaderKind, TenantScope};
use telemetry::tracking::{Behind, Origin};
use tenants::users::{Caller, Permission, Tenants};

use super::QueryApi;
use super::params::{Params, invalid};
use super::reply::ApiError;
use crate::tenant::{FORWARDED_FOR, header_text, may_choose_tenant};
use env::server::guard::caller_of;

/// Most extra replica labels of a request.
const REPLICA_LABELS_MAX: usize = 64;
/// Prometheus' parameters for the cost of one query, and what limits that here.
const LACKING_LIMITS: [(&str, &str); 3] = [
    ("max_series", "give the tenant max_fetched_chunk_bytes_per_query"),
    ("max_samples_read", "give the tenant max_fetched_chunk_bytes_per_query"),
    ("max_query_duration", "use the parameter timeout"),
];
/// Grafana names the dashboard and the panel of a query in these headers.
static DASHBOARD: HeaderName = HeaderName::from_static("x-dashboard-uid");
static PANEL: HeaderName = HeaderName::from_static("x-panel-id");
static GRAFANA_USER: HeaderName = HeaderName::from_static("x-grafana-user");
/// Grafana sets it for the queries of its own rules.
static FROM_ALERT: HeaderName = HeaderName::from_static("fromalert");
static RULE_UID: HeaderName = HeaderName::from_static("x-rule-uid");

impl QueryApi {
    /// The options that the user, headers and parameters of a request give.
    pub(super) fn options(
        &self,
        request: &HttpRequest,
        params: &Params,
    ) -> Result<QueryOptions, ApiError> {
        match self.options_and_omission(request, params)? {
            (options, None) => Ok(options),
            (_, Some(omission)) => Err(ApiError::forbidden(format!("{omission}; name a tenant"))),
        }
    }

    /// The same for a route that cannot apply selectors, with the warning that its response needs
    /// if it leaves out tenants for that reason.
    pub(super) fn options_and_omission(
        &self,
        request: &HttpRequest,
        params: &Params,
    ) -> Result<(QueryOptions, Option<String>), ApiError> {
        if params.all("storeMatch[]").next().is_some() {
            return Err(invalid("storeMatch[]", "granary chooses the stores of a query itself"));
        }
        let asks = |name| params.all(name).any(|value| !["", "0"].contains(&value));
        if let Some((name, remedy)) = LACKING_LIMITS.into_iter().find(|(name, _)| asks(*name)) {
            return Err(invalid(name, &format!("granary has no such limit; {remedy}")));
        }
        let (scope, is_named) = self.scope(request, params)?;
        let mut options = self.querier.options(scope);
        let mut omission = None;
        if let Some(access) = request.extensions().get::<Access>() {
            omission = access.omission(&options.scope).filter(|_| !is_named);
            options.restrict(&access.restriction, is_named).map_err(ApiError::forbidden)?;
        }
        options.omits_tenant_label =
            self.omits_tenant_label(params, &options, ReaderKind::Query)?;
        options.origin = Some(origin_of(request, params)?);
        options.replica_labels = self.replica_labels(params)?;
        // These clients ignore warnings.
        let is_alert =
            header_text(request, &FROM_ALERT).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let is_strict_user = request.extensions().contains::<RefusesPartial>();
        options.partial_response = params
            .flag("partial_response", options.partial_response && !is_alert)?
            && !is_strict_user;
        options.forbids_partial = is_strict_user;
        if is_alert || is_strict_user {
            options.reader = ReaderKind::Unattended;
        }
        // `granary export` skips the times in which its lookups find nothing.
        if params.flag("export", false)? && request.path().ends_with("/values") {
            options.reader = ReaderKind::Export;
        }
        if let Some(ms) = params.duration("timeout")? {
            options.timeout = Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        }
        Ok((options, omission.map(str::to_owned)))
    }

    /// The options of a path that cannot carry a warning, where an incomplete answer is an error.
    /// Also returns whether the export has to remove the tenant label.
    pub(super) fn export_options(
        &self,
        request: &HttpRequest,
        params: &Params,
        reader: ReaderKind,
    ) -> Result<(QueryOptions, bool), ApiError> {
        let mut options = self.options(request, params)?;
        options.partial_response = false;
        options.reader = reader;
        options.omits_tenant_label = self.omits_tenant_label(params, &options, reader)?;
        // If only the parameter omits the label, a sent one is still renamed, because scrapers rely
        // on that. Only `granary export` gets it as it was sent.
        let hides_tenant = options.omits_tenant_label
            && !self.querier.omits_tenant_label(reader)
            && reader != ReaderKind::Export;
        options.omits_tenant_label &= !hides_tenant;
        Ok((options, hides_tenant))
    }

    fn omits_tenant_label(
        &self,
        params: &Params,
        options: &QueryOptions,
        reader: ReaderKind,
    ) -> Result<bool, ApiError> {
        if !params.flag("tenant_label", true)? && options.scope.payer().is_none() {
            let why = "false needs one tenant: add the parameter tenant";
            return Err(invalid("tenant_label", why));
        }
        // With several tenants, a scraper needs the label to tell them apart.
        let is_needed = reader == ReaderKind::Federation && options.scope.payer().is_none();
        Ok(!params.flag("tenant_label", is_needed || !self.querier.omits_tenant_label(reader))?)
    }

    pub(super) fn named(&self, request: &HttpRequest, params: &Params) -> Result<Named, ApiError> {
        Named::of(request.headers(), &self.parts().tenant_header, params.all(TENANT_PARAMETER))
            .map_err(|error| ApiError::bad_data(error.to_string()))
    }

    /// The tenants that the request names and `true`, or all of its user.
    fn scope(
        &self,
        request: &HttpRequest,
        params: &Params,
    ) -> Result<(TenantScope, bool), ApiError> {
        let caller = caller_of(request);
        let Named { tenants: named, has_own_header } = self.named(request, params)?;
        if self.parts().settings.enforce_tenancy && !has_own_header {
            self.check_without_header(request, &caller, named.is_some())?;
        }
        let foreign = named.iter().flatten().find(|tenant| !caller.may_name(tenant));
        if let Some(foreign) = foreign {
            let user = &caller.name;
            return Err(ApiError::forbidden(format!("user {user} may not read {foreign}")));
        }
        Ok(match (named, &caller.tenants) {
            (Some(named), _) => (TenantScope::Only(named), true),
            (None, Tenants::All) => (TenantScope::All, false),
            (None, Tenants::Some(own)) => (TenantScope::Only(own.clone()), false),
        })
    }

    /// With enforced tenancy, a caller that leaves out the header may be a proxy that forgot it.
    /// That cannot be so for a person, and does no harm if the user has one tenant.
    fn check_without_header(
        &self,
        request: &HttpRequest,
        caller: &Caller,
        is_named: bool,
    ) -> Result<(), ApiError> {
        let header = &self.parts().tenant_header;
        let text = format!("the header {header} must name the tenant (--query.enforce-tenancy)");
        let is_person = request.extensions().get::<Access>().is_some_and(|it| it.is_person);
        if matches!(&caller.tenants, Tenants::Some(own) if own.len() == 1 || is_person) {
            return Ok(());
        }
        if !may_choose_tenant(request) {
            return Err(ApiError::unauthorized(text));
        }
        // The page offers these for the choice.
        let lists_tenants =
            request.match_info().get("name") == Some(self.parts().tenant_label.as_str());
        if is_named || lists_tenants {
            return Ok(());
        }
        Err(ApiError::unauthorized(format!("choose a tenant: the parameter tenant or {text}")))
    }

    fn replica_labels(&self, params: &Params) -> Result<Vec<String>, ApiError> {
        if !params.flag("dedup", true)? {
            return Ok(Vec::new());
        }
        let given: Vec<String> =
            params.all("replicaLabels[]").filter(|l| !l.is_empty()).map(str::to_owned).collect();
        if given.len() > REPLICA_LABELS_MAX {
            let why = format!("at most {REPLICA_LABELS_MAX} are taken");
            return Err(invalid("replicaLabels[]", &why));
        }
        Ok(if given.is_empty() { self.parts().settings.replica_labels.clone() } else { given })
    }
}

fn origin_of(request: &HttpRequest, params: &Params) -> Result<Origin, ApiError> {
    let text = match params.get("query") {
        Some(query) => Cow::Borrowed(query),
        None => Vec::from_iter(params.all("match[]")).join(" or ").into(),
    };
    let api = handler_of(request.method(), request.path());
    let mut origin = Origin::new(api, &text, &caller_of(request).name);
    origin.client = request.peer_addr();
    let [forwarded_for, grafana_user, rule_uid] = [&FORWARDED_FOR, &GRAFANA_USER, &RULE_UID]
        .map(|name| header_text(request, name).map(str::to_owned));
    origin.behind = Behind { forwarded_for, grafana_user, rule_uid };
    origin.is_uncounted = !params.flag("count_as_read", true)?;
    origin.is_unscreened = origin.is_uncounted && caller_of(request).may(Permission::Admin);
    let [dashboard, panel] = [&DASHBOARD, &PANEL].map(|name| {
        request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    });
    origin.set_panel(dashboard, panel);
    Ok(origin)
}
