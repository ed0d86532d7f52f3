//! Files and flags as people have them.

use std::path::Path;
use std::process::Output;

use tests::ClusterPlan;
use tests::node::granary;
use tests::tls::Ca;

/// Listeners for a node that is expected not to start.
const FREE_PORTS: [&str; 3] = [
    "--http-address=127.0.0.1:0",
    "--grpc-address=127.0.0.1:0",
    "--remote-write.address=127.0.0.1:0",
];
const S3: &str = "bucket: b, endpoint: '127.0.0.1:1', insecure: true, access_key: a, secret_key: b";

/// Runs `granary` with the words of `line` in `folder`.
fn run(folder: &Path, line: &str) -> Output {
    let mut command = granary();
    command.current_dir(folder).args(line.split(' ')).args(FREE_PORTS);
    command.output().expect("granary runs")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn last_error(output: &Output) -> String {
    stderr(output).lines().last().unwrap_or_default().to_owned()
}

#[test]
fn config_check_and_print_end_with_the_error_of_a_start() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let folder = folder.path();
    let ca = Ca::create(folder);
    ca.sign("a.example").save(folder, "a");
    ca.sign("b.example").save(folder, "b");
    let pki = "--grpc-server-tls-cert=a.crt --grpc-server-tls-key=b.key \
               --remote-write.client-server-name=a.example --grpc-server-tls-client-ca=ca.crt";
    for (flags, text, part) in [
        ("--objstore.config-file=file", "not: [yaml", "--objstore.config"),
        ("--objstore.config-file=file", "{type: nonsense}", "--objstore.config"),
        ("--objstore.config-file=file", "{type: GCS, config: {bucket: gs://b}}", "without gs://"),
        ("--receive.limits-config-file=file", "write: {defualt: {}}", "defualt"),
        ("--receive.limits-config-file=missing", "", "No such file"),
        ("--http.config=file", "basic_auth_users: {a: plain}", "no bcrypt hash"),
        ("--http.config=file", "tls_server_config: {cert_file: a.crt, key_file: no.key}", "no.key"),
        ("--http.config=file", "tls_server_config: {cert_file: a.crt, key_file: b.key}", "a.crt"),
        ("--http.config=missing", "", "No such file"),
        ("--receive.tenant-certificate-field=commonName", "", "needs --http.config"),
        ("--cluster.secret-file=file", "abc", "line 1 has 3 digits"),
        ("--cluster.secret-file=missing", "", "No such file"),
        (pki, "", "b.key does not fit"),
    ] {
        std::fs::write(folder.join("file"), text).expect("it is writable");
        let checked = run(folder, &format!("config check {flags}"));
        let error = last_error(&checked);
        assert_eq!(checked.status.code(), Some(2), "{flags} with {text}");
        assert!(error.contains(part) && checked.stdout.is_empty(), "{flags}: {error}");
        let printed = run(folder, &format!("config print {flags}"));
        assert_eq!((printed.status.code(), last_error(&printed)), (Some(2), error.clone()));
        assert_eq!(last_error(&run(folder, &format!("node {flags}"))), error);
    }
}

#[test]
fn config_check_needs_no_bucket_creates_nothing_and_shows_warnings() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let folder = folder.path();
    std::fs::write(folder.join("web.yml"), "").expect("it is writable");
    for bucket in ["FILESYSTEM, config: {directory: bucket}", &format!("S3, config: {{{S3}}}")] {
        std::fs::write(folder.join("bucket.yml"), format!("{{type: {bucket}}}")).expect("writable");
        let line = "config check --objstore.config-file=bucket.yml --http.config=web.yml";
        let checked = run(folder, line);
        assert!(checked.status.success(), "{}", stderr(&checked));
        assert!(stderr(&checked).contains("names no users"), "{}", stderr(&checked));
        assert_eq!(std::fs::read_dir(folder).expect("it is there").count(), 2);
    }
}

#[test]
fn flags_of_thanos_work_or_name_what_replaces_them() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let line = "config print --no-query.distributed --tsdb.retention=0d";
    let printed = String::from_utf8(run(folder.path(), line).stdout).expect("text");
    assert!(printed.contains("query.distributed: \"false\"\n"), "{printed}");
    assert!(printed.contains("tsdb.retention: \"0\"\n"), "{printed}");
    let refused = run(folder.path(), "receive --store=a --receive.local-endpoint=b");
    assert_eq!(refused.status.code(), Some(2));
    for part in ["granary node", "use --endpoint", "use --cluster.advertise-address"] {
        assert!(stderr(&refused).contains(part), "{part}: {}", stderr(&refused));
    }
}

#[test]
fn bench_needs_no_ca_certificates_for_plain_http() {
    let mut cluster = ClusterPlan::of(1).make();
    let no_roots = tempfile::tempdir().expect("a temporary directory");
    let node = &mut cluster.nodes[0];
    node.start();
    node.wait_ready();
    let mut bench = granary();
    bench.args(["bench", "write", "--series=10", "--duration=1s"]);
    bench.arg(format!("--url=http://{}/api/v1/receive", node.at.write));
    bench.env("SSL_CERT_DIR", no_roots.path()).env("SSL_CERT_FILE", no_roots.path().join("none"));
    let output = bench.output().expect("granary runs");
    assert!(output.status.success(), "{}", stderr(&output));
}
