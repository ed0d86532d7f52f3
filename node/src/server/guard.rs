//! Who may ask what: checked before every path of both HTTP ports.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use actix_web::body::{BoxBody, EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{
    AUTHORIZATION, HOST, HeaderMap, ORIGIN, RETRY_AFTER, WWW_AUTHENTICATE,
};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage, HttpRequest, HttpResponse};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use journal::Blocking;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use serde_json::json;
use tokio::time::{Duration, Instant};

use super::endpoints::{Need, is_routed, not_found, write_refusal};
use crate::tenants::users::{Busy, Caller, Credentials, Tenants, Users};

/// Least time between two log lines about failed logins.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// Why a request is refused before anything looks at it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("credentials are missing or wrong")]
    Unknown,
    #[error("user {0} may not {1}")]
    Forbidden(String, &'static str),
    #[error("pages of other sites may not change anything here")]
    OtherSite,
    #[error(
        "this node does not know the host {0:?}: use localhost or an IP address, or allow all names \
         with --http.anonymous"
    )]
    Host(String),
    #[error(transparent)]
    Busy(#[from] Busy),
}

impl Refusal {
    fn response(&self, request: &HttpRequest, need: Need) -> HttpResponse {
        let (status, kind) = match self {
            Refusal::Unknown => (StatusCode::UNAUTHORIZED, "unauthorized"),
            Refusal::Forbidden(..) | Refusal::OtherSite | Refusal::Host(_) => {
                (StatusCode::FORBIDDEN, "forbidden")
            }
            Refusal::Busy(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        let mut response = HttpResponse::build(status);
        match self {
            // Browsers ask for name and password then.
            Refusal::Unknown => {
                response.insert_header((WWW_AUTHENTICATE, "Basic realm=\"granary\""))
            }
            Refusal::Busy(_) => response.insert_header((RETRY_AFTER, "1")),
            _ => &mut response,
        };
        let error = self.to_string();
        match need {
            Need::Write => write_refusal(request, response.finish(), &error),
            _ => response.json(json!({"status": "error", "errorType": kind, "error": error})),
        }
    }
}

/// The certificate that a client showed, as the server notes it for each connection.
#[derive(Clone, Debug)]
pub struct ClientCertificate(pub CertificateDer<'static>);

/// In the extensions of a request whose user gets an error instead of a partial response.
pub(crate) struct RefusesPartial;

/// Checks callers.
#[derive(Debug)]
pub struct Guard {
    /// The users.
    pub users: Arc<Users>,
    /// Where passwords are checked.
    pub blocking: Blocking,
    /// Whether the node is for this machine only: then a page must not reach it by a name that
    /// somebody else chose for its address.
    pub is_local: bool,
    told: Mutex<Option<Instant>>,
}

impl Guard {
    /// A guard that asks these users for credentials, if there are any.
    pub fn new(users: Arc<Users>, blocking: Blocking, is_local: bool) -> Guard {
        Guard { users, blocking, is_local, told: Mutex::default() }
    }

    /// Passes a request on with its caller, or refuses it.
    pub async fn admit<B: MessageBody>(
        self: Arc<Guard>,
        request: ServiceRequest,
        next: Next<B>,
    ) -> Result<ServiceResponse<EitherBody<B, BoxBody>>, Error> {
        let need = Need::of_request(request.request());
        let caller = match self.check(&request, need).await {
            Ok(caller) => caller,
            Err(Refusal::Forbidden(..)) if need == Need::Admin && !is_routed(request.request()) => {
                return Ok(request.into_response(not_found()).map_into_right_body());
            }
            Err(refusal) => {
                let user = self.known_user_of(request.headers());
                self.tell_of(user, request.peer_addr(), request.path(), &refusal);
                let response = refusal.response(request.request(), need);
                return Ok(request.into_response(response).map_into_right_body());
            }
        };
        let change = need
            .is_change(request.method())
            .then(|| (request.method().clone(), request.uri().clone(), request.peer_addr()));
        let user = caller.name.clone();
        if let Some((method, uri, address)) = &change {
            // The answer may never come, and the change be made all the same.
            let address = address.map(tracing::field::display);
            tracing::info!(audit = true, user, address, %method, %uri, "a change is asked for");
        }
        if need == Need::Read && self.users.refuses_partial(&caller) {
            request.extensions_mut().insert(RefusesPartial);
        }
        request.extensions_mut().insert(caller);
        let response = next.call(request).await?;
        if let Some((method, uri, _)) = change {
            let status = response.status().as_u16();
            tracing::info!(audit = true, user, %method, %uri, status, "the change was answered");
        }
        Ok(response.map_into_left_body())
    }

    async fn check(&self, request: &ServiceRequest, need: Need) -> Result<Arc<Caller>, Refusal> {
        let headers = request.headers();
        self.check_site(need, request.method(), headers)?;
        let shown = request.conn_data::<ClientCertificate>().map(|shown| shown.0.clone());
        let sent: Vec<_> = headers.get_all(AUTHORIZATION).map(|one| one.to_str().ok()).collect();
        self.log_in(&sent, shown, need).await
    }

    /// The caller of a gRPC method that reads. `authorizations` are the values of that header.
    pub(crate) async fn reader(
        &self,
        authorizations: &[Option<&str>],
        shown: Option<CertificateDer<'static>>,
    ) -> Result<Arc<Caller>, Refusal> {
        self.log_in(authorizations, shown, Need::Read).await
    }

    /// An authorization is `None` if it is not ASCII.
    async fn log_in(
        &self,
        authorizations: &[Option<&str>],
        shown: Option<CertificateDer<'static>>,
        need: Need,
    ) -> Result<Arc<Caller>, Refusal> {
        if self.users.is_empty() {
            return Ok(Arc::new(Caller::anyone()));
        }
        if need == Need::Nothing {
            return Ok(Arc::new(nobody()));
        }
        let credentials = match authorizations {
            [] => shown.map(Credentials::Certificate),
            [one] => one.and_then(credentials_of),
            _ => None,
        };
        let credentials = credentials.ok_or(Refusal::Unknown)?;
        let caller = self.users.identify(credentials, &self.blocking).await?;
        let caller = caller.ok_or(Refusal::Unknown)?;
        match need.is_met_by(&caller, &self.users) {
            true => Ok(caller),
            false => Err(Refusal::Forbidden(caller.name.clone(), need.words())),
        }
    }

    /// A browser sends its user's password with the requests of any page, and any page may give
    /// this machine a name. The write port refuses all pages.
    fn check_site(&self, need: Need, method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
        if matches!(need, Need::Nothing | Need::Write) {
            return Ok(());
        }
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let is_change = need.is_change(method);
        if let Some(origin) = headers.get(ORIGIN).filter(|_| is_change) {
            let origin = origin.to_str().unwrap_or_default();
            let of_origin = origin.split_once("://").map(|(_, host)| host);
            if of_origin != Some(host) {
                return Err(Refusal::OtherSite);
            }
        }
        if self.is_local && self.users.is_empty() && !is_address(host) {
            return Err(Refusal::Host(host.to_owned()));
        }
        Ok(())
    }

    /// The name of a login, unless no user has it: it may then be a mistyped password.
    fn known_user_of(&self, headers: &HeaderMap) -> Option<String> {
        match credentials_of(headers.get(AUTHORIZATION)?.to_str().ok()?)? {
            Credentials::Password(name, _) if self.users.has(&name) => Some(name),
            _ => None,
        }
    }

    /// Logs a failed login, once in a while.
    pub(crate) fn tell(&self, address: Option<SocketAddr>, path: &str, refusal: &Refusal) {
        self.tell_of(None, address, path, refusal);
    }

    fn tell_of(
        &self,
        user: Option<String>,
        address: Option<SocketAddr>,
        path: &str,
        refusal: &Refusal,
    ) {
        if !matches!(refusal, Refusal::Unknown | Refusal::Forbidden(..)) {
            return;
        }
        let mut told = self.told.lock();
        if told.is_none_or(|at| at.elapsed() >= TELL_EVERY) {
            *told = Some(Instant::now());
            let address = address.map(tracing::field::display);
            tracing::warn!(audit = true, user, address, path, "a request was refused: {refusal}");
        }
    }
}

/// Who sent a request. Without a guard it is somebody who may do nothing.
pub fn caller_of(request: &HttpRequest) -> Arc<Caller> {
    let caller = request.extensions().get::<Arc<Caller>>().cloned();
    caller.unwrap_or_else(|| Arc::new(nobody()))
}

fn nobody() -> Caller {
    let tenants = Tenants::Some(Default::default());
    Caller { name: String::new(), tenants, permissions: Default::default() }
}

/// Whether a host is named by its address, or is this machine. Old clients name no host.
fn is_address(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name.is_empty() || name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

fn credentials_of(authorization: &str) -> Option<Credentials> {
    let (kind, value) = authorization.split_once(' ')?;
    if kind.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(value.trim().to_owned()));
    }
    if !kind.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(BASE64_STANDARD.decode(value.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some(Credentials::Password(name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_for_this_machine_has_no_other_name() {
        for (host, is_known) in [
            ("localhost:10902", true),
            ("127.0.0.1:10902", true),
            ("[::1]:10902", true),
            ("", true),
            ("attacker.example:10902", false),
            ("127.0.0.1.attacker.example", false),
        ] {
            assert_eq!(is_address(host), is_known, "{host}");
        }
    }

    #[test]
    fn credentials_are_read_as_clients_write_them() {
        let basic = |text: &str| format!("Basic {}", BASE64_STANDARD.encode(text));
        assert!(matches!(
            credentials_of(&basic("a:b:c")),
            Some(Credentials::Password(name, password)) if name == "a" && password == "b:c"
        ));
        assert!(
            matches!(credentials_of("bearer x"), Some(Credentials::Token(token)) if token == "x")
        );
        for wrong in ["Basic ???", "Digest x", "x", &basic("a")] {
            assert!(credentials_of(wrong).is_none(), "{wrong}");
        }
    }
}
