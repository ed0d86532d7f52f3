//! Shows the other stores that this node reads.

use std::sync::Arc;

use actix_web::HttpRequest;
use read::Notice;
use read::sources::endpoints::{EndpointStatus, Endpoints, Store};
use telemetry::metrics::{EndpointLabels, Metrics};
use tenants::users::Tenants;

use super::caller_of;

fn stores(request: &HttpRequest) -> Vec<Arc<Store>> {
    request.app_data::<Arc<Endpoints>>().map(|it| it.stores()).unwrap_or_default()
}

pub(super) fn shown(request: &HttpRequest) -> Vec<EndpointStatus> {
    let shows_labels = caller_of(request).tenants == Tenants::All;
    stores(request).iter().map(|store| store.shown(shows_labels)).collect()
}

pub(super) fn warnings(request: &HttpRequest) -> impl Iterator<Item = String> {
    stores(request).into_iter().filter_map(|store| {
        let Some((why, lasting)) = store.failure() else {
            let address = store.address.clone();
            return store.alternates().then(|| Notice::AlternatingEndpoint { address }.to_string());
        };
        Some(format!(
            "endpoint {} has been down for {} s, so the queries that need it are incomplete: {why}",
            store.address,
            lasting.as_secs()
        ))
    })
}

pub(super) fn refresh_gauge(request: &HttpRequest, metrics: &Metrics) {
    metrics.endpoint_up.clear();
    for store in stores(request) {
        let labels = EndpointLabels { endpoint: store.address.clone() };
        metrics.endpoint_up.get_or_create(&labels).set(i64::from(store.failure().is_none()));
    }
}
