//! Users of `--http.config`: who may ask what, how real Prometheus servers log in, and how the file
//! changes while a node runs.

mod audit;
mod commands;
pub mod endpoints;
mod enforced_tenancy;
mod issuers;
mod login_variable;
mod selectors;
mod tls;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tests::clock::{now_ms, wait_for};
use tests::http::{self, Framing, Request};
use tests::prometheus::{Prometheus, PrometheusPlan};
use tests::{Cluster, ClusterPlan, Node, parts, ports, write};

/// Longest wait for a changed file to count.
const RELOAD_LIMIT: Duration = Duration::from_secs(30);
/// Longest wait for samples to arrive.
const ARRIVAL_LIMIT: Duration = Duration::from_secs(60);

/// The word `secret`, hashed by bcrypt with its lowest cost.
const HASH: &str = "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

/// The digest of the token `writer`, by sha256sum.
const WRITER: &str = "b93006774cbdd4b299389a03ac3d88c3a76b460d538795bc12718011a909fba5";

/// Users with tokens: each token is the user's name. `sha256sum` made the digests.
pub const USERS: &str = "\
users:
- username: writer
  bearer_token_sha256: b93006774cbdd4b299389a03ac3d88c3a76b460d538795bc12718011a909fba5
  tenants: [a]
  permissions: [write]
- username: gateway
  bearer_token_sha256: 4ea5ee68fea05586106890ded5733820bb77d919cda27bc4b8139b7cd33b8889
  tenants: [a, b]
  permissions: [write]
- username: reader
  bearer_token_sha256: 3d0941964aa3ebdcb00ccef58b1bb399f9f898465e9886d5aec7f31090a0fb30
  tenants: [a]
  permissions: [read]
- username: viewer
  bearer_token_sha256: d35ca5051b82ffc326a3b0b6574a9a3161dee16b9478a199ee39cd803ce5b799
  tenants: ['*']
  permissions: [read]
";

/// Name and password of a user with all permissions.
const OPS: &str = "Basic b3BzOnNlY3JldA==";

/// The value of `bearer_token_sha256` for a token.
pub fn digest_of(token: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn file() -> String {
    format!("basic_auth_users: {{ops: '{HASH}'}}\n{USERS}")
}

/// A node with these users, and the folder of their file.
fn node_with_users() -> (Cluster, tempfile::TempDir) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("web.yml");
    std::fs::write(&path, file()).expect("a temporary directory is writable");
    let cluster = ClusterPlan::of(1).flag(&format!("--http.config={}", path.display())).start();
    (cluster, folder)
}

/// Status of a request with this header `Authorization`; `""` for none.
fn status(address: SocketAddr, method: &str, path: &str, authorization: &str) -> u16 {
    let headers = [("Authorization", authorization)];
    let headers = if authorization.is_empty() { &[][..] } else { &headers };
    let request = Request { method, path, headers, body: &[], framing: Framing::Length };
    http::send(address, &request).expect("an answer").status
}

/// Status of a write with these tenant headers.
fn write_status(node: &Node, authorization: &str, tenants: &[&str]) -> u16 {
    let series = [(write::labels(&[("__name__", "up")]), vec![(now_ms(), 1.0)])];
    let mut headers = vec![("Content-Encoding", "snappy")];
    if !authorization.is_empty() {
        headers.push(("authorization", authorization));
    }
    headers.extend(tenants.iter().map(|tenant| (write::TENANT_HEADER, *tenant)));
    let body = write::body(&series);
    let path = write::RECEIVE;
    let request =
        Request { method: "POST", path, headers: &headers, body: &body, framing: Framing::Length };
    http::send(node.at.write, &request).expect("an answer").status
}

#[test]
fn each_user_gets_what_its_permissions_allow() {
    let (cluster, _folder) = node_with_users();
    let node = &cluster.nodes[0];
    let asked = [
        ("GET", "/-/ready"),
        ("GET", "/graph"),
        ("GET", "/api/v1/query?query=up"),
        ("GET", "/api/v1/status/buildinfo"),
        ("GET", "/metrics"),
        ("GET", "/api/v1/granary/ring"),
        ("GET", "/api/v1/granary/tenants"),
        ("POST", "/api/v1/granary/tenants/x/route?hashring=default"),
        ("GET", "/api/v1/%71uery?query=up"),
    ];
    // The answers in that order, then that to a write without a tenant.
    let table = [
        ("", [200, 200, 401, 401, 401, 401, 401, 401, 401], 401),
        ("Bearer wrong", [200, 200, 401, 401, 401, 401, 401, 401, 401], 401),
        (OPS, [200, 200, 200, 200, 200, 200, 200, 200, 200], 204),
        ("Bearer writer", [200, 200, 403, 403, 403, 403, 403, 403, 403], 204),
        ("Bearer reader", [200, 200, 200, 200, 403, 403, 200, 403, 403], 403),
        ("Bearer viewer", [200, 200, 200, 200, 200, 200, 200, 403, 403], 403),
    ];
    for (user, expected, written) in table {
        for ((method, path), expected) in asked.iter().zip(expected) {
            assert_eq!(status(node.at.http, method, path, user), expected, "{user} {path}");
        }
        assert_eq!(write_status(node, user, &[]), written, "{user} writes");
    }
    for (user, tenants, expected) in [
        ("Bearer writer", &["a"][..], 204),
        ("Bearer writer", &["b"], 403),
        ("Bearer writer", &["a", "a"], 400),
        ("Bearer writer", &[""], 204),
        ("Bearer gateway", &["b"], 204),
        ("Bearer gateway", &[], 400),
        ("Bearer gateway", &["c"], 403),
        (OPS, &["new"], 204),
    ] {
        assert_eq!(write_status(node, user, tenants), expected, "{user} {tenants:?}");
    }
}

#[test]
fn a_changed_file_counts_and_a_broken_one_does_not() {
    let (mut cluster, folder) = node_with_users();
    let node = &mut cluster.nodes[0];
    let path = folder.path().join("web.yml");
    std::fs::write(&path, "users: [{username: x}]").expect("the file is writable");
    let log = node.wait_log("a file is not taken", RELOAD_LIMIT);
    assert!(log.contains("tenants"), "the reason is missing: {log}");
    assert_eq!(write_status(node, "Bearer writer", &[]), 204, "the old users still count");
    let next = file().replace(
        "b93006774cbdd4b299389a03ac3d88c3a76b460d538795bc12718011a909fba5",
        "c6c1c9a9c8543f1e4cd980064cf1625eeb61a90703b2464fff039f21682508b3",
    );
    std::fs::write(&path, next).expect("the file is writable");
    wait_for("the new token", RELOAD_LIMIT, || match write_status(node, "Bearer next", &[]) {
        204 => Ok(()),
        status => Err(format!("status {status}")),
    });
    assert_eq!(write_status(node, "Bearer writer", &[]), 401);
}

#[test]
fn a_port_for_other_machines_needs_users() {
    let mut cluster = ClusterPlan::of(1).make();
    cluster.nodes[0].at.http = SocketAddr::from(([0, 0, 0, 0], 0));
    let output = cluster.nodes[0].command().output().expect("granary can be run");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("--http.anonymous"), "{error}");
}

/// Writes a CA, and certificates that it signed: `server` for this machine, `client` with a name,
/// and `tenant` with a tenant.
fn write_certificates(folder: &Path) {
    let save = |name: &str, pem: String| {
        std::fs::write(folder.join(name), pem).expect("a temporary directory is writable");
    };
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    save("ca.crt", params.self_signed(&key).expect("a certificate").pem());
    let issuer = Issuer::new(params, key);
    for (file, name, tenant) in [
        ("server", "127.0.0.1", "none"),
        ("client", "team-c.example", "none"),
        ("tenant", "other.example", "d"),
    ] {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a valid name");
        params.distinguished_name.push(DnType::CommonName, tenant);
        let certificate = params.signed_by(&key, &issuer).expect("a certificate");
        save(&format!("{file}.crt"), certificate.pem());
        save(&format!("{file}.key"), key.serialize_pem());
    }
}

#[test]
fn prometheus_logs_in_by_password_token_and_certificate() {
    let Some(prometheus) = parts::program("prometheus") else { return };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let at = folder.path().display();
    write_certificates(folder.path());
    let may_write = "permissions: [write]";
    let users = format!(
        "tls_server_config: {{cert_file: server.crt, key_file: server.key, client_ca_file: ca.crt, \
         client_auth_type: VerifyClientCertIfGiven}}\n\
         basic_auth_users: {{ops: '{HASH}'}}\n\
         users:\n\
         - {{username: team-a, password: '{HASH}', tenants: [a], {may_write}}}\n\
         - {{username: team-b, bearer_token_sha256: {WRITER}, tenants: [b], {may_write}}}\n\
         - {{username: team-c, client_san: team-c.example, tenants: [c], {may_write}}}\n"
    );
    std::fs::write(folder.path().join("web.yml"), users).expect("the file is writable");
    let login = "basic_auth: {username: ops, password: secret}\ntls_config: {ca_file: ca.crt}\n";
    std::fs::write(folder.path().join("ops.yml"), login).expect("the file is writable");
    let plan = ClusterPlan::of(1).flag(&format!("--http.config={at}/web.yml"));
    let mut cluster = plan.flag("--receive.tenant-certificate-field=commonName").make();
    let node = &mut cluster.nodes[0];
    node.start();
    let write_url = format!("https://{}/api/v1/receive", node.at.write);
    let ca = format!("ca_file: '{at}/ca.crt'");
    let certificate = format!("cert_file: '{at}/client.crt', key_file: '{at}/client.key'");
    let of_tenant = format!("cert_file: '{at}/tenant.crt', key_file: '{at}/tenant.key'");
    let logins = [
        ("a", format!("basic_auth: {{username: team-a, password: secret}}, tls_config: {{{ca}}}")),
        ("b", format!("authorization: {{credentials: writer}}, tls_config: {{{ca}}}")),
        ("c", format!("tls_config: {{{ca}, {certificate}}}")),
        ("d", format!("tls_config: {{{ca}, {of_tenant}}}")),
    ];
    let mut servers = Vec::new();
    for (name, login) in &logins {
        let address = ports::free();
        let write_url = write_url.as_str();
        let plan = PrometheusPlan { name, address, targets: &[address], write_url, login };
        servers.push(Prometheus::start(&prometheus, folder.path(), &plan));
    }
    let url = format!("--node=https://{}", node.at.http);
    let login = format!("--http.config.file={at}/ops.yml");
    wait_for("samples of four tenants", ARRIVAL_LIMIT, || {
        let mut command = tests::node::granary();
        let output = command.args(["tenant", "ls", &url, &login]).output();
        let output = output.map_err(|error| error.to_string())?;
        let shown = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_there =
            |tenant: &str| shown.lines().any(|line| line.starts_with(&format!("{tenant} ")));
        match ["a", "b", "c", "d"].into_iter().all(is_there) {
            true => Ok(()),
            false => Err(format!("{shown}{}", String::from_utf8_lossy(&output.stderr))),
        }
    });
}
