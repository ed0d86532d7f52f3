//! Reads the headers that name the tenant and the sender, in the same way for both ports.

use std::collections::BTreeSet;

use actix_web::http::header::{HeaderMap, HeaderName};
use actix_web::{HttpMessage, HttpRequest};
use proto::{TenantName, TenantNameError};

use crate::metrics::{HandlerLabels, Metrics};
use crate::server::access::Access;
use crate::server::endpoints::handler_of;
use crate::server::guard::caller_of;
use crate::server::mimir::TENANT_HEADERS;
use crate::tenants::users::Permission;

/// Where a proxy names its client. Anybody can set it, so it only goes into the log.
pub(super) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const HEADER_BYTES_MAX: usize = 128;

/// The beginning of a header that says where a request comes from.
pub(super) fn header_text<'r>(request: &'r HttpRequest, name: &HeaderName) -> Option<&'r str> {
    // Grafana's user names need not be ASCII.
    let text = str::from_utf8(request.headers().get(name)?.as_bytes()).ok()?;
    Some(&text[..text.floor_char_boundary(HEADER_BYTES_MAX)])
}

/// Whether the caller may list and choose its tenants without the header although tenancy is
/// enforced: the web UI and the commands cannot set it.
pub(super) fn may_choose_tenant(request: &HttpRequest) -> bool {
    let caller = caller_of(request);
    caller.may(Permission::Admin) && !caller.name.is_empty()
        || request.extensions().get::<Access>().is_some_and(|it| it.is_person)
}

/// Why a header names no tenant.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("name one of your tenants in the header {header}: {defect}")]
pub struct BadTenantHeader {
    header: String,
    defect: Defect,
}

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
enum Defect {
    /// A proxy may add its header to one that the client sent. The client must not win.
    #[error("it is there more than once, or differs from another tenant header")]
    Repeated,
    #[error("it is not plain ASCII")]
    NotAscii,
    #[error(transparent)]
    Name(#[from] TenantNameError),
}

/// The tenant that `header` names; `None` if it is missing or empty.
///
/// # Errors
/// The header is there more than once, or has no valid name.
pub fn tenant_of(headers: &HeaderMap, header: &str) -> Result<Option<TenantName>, BadTenantHeader> {
    named_by(headers, header, |text| TenantName::new(text).map_err(Defect::Name))
}

/// Whether `header` is not there, or is there once and is empty.
pub fn is_missing(headers: &HeaderMap, header: &str) -> bool {
    let mut values = headers.get_all(header);
    values.next().is_none_or(|value| value.is_empty()) && values.next().is_none()
}

/// The tenants that `header` names, with `|` between them; `None` if it is missing or empty.
///
/// # Errors
/// The header is there more than once, or has an invalid name.
pub fn tenants_of(
    headers: &HeaderMap,
    header: &str,
) -> Result<Option<BTreeSet<TenantName>>, BadTenantHeader> {
    named_by(headers, header, |text| {
        text.split('|').map(|name| TenantName::new(name).map_err(Defect::Name)).collect()
    })
}

/// Counts and logs a request that names other tenants than the `used` ones in a header that is not
/// `header`. To obey it would let clients get around a proxy that sets only `header`.
pub(super) fn report_ignored(
    request: &HttpRequest,
    header: &str,
    used: &[&TenantName],
    metrics: &Metrics,
) {
    let mut others = TENANT_HEADERS.iter().filter(|name| !name.eq_ignore_ascii_case(header));
    let ignored = others.find(|name| {
        let named = tenants_of(request.headers(), name);
        !named.is_ok_and(|named| named.is_none_or(|named| named.iter().eq(used.iter().copied())))
    });
    let Some(ignored) = ignored else { return };
    let handler = handler_of(request.method(), request.path());
    metrics.ignored_tenant_headers.get_or_create(&HandlerLabels { handler }).inc();
    if metrics.take_log_turn("ignored tenant header") {
        let address = request.peer_addr().map(tracing::field::display);
        tracing::warn!(
            address,
            handler,
            "the header {ignored} is ignored: only {header} names the tenant \
             (--receive.tenant-header, --web.mimir-compatibility)"
        );
    }
}

fn named_by<T>(
    headers: &HeaderMap,
    header: &str,
    parse: impl Fn(&str) -> Result<T, Defect>,
) -> Result<Option<T>, BadTenantHeader> {
    let mut values = headers.get_all(header);
    let Some(value) = values.next() else { return Ok(None) };
    let named = match (values.next(), value.to_str()) {
        (Some(_), _) => Err(Defect::Repeated),
        (None, Err(_)) => Err(Defect::NotAscii),
        (None, Ok("")) => return Ok(None),
        (None, Ok(text)) => parse(text),
    };
    named.map(Some).map_err(|defect| BadTenantHeader { header: header.to_owned(), defect })
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn read(values: &[&'static str]) -> Result<Option<TenantName>, String> {
        let mut headers = HeaderMap::new();
        for value in values {
            let name = HeaderName::from_static("thanos-tenant");
            headers.append(name, HeaderValue::from_static(value));
        }
        tenant_of(&headers, "THANOS-TENANT").map_err(|error| error.to_string())
    }

    #[test]
    fn exactly_one_valid_name_is_a_tenant() {
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&[""]), Ok(None));
        assert_eq!(read(&["a"]), Ok(Some(TenantName::new("a").unwrap())));
        for wrong in [&["a", "b"][..], &["a", "a"], &["a/b"], &["a, b"], &["", "a"]] {
            let error = read(wrong).unwrap_err();
            let start = "name one of your tenants in the header THANOS-TENANT: ";
            assert!(error.starts_with(start), "{wrong:?}: {error}");
        }
    }
}
