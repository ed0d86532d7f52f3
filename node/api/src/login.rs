//! Logging in and out with the identity provider, and `whoami`.

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderMap, LOCATION, REFERRER_POLICY, SET_COOKIE,
    X_CONTENT_TYPE_OPTIONS,
};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, HttpResponseBuilder, web};
use env::server::access::Access;
use env::server::guard::{Guard, SESSION_COOKIE, cookie_of, cookies};
use serde::Deserialize;
use serde_json::json;
use tenants::issuers::login::{Destination, Finished, LOGIN_TIME, Login};
use tenants::issuers::{TokenError, quoted};

use crate::responses::login::{NextPage, SessionToken};

const NO_LOGIN: &str = "no issuer in --http.config has the key login";
/// Only this path and the callback below it get the cookies of unfinished logins.
const ATTEMPT_PATH: &str = "login";
const ATTEMPT_PREFIX: &str = "granary_login_";
/// Most bytes of these cookies. With a session they must fit the 8 KiB that nginx accepts.
const ATTEMPTS_BYTES_MAX: usize = 4000;
/// A longer address would not fit into the cookie.
const PAGE_BYTES_MAX: usize = 2000;

type Parameters = web::Query<BTreeMap<String, String>>;

#[derive(Deserialize)]
struct Exchange {
    code: String,
    verifier: String,
}

/// Needs a `web::Data<Guard>`.
pub fn configure(config: &mut web::ServiceConfig) {
    config
        .route("/login", web::get().to(begin))
        .route("/login/callback", web::get().to(callback))
        .route("/login-with-password", web::get().to(with_password))
        .route("/api/v1/granary/login", web::get().to(address))
        .route("/api/v1/granary/session", web::post().to(hand_over))
        .route("/api/v1/granary/logout", web::post().to(logout))
        .route("/api/v1/granary/whoami", web::get().to(whoami));
}

/// Sends the browser to the provider.
async fn begin(
    request: HttpRequest,
    guard: web::Data<Guard>,
    parameters: Parameters,
) -> HttpResponse {
    let issuers = guard.users.issuers();
    let Some(login) = issuers.login() else { return text(StatusCode::NOT_FOUND, NO_LOGIN) };
    let [challenge, page] = ["challenge", "next"].map(|name| {
        let value = parameters.get(name).filter(|value| value.len() <= PAGE_BYTES_MAX);
        value.filter(|value| value.bytes().all(|byte| byte.is_ascii_graphic())).cloned()
    });
    let destination = match challenge {
        Some(challenge) => Destination::Command(challenge),
        None => Destination::Page(page.unwrap_or_else(|| "graph".to_owned())),
    };
    match login.begin(destination, parameters.contains_key("other_account"), guard.now_ms()) {
        Ok(begun) => {
            let name = attempt_cookie(&begun.state);
            let cookie = login.cookie(&name, &begun.attempt, ATTEMPT_PATH, LOGIN_TIME);
            let mut response = private(StatusCode::FOUND);
            response.insert_header((SET_COOKIE, cookie));
            for old in surplus_attempts(request.headers(), begun.attempt.len()) {
                let removal = login.cookie(old, "", ATTEMPT_PATH, Duration::ZERO);
                response.append_header((SET_COOKIE, removal));
            }
            response.insert_header((LOCATION, begun.url.as_str())).finish()
        }
        Err(error) => {
            failed(login, &error, &login.url(&format!("login?{}", request.query_string())))
        }
    }
}

/// Where the provider sends the browser back to.
async fn callback(
    request: HttpRequest,
    guard: web::Data<Guard>,
    parameters: Parameters,
) -> HttpResponse {
    let issuers = guard.users.issuers();
    let Some(login) = issuers.login() else { return text(StatusCode::NOT_FOUND, NO_LOGIN) };
    let [state, code, error, description] = ["state", "code", "error", "error_description"]
        .map(|name| parameters.get(name).map_or("", String::as_str));
    let name = attempt_cookie(state);
    let attempt = cookie_of(request.headers(), &name).unwrap_or_default();
    // Without the cookie, anybody could make this page say anything.
    let finished = if error.is_empty() || attempt.is_empty() {
        login.finish(attempt, state, code, guard.now_ms()).await
    } else {
        let said = format!("the provider says {}, {}", quoted(error), quoted(description));
        Err(TokenError::Invalid(said))
    };
    let mut response = match finished {
        Ok(Finished::Page { session, url }) => private(StatusCode::FOUND)
            .insert_header((
                SET_COOKIE,
                login.cookie(SESSION_COOKIE, &session, "", login.session_duration()),
            ))
            .insert_header((LOCATION, url))
            .finish(),
        Ok(Finished::Command { code }) => text(
            StatusCode::OK,
            &format!(
                "Paste this code into the `granary login` that you have started. Give it to nobody \
                 else: it logs in as you.\n\n{code}"
            ),
        ),
        Err(error) => {
            if !attempt.is_empty() {
                guard.tell_failed_login(request.peer_addr(), &error);
            }
            failed(login, &error, &login.retry_url(attempt))
        }
    };
    if let Ok(removal) = login.cookie(&name, "", ATTEMPT_PATH, Duration::ZERO).try_into() {
        response.headers_mut().append(SET_COOKIE, removal);
    }
    response
}

/// The guard has made the browser ask for a password, which it sends for all paths from now on.
async fn with_password() -> HttpResponse {
    private(StatusCode::FOUND).insert_header((LOCATION, "graph")).finish()
}

/// Tells `granary login` where to send its user.
async fn address(guard: web::Data<Guard>) -> HttpResponse {
    match guard.users.issuers().login() {
        Some(login) => HttpResponse::Ok().json(NextPage { url: login.url("login") }),
        None => HttpResponse::NotFound().json(json!({"error": NO_LOGIN})),
    }
}

/// Gives `granary login` its session.
async fn hand_over(guard: web::Data<Guard>, form: web::Form<Exchange>) -> HttpResponse {
    let issuers = guard.users.issuers();
    let login = issuers.login();
    match login.and_then(|login| login.hand_over(&form.code, &form.verifier, guard.now_ms())) {
        Some(token) => private(StatusCode::OK).json(SessionToken { token }),
        None => HttpResponse::BadRequest()
            .json(json!({"error": "the code is incomplete, too old, or from another login"})),
    }
}

/// Removes the cookie, and says where the browser ends its session with the provider.
async fn logout(guard: web::Data<Guard>) -> HttpResponse {
    let issuers = guard.users.issuers();
    let Some(login) = issuers.login() else {
        return HttpResponse::NotFound().json(json!({"error": NO_LOGIN}));
    };
    let url = login.logout_url().map_or_else(|| login.url("graph"), String::from);
    private(StatusCode::OK)
        .insert_header((SET_COOKIE, login.cookie(SESSION_COOKIE, "", "", Duration::ZERO)))
        .json(NextPage { url })
}

async fn whoami(request: HttpRequest) -> HttpResponse {
    let shown = request.extensions().get::<Access>().map(|access| access.identity.whoami());
    private(StatusCode::OK).json(shown)
}

/// Each tab has its own, so that logins in two of them do not undo each other.
fn attempt_cookie(state: &str) -> String {
    let name = state.chars().filter(char::is_ascii_alphanumeric).take(8);
    format!("{ATTEMPT_PREFIX}{}", String::from_iter(name))
}

/// The unfinished logins that leave no room for a new one. Browsers send the oldest cookie first.
fn surplus_attempts(headers: &HeaderMap, new_bytes: usize) -> Vec<&str> {
    let attempts = cookies(headers).filter(|(name, _)| name.starts_with(ATTEMPT_PREFIX));
    let mut bytes = new_bytes;
    let surplus = Vec::from_iter(attempts).into_iter().rev().filter(|(name, value)| {
        bytes += name.len() + value.len();
        bytes > ATTEMPTS_BYTES_MAX
    });
    surplus.map(|(name, _)| name).collect()
}

fn failed(login: Login<'_>, error: &TokenError, retry_url: &str) -> HttpResponse {
    let status = match error {
        TokenError::Invalid(_) | TokenError::Outdated(_) => StatusCode::BAD_REQUEST,
        TokenError::Forbidden(_) => StatusCode::FORBIDDEN,
        TokenError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    // A plain retry reuses the provider's session, and so the same account.
    let mut links = vec![
        ("Try again", retry_url.to_owned()),
        ("Use another account", format!("{retry_url}&other_account=true")),
    ];
    links.extend(login.logout_url().map(|url| ("Log out of the identity provider", url.into())));
    let links =
        links.iter().map(|(name, url)| format!("<li><a href=\"{}\">{name}</a>\n", escaped(url)));
    let page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<title>Login failed</title>\n\
         <p>The login has failed: {}.</p>\n<ul>\n{}</ul>\n",
        escaped(&error.to_string()),
        String::from_iter(links)
    );
    private(status)
        .insert_header((CONTENT_SECURITY_POLICY, "default-src 'none'"))
        .content_type("text/html; charset=utf-8")
        .body(page)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}

fn text(status: StatusCode, body: &str) -> HttpResponse {
    private(status).content_type("text/plain; charset=utf-8").body(format!("{body}\n"))
}

/// A response that no cache keeps, and whose address no other site learns.
fn private(status: StatusCode) -> HttpResponseBuilder {
    let mut response = HttpResponse::build(status);
    response
        .insert_header((CACHE_CONTROL, "no-store"))
        .insert_header((REFERRER_POLICY, "no-referrer"))
        .insert_header((X_CONTENT_TYPE_OPTIONS, "nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::COOKIE;

    use super::*;

    #[test]
    fn the_oldest_unfinished_logins_make_room_for_a_new_one() {
        let value = "x".repeat(1000);
        let all = ["granary_login_1", "other", "granary_login_2", "granary_login_3"];
        let line = all.map(|name| format!("{name}={value}")).join("; ");
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, line.try_into().unwrap());
        assert_eq!(surplus_attempts(&headers, 300), [""; 0]);
        assert_eq!(surplus_attempts(&headers, 2500), ["granary_login_2", "granary_login_1"]);
    }
}
