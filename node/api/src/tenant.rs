//! Who has sent a request, in the same way for both ports.

use actix_web::http::header::HeaderName;
use actix_web::{HttpMessage, HttpRequest};
use env::server::access::Access;
use env::server::guard::caller_of;
use env::server::tenancy::Named;
use tenants::users::Permission;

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

/// `--receive.tenant-header` and `--query.enforce-tenancy`, for the admin API.
#[derive(Clone)]
pub struct Tenancy {
    pub header: String,
    pub is_enforced: bool,
}

impl Tenancy {
    /// The flag does not limit an administrator who has logged in.
    pub(super) fn is_enforced_for(&self, request: &HttpRequest) -> bool {
        let caller = caller_of(request);
        let is_admin = caller.may(Permission::Admin) && !caller.name.is_empty();
        self.is_enforced && !is_admin
    }

    /// Whether the request needs the header and lacks it.
    pub(super) fn misses_header(&self, request: &HttpRequest, named: &Named) -> bool {
        self.is_enforced && !named.has_own_header && !may_choose_tenant(request)
    }
}
