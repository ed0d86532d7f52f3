//! JSON Web Tokens. `ui/test/single-sign-on.mjs` has a real provider, and `tests/kubernetes` the
//! tokens of pods.

mod grants;

use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use tests::clock::{now_ms, wait_for};
use tests::exporter::Exporter;
use tests::http::{self, Framing, Request, Response};
use tests::{Cluster, ClusterPlan, Node, parts};

use super::{ARRIVAL_LIMIT, USERS, write_status};

const RULES: &str = "audiences: [granary, grafana], rules: [\
    {name: own, tenants_from: {claim: groups, regex: team-(.+)}, permissions: [read, write]}, \
    {name: all, claims: {groups: viewers}, tenants: ['*'], permissions: [read]}, \
    {name: any, claims: {groups: gateways}, tenants: ['*'], permissions: [write]}, \
    {name: ops, claims: {groups: ops}, tenants: [a], permissions: [admin]}]";

fn start(issuer: &str, files: &[(&str, &str)]) -> Cluster {
    let mut cluster = ClusterPlan::of(1).make();
    let users =
        format!("{USERS}issuers: [{{name: sso, issuer: 'https://sso', {issuer}, {RULES}}}]");
    for (name, text) in files.iter().chain(&[("web.yml", users.as_str())]) {
        std::fs::write(cluster.folder().join(name), text).expect("the folder is writable");
    }
    let flag = format!("--http.config={}", cluster.folder().join("web.yml").display());
    let node = &mut cluster.nodes[0];
    node.flags.push(flag);
    node.start();
    node.wait_ready();
    cluster
}

/// Valid claims, with these changes. `null` removes one.
fn claims(changes: &Value) -> Value {
    let mut all = json!({
        "iss": "https://sso", "aud": "granary", "sub": "ann", "groups": ["team-a"],
        "exp": now_ms() / 1000 + 600,
    });
    let fields = all.as_object_mut().expect("an object");
    fields.extend(changes.as_object().cloned().unwrap_or_default());
    fields.retain(|_, value| !value.is_null());
    all
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

fn call(node: &Node, method: &str, path: &str, headers: &[(&str, &str)]) -> Response {
    let request = Request { method, path, headers, body: &[], framing: Framing::Length };
    http::send(node.at.http, &request).expect("a response")
}

fn get(node: &Node, path: &str, token: &str) -> Response {
    call(node, "GET", path, &[("Authorization", &format!("Bearer {token}"))])
}

/// A key of openssl, since ring makes none for RSA.
struct Signer {
    private: PrivatePkcs8KeyDer<'static>,
    public_pem: String,
}

impl Signer {
    fn new(options: &str) -> Option<Signer> {
        let openssl = parts::program("openssl")?;
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let [_, public] = [format!("genpkey -algorithm {options} -out"), "pkey -pubout -in".into()]
            .map(|words| Command::new(&openssl).args(words.split(' ')).arg(file.path()).output());
        Some(Signer {
            private: PrivatePkcs8KeyDer::from_pem_file(file.path()).expect("a key"),
            public_pem: String::from_utf8(public.expect("openssl runs").stdout).expect("PEM"),
        })
    }

    fn sign(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        let der = self.private.secret_pkcs8_der();
        let random = SystemRandom::new();
        let padding: &dyn signature::RsaEncoding = match algorithm {
            "RS256" => &signature::RSA_PKCS1_SHA256,
            "RS384" => &signature::RSA_PKCS1_SHA384,
            "RS512" => &signature::RSA_PKCS1_SHA512,
            "PS256" => &signature::RSA_PSS_SHA256,
            "PS384" => &signature::RSA_PSS_SHA384,
            "PS512" => &signature::RSA_PSS_SHA512,
            "EdDSA" => {
                let key = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).expect("a key");
                return key.sign(message).as_ref().to_vec();
            }
            _ => {
                let curve = match algorithm {
                    "ES256" => &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
                    _ => &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
                };
                let key = EcdsaKeyPair::from_pkcs8(curve, der).expect("a key");
                return key.sign(&random, message).expect("signed").as_ref().to_vec();
            }
        };
        let mut signed = vec![0; 256];
        let key = RsaKeyPair::from_pkcs8(der).expect("a key");
        key.sign(padding, &random, message, &mut signed).expect("signed");
        signed
    }

    fn token(&self, algorithm: &str, changes: &Value) -> String {
        token(&json!({"alg": algorithm}), &claims(changes), |text| self.sign(algorithm, text))
    }
}

#[test]
fn only_a_genuine_token_for_this_audience_and_time_is_accepted() {
    let kinds = ["RSA", "EC -pkeyopt group:P-256", "EC -pkeyopt group:P-384", "ED25519", "RSA"];
    let [Some(rsa), Some(p256), Some(p384), Some(ed), Some(foreign)] = kinds.map(Signer::new)
    else {
        return;
    };
    let pem = [&rsa, &p256, &p384, &ed].map(|key| key.public_pem.as_str()).concat();
    let cluster = start("keys_file: keys.pem", &[("keys.pem", &pem)]);
    let node = &cluster.nodes[0];
    let now_s = now_ms() / 1000;
    let none = json!({});
    let mut table = Vec::from_iter(
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]
            .map(|it| (rsa.token(it, &none), 200, "")),
    );
    for (key, algorithm) in [(&p256, "ES256"), (&p384, "ES384"), (&ed, "EdDSA")] {
        table.push((key.token(algorithm, &none), 200, ""));
    }
    for (changes, status, reason) in [
        (json!({"aud": ["other", "granary"], "exp": now_s as f64 + 600.5}), 200, ""),
        (json!({"exp": now_s - 10, "nbf": now_s + 10}), 200, ""),
        (json!({"iss": "https://sso/"}), 401, "issuer \\\"https://sso/\\\" is not in"),
        (json!({"iss": null}), 401, "is not in"),
        (json!({"iss": ["https://sso"]}), 401, "is not in"),
        (json!({"aud": "other"}), 401, "audience \\\"other\\\""),
        (json!({"aud": []}), 401, "audience"),
        (json!({"aud": null}), 401, "audience"),
        (json!({"exp": now_s - 2 * 24 * 3600}), 401, "expired at"),
        (json!({"exp": null}), 401, "has no exp"),
        (json!({"exp": "never"}), 401, "exp is no time"),
        (json!({"exp": now_ms()}), 401, "exp is no time"),
        (json!({"nbf": "0"}), 401, "nbf is no time"),
        (json!({"sub": null}), 401, "has no sub"),
        (json!({"sub": null, "appid": "sender"}), 200, ""),
        (json!({"filler": "x".repeat(30_000)}), 401, "at most 32768"),
        (json!({"groups": ["choir"]}), 403, "no rule"),
        (json!({"groups": {"team-a": false}}), 403, "no rule"),
        (json!({"groups": null, "_claim_names": {"groups": "src1"}}), 403, "too many values"),
        (
            json!({"groups": Vec::from_iter((0..401).map(|n| format!("team-{n}")))}),
            403,
            "at most 400",
        ),
    ] {
        table.push((rsa.token("RS256", &changes), status, reason));
    }
    let genuine = rsa.token("RS256", &none);
    let (message, signed) = genuine.rsplit_once('.').unwrap();
    let as_secret =
        aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, rsa.public_pem.as_bytes());
    let valid = claims(&none);
    let unsigned = "no key of issuer sso has signed";
    table.extend([
        (foreign.token("RS256", &none), 401, unsigned),
        (format!("{message}."), 401, unsigned),
        (format!("{message}.{}", &signed[4..]), 401, unsigned),
        (
            token(&json!({"alg": "RS256"}), &claims(&json!({"sub": "bob"})), |_| {
                BASE64.decode(signed).unwrap()
            }),
            401,
            unsigned,
        ),
        (token(&json!({"alg": "PS256"}), &valid, |text| rsa.sign("RS256", text)), 401, unsigned),
        (token(&json!({"alg": "ES256"}), &valid, |_| vec![0; 64]), 401, unsigned),
        (
            token(&json!({"alg": "RS256", "crit": ["x"]}), &valid, |text| rsa.sign("RS256", text)),
            401,
            unsigned,
        ),
        (token(&json!({"alg": "none"}), &valid, |_| Vec::new()), 401, "one of the algorithms"),
        (
            token(&json!({"alg": "HS256"}), &valid, |text| {
                aws_lc_rs::hmac::sign(&as_secret, text).as_ref().to_vec()
            }),
            401,
            "one of the algorithms",
        ),
        ("a.b.c".to_owned(), 401, "is no JWT"),
        (message.to_owned(), 401, "missing or wrong"),
    ]);
    for (number, (token, status, reason)) in table.iter().enumerate() {
        let response = get(node, "/api/v1/query?query=up", token);
        assert!(
            response.status == *status && response.body.contains(reason),
            "{number}: {response:?}"
        );
        let written = write_status(node, &format!("Bearer {token}"), &[]);
        // The token may be a genuine one whose key was replaced.
        let refused = if *reason == unsigned { 503 } else { *status };
        assert_eq!(written, if *status == 200 { 204 } else { refused }, "{number}");
    }
    // Prometheus would drop the samples that it sends until it has renewed such a token.
    for (changes, reason) in
        [(json!({"exp": now_s - 120}), "expired at"), (json!({"nbf": now_s + 300}), "valid before")]
    {
        let token = rsa.token("RS256", &changes);
        let response = get(node, "/api/v1/query?query=up", &token);
        assert!(response.status == 401 && response.body.contains(reason), "{response:?}");
        assert_eq!(write_status(node, &format!("Bearer {token}"), &[]), 503);
    }
    assert!(!node.log_text().contains("eyJ"), "a token is in the log");
    each_rule_holds_for_its_own_tenants(node, &ed);
}

fn each_rule_holds_for_its_own_tenants(node: &Node, key: &Signer) {
    let changes = json!({"groups": ["team-b", "viewers", "ops"], "email": "ann@example.org"});
    let token = key.token("EdDSA", &changes);
    let bearer = format!("Bearer {token}");
    assert_eq!([&["b"], &["a"]].map(|tenant| write_status(node, &bearer, tenant)), [204, 403]);
    for (path, status) in
        [("tenants/a/unroute", 200), ("tenants/b/unroute", 403), ("bucket/own", 403)]
    {
        let path = format!("/api/v1/granary/{path}");
        assert_eq!(
            call(node, "POST", &path, &[("Authorization", &bearer)]).status,
            status,
            "{path}"
        );
    }
    assert!(node.log_text().contains("user=sso:ann@example.org"), "the audit log names nobody");
    let shown: Value =
        serde_json::from_str(&get(node, "/api/v1/granary/whoami", &token).body).expect("JSON");
    let own = json!({"rule": "rule own", "tenants": ["b"], "permissions": ["write", "read"], "selectors": []});
    assert_eq!(shown["grants"][0], own);

    // A rule for all tenants does not change which ones the user's other requests mean.
    let both = key.token("EdDSA", &json!({"groups": ["team-b", "gateways"]}));
    assert_eq!(write_status(node, &format!("Bearer {both}"), &[]), 400);
    let named = [("Authorization", &*bearer), ("THANOS-TENANT", "b")];
    let seen = call(node, "GET", TENANT_NAMES, &named).body;
    assert!(seen.contains(r#"["b"]"#), "{seen}");

    let of_grafana = key.token("EdDSA", &json!({"aud": "grafana"}));
    let without_groups = format!("Bearer {}", key.token("EdDSA", &json!({"groups": null})));
    for (access_token, alone) in [("Bearer opaque", 401), (&without_groups, 403)] {
        let forwarded = [("Authorization", access_token), ("X-ID-Token", of_grafana.as_str())];
        assert_eq!(call(node, "GET", "/api/v1/query?query=up", &forwarded).status, 200);
        assert_eq!(call(node, "GET", "/api/v1/query?query=up", &forwarded[..1]).status, alone);
    }
    // Whatever the data source sends, the person sees only its own tenants.
    let of_both = key.token("EdDSA", &json!({"aud": "grafana", "groups": ["team-a", "team-b"]}));
    for (beside, id_token, expected) in [
        (&*without_groups, &of_grafana, r#"["a"]"#),
        (&*bearer, &of_grafana, r#"["a"]"#),
        ("Bearer opaque", &of_both, r#"["a","b"]"#),
        ("Bearer reader", &of_both, "a second identity"),
        ("Basic bm86Ym9keQ==", &of_both, "a second identity"),
        (&*bearer, &key.token("EdDSA", &json!({"aud": "other"})), "unauthorized"),
    ] {
        let forwarded = [("Authorization", beside), ("X-ID-Token", id_token.as_str())];
        let seen = call(node, "GET", TENANT_NAMES, &forwarded).body;
        assert!(seen.contains(expected), "{expected}: {seen}");
    }
    let of_viewer = key.token("EdDSA", &json!({"aud": "grafana", "groups": ["viewers"]}));
    let named = [("X-ID-Token", of_viewer.as_str()), ("THANOS-TENANT", "b")];
    let seen = call(node, "GET", TENANT_NAMES, &named).body;
    assert!(seen.contains(r#"["b"]"#), "{seen}");
    let policy =
        [("Authorization", &*bearer), ("X-Prom-Label-Policy", "a:{}"), ("THANOS-TENANT", "b")];
    assert_eq!(call(node, "GET", "/api/v1/query?query=up", &policy).status, 403);
}

const TENANT_NAMES: &str = "/api/v1/label/tenant_id/values?tenant_label=true";

static PUBLISHED: Mutex<u8> = Mutex::new(1);
static FETCHES: AtomicUsize = AtomicUsize::new(0);

fn seeded(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("any seed will do")
}

fn key_set(_: u64) -> Vec<u8> {
    FETCHES.fetch_add(1, Ordering::Relaxed);
    let number = *PUBLISHED.lock().expect("no panic");
    let x = BASE64.encode(seeded(number).public_key());
    let own = json!({"kty": "OKP", "crv": "Ed25519", "x": x, "kid": number.to_string()});
    let others = [
        json!({"kty": "RSA", "use": "enc", "alg": "RSA-OAEP", "n": "AQAB", "e": "AQAB"}),
        json!({"kty": "new"}),
    ];
    json!({"keys": [others[0], others[1], own]}).to_string().into_bytes()
}

/// The statuses of a read and of a write.
fn status_with_key(node: &Node, number: u8) -> [u16; 2] {
    let header = json!({"alg": "EdDSA", "kid": number.to_string()});
    let changes = json!({"groups": ["team-a", "viewers"]});
    let token =
        token(&header, &claims(&changes), |text| seeded(number).sign(text).as_ref().to_vec());
    let read = get(node, "/metrics", &token);
    assert!(!read.is_success() || read.body.contains("issuer_failing_seconds{issuer=\"sso\"}"));
    [read.status, write_status(node, &format!("Bearer {token}"), &[])]
}

#[test]
fn keys_rotate_and_outlast_a_restart_while_the_issuer_is_down() {
    let issuer = Exporter::serving("application/json", key_set);
    let mut cluster = start(&format!("jwks_url: 'http://{}/metrics'", issuer.address), &[]);
    let node = &mut cluster.nodes[0];
    assert_eq!(status_with_key(node, 1), [200, 204]);
    *PUBLISHED.lock().unwrap() = 2;
    let before = FETCHES.load(Ordering::Relaxed);
    std::thread::scope(|scope| {
        let node = &*node;
        for unknown in 10..40 {
            scope.spawn(move || assert_eq!(status_with_key(node, unknown), [401, 503]));
        }
        assert_eq!(status_with_key(node, 2), [200, 204], "a new key works at once");
    });
    assert!(FETCHES.load(Ordering::Relaxed) - before <= 5, "unknown keys flood the issuer");

    drop(issuer);
    node.kill();
    node.start();
    node.wait_ready();
    node.wait_log("the keys of an issuer cannot be fetched", ARRIVAL_LIMIT);
    wait_for("a write with the saved key", ARRIVAL_LIMIT, || match status_with_key(node, 2) {
        [200, 204] => Ok(()),
        statuses => Err(format!("{statuses:?}")),
    });
    assert_eq!(status_with_key(node, 3), [503, 503], "it may be the issuer's next key");
}

#[test]
fn a_node_that_lacks_the_issuer_so_far_asks_senders_to_retry() {
    let Some(key) = Signer::new("ED25519") else { return };
    let mut cluster = ClusterPlan::of(2).make();
    let folder = cluster.folder().to_owned();
    std::fs::write(folder.join("key.pem"), &key.public_pem).unwrap();
    let issuers =
        format!("issuers: [{{name: sso, issuer: 'https://sso', keys_file: key.pem, {RULES}}}]");
    for (node, more) in cluster.nodes.iter_mut().zip([issuers.as_str(), ""]) {
        let path = folder.join(format!("{}.yml", node.name));
        std::fs::write(&path, format!("{USERS}{more}")).unwrap();
        node.flags.push(format!("--http.config={}", path.display()));
        node.start();
    }
    cluster.wait_ready();
    let bearer = format!("Bearer {}", key.token("EdDSA", &json!({})));
    wait_for("a response that is retried", ARRIVAL_LIMIT, || {
        let statuses =
            Vec::from_iter(cluster.nodes.iter().map(|it| write_status(it, &bearer, &[])));
        if statuses == [204, 503] { Ok(()) } else { Err(format!("{statuses:?}")) }
    });
    wait_for("the same for a tenant that another file may allow", ARRIVAL_LIMIT, || {
        match write_status(&cluster.nodes[0], &bearer, &["b"]) {
            503 => Ok(()),
            status => Err(status.to_string()),
        }
    });
    assert_eq!(write_status(&cluster.nodes[1], "Bearer wrong", &[]), 401);
}
