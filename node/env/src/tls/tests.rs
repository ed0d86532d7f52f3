//! Handshakes between nodes that do or do not belong together.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio::io::duplex;

use super::*;

const BUFFER_BYTES: usize = 16 << 10;

fn secret_file(folder: &TempDir, name: &str, secrets: &[&str]) -> PeerTrust {
    let path = folder.path().join(name);
    let lines: Vec<String> = secrets.iter().map(|secret| secret.repeat(16)).collect();
    std::fs::write(&path, lines.join("\n")).unwrap();
    PeerTrust::Secret(path)
}

/// Whether two nodes trust each other when the first one calls the second.
async fn trust(caller: &PeerTls, called: &PeerTls) -> bool {
    let (near, far) = duplex(BUFFER_BYTES);
    let (connector, name) = caller.connector();
    let connected = connector.connect(name, near);
    let acceptor = called.acceptor();
    let (connected, accepted) = tokio::join!(connected, acceptor.accept(far));
    connected.is_ok() && accepted.is_ok()
}

#[tokio::test]
async fn nodes_trust_each_other_by_any_of_their_secrets() {
    let folder = tempfile::tempdir().unwrap();
    // The secrets of the caller and of the called node.
    let table: [(&[&str], &[&str], bool); 5] = [
        (&["aa"], &["aa"], true),
        (&["aa"], &["bb"], false),
        (&["aa", "bb"], &["aa"], true),
        (&["aa", "bb"], &["bb", "aa"], true),
        // The caller shows `aa`, which the other one does not know yet.
        (&["aa", "bb"], &["bb"], false),
    ];
    for (ours, theirs, expected) in table {
        let caller = PeerTls::open(secret_file(&folder, "ours", ours)).unwrap();
        let called = PeerTls::open(secret_file(&folder, "theirs", theirs)).unwrap();
        assert_eq!(trust(&caller, &called).await, expected, "{ours:?} {theirs:?}");
    }
    let alone = PeerTls::open(PeerTrust::Nobody).unwrap();
    assert!(!trust(&alone, &PeerTls::open(PeerTrust::Nobody).unwrap()).await);
}

#[tokio::test]
async fn a_new_secret_is_taken_without_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let changed = PeerTls::open(secret_file(&folder, "changed", &["aa"])).unwrap();
    let other = PeerTls::open(secret_file(&folder, "other", &["bb"])).unwrap();
    assert!(!trust(&other, &changed).await);
    secret_file(&folder, "changed", &["bb"]);
    changed.reload().unwrap();
    assert!(trust(&other, &changed).await);
    secret_file(&folder, "changed", &[]);
    assert!(changed.reload().unwrap_err().contains("openssl rand"));
    assert!(trust(&other, &changed).await, "the old secret is used on");
}

#[tokio::test]
async fn a_secret_is_the_same_as_any_editor_saves_it() {
    let folder = tempfile::tempdir().unwrap();
    let plain = PeerTls::open(secret_file(&folder, "plain", &["aa"])).unwrap();
    let path = folder.path().join("marked");
    std::fs::write(&path, format!("\u{feff}{}\r\n\r\n", "aa".repeat(16))).unwrap();
    assert!(trust(&plain, &PeerTls::open(PeerTrust::Secret(path)).unwrap()).await);
    for (lines, part) in [(["aa", "xy"], "line 2 has other"), (["a", "aa"], "line 1 has 16 digits")]
    {
        let error = PeerTls::open(secret_file(&folder, "wrong", &lines)).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

/// A CA and the certificates that it signs.
struct Pki {
    folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Pki {
    fn new() -> Pki {
        let folder = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(folder.path().join("ca"), certificate.pem()).unwrap();
        Pki { folder, issuer: Issuer::new(params, key) }
    }

    /// A node whose certificate carries `own`, and that asks others for `name`.
    fn node(&self, own: &str, name: &str) -> PeerTls {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![own.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let path = |part: &str| -> PathBuf { self.folder.path().join(format!("{own}-{part}")) };
        std::fs::write(path("crt"), certificate.pem()).unwrap();
        std::fs::write(path("key"), key.serialize_pem()).unwrap();
        let pki = PeerPki {
            certificate: path("crt"),
            key: path("key"),
            client_ca: self.folder.path().join("ca"),
            name: name.to_owned(),
        };
        PeerTls::open(PeerTrust::Pki(pki)).unwrap()
    }
}

#[tokio::test]
async fn certificates_are_of_one_ca_and_carry_one_name() {
    let pki = Pki::new();
    let node = pki.node("node.example", "node.example");
    assert!(trust(&node, &pki.node("node.example", "node.example")).await);
    let client = pki.node("client.example", "node.example");
    assert!(!trust(&client, &node).await, "the CA also signs clients");
    assert!(!trust(&node, &client).await);
    let stranger = Pki::new().node("node.example", "node.example");
    assert!(!trust(&stranger, &node).await && !trust(&node, &stranger).await);
}

#[tokio::test]
async fn a_caller_without_a_key_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let node = PeerTls::open(secret_file(&folder, "node", &["aa"])).unwrap();
    let trusted = key_of(&"aa".repeat(16)).unwrap().cert.clone();
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(SameKey::new(trusted, algorithms())))
        .with_no_client_auth();
    let (near, far) = duplex(BUFFER_BYTES);
    let connector = TlsConnector::from(Arc::new(config));
    let connected = connector.connect(ServerName::try_from(NO_NAME).unwrap(), near);
    let acceptor = node.acceptor();
    let (_, accepted) = tokio::join!(connected, acceptor.accept(far));
    assert!(accepted.is_err());
}
