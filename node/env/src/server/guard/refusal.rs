//! Why the guard refuses a request, and the response that says so.

use actix_web::http::StatusCode;
use actix_web::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;
use tenants::issuers::TokenError;
use tenants::users::{Busy, Users};

use crate::server::endpoints::{Need, write_refusal};

/// The web UI sets this header. It offers its own login, so browsers must not ask for a password.
const UI_HEADER: &str = "x-granary-ui";

/// Why a request is refused before anything looks at it.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("credentials are missing or wrong")]
    Unknown,
    #[error(transparent)]
    Token(TokenError),
    #[error("the header X-Prom-Label-Policy is invalid: {0}")]
    Policy(String),
    #[error(
        "the request has an ID token in X-ID-Token and a second identity: remove the password, \
         token or client certificate from Grafana's data source, or turn off its Forward OAuth \
         identity"
    )]
    TwoIdentities,
    #[error(
        "the request has an ID token in X-ID-Token, but no issuer of this node's --http.config \
         accepts people: add one, or turn off Forward OAuth identity in Grafana's data source"
    )]
    UncheckedIdToken,
    #[error(
        "this endpoint is about the whole cluster: remove the tenant header and the parameter \
         tenant from the request"
    )]
    NamedTenant,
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
    pub fn status(&self) -> u16 {
        match self {
            Refusal::Policy(_) | Refusal::TwoIdentities => 400,
            Refusal::Unknown
            | Refusal::UncheckedIdToken
            | Refusal::Token(TokenError::Invalid(_) | TokenError::Outdated(_)) => 401,
            Refusal::Forbidden(..)
            | Refusal::NamedTenant
            | Refusal::Token(TokenError::Forbidden(_))
            | Refusal::OtherSite
            | Refusal::Host(_) => 403,
            Refusal::Busy(_) | Refusal::Token(TokenError::Unavailable(_)) => 503,
        }
    }

    pub(super) fn response(
        &self,
        request: &HttpRequest,
        need: Need,
        users: &Users,
    ) -> HttpResponse {
        let status = StatusCode::from_u16(self.status()).expect("a known status");
        let mut response = HttpResponse::build(status);
        let mut body = json!({"status": "error"});
        body["errorType"] = match status {
            StatusCode::BAD_REQUEST => "bad_data",
            StatusCode::UNAUTHORIZED => "unauthorized",
            StatusCode::FORBIDDEN => "forbidden",
            _ => "unavailable",
        }
        .into();
        if status == StatusCode::UNAUTHORIZED {
            let issuers = users.issuers();
            let login = issuers.login().filter(|_| request.headers().contains_key(UI_HEADER));
            // With `Basic`, browsers ask for name and password.
            let scheme = if login.is_some() { "Bearer" } else { "Basic" };
            response.insert_header((WWW_AUTHENTICATE, format!("{scheme} realm=\"granary\"")));
            if let Some(login) = login {
                body["login"] =
                    json!({"url": login.url("login"), "password": users.has_passwords()});
            }
        } else if status == StatusCode::SERVICE_UNAVAILABLE {
            response.insert_header((RETRY_AFTER, "1"));
        }
        let error = self.to_string();
        match need {
            Need::Write => write_refusal(request, response.finish(), &error),
            _ => {
                body["error"] = error.into();
                response.json(body)
            }
        }
    }
}
