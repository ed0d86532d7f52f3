//! Mimir's API for changing rules, which mimirtool, Alloy and Grafana use. They depend on its
//! statuses and on the texts of its 404s.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::http::Method;
use actix_web::http::header::ContentType;
use actix_web::{HttpRequest, HttpResponse, web};
use cluster::state::GroupKey;
use cluster::{Answer, Command};
use config::FILE_BYTES_MAX;
use env::server::endpoints::RULES_PATHS;
use proto::TenantName;
use read::TenantScope;
use ruler::objects::is_of_object;
use rules::GroupSpec;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tenants::rule_limits::{RuleLimits, check_interval};
use tenants::source_tenants::SourceTenants;
use tenants::stored_group::{describe, pack, spec_of};
use tenants::users::{Permission, Tenants};

use super::QueryApi;
use super::form::read_body;
use super::params::Params;
use super::reply::ApiError;
use super::rules::RulesApi;
use env::server::guard::caller_of;

#[derive(Deserialize)]
struct Place {
    namespace: Option<String>,
    group: Option<String>,
}

/// Needs a `web::Data` of [`QueryApi`] and of [`RulesApi`].
pub fn configure(config: &mut web::ServiceConfig) {
    for root in RULES_PATHS.map(|path| path.trim_end_matches('*')) {
        config
            .service(web::resource([root.to_owned(), format!("{root}/")]).get(handle))
            .service(
                web::resource(format!("{root}/{{namespace}}"))
                    .get(handle)
                    .post(handle)
                    .delete(handle),
            )
            .service(
                web::resource(format!("{root}/{{namespace}}/{{group}}")).get(handle).delete(handle),
            );
    }
}

async fn handle(
    request: HttpRequest,
    place: web::Path<Place>,
    body: web::Payload,
    api: web::Data<QueryApi>,
    rules: web::Data<RulesApi>,
) -> HttpResponse {
    let answer = async {
        let call = Call {
            tenant: tenant(&request, &api, &rules)?,
            user: caller_of(&request).name.clone(),
            place: place.into_inner(),
            api: &api,
            rules: &rules,
        };
        let cluster = &rules.reporter.cluster;
        let time_ms = cluster.lease().cluster_time_ms().filter(|_| cluster.lease().valid());
        let time_ms =
            time_ms.ok_or_else(|| ApiError::busy("this node has had no contact with a leader"))?;
        match *request.method() {
            Method::POST => call.set(read_body(body).await?, time_ms).await,
            Method::DELETE => call.remove().await,
            _ => call.show().await,
        }
    };
    answer.await.unwrap_or_else(|error: ApiError| error.plain_response())
}

fn tenant(request: &HttpRequest, api: &QueryApi, rules: &RulesApi) -> Result<TenantName, ApiError> {
    let caller = caller_of(request);
    let user = &caller.name;
    if request.method() != Method::GET && !caller.may(Permission::Rules) {
        return Err(ApiError::forbidden(format!(
            "user {user} may not change rules: that needs the permission rules"
        )));
    }
    let header = &api.parts().tenant_header;
    let named = api.named(request, &Params::of(request, &[])?)?;
    let is_anonymous = user.is_empty();
    if !named.has_own_header && is_anonymous && api.parts().settings.enforce_tenancy {
        return Err(ApiError::unauthorized(format!(
            "the header {header} must name the tenant (--query.enforce-tenancy)"
        )));
    }
    let only = match &caller.tenants {
        Tenants::Some(own) => own.first().filter(|_| own.len() == 1),
        Tenants::All => is_anonymous.then_some(&rules.default_tenant),
    };
    let tenant = named.single().map_err(ApiError::bad_data)?.or(only.cloned());
    let tenant = tenant
        .ok_or_else(|| ApiError::unauthorized("name the tenant in the header X-Scope-OrgID"))?;
    match caller.may_name(&tenant) {
        true => Ok(tenant),
        false => Err(ApiError::forbidden(format!("user {user} may not name the tenant {tenant}"))),
    }
}

struct Call<'a> {
    tenant: TenantName,
    user: String,
    place: Place,
    api: &'a QueryApi,
    rules: &'a RulesApi,
}

impl Call<'_> {
    /// The groups of the API that the path names. Those of files and objects are not listed, or
    /// `mimirtool rules sync` would try to delete them. But Grafana fetches each group that it
    /// shows, so with `reads_one` they count.
    fn named(&self, reads_one: bool) -> Result<Vec<(String, Arc<str>)>, ApiError> {
        let Place { namespace, group } = &self.place;
        if !reads_one && namespace.as_deref().is_some_and(is_of_object) {
            return Err(ApiError::forbidden(
                "this namespace belongs to a PrometheusRule object: change the rules there",
            ));
        }
        let state = self.rules.reporter.cluster.state();
        let named = state.rules.of(self.tenant.as_str()).filter(|(key, _)| {
            namespace.as_ref().is_none_or(|own| *own == key.namespace)
                && group.as_ref().is_none_or(|own| *own == key.name)
        });
        let (of_files, sent) = named.partition::<Vec<_>, _>(|(key, stored)| {
            (stored.from_file || is_of_object(&key.namespace)) && !reads_one
        });
        if namespace.is_some() && sent.is_empty() && !of_files.is_empty() {
            return Err(ApiError::forbidden(
                "these rules are of a file (--rule-file): change them there",
            ));
        }
        Ok(sent.into_iter().map(|(key, stored)| (key.namespace, stored.packed.clone())).collect())
    }

    fn not_found(&self) -> HttpResponse {
        let what = if self.place.group.is_some() { "group" } else { "group namespace" };
        HttpResponse::NotFound()
            .content_type(ContentType::plaintext())
            .body(format!("{what} does not exist\n"))
    }

    /// Runs work under the tenant's limits on queries.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let querier = &self.api.querier;
        let running =
            querier.admit(querier.options(TenantScope::Only([self.tenant.clone()].into()))).await?;
        Ok(running.compute(work).await?)
    }

    async fn show(&self) -> Result<HttpResponse, ApiError> {
        let is_one = self.place.group.is_some();
        let named = self.named(is_one)?;
        if is_one && named.is_empty() {
            return Ok(self.not_found());
        }
        let text = self.compute(move || {
            let mut namespaces: BTreeMap<String, Vec<GroupSpec>> = BTreeMap::new();
            for (namespace, packed) in named {
                let mut spec = spec_of(&packed)?;
                spec.set_author(None);
                namespaces.entry(namespace).or_default().push(spec);
            }
            match namespaces.values().flatten().next() {
                None => Ok("{}\n".to_owned()),
                Some(group) if is_one => yaml(group),
                Some(_) => yaml(&namespaces),
            }
        });
        Ok(HttpResponse::Ok()
            .content_type("application/yaml")
            .body(text.await?.map_err(ApiError::internal)?))
    }

    async fn set(&self, body: Vec<u8>, time_ms: i64) -> Result<HttpResponse, ApiError> {
        self.named(false)?;
        let limits = self.api.parts().limits.of_rules(&self.tenant);
        let tenant = self.tenant.to_string();
        let namespace = self.place.namespace.clone().unwrap_or_default();
        let user = self.user.clone();
        let checked = self.compute(move || checked(tenant, namespace, user, &body, limits)).await?;
        let Checked { key, packed, sources } = checked.map_err(ApiError::bad_data)?;
        if let Some(sources) = sources {
            self.rules.ruler.check_author(&sources, &self.user).map_err(ApiError::forbidden)?;
        }
        // Alloy sends all of its groups again and again.
        if self
            .rules
            .reporter
            .cluster
            .state()
            .rules
            .get(&key)
            .is_some_and(|known| known.packed == packed)
        {
            return Ok(accepted());
        }
        let is_known = self.rules.reporter.cluster.state().rules.get(&key).is_some();
        let group = key.name.clone();
        let groups_max = limits.groups_max as u64;
        self.propose(Command::SetRuleGroup { key, packed, groups_max, time_ms }).await?;
        self.audit(Some(&group), if is_known { "replaced" } else { "added" });
        Ok(accepted())
    }

    async fn remove(&self) -> Result<HttpResponse, ApiError> {
        if self.named(false)?.is_empty() {
            return Ok(self.not_found());
        }
        let namespace = self.place.namespace.clone().unwrap_or_default();
        self.propose(Command::RemoveRules {
            tenant: self.tenant.to_string(),
            namespace,
            name: self.place.group.clone(),
        })
        .await?;
        self.audit(self.place.group.as_deref(), "deleted");
        Ok(accepted())
    }

    fn audit(&self, group: Option<&str>, change: &str) {
        let Call { user, tenant, place: Place { namespace, .. }, .. } = self;
        tracing::info!(audit = true, user, %tenant, namespace, group, "rules were {change}");
    }

    async fn propose(&self, command: Command) -> Result<(), ApiError> {
        let cluster = &self.rules.reporter.cluster;
        // Alloy does not try again after a 4xx.
        if !cluster.state().is_supported() {
            return Err(ApiError::busy("the cluster has not formed yet"));
        }
        match cluster.propose(command).await.map_err(|error| ApiError::busy(error.to_string()))? {
            Answer::Done => Ok(()),
            Answer::Refused(why) => Err(ApiError::bad_data(why)),
        }
    }
}

fn accepted() -> HttpResponse {
    HttpResponse::Accepted()
        .json(json!({"status": "success", "data": null, "errorType": "", "error": ""}))
}

/// Texts of several lines are quoted: Go's parser rejects some block scalars, such as one that
/// begins with a tab.
fn yaml(value: &impl Serialize) -> Result<String, String> {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).map_err(|error| error.to_string())
}

struct Checked {
    key: GroupKey,
    packed: Arc<str>,
    sources: Option<SourceTenants>,
}

fn checked(
    tenant: String,
    namespace: String,
    user: String,
    body: &[u8],
    limits: RuleLimits,
) -> Result<Checked, String> {
    if body.len() > FILE_BYTES_MAX {
        return Err(format!("a group may have {FILE_BYTES_MAX} bytes: split it"));
    }
    let text = str::from_utf8(body).map_err(|_| "the group is not UTF-8")?;
    let mut group = rules::read_group(text.trim_start_matches('\u{feff}'))
        .map_err(|errors| describe(&errors))?;
    limits.check_rules(group.rules.len())?;
    check_interval(&group)?;
    let key = GroupKey { tenant, namespace, name: group.name.clone() };
    let sources = SourceTenants::of(&group, "")?;
    group.spec.set_author(sources.is_some().then_some(user));
    Ok(Checked { packed: pack(&key, &group)?, key, sources })
}
