//! With an own PKI, the gRPC port answers only certificates of its CA that carry the nodes' name.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use proto::rpc::raft_client::RaftClient;
use proto::rpc::{Header, RaftMessage};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tests::tls::Ca;
use tests::{Cluster, ClusterPlan, Node};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use super::LOG_LIMIT;

/// The name in the certificates of all nodes.
pub const NAME: &str = "granary.example";
const CALL_LIMIT: Duration = Duration::from_secs(30);

/// Starts nodes that have certificates in place of a secret.
pub fn start(nodes: usize) -> (Cluster, Ca) {
    let mut cluster = ClusterPlan::of(nodes).make();
    let ca = Ca::create(cluster.folder());
    ca.sign(NAME).save(cluster.folder(), "node");
    let at = cluster.folder().display().to_string();
    for node in &mut cluster.nodes {
        node.flags.retain(|flag| !flag.starts_with("--cluster.secret-file"));
        node.flags.extend([
            format!("--grpc-server-tls-cert={at}/node.crt"),
            format!("--grpc-server-tls-key={at}/node.key"),
            format!("--grpc-server-tls-client-ca={at}/ca.crt"),
            format!("--remote-write.client-server-name={NAME}"),
        ]);
        node.start();
    }
    cluster.wait_ready();
    (cluster, ca)
}

/// A client that connects at its first call.
pub fn client_of(node: &Node, tls: &ClientConfig) -> RaftClient<Channel> {
    let mut tls = tls.clone();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tls = TlsConnector::from(Arc::new(tls));
    let address = node.at.grpc;
    let connector = tower::service_fn(move |_: Uri| {
        let tls = tls.clone();
        async move {
            let name = ServerName::try_from(NAME).expect("a valid name");
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            Ok::<_, io::Error>(TokioIo::new(tls.connect(name, socket).await?))
        }
    });
    let endpoint = Endpoint::from_static("http://node").timeout(CALL_LIMIT);
    RaftClient::new(endpoint.connect_with_connector_lazy(connector))
}

/// A call of the control plane. Its payload is the version, eight zeros and JSON.
pub fn message(header: &Header, said: &Value) -> RaftMessage {
    let mut payload: Vec<u8> = vec![1, 0, 0, 0, 0, 0, 0, 0, 0];
    payload.extend_from_slice(said.to_string().as_bytes());
    RaftMessage { header: Some(header.clone()), payload: payload.into() }
}

/// Asks a node who it is. This is the only call that needs no cluster id, so only TLS guards it.
pub async fn discover(node: &Node, tls: &ClientConfig) -> Result<Header, Status> {
    let header = Header { node_id: 1, incarnation: 1, ..Header::default() };
    let hello = json!({"Hello": {"me": {"id": 1, "address": "", "life": 1}}});
    let answer = client_of(node, tls).discover(message(&header, &hello)).await?;
    Ok(answer.into_inner().header.expect("an answer has a header"))
}

#[tokio::test]
async fn only_the_right_ca_and_name_get_an_answer() {
    let (mut cluster, ca) = start(1);
    let node = &mut cluster.nodes[0];
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    for (what, shown) in [
        ("no certificate", None),
        ("another name", Some(ca.sign("other.example"))),
        ("another CA", Some(Ca::create(elsewhere.path()).sign(NAME))),
        ("an expired certificate", Some(ca.sign_expired(NAME))),
    ] {
        let answer = discover(node, &ca.client(shown.as_ref())).await;
        assert!(answer.is_err(), "a caller with {what} got {answer:?}");
    }
    node.wait_log("is not trusted", LOG_LIMIT);

    let answer = discover(node, &ca.client(Some(&ca.sign(NAME)))).await.expect("an answer");
    assert_eq!(format!("{:016x}", answer.node_id), node.id());
}
