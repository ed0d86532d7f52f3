//! TLS between nodes. Both sides prove who they are, in every connection.
//!
//! With `--cluster.secret-file` a node derives its key from the secret, and trusts whoever has the
//! same key. It shows that key alone (RFC 7250), so there are no certificates to make or to renew.
//! With a PKI of one's own, nodes show certificates of one CA that carry one name.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use aws_lc_rs::hkdf;
use client::tls::Trust;
use client::tls::provider;
use config::{PeerPki, PeerTrust, read_bytes, read_file};
use parking_lot::{Mutex, RwLock};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::clients::certificates;
use super::loaded::{first_end, short_hash};
use super::trust::{SameKey, SameName};

/// Fewest characters of a secret: as many as 16 random bytes have in hexadecimal digits.
const SECRET_MIN: usize = 32;
/// Least time between two lines about refused callers.
const TELL_EVERY: Duration = Duration::from_secs(60);
/// What a key is derived for. Another number makes another key of the same secret.
const PURPOSE: &[u8] = b"granary node key 1";
/// How the DER form of an Ed25519 key begins (RFC 8410); its 32 bytes follow.
const ED25519_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
/// The name that keys are asked for. It is not looked at.
const NO_NAME: &str = "granary";

/// Why there is no TLS.
type Reason = String;

/// Both sides of a handshake.
struct Sides {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    /// The name that the other node has to have.
    name: ServerName<'static>,
    /// Short hash of the secrets.
    hash: Option<String>,
    /// When the own certificate ends, in seconds since 1970.
    ends_at: Option<i64>,
}

/// The TLS settings of a node. Clones share them.
#[derive(Clone)]
pub struct PeerTls {
    trust: Arc<PeerTrust>,
    sides: Arc<RwLock<Arc<Sides>>>,
    /// When a refused caller was last logged.
    told: Arc<Mutex<Option<Instant>>>,
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerTls").field("trust", &self.trust).finish_non_exhaustive()
    }
}

impl PeerTls {
    /// Reads the files. Without any, the node makes up a secret, so that nobody can call it.
    pub fn open(trust: PeerTrust) -> Result<PeerTls, Reason> {
        let sides = Arc::new(RwLock::new(Arc::new(read(&trust)?)));
        Ok(PeerTls { trust: Arc::new(trust), sides, told: Arc::default() })
    }

    /// Reads the files again. Connections from now on go by them; after an error by the old ones.
    pub fn reload(&self) -> Result<(), Reason> {
        if *self.trust != PeerTrust::Nobody {
            *self.sides.write() = Arc::new(read(&self.trust)?);
        }
        Ok(())
    }

    /// Logs that a caller is refused, once in a while: strangers must not fill the log.
    pub(crate) fn tell_refused(&self, caller: SocketAddr, error: &io::Error) {
        let mut told = self.told.lock();
        let is_new = told.is_none_or(|at| at.elapsed() >= TELL_EVERY);
        // Whoever only looks whether the port is open closes the connection.
        if is_new && error.kind() == io::ErrorKind::InvalidData {
            *told = Some(Instant::now());
            tracing::warn!(
                %caller, %error,
                "a caller of --grpc-address is not trusted; if it is Thanos Query, point it to \
                 --thanos.address. OTLP goes over HTTP to --remote-write.address"
            );
        }
    }

    /// Short hash of the secrets that count; `None` if there is no file with them.
    pub fn hash(&self) -> Option<String> {
        self.sides.read().hash.clone()
    }

    /// When this node's certificate ends, in seconds since 1970.
    pub fn certificate_ends_at(&self) -> Option<i64> {
        self.sides.read().ends_at
    }

    /// Takes the handshakes of other nodes.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.sides.read().server.clone())
    }

    /// Makes the handshake with another node, which has to show this name.
    pub(crate) fn connector(&self) -> (TlsConnector, ServerName<'static>) {
        let sides = self.sides.read().clone();
        (TlsConnector::from(sides.client.clone()), sides.name.clone())
    }
}

fn read(trust: &PeerTrust) -> Result<Sides, Reason> {
    match trust {
        PeerTrust::Nobody => by_secrets(&[hex(&rand::random::<[u8; 16]>())]),
        PeerTrust::Secret(path) => {
            let secrets = secrets(path)?;
            Ok(Sides { hash: Some(short_hash(&secrets.join("\n"))), ..by_secrets(&secrets)? })
        }
        PeerTrust::Pki(pki) => by_certificates(pki),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The secrets of a file, one a line. The first is shown, all are trusted.
fn secrets(path: &Path) -> Result<Vec<String>, Reason> {
    let flag = format!("--cluster.secret-file={}", path.display());
    let text = read_file(path).map_err(|error| format!("{flag}: {error}"))?;
    let remedy = format!(
        "it needs {SECRET_MIN} hexadecimal digits or more in each line: make them with \
         `openssl rand -hex 32`"
    );
    let mut secrets = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        // Words could be guessed, and a comment is no secret.
        if !line.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(format!("{flag}: line {number} has other characters; {remedy}"));
        }
        match line.len() {
            0 => {}
            SECRET_MIN.. => secrets.push(line.to_owned()),
            digits => return Err(format!("{flag}: line {number} has {digits} digits; {remedy}")),
        }
    }
    if secrets.is_empty() { Err(format!("{flag} is empty; {remedy}")) } else { Ok(secrets) }
}

/// The key that everyone with this secret has.
fn key_of(secret: &str) -> Result<Arc<CertifiedKey>, Reason> {
    let derived = hkdf::Salt::new(hkdf::HKDF_SHA256, b"granary").extract(secret.as_bytes());
    let mut der = [0; 48];
    der[..16].copy_from_slice(&ED25519_PREFIX);
    let filled = derived.expand(&[PURPOSE], hkdf::HKDF_SHA256).map(|okm| okm.fill(&mut der[16..]));
    filled.and_then(|filled| filled).map_err(|_| "no key can be derived from the secret")?;
    let key =
        rustls::crypto::aws_lc_rs::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(der.to_vec()));
    let key = key.map_err(|error| error.to_string())?;
    let public = key.public_key().ok_or("the key has no public part")?;
    let shown = CertificateDer::from(public.as_ref().to_vec());
    Ok(Arc::new(CertifiedKey::new(vec![shown], key)))
}

fn by_secrets(secrets: &[String]) -> Result<Sides, Reason> {
    let keys = secrets.iter().map(|secret| key_of(secret)).collect::<Result<Vec<_>, _>>()?;
    let shown = keys.first().ok_or("there is no secret")?;
    let trusted = keys.iter().flat_map(|key| key.cert.first().cloned()).collect();
    let verifier = Arc::new(SameKey::new(trusted, algorithms()));
    let server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(verifier.clone())
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(shown.clone())));
    let client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(shown.clone())));
    sides(client, server, NO_NAME)
}

pub(super) fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

fn by_certificates(pki: &PeerPki) -> Result<Sides, Reason> {
    let found = certificates(&pki.client_ca)
        .map_err(|error| format!("--grpc-server-tls-client-ca={error}"))?;
    let certificates = certificates(&pki.certificate)
        .map_err(|error| format!("--grpc-server-tls-cert={error}"))?;
    let key_flag = format!("--grpc-server-tls-key={}", pki.key.display());
    let key = read_bytes(&pki.key).map_err(|error| format!("{key_flag}: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(&key)
        .map_err(|error| format!("{key_flag} has no private key: {error}"))?;
    let mut roots = RootCertStore::empty();
    for root in found.iter().cloned() {
        roots.add(root).map_err(|error| format!("{}: {error}", pki.client_ca.display()))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
    let verifier = verifier.build().map_err(|error| error.to_string())?;
    let name = ServerName::try_from(pki.name.clone())
        .map_err(|error| format!("--remote-write.client-server-name={}: {error}", pki.name))?;
    let ends_at = first_end(&certificates);
    let server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(Arc::new(SameName::new(verifier, found.clone(), name)))
        .with_single_cert(certificates.clone(), key.clone_key())
        .map_err(|error| {
            let supported = super::clients::SUPPORTED_KEYS;
            format!("{key_flag} does not fit --grpc-server-tls-cert: {error}; {supported}")
        })?;
    let client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Trust::Only(found).verifier())
        .with_client_auth_cert(certificates, key)
        .map_err(|error| error.to_string())?;
    Ok(Sides { ends_at, ..sides(client, server, &pki.name)? })
}

/// Resumed sessions would outlive a secret, so there are none.
fn sides(mut client: ClientConfig, mut server: ServerConfig, name: &str) -> Result<Sides, Reason> {
    client.resumption = rustls::client::Resumption::disabled();
    server.send_tls13_tickets = 0;
    client.alpn_protocols = vec![b"h2".to_vec()];
    server.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::try_from(name.to_owned()).map_err(|error| error.to_string())?;
    let client = Arc::new(client);
    let server = Arc::new(server);
    Ok(Sides { client, server, name, hash: None, ends_at: None })
}

#[cfg(test)]
mod tests;
