//! The tenants that a request may see, and its other options.

use std::collections::BTreeSet;
use std::time::Duration;

use actix_web::HttpRequest;
use proto::TenantName;

use super::QueryApi;
use super::params::{Params, invalid};
use super::reply::ApiError;
use crate::http::guard::caller_of;
use crate::http::tenant::{is_missing, tenant_of, tenants_of};
use crate::read::{QueryOptions, TenantScope};
use crate::tenants::users::Tenants;

/// Most extra replica labels of a request.
const REPLICA_LABELS_MAX: usize = 64;

impl QueryApi {
    /// The options that the user, headers and parameters of a request give.
    pub(super) fn options(
        &self,
        request: &HttpRequest,
        params: &Params,
    ) -> Result<QueryOptions, ApiError> {
        if params.all("storeMatch[]").next().is_some() {
            return Err(invalid("storeMatch[]", "granary always asks all replicas"));
        }
        let mut options = self.querier.options(self.scope(request, params)?);
        options.replica_labels = self.replica_labels(params)?;
        options.partial_response = params.flag("partial_response", options.partial_response)?;
        if let Some(ms) = params.duration("timeout")? {
            options.timeout = Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        }
        Ok(options)
    }

    /// The tenants that the request names, or all of its user. If tenancy is enforced, the header
    /// decides; the parameter `tenant` can only repeat it.
    fn scope(&self, request: &HttpRequest, params: &Params) -> Result<TenantScope, ApiError> {
        let caller = caller_of(request);
        let asked = params.get("tenant").map(TenantName::new).transpose();
        let asked = asked.map_err(|error| invalid("tenant", &error.to_string()))?;
        let by_header: Option<BTreeSet<TenantName>> = if self.parts().settings.enforce_tenancy {
            Some([self.tenant_of(request)?].into())
        } else if caller.tenants == Tenants::All {
            None
        } else {
            self.tenants_of(request)?
        };
        // A proxy may set the header: the parameter cannot go beyond it.
        if let (Some(asked), Some(own)) = (&asked, &by_header)
            && !own.contains(asked)
        {
            return Err(invalid("tenant", "the request may only see the tenants of its header"));
        }
        let named = asked.map(|asked| [asked].into()).or(by_header);
        let foreign = named.iter().flatten().find(|tenant| !caller.may_name(tenant));
        if let Some(foreign) = foreign {
            let user = &caller.name;
            return Err(ApiError::forbidden(format!("user {user} may not read {foreign}")));
        }
        Ok(match (named, &caller.tenants) {
            (Some(named), _) => TenantScope::Only(named),
            (None, Tenants::All) => TenantScope::All,
            (None, Tenants::Some(own)) => TenantScope::Only(own.clone()),
        })
    }

    /// The tenants that the header names; `None` if it is missing or empty.
    fn tenants_of(&self, request: &HttpRequest) -> Result<Option<BTreeSet<TenantName>>, ApiError> {
        let header = self.parts().tenant_header.as_str();
        if is_missing(request.headers(), header) {
            return Ok(None);
        }
        tenants_of(request.headers(), header).map_err(|error| ApiError::bad_data(error.to_string()))
    }

    fn tenant_of(&self, request: &HttpRequest) -> Result<TenantName, ApiError> {
        let header = self.parts().tenant_header.as_str();
        let is_missing = is_missing(request.headers(), header);
        let named = if is_missing { Ok(None) } else { tenant_of(request.headers(), header) };
        named.map_err(|error| ApiError::bad_data(error.to_string()))?.ok_or_else(|| {
            let text =
                format!("the header {header} must name the tenant (--query.enforce-tenancy)");
            ApiError::unauthorized(text)
        })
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
