//! What Grafana and Thanos' page ask beside the data.

use std::collections::BTreeSet;

use actix_web::{HttpMessage, HttpRequest, HttpResponse, web};
use config::Config;
use env::Reloads;
use env::server::access::Access;
use env::server::endpoints::sees_cluster;
use env::server::tenancy::names_tenants;
use ruler::backfill_client::date;
use serde_json::{Value, json};
use tenants::users::Permission;

use super::QueryApi;
use super::reply::{ApiError, found, respond};
use env::server::guard::caller_of;

fn data(value: &Value) -> HttpResponse {
    respond(found(value, BTreeSet::new()))
}

/// Nothing is scraped.
pub(crate) async fn no_targets() -> HttpResponse {
    data(&json!({"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}}))
}

/// Nothing is scraped.
pub(crate) async fn no_target_metadata() -> HttpResponse {
    data(&json!([]))
}

/// Nothing is scraped.
pub(crate) async fn no_scrape_pools() -> HttpResponse {
    data(&json!({"scrapePools": []}))
}

/// The replay is done: until then `http/startup.rs` answers.
pub(crate) async fn replayed() -> HttpResponse {
    data(&json!({"min": 0, "max": 0, "current": 0, "state": "done"}))
}

/// Version and origin. By `features` Grafana knows that its user may change rules.
pub(crate) async fn build_info(request: HttpRequest) -> HttpResponse {
    let caller = caller_of(&request);
    let of_rules = request
        .extensions()
        .get::<Access>()
        .and_then(|it| it.identity.caller(&[Permission::Rules]));
    let may_change = caller.name.is_empty() || of_rules.is_some();
    data(&json!({
        "version": env!("CARGO_PKG_VERSION"), "revision": "", "branch": "", "buildUser": "",
        "application": "granary", "buildDate": "", "goVersion": "",
        "features": {"ruler_config_api": may_change.to_string()},
    }))
}

/// Facts of this process. Prometheus' clients take a missing key for a failed reload.
pub(crate) async fn runtime_info(request: HttpRequest, api: web::Data<QueryApi>) -> HttpResponse {
    let now_ms = api.parts().clock.now_ms();
    let started = date(api.parts().metrics.tracker.started_ms());
    let refusals = request.app_data::<Reloads>().map(Reloads::last).unwrap_or_default();
    data(&json!({
        "startTime": started, "serverTime": date(now_ms), "lastConfigTime": started,
        "reloadConfigSuccess": refusals.values().all(Option::is_none),
        // These have no meaning here, or would tell a tenant about the machine.
        "CWD": "", "hostname": "", "corruptionCount": 0, "goroutineCount": 0, "GOMAXPROCS": 0,
        "GOMEMLIMIT": 0, "GOGC": "", "GODEBUG": "", "storageRetention": "",
        "application": "granary", "applicationVersion": env!("CARGO_PKG_VERSION"),
        "serverTimeMs": now_ms, "queryConcurrency": api.parts().settings.concurrent_max,
        "queryTimeoutSeconds": api.parts().settings.timeout.as_secs_f64(),
    }))
}

/// A configuration of Prometheus that scrapes nothing.
pub(crate) async fn config() -> HttpResponse {
    data(&json!({"yaml": "global: {}\n"}))
}

/// The settings in effect by flag, without secrets.
pub struct ShownFlags(Value);

impl ShownFlags {
    pub fn of(config: &Config) -> ShownFlags {
        let all = config.settings_to_show().into_iter();
        let mut flags = Value::from_iter(all.map(|(name, values)| (name, values.join(","))));
        // The key is promised, also while the flag is unset. It then says what queries do.
        let omits_tenant_label = config.omits_tenant_label.unwrap_or(true);
        flags["query.omit-tenant-label"] = omits_tenant_label.to_string().into();
        ShownFlags(flags)
    }
}

/// Flags can name other tenants. Grafana asks for them as any user, so those who may not see the
/// cluster get none instead of an error.
pub(crate) async fn flags(request: HttpRequest, api: web::Data<QueryApi>) -> HttpResponse {
    let shown = request.app_data::<web::Data<ShownFlags>>();
    let caller = caller_of(&request);
    let is_tenant = caller.name.is_empty() && api.parts().settings.enforce_tenancy
        || names_tenants(&request, &api.parts().tenant_header);
    let is_restricted =
        request.extensions().get::<Access>().is_some_and(|it| it.restriction.has_selectors());
    match shown.filter(|_| sees_cluster(&caller) && !is_tenant && !is_restricted) {
        Some(shown) => data(&shown.0),
        None => data(&json!({})),
    }
}

/// The nodes that queries ask, per hashring.
pub(crate) async fn stores(request: HttpRequest, api: web::Data<QueryApi>) -> HttpResponse {
    respond(api.stores(&request))
}

impl QueryApi {
    fn stores(&self, request: &HttpRequest) -> Result<HttpResponse, ApiError> {
        // This checks the tenant: if tenancy is enforced, strangers must not see the nodes.
        self.options(request, &super::params::Params::of(request, &[])?)?;
        let view = self.parts().sources.views.view();
        let mut stores = Vec::new();
        for ring in &view.rings {
            for node in &ring.nodes {
                let is_up = *node == view.own || view.live.contains(node);
                let error = (!is_up).then_some("it does not answer the leader");
                stores.push(json!({
                    "name": view.name_of(*node), "hashring": ring.name, "labelSets": [],
                    "lastError": error,
                }));
            }
        }
        found(&json!({"receive": stores}), BTreeSet::new())
    }
}
