//! `--web.mimir-compatibility`: turns a request for Mimir or Cortex into one for granary.

use std::collections::BTreeSet;

use actix_web::Error;
use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderMap, HeaderName};
use actix_web::middleware::Next;

use super::endpoints::Need;
use super::prefix::reroute;
use super::tenancy::TENANT_HEADERS;

const PREFIXES: [&str; 2] = ["/prometheus", "/api/prom"];

/// `header` is that of `--receive.tenant-header`, if the flag is set.
pub(super) async fn translate<B: MessageBody>(
    header: Option<HeaderName>,
    mut request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    if let Some(header) = header {
        join_headers(request.headers_mut(), &header);
        // Routes match the decoded path.
        let is_allowed = path_for(request.match_info().as_str()).is_some();
        if let Some(path) = path_for(request.path()).filter(|_| is_allowed) {
            reroute(&mut request, &path)?;
        }
    }
    next.call(request).await
}

/// Moves all tenant headers into the configured one, so that each meets `--query.enforce-tenancy`.
/// If they differ it is there twice, which is refused.
fn join_headers(headers: &mut HeaderMap, header: &HeaderName) {
    let names = TENANT_HEADERS.into_iter().chain([header.as_str()]);
    let values = BTreeSet::from_iter(names.flat_map(|name| headers.remove(name)));
    for value in values.into_iter().filter(|value| !value.is_empty()) {
        headers.append(header.clone(), value);
    }
}

/// A proxy may allow all paths below a prefix, so none of them leads to the administration.
fn path_for(path: &str) -> Option<String> {
    let own = match path {
        "/ready" => return Some("/-/ready".to_owned()),
        "/api/prom/push" => return Some("/api/v1/push".to_owned()),
        _ if path.starts_with("/api/v1/rules/") => path.replacen("/api", "/config", 1),
        _ => match PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))? {
            rest if rest.starts_with("/rules") => format!("/config/v1{rest}"),
            rest => rest.to_owned(),
        },
    };
    let is_for_tenants = matches!(Need::of(&own), Need::Read | Need::Rules);
    (is_for_tenants && !own.starts_with("/api/v1/granary/")).then_some(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_paths_of_tenants_are_below_a_prefix() {
        for (path, own) in [
            ("/prometheus/api/v1/query", Some("/api/v1/query")),
            ("/api/prom/api/v1/label/job/values", Some("/api/v1/label/job/values")),
            ("/api/prom/rules/n", Some("/config/v1/rules/n")),
            ("/prometheus/api/v1/granary/rules/backfill", None),
            ("/prometheus/api/v1/admin/tsdb/delete_series", None),
            ("/api/v1/rules/n", Some("/config/v1/rules/n")),
            ("/prometheus/metrics", None),
            ("/api/v1/query", None),
        ] {
            assert_eq!(path_for(path).as_deref(), own, "{path}");
        }
    }
}
