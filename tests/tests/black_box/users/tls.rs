//! HTTP ports with TLS: certificates expire and change, and Grafana logs in.

use std::net::SocketAddr;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use rustls::ClientConfig;
use tests::clock::{beside, now_ms, pause, wait_for};
use tests::http::{Framing, Request, Response};
use tests::node::READY_LIMIT;
use tests::query::{form_text, seconds};
use tests::tls::{self, Ca};
use tests::{Cluster, ClusterPlan, write};

use super::endpoints::{body_of, tenants_in};
use super::{HASH, OPS, RELOAD_LIMIT, digest_of};

const SERVER_NAME: &str = "127.0.0.1";
const CLIENT_NAME: &str = "client.example";
/// `team:secret`.
const PASSWORD: &str = "Basic dGVhbTpzZWNyZXQ=";
const WRITE_EVERY: Duration = Duration::from_millis(20);

/// The file of `--http.config`. The user `guest` has the given token.
fn web_config(token: &str) -> String {
    let own = "tenants: [team-a], permissions: [read, write]";
    let steady = digest_of("steady");
    let guest = digest_of(token);
    format!(
        "tls_server_config: {{cert_file: server.crt, key_file: server.key, client_ca_file: ca.crt, \
         client_auth_type: VerifyClientCertIfGiven}}\n\
         basic_auth_users: {{ops: '{HASH}'}}\n\
         users:\n\
         - {{username: team, password: '{HASH}', {own}}}\n\
         - {{username: steady, bearer_token_sha256: '{steady}', {own}}}\n\
         - {{username: client, client_san: {CLIENT_NAME}, {own}}}\n\
         - {{username: guest, bearer_token_sha256: '{guest}', {own}}}\n"
    )
}

fn node_with_tls() -> (Cluster, Ca) {
    let mut cluster = ClusterPlan::of(1).make();
    let ca = Ca::create(cluster.folder());
    ca.sign(SERVER_NAME).save(cluster.folder(), "server");
    let path = cluster.folder().join("web.yml");
    tls::replace(&path, &web_config("old"));
    let node = &mut cluster.nodes[0];
    node.flags.push(format!("--http.config={}", path.display()));
    node.start();
    let client = Client::with_header(&ca, OPS);
    wait_for("the node to take writes", READY_LIMIT, || {
        node.process().assert_runs();
        succeeded(client.ask(node.at.http, "GET", "/-/ready", ""))?;
        succeeded(client.write(node.at.write, "team-a"))
    });
    (cluster, ca)
}

fn succeeded(answer: Result<Response, String>) -> Result<Response, String> {
    let response = answer?;
    if response.is_success() { Ok(response) } else { Err(format!("{response:?}")) }
}

struct Client {
    tls: ClientConfig,
    authorization: Option<&'static str>,
}

impl Client {
    fn with_header(ca: &Ca, authorization: &'static str) -> Client {
        Client { tls: ca.client(None), authorization: Some(authorization) }
    }

    /// Clients of `team-a`: by password, by token and by certificate.
    fn of_each_kind(ca: &Ca) -> [Client; 3] {
        [
            Client::with_header(ca, PASSWORD),
            Client::with_header(ca, "Bearer steady"),
            Client { tls: ca.client(Some(&ca.sign(CLIENT_NAME))), authorization: None },
        ]
    }

    fn write(&self, address: SocketAddr, tenant: &str) -> Result<Response, String> {
        let mut headers = vec![("Content-Encoding", "snappy"), (write::TENANT_HEADER, tenant)];
        headers.extend(self.authorization.map(|value| ("Authorization", value)));
        let body = body_of(tenant);
        let path = write::RECEIVE;
        let framing = Framing::Length;
        let request = Request { method: "POST", path, headers: &headers, body: &body, framing };
        tls::send(&self.tls, address, &request)
    }

    fn ask(
        &self,
        at: SocketAddr,
        method: &str,
        path: &str,
        form: &str,
    ) -> Result<Response, String> {
        let mut headers = vec![("Content-Type", "application/x-www-form-urlencoded")];
        headers.extend(self.authorization.map(|value| ("Authorization", value)));
        let with_form = format!("{path}?{form}");
        let (path, body) = if method == "GET" { (with_form.as_str(), "") } else { (path, form) };
        let body = body.as_bytes();
        let request = Request { method, path, headers: &headers, body, framing: Framing::Length };
        tls::send(&self.tls, at, &request)
    }
}

#[test]
fn an_expired_client_certificate_is_refused() {
    let (cluster, ca) = node_with_tls();
    let at = cluster.nodes[0].at;
    // The handshake fails, so an expired certificate gets no status at all.
    for (shown, expected) in [
        (ca.sign_expired(CLIENT_NAME), [None, None]),
        (ca.sign("other.example"), [Some(401), Some(401)]),
        (ca.sign(CLIENT_NAME), [Some(204), Some(200)]),
    ] {
        let client = Client { tls: ca.client(Some(&shown)), authorization: None };
        let written = client.write(at.write, "team-a");
        let read = client.ask(at.http, "GET", "/api/v1/query", "query=up");
        let what = format!("{written:?} {read:?}");
        assert_eq!([written, read].map(|answer| answer.ok().map(|r| r.status)), expected, "{what}");
    }
}

#[test]
fn a_new_certificate_and_new_users_under_load_refuse_no_write() {
    let (cluster, ca) = node_with_tls();
    let at = cluster.nodes[0].at;
    let old = Client::with_header(&ca, "Bearer old");
    let new = Client::with_header(&ca, "Bearer new");
    assert_eq!(old.write(at.write, "team-a").expect("an answer").status, 204);
    assert_eq!(new.write(at.write, "team-a").expect("an answer").status, 401);

    let clients = Client::of_each_kind(&ca);
    let (running, stop) = mpsc::channel::<()>();
    let writer = beside(move || {
        let mut is_last = false;
        while !is_last {
            // The last round begins after the change.
            is_last = stop.try_recv() == Err(TryRecvError::Disconnected);
            for client in &clients {
                succeeded(client.write(at.write, "team-a")).expect("no write is refused");
            }
            pause(WRITE_EVERY);
        }
    });

    let next = ca.sign(SERVER_NAME);
    next.save(cluster.folder(), "server");
    tls::replace(&cluster.folder().join("web.yml"), &web_config("new"));
    wait_for("the new token", RELOAD_LIMIT, || succeeded(new.write(at.write, "team-a")));
    assert_eq!(old.write(at.write, "team-a").expect("an answer").status, 401);
    for address in [at.write, at.http] {
        assert_eq!(tls::served(&new.tls, address), next.der(), "{address}");
    }
    drop(running);
    writer.join().expect("no write is refused");
}

/// Each kind of request of `grafana.rs`: methods, path, form, and whether the answer has data.
const GRAFANA: [(&str, &str, &str, bool); 12] = [
    ("POST GET", "query", "query=1%2B1", false),
    ("GET", "status/buildinfo", "", false),
    ("POST GET", "query", "query=up", true),
    ("POST GET", "query_range", "query=up&step=15&timeout=60s", true),
    ("POST GET", "query_exemplars", "query=up", false),
    ("POST GET", "labels", "", true),
    ("POST GET", "series", "match%5B%5D=up", true),
    ("GET", "label/job/values", "match%5B%5D=up", true),
    ("GET", "metadata", "limit=1000", true),
    ("GET", "rules", "", false),
    ("GET", "alerts", "", false),
    ("GET", "status/flags", "", false),
];

#[test]
fn grafana_reads_by_password_token_and_certificate() {
    let (cluster, ca) = node_with_tls();
    let at = cluster.nodes[0].at;
    succeeded(Client::with_header(&ca, OPS).write(at.write, "team-b")).expect("ops may write");
    let now = now_ms();
    let times = [("start", seconds(now - 300_000)), ("end", seconds(now)), ("time", seconds(now))];
    let stranger = Client { tls: ca.client(None), authorization: None };
    let clients = Client::of_each_kind(&ca);
    for (methods, path, form, has_data) in GRAFANA {
        let path = format!("/api/v1/{path}");
        let form = format!("{}&{form}", form_text(&times));
        let expected: &[&str] = if has_data { &["team-a"] } else { &[] };
        for method in methods.split(' ') {
            let refused = stranger.ask(at.http, method, &path, &form).expect("an answer");
            assert_eq!(refused.status, 401, "{method} {path}");
            for client in &clients {
                let response = client.ask(at.http, method, &path, &form).expect("an answer");
                let what = format!("{:?} {method} {path}: {}", client.authorization, response.body);
                assert_eq!(response.status, 200, "{what}");
                assert_eq!(tenants_in(&response.body), expected, "{what}");
            }
        }
    }
}
