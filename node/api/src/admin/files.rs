//! Shows which of the operator's files the node refuses, and reloads them on request. Also
//! shows the issuers of the users file that cannot be reached.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::{HttpRequest, HttpResponse, web};
use env::server::guard::Guard;
use env::{Refusals, Reloads};
use telemetry::metrics::{FileLabels, IssuerLabels, Metrics};
use tenants::issuers::Issuers;
use tenants::users::{Permission, Tenants};

use super::{AdminEdge, caller_of, failed, ring};

/// Replaces the reason for other callers than administrators of all tenants: it may quote the file.
const HIDDEN: &str = "the reason is in the node's log";

fn last_refusals(request: &HttpRequest) -> Refusals {
    request.app_data::<Reloads>().map(Reloads::last).unwrap_or_default()
}

/// `POST /-/reload`. As in Prometheus, the status is 500 if a file is refused.
pub(super) async fn reload(request: HttpRequest, edge: web::Data<AdminEdge>) -> HttpResponse {
    if let Some(refusal) = ring::refusal(&request, &edge) {
        return refusal;
    }
    let reloaded = match request.app_data::<Reloads>() {
        Some(reloads) => reloads.request().await,
        None => None,
    };
    let Some(refusals) = reloaded else { return failed(503, "this node does not reload files") };
    let mut reasons: Vec<String> = refusals.into_values().flatten().collect();
    if caller_of(&request).tenants != Tenants::All {
        reasons.fill(HIDDEN.to_owned());
    }
    if reasons.is_empty() { HttpResponse::Ok().finish() } else { failed(500, &reasons.join("\n")) }
}

/// The refused files with their reasons, for the status.
pub(super) fn refused(request: &HttpRequest, edge: &AdminEdge) -> BTreeMap<String, String> {
    let caller = caller_of(request);
    let is_admin = caller.may(Permission::Admin)
        && caller.tenants == Tenants::All
        && !edge.is_confined(request);
    let all = last_refusals(request).into_iter();
    all.filter_map(|(file, reason)| Some((file, reason?)))
        .map(|(file, reason)| (file.to_owned(), if is_admin { reason } else { HIDDEN.to_owned() }))
        .collect()
}

fn issuers(request: &HttpRequest) -> Arc<Issuers> {
    request.app_data::<web::Data<Guard>>().map(|guard| guard.users.issuers()).unwrap_or_default()
}

pub(super) fn issuer_warnings(request: &HttpRequest) -> Vec<String> {
    let issuers = issuers(request);
    let warnings = issuers.failures().filter_map(|(name, failure)| {
        let (why, lasting) = failure?;
        Some(format!(
            "the keys of issuer {name} have not been fetched for {} s, so tokens with new keys get \
             a 503: {why}",
            lasting.as_secs()
        ))
    });
    warnings.collect()
}

pub(super) fn refresh_gauge(request: &HttpRequest, metrics: &Metrics) {
    metrics.issuer_failing_seconds.clear();
    for (name, failure) in issuers(request).failures() {
        let seconds = failure.map_or(0, |(_, lasting)| lasting.as_secs().max(1) as i64);
        let labels = IssuerLabels { issuer: name.to_owned() };
        metrics.issuer_failing_seconds.get_or_create(&labels).set(seconds);
    }
    for (file, reason) in last_refusals(request) {
        let labels = FileLabels { file: file.to_owned() };
        metrics.files_refused.get_or_create(&labels).set(i64::from(reason.is_some()));
    }
}
