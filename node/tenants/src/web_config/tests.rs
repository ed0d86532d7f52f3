//! Files as operators write them, and logins with them.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use journal::Blocking;
use proto::TenantName;

use super::*;
use crate::certificate::TenantField;
use crate::users::{Credentials, Permission, Tenants, Users};

/// `secret`, with the lowest cost.
const HASH: &str = "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

fn parse(text: &str) -> Result<WebConfig, String> {
    WebConfig::parse(Path::new("/etc/granary/web.yml"), text)
}

fn hash_of(password: &str) -> String {
    bcrypt::hash(password, 4).unwrap()
}

fn sha256(text: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test]
async fn users_log_in_by_password_or_token() {
    let text = format!(
        "basic_auth_users: {{ops: '{}'}}\nusers:\n\
         - {{username: team-a, password: '{}', tenants: [a], permissions: [write]}}\n\
         - {{username: grafana, bearer_token_sha256: {}, tenants: [a, b], permissions: [read]}}\n",
        hash_of("one"),
        hash_of("two"),
        sha256("three")
    );
    let users = Users::new(parse(&text).unwrap().users);
    let password = |name: &str, text: &str| Credentials::Password(name.into(), text.into());
    let table = [
        (password("ops", "one"), Some("ops")),
        (password("ops", "one"), Some("ops")),
        (password("ops", "two"), None),
        (password("team-a", "two"), Some("team-a")),
        (password("grafana", "three"), None),
        (password("nobody", ""), None),
        (Credentials::Token("three".to_owned()), Some("grafana")),
        (Credentials::Token("two".to_owned()), None),
    ];
    for (credentials, expected) in table {
        let what = format!("{credentials:?}");
        let found = users.identify(credentials, &Blocking::inline()).await.unwrap();
        assert_eq!(found.as_ref().map(|caller| caller.name.as_str()), expected, "{what}");
    }
    let old = password("ops", "one");
    users
        .replace(parse(&format!("basic_auth_users: {{ops: '{}'}}", hash_of("new"))).unwrap().users);
    assert_eq!(users.identify(old, &Blocking::inline()).await, Ok(None), "it was remembered");
}

#[tokio::test]
async fn a_certificate_names_the_tenant_of_its_client() {
    let key = rcgen::KeyPair::generate().unwrap();
    for (name, tenant) in [("team-d", Some("team-d")), ("a/b", None)] {
        let mut params = rcgen::CertificateParams::new(vec!["client.example".to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let shown = Credentials::Certificate(params.self_signed(&key).unwrap().der().clone());
        let mut list = parse("").unwrap().users;
        assert!(list.is_empty());
        list.tenant_field = Some(TenantField::CommonName);
        assert!(!list.is_empty(), "others have to log in");
        let found = Users::new(list).identify(shown, &Blocking::inline()).await.unwrap();
        let Some(tenant) = tenant else {
            assert_eq!(found, None);
            continue;
        };
        let caller = found.unwrap();
        assert_eq!(caller.tenants, Tenants::Some([TenantName::new(tenant).unwrap()].into()));
        assert_eq!(caller.permissions, [Permission::Write, Permission::Read].into());
    }
}

#[test]
fn a_file_of_prometheus_is_taken() {
    let config = parse(
        "tls_server_config:\n  cert_file: server.crt\n  key_file: /keys/server.key\n  \
         client_ca_file: ca.crt\n  client_auth_type: RequireAndVerifyClientCert\n  \
         min_version: TLS13\n  cipher_suites: [TLS_AES_128_GCM_SHA256]\n\
         http_server_config: {http2: true}\n",
    );
    let config = config.unwrap();
    let tls = config.tls.unwrap();
    assert_eq!(tls.cert_file, Path::new("/etc/granary/server.crt"));
    assert_eq!(tls.key_file, Path::new("/keys/server.key"));
    assert_eq!(tls.min_version, Some(TlsVersion::Tls13));
    assert_eq!(config.without_effect, ["cipher_suites", "http_server_config"]);
    assert!(config.users.is_empty() && parse("").unwrap().users.is_empty());
}

#[test]
fn empty_sections_turn_nothing_on() {
    for text in [
        "tls_server_config: {}",
        "tls_server_config:\nbasic_auth_users:\nusers:\nhttp_server_config:\n---\n",
        "tls_server_config: {cert_file: '', key_file: , min_version: TLS13}",
    ] {
        let config = parse(text).unwrap();
        assert!(config.tls.is_none() && config.users.is_empty(), "{text}");
        assert!(config.without_effect.is_empty(), "{text}");
    }
}

#[test]
fn names_of_users_and_tenants_stay_as_they_were_typed() {
    let text = format!(
        "basic_auth_users: {{01: &h {HASH}, 1: *h, no: *h}}\n\
         users: [{{username: 1.10, password: *h, tenants: [2024.10], permissions: [read]}}]"
    );
    let users = parse(&text).unwrap().users.passwords;
    assert_eq!(users.keys().collect::<Vec<_>>(), ["01", "1", "1.10", "no"]);
    assert!(users["1.10"].1.grants()[0].tenants.has(&TenantName::new("2024.10").unwrap()));
}

#[test]
fn what_is_harmless_to_ignore_is_named() {
    let config = parse(
        "tls_server_config: {cert_file: a, key_file: b, min_version: TLS10, \
         client_auth_type: RequestClientCert}\nrate_limit: {interval: 1s, burst: 5}",
    );
    let expected = ["min_version below TLS12", "client_auth_type: RequestClientCert", "rate_limit"];
    assert_eq!(config.unwrap().without_effect, expected);
}

#[tokio::test]
async fn a_wrong_password_is_checked_once() {
    let checks = Arc::new(AtomicUsize::new(0));
    let counter = checks.clone();
    let blocking = Blocking::new(move |work| {
        counter.fetch_add(1, Ordering::Relaxed);
        work();
    });
    let users = Users::new(parse(&format!("basic_auth_users: {{ops: {HASH}}}")).unwrap().users);
    for (name, password, is_right, count) in [
        ("ops", "wrong", false, 1),
        ("ops", "wrong", false, 1),
        ("new", "secret", false, 2),
        ("new", "secret", false, 2),
        ("ops", "secret", true, 3),
    ] {
        let login = Credentials::Password(name.to_owned(), password.to_owned());
        let found = users.identify(login, &blocking).await.unwrap();
        assert_eq!((found.is_some(), checks.load(Ordering::Relaxed)), (is_right, count));
    }
    users.replace(parse(&format!("basic_auth_users: {{new: {HASH}}}")).unwrap().users);
    let login = Credentials::Password("new".to_owned(), "secret".to_owned());
    assert!(users.identify(login, &blocking).await.unwrap().is_some(), "the user exists now");
}

#[tokio::test]
async fn guesses_for_one_user_leave_a_check_for_others() {
    let started = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let unfinished = started.clone();
    let stuck = Blocking::new(move |work| unfinished.lock().push(work));
    let file = format!("basic_auth_users: {{ops: {HASH}, team: {HASH}}}");
    let users = Users::new(parse(&file).unwrap().users);
    for guess in 0..20 {
        let login = Credentials::Password("ops".to_owned(), guess.to_string());
        assert!(users.identify(login, &stuck).now_or_never().is_none());
    }
    assert_eq!(started.lock().len(), 1);
    let login = Credentials::Password("team".to_owned(), "secret".to_owned());
    assert!(users.identify(login, &Blocking::inline()).await.unwrap().is_some());
}

#[test]
fn a_wrong_file_says_what_is_wrong() {
    let user = |rest: &str| format!("users: [{{username: u, {rest}}}]");
    let rights = "tenants: [a], permissions: [read]";
    let tls = "tls_server_config: {cert_file: a, key_file: b";
    for (text, part) in [
        ("tls_server_config: {cert: a}".to_owned(), "needs key_file or key"),
        (format!("{tls}, max_version: TLS11}}"), "only TLS12 and TLS13"),
        (format!("{tls}, client_auth_type: Any}}"), "none of NoClientCert"),
        (format!("{tls}, client_allowed_sans: [a]}}"), "needs client_auth_type"),
        (
            format!("{tls}, client_auth_type: RequireAnyClientCert, client_allowed_sans: []}}"),
            "is empty",
        ),
        (
            format!(
                "{tls}, client_auth_type: RequireAnyClientCert}}\n{}",
                user(&format!("{rights}, client_san: u.example"))
            ),
            "set it to VerifyClientCertIfGiven",
        ),
        (format!("basic_auth_users: {{a: {HASH}, a: {HASH}}}"), "twice"),
        ("basic_auth_user: {}".to_owned(), "basic_auth_user"),
        ("basic_auth_users: {a: secret}".to_owned(), "htpasswd"),
        (format!("basic_auth_users: {{'a:b': '{HASH}'}}"), "a:b"),
        (user("tenants: [a], permissions: [read]"), "needs one of"),
        (user(&format!("{rights}, bearer_token_sha256: 12")), "sha256sum"),
        (user(&format!("{rights}, client_san: u.example")), "client_auth_type"),
        (user("password: x, tenants: [a/b], permissions: [read]"), "a/b"),
        (user("password: x, tenants: [a], permissions: [all]"), "all"),
        (
            "tls_server_config: {cert_file: a, key_file: b, client_ca_file: c}".to_owned(),
            "need each",
        ),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(part), "{text}: {error}");
    }
}
