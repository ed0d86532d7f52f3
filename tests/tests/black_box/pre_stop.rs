//! `granary pre-stop` against a mock of Kubernetes' API server that fails. `tests/kubernetes` has
//! the real one.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use tests::clock::wait_for;
use tests::node::granary;
use tests::tls::Ca;
use tests::workload::Workload;
use tests::{ClusterPlan, Node, http};

const THREE: (u16, &str) = (200, r#"{"spec":{"replicas":3}}"#);
const LIMIT: Duration = Duration::from_secs(30);

/// Writes the files of a service account, and gives these answers in turn. Returns the port.
#[allow(clippy::disallowed_methods, reason = "the mock stands outside of the product's seams")]
fn serve(folder: &Path, answers: Vec<(u16, &'static str)>) -> u16 {
    Ca::create(folder).sign("127.0.0.1").save(folder, "api");
    for file in ["token", "namespace"] {
        std::fs::write(folder.join(file), "test").expect("a temporary directory is writable");
    }
    let certificate = CertificateDer::from_pem_file(folder.join("api.crt")).expect("it was saved");
    let key = PrivateKeyDer::from_pem_file(folder.join("api.key")).expect("it was saved");
    let config = ServerConfig::builder_with_provider(tests::tls::provider());
    let config = config.with_safe_default_protocol_versions().expect("ring supports them");
    let config = config.with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![certificate], key).expect("the key fits"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("it listens").port();
    std::thread::spawn(move || {
        for (status, body) in answers {
            let connection = ServerConnection::new(config.clone()).expect("valid settings");
            let mut stream = StreamOwned::new(connection, listener.accept().expect("a caller").0);
            head_of(&mut stream);
            let length = body.len();
            let head = format!("content-length: {length}\r\nconnection: close");
            write!(stream, "HTTP/1.1 {status} -\r\n{head}\r\n\r\n{body}").expect("it waits");
        }
    });
    port
}

fn head_of(stream: impl std::io::Read) -> Vec<String> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect()
}

/// Whether the hook of the pod succeeds, and what it prints.
fn pre_stop(node: &Node, pod: &str, answers: Vec<(u16, &'static str)>) -> (bool, String) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut command = granary();
    command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1").env("POD_NAME", pod);
    command.env("KUBERNETES_SERVICE_PORT", serve(folder.path(), answers).to_string());
    command.args(["pre-stop", "--delay=0s", &format!("--node=http://{}", node.at.http)]);
    let output = command.arg("--service-account").arg(folder.path()).output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

fn closes_connections(node: &Node) -> bool {
    let mut stream = TcpStream::connect(node.at.write).expect("the node runs");
    write!(stream, "GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("it reads");
    head_of(stream).contains(&"connection: close".to_owned())
}

#[test]
fn only_a_pod_that_is_surely_scaled_away_drains() {
    let cluster = ClusterPlan::of(4).flag("--receive.replication-factor=2").start();
    let workload = Workload::start(vec![cluster.nodes[0].at.write], &["a"], 20);
    workload.wait_more(20);
    let last = &cluster.nodes[3];
    for (answer, is_success, part) in [
        ((200, r#"{"spec":{"replicas":4}}"#), true, "has 4 replicas"),
        ((200, r#"{"spec":{}}"#), true, "has 0 replicas"),
        ((404, "{}"), true, "no drain"),
        ((403, "{}"), false, "statefulsets/scale"),
    ] {
        let (succeeded, text) = pre_stop(last, "default-3", vec![answer]);
        assert!(succeeded == is_success && text.contains(part), "{answer:?}: {text}");
    }
    assert!(last.is_ready().is_ok() && !closes_connections(last));

    let (succeeded, text) = pre_stop(last, "default-3", vec![(503, ""), THREE]);
    assert!(succeeded && text.contains("is removed"), "{text}");
    assert!(closes_connections(last), "senders must find another node");
    assert!(pre_stop(last, "default-3", vec![THREE]).0, "it is drained already");
    wait_for("the drain to be counted", LIMIT, || {
        let page = http::get(cluster.nodes[0].at.http, "/metrics")?.body;
        if page.contains("granary_members_drained 1\n") { Ok(()) } else { Err(page) }
    });
    let history = workload.finish();
    assert_eq!(history.refused, Vec::<String>::new());
    wait_for("every acknowledged sample", LIMIT, || history.is_read_by(cluster.nodes[0].at.http));
}

#[test]
fn without_a_bucket_the_node_stays_a_member() {
    let mut cluster = ClusterPlan::of(3).flag("--receive.replication-factor=2").make();
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--objstore."));
        node.start();
    }
    cluster.wait_ready();
    let workload = Workload::start(vec![cluster.nodes[0].at.write], &["a"], 20);
    workload.wait_more(20);
    workload.finish();
    let (succeeded, text) = pre_stop(&cluster.nodes[2], "default-3", vec![THREE]);
    assert!(!succeeded && text.contains("no bucket") && text.contains("up again"), "{text}");
    cluster.nodes[2].wait_ready();
}
