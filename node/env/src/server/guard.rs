//! Who may ask what: checked before every path of both HTTP ports.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use actix_web::body::{BoxBody, EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{
    AUTHORIZATION, CACHE_CONTROL, COOKIE, HOST, HeaderMap, HeaderValue, ORIGIN,
};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::{Error, HttpMessage, HttpRequest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::{Cluster, WallClock};
use journal::Blocking;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use rustls::pki_types::CertificateDer;
use telemetry::metrics::Metrics;
use tenants::identity::Identity;
use tenants::issuers::TokenError;
use tenants::issuers::login::SESSION_CREDENTIAL;
use tenants::label_policy::{LabelPolicy, POLICY_HEADER};
use tenants::users::{Caller, Credentials, Users};
use tokio::time::{Duration, Instant};

use super::access::{Access, Wanted, decide, nobody};
use super::endpoints::{Need, applies_selectors, ignores_named_tenants, is_routed, not_found};

mod refusal;

pub use refusal::Refusal;

pub const SESSION_COOKIE: &str = "granary_session";
/// Grafana forwards the ID token of its user in this header, beside the access token.
pub const ID_TOKEN_HEADER: &str = "x-id-token";
/// Least time between two log lines about failed logins.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// The certificate that a client showed, as the server notes it for each connection.
#[derive(Clone, Debug)]
pub(crate) struct ClientCertificate(pub CertificateDer<'static>);

/// In the extensions of a request whose user gets an error instead of a partial response.
pub struct RefusesPartial;

/// What a request has that bears on its access. A header is `None` if it is not ASCII.
#[derive(Default)]
pub struct Shown<'r> {
    pub authorizations: Vec<Option<&'r str>>,
    pub policies: Vec<Option<&'r str>>,
    pub certificate: Option<CertificateDer<'static>>,
    pub id_tokens: Vec<Option<&'r str>>,
    pub session: Option<&'r str>,
}

impl Shown<'_> {
    fn has_jwt(&self) -> bool {
        let mut all = self.authorizations.iter().flatten().filter_map(|it| credentials_of(it));
        all.any(|it| matches!(it, Credentials::Token(it) if it.split('.').count() == 3))
    }
}

pub struct Guard {
    pub users: Arc<Users>,
    /// Where passwords are checked.
    pub blocking: Blocking,
    /// Whether the node is for this machine only: then a page must not reach it by a name that
    /// somebody else chose for its address.
    pub is_local: bool,
    tenant_header: String,
    /// When a refusal was last logged, and one that is retried. Else the first would hide these.
    told: Mutex<[Option<Instant>; 2]>,
    anyone: Arc<Identity>,
    /// Tokens are judged by cluster time, and by this clock only without a lease.
    clock: Option<Arc<dyn WallClock>>,
    cluster: OnceLock<Cluster>,
    token_retries: Counter,
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guard").field("is_local", &self.is_local).finish_non_exhaustive()
    }
}

impl Guard {
    /// A guard that asks these users for credentials, if there are any.
    pub fn new(
        users: Arc<Users>,
        blocking: Blocking,
        is_local: bool,
        tenant_header: String,
    ) -> Guard {
        let anyone = Arc::new(Identity::anyone());
        Guard {
            users,
            blocking,
            is_local,
            tenant_header,
            told: Mutex::default(),
            anyone,
            clock: None,
            cluster: OnceLock::new(),
            token_retries: Counter::default(),
        }
    }

    /// Without this, all tokens of issuers count as expired.
    pub fn for_issuers(self, clock: Arc<dyn WallClock>, metrics: &Metrics) -> Guard {
        Guard { clock: Some(clock), token_retries: metrics.token_retries.clone(), ..self }
    }

    pub fn follow(&self, cluster: Cluster) {
        self.cluster.get_or_init(|| cluster);
    }

    pub fn now_ms(&self) -> i64 {
        let own_ms = self.cluster_time_ms().or_else(|| Some(self.clock.as_ref()?.now_ms()));
        own_ms.unwrap_or(i64::MAX)
    }

    fn cluster_time_ms(&self) -> Option<i64> {
        self.cluster.get().map(Cluster::lease).filter(|lease| lease.valid())?.cluster_time_ms()
    }

    /// Passes a request on with its caller, or refuses it.
    pub async fn admit<B: MessageBody>(
        self: Arc<Guard>,
        request: ServiceRequest,
        next: Next<B>,
    ) -> Result<ServiceResponse<EitherBody<B, BoxBody>>, Error> {
        let need = Need::of_request(request.request());
        let access = match self.check(&request, need).await {
            Ok(access) => access,
            Err(Refusal::Forbidden(..)) if need == Need::Admin && !is_routed(request.request()) => {
                return Ok(request.into_response(not_found()).map_into_right_body());
            }
            Err(refusal) => {
                let user = self.known_user_of(request.headers());
                self.tell_of(user, request.peer_addr(), request.path(), &refusal);
                let response = refusal.response(request.request(), need, &self.users);
                return Ok(request.into_response(response).map_into_right_body());
            }
        };
        let change = need
            .is_change(request.method())
            .then(|| (request.method().clone(), request.uri().clone(), request.peer_addr()));
        let user = access.caller.name.clone();
        if let Some((method, uri, address)) = &change {
            // The answer may never come, and the change be made all the same.
            let address = address.map(tracing::field::display);
            tracing::info!(audit = true, user, address, %method, %uri, "a change is asked for");
        }
        if need == Need::Read && access.identity.refuses_partial() {
            request.extensions_mut().insert(RefusesPartial);
        }
        request.extensions_mut().insert(access.caller.clone());
        let has_jwt = need == Need::Write && access.identity.is_of_issuer();
        let is_restricted = access.restriction.has_selectors();
        request.extensions_mut().insert(access);
        let mut response = next.call(request).await?;
        // Its rule may have more tenants in the next version of the file.
        if has_jwt && response.status() == StatusCode::FORBIDDEN && self.users_differ() {
            let refusal = self.to_retry(Refusal::Forbidden(user, "write to this tenant"));
            let retry = refusal.response(response.request(), need, &self.users);
            return Ok(response.into_response(retry).map_into_right_body());
        }
        if is_restricted {
            // A cache would give it to readers with other selectors.
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        if let Some((method, uri, _)) = change {
            let status = response.status().as_u16();
            tracing::info!(audit = true, user, %method, %uri, status, "the change was answered");
        }
        Ok(response.map_into_left_body())
    }

    async fn check(&self, request: &ServiceRequest, need: Need) -> Result<Access, Refusal> {
        let headers = request.headers();
        self.check_site(need, request.method(), headers)?;
        let [authorizations, policies, mut id_tokens]: [Vec<_>; 3] =
            [AUTHORIZATION.as_str(), POLICY_HEADER, ID_TOKEN_HEADER]
                .map(|name| headers.get_all(name).map(|one| one.to_str().ok()).collect());
        id_tokens.retain(|token| need != Need::Write && *token != Some(""));
        let shown = Shown {
            authorizations,
            policies,
            certificate: request.conn_data::<ClientCertificate>().map(|shown| shown.0.clone()),
            id_tokens,
            // Browsers send cookies to all ports of a host.
            session: cookie_of(headers, SESSION_COOKIE).filter(|_| need != Need::Write),
        };
        let wanted = Wanted {
            need,
            is_get: request.method() == Method::GET,
            applies_selectors: need == Need::Read && applies_selectors(request.path()),
        };
        let access = self.access(shown, wanted).await?;
        if ignores_named_tenants(request.request(), need, &self.tenant_header) {
            return Err(Refusal::NamedTenant);
        }
        Ok(access)
    }

    /// What a request of any protocol may do.
    pub async fn access(&self, shown: Shown<'_>, wanted: Wanted) -> Result<Access, Refusal> {
        let access = self.decide(&shown, wanted).await;
        access.map_err(|refusal| match wanted.need == Need::Write && shown.has_jwt() {
            true => self.to_retry(refusal),
            false => refusal,
        })
    }

    async fn decide(&self, shown: &Shown<'_>, wanted: Wanted) -> Result<Access, Refusal> {
        let is_forwarded = !shown.id_tokens.is_empty() && wanted.need != Need::Nothing;
        // The credentials beside it may have more tenants than the person.
        if is_forwarded && !self.users.issuers().knows_people() {
            return Err(Refusal::UncheckedIdToken);
        }
        let identity = if self.users.is_empty() {
            self.anyone.clone()
        } else if wanted.need == Need::Nothing {
            Arc::new(Identity::stranger())
        } else if is_forwarded {
            self.forwarded_person(shown).await?
        } else {
            self.log_in(shown).await?
        };
        let policies = if wanted.concerns_series() { &shown.policies[..] } else { &[] };
        let sent = LabelPolicy::of_header(policies).map_err(Refusal::Policy)?;
        let is_person =
            identity.credential == SESSION_CREDENTIAL || identity.is_of_issuer() && is_forwarded;
        decide(identity.clone(), wanted, sent, is_person).map_err(|what| {
            let what = match identity.grants() {
                [] => "do anything: no rule of its issuer matches; see `granary whoami`",
                _ => what,
            };
            Refusal::Forbidden(identity.name.clone(), what)
        })
    }

    async fn log_in(&self, shown: &Shown<'_>) -> Result<Arc<Identity>, Refusal> {
        let credentials = match shown.authorizations[..] {
            [] => match shown.session.filter(|_| self.users.issuers().login().is_some()) {
                Some(session) => Some(Credentials::Token(session.to_owned())),
                None => shown.certificate.clone().map(Credentials::Certificate),
            },
            [one] => one.and_then(credentials_of),
            _ => None,
        };
        match credentials.ok_or(Refusal::Unknown)? {
            Credentials::Token(token) => self.bearer_of(&token).await,
            other => self.users.user_of(other, &self.blocking).await?.ok_or(Refusal::Unknown),
        }
    }

    /// The person whose ID token Grafana has forwarded. The access token beside it does not count,
    /// as it is often opaque. A user of the file is refused: it would apply on its own whenever
    /// Grafana has no ID token, and cannot be told from an access token once it has been replaced.
    async fn forwarded_person(&self, shown: &Shown<'_>) -> Result<Arc<Identity>, Refusal> {
        let [id_token] = shown.id_tokens[..] else { return Err(Refusal::TwoIdentities) };
        let sent = shown.authorizations.iter().flatten().filter_map(|it| credentials_of(it));
        let certificate = shown.certificate.clone().map(Credentials::Certificate);
        for other in Vec::from_iter(sent.chain(certificate)) {
            if matches!(other, Credentials::Password(..))
                || self.users.user_of(other, &self.blocking).await?.is_some()
            {
                return Err(Refusal::TwoIdentities);
            }
        }
        self.bearer_of(id_token.ok_or(Refusal::Unknown)?).await
    }

    async fn bearer_of(&self, token: &str) -> Result<Arc<Identity>, Refusal> {
        let found = self.users.bearer_of(token, self.now_ms()).await;
        found.map_err(Refusal::Token)?.ok_or(Refusal::Unknown)
    }

    /// Prometheus drops samples on a 401 or 403. So it is to retry a write with a JWT for as long
    /// as the cause may pass by itself.
    fn to_retry(&self, refusal: Refusal) -> Refusal {
        let until = match &refusal {
            Refusal::Token(TokenError::Unavailable(_)) => "later",
            Refusal::Token(TokenError::Outdated(_)) => "with a new token",
            _ if self.cluster_time_ms().is_none() => "when this node is ready",
            _ if self.users_differ() => "when all nodes have the same users file",
            _ => return refusal,
        };
        self.token_retries.inc();
        Refusal::Token(TokenError::Unavailable(format!("{refusal}; retry {until}")))
    }

    fn users_differ(&self) -> bool {
        let files = self.cluster.get().map(Cluster::files).unwrap_or_default();
        files.count_differing().get("users").is_some_and(|count| *count > 0)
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
            // A proxy may have replaced the host.
            let is_own = self.users.issuers().login().is_some_and(|login| login.is_origin(origin));
            if of_origin != Some(host) && !is_own {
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
    pub fn tell(&self, address: Option<SocketAddr>, path: &str, refusal: &Refusal) {
        self.tell_of(None, address, path, refusal);
    }

    pub fn tell_failed_login(&self, address: Option<SocketAddr>, error: &TokenError) {
        let refusal = Refusal::Token(TokenError::Invalid(error.to_string()));
        self.tell(address, "/login/callback", &refusal);
    }

    fn tell_of(
        &self,
        user: Option<String>,
        address: Option<SocketAddr>,
        path: &str,
        refusal: &Refusal,
    ) {
        if !matches!(refusal, Refusal::Unknown | Refusal::Token(_) | Refusal::Forbidden(..)) {
            return;
        }
        let told = &mut self.told.lock()[usize::from(refusal.status() == 503)];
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

/// See [`Identity::writes_own_tenants`].
pub fn writes_own_tenants(request: &HttpRequest) -> bool {
    request.extensions().get::<Access>().is_some_and(|it| it.identity.writes_own_tenants())
}

/// The names and values of cookies. Those of other programs on this host need not be ASCII.
pub fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let all = headers.get_all(COOKIE).flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
}

pub fn cookie_of<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    cookies(headers).find_map(|(own, value)| (own == name).then_some(value))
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
