//! Warns of HA pairs that need an operator.

use actix_web::{HttpRequest, web};

use super::{AdminEdge, caller_of};
use crate::http::overview::OverviewEdge;
use crate::read::TenantScope;
use crate::tenants::users::Tenants;

/// They quote label values, so they name only the pairs of the caller's own tenants.
pub(super) fn warnings(request: &HttpRequest, edge: &AdminEdge) -> Vec<String> {
    let scope = match &caller_of(request).tenants {
        _ if edge.is_confined(request) => TenantScope::Only([].into()),
        Tenants::All => TenantScope::All,
        Tenants::Some(own) => TenantScope::Only(own.clone()),
    };
    let overview = request.app_data::<web::Data<OverviewEdge>>();
    overview.map(|overview| overview.pair_warnings(&scope)).unwrap_or_default()
}
