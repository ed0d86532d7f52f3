//! Commands reach a node through a plain proxy, and over TLS with a self-signed certificate.

use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use tests::clock::wait_for;
use tests::node::{READY_LIMIT, granary};
use tests::process::Process;
use tests::tls::replace;
use tests::{ClusterPlan, parts, ports};

/// The output of a command, or its error.
fn run(words: &str) -> Result<String, String> {
    let output = granary().args(words.split(' ')).output().expect("granary runs");
    let [out, error] =
        [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    if output.status.success() { Ok(out) } else { Err(error) }
}

#[test]
fn changes_pass_a_proxy_that_forwards_in_http_1_0() {
    let Some(nginx) = parts::program("nginx") else { return };
    let cluster = ClusterPlan::of(1).start();
    let folder = cluster.folder();
    let address = ports::free();
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path {it};"));
    let config = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}} http {{ \
         access_log off; {} server {{ listen {address}; location / {{ proxy_http_version 1.0; \
         proxy_pass http://{}; }} }} }}",
        paths.concat(),
        cluster.nodes[0].at.http
    );
    replace(&folder.join("nginx.conf"), &config);
    let mut command = Command::new(nginx);
    command.args(["-c", "nginx.conf", "-p"]).arg(folder);
    let _proxy = Process::start("nginx", &mut command, &folder.join("nginx.log"));
    wait_for("the proxy", READY_LIMIT, || run(&format!("status --node={address}")));
    run(&format!("tenant unroute a --node={address}")).unwrap();
    for change in ["ring drain x", "ring undrain x", "queries cancel 0"] {
        let error = run(&format!("{change} --node={address}")).unwrap_err();
        assert!(error.contains("(status 404)"), "{change}: {error}");
    }
}

#[test]
fn a_self_signed_certificate_works_once_ca_file_has_it() {
    let mut cluster = ClusterPlan::of(2).make();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    for (name, text) in [
        ("self.crt", params.self_signed(&key).unwrap().pem().as_str()),
        ("self.key", &key.serialize_pem()),
        ("web.yml", "tls_server_config: {cert_file: self.crt, key_file: self.key}"),
        ("client.yml", "tls_config: {ca_file: self.crt}"),
    ] {
        replace(&cluster.folder().join(name), text);
    }
    let at = cluster.folder().display().to_string();
    cluster.nodes[1].flags.push(format!("--http.config={at}/web.yml"));
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--cluster.secret-file"));
        node.flags.extend([
            format!("--grpc-server-tls-cert={at}/self.crt"),
            format!("--grpc-server-tls-key={at}/self.key"),
            format!("--grpc-server-tls-client-ca={at}/self.crt"),
            "--remote-write.client-server-name=127.0.0.1".to_owned(),
        ]);
        node.start();
    }
    cluster.nodes[0].wait_readiness_probe();
    let [plain, secure] = [0, 1].map(|at| format!("--node=https://{}", cluster.nodes[at].at.http));
    wait_for("a response", READY_LIMIT, || {
        run(&format!("whoami {secure} --http.config.file={at}/client.yml"))
    });
    for (node, remedy) in [(secure, "ca_file under tls_config"), (plain, "write http://")] {
        let error = run(&format!("login {node}")).unwrap_err();
        assert!(error.contains(remedy), "{error}");
    }
}
