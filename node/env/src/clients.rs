//! How clients reach the HTTP ports: the users and certificates of `--http.config`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use client::tls::provider;
use config::read_bytes;
use parking_lot::{Mutex, RwLock};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme, SupportedProtocolVersion,
};
use tenants::certificate::{TenantField, alternative_names};
use tenants::users::Users;
use tenants::web_config::{ClientAuth, TlsFiles, TlsVersion, WebConfig};

use super::loaded::{first_end, short_hash};
use super::tls::algorithms;

const TENANT_FIELD: &str = "--receive.tenant-certificate-field";

/// Why the file cannot be used.
type Reason = String;

/// The users and certificates of the HTTP ports. They change with their files.
#[derive(Debug, Default)]
pub struct Clients {
    /// The file; empty for none.
    path: PathBuf,
    /// `--receive.tenant-certificate-field`.
    tenant_field: Option<TenantField>,
    /// Who may do what.
    pub users: Arc<Users>,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<ClientTls>>,
    /// The files as they were read last.
    seen: Mutex<Seen>,
}

/// Files as they were read.
#[derive(Debug, Default, PartialEq, Eq)]
struct Seen {
    /// Digest of all of them.
    digest: Vec<u8>,
    /// Short hash of the file with the users.
    hash: Option<String>,
}

/// What the files hold.
struct Loaded {
    config: WebConfig,
    keys: Option<Keys>,
    seen: Seen,
}

impl Clients {
    /// Reads the file; without one nobody has to log in, and the ports speak plain HTTP.
    pub fn open(path: &Path, tenant_field: Option<TenantField>) -> Result<Clients, Reason> {
        if path.as_os_str().is_empty() {
            return match tenant_field {
                None => Ok(Clients::default()),
                Some(_) => Err(format!("{TENANT_FIELD} needs --http.config")),
            };
        }
        let Loaded { config, keys, seen } = load(path, tenant_field)?;
        for key in &config.without_effect {
            tracing::warn!("{key} in --http.config={} changes nothing", path.display());
        }
        if config.users.is_empty() {
            tracing::warn!("--http.config={} names no users: nobody has to log in", path.display());
        }
        let versions = config.tls.as_ref().map(versions).unwrap_or_default();
        let tls = keys.map(|keys| Arc::new(ClientTls { keys: RwLock::new(keys), versions }));
        let users = Arc::new(Users::new(config.users));
        Ok(Clients { path: path.to_owned(), tenant_field, users, tls, seen: Mutex::new(seen) })
    }

    /// Reads the files again; whether they have changed. After an error the old users and
    /// certificates stay.
    pub fn reload(&self) -> Result<bool, Reason> {
        if self.path.as_os_str().is_empty() {
            return Ok(false);
        }
        let Loaded { config, keys, seen } = load(&self.path, self.tenant_field)?;
        if *self.seen.lock() == seen {
            return Ok(false);
        }
        let flag = format!("--http.config={}", self.path.display());
        if config.users.is_empty() != self.users.is_empty() {
            return Err(format!("{flag}: the first user and the last one need a restart"));
        }
        let versions = config.tls.as_ref().map(versions).unwrap_or_default();
        if self.tls.as_ref().is_some_and(|tls| tls.versions != versions) {
            return Err(format!("{flag}: other versions of TLS need a restart"));
        }
        match (&self.tls, keys) {
            (None, None) => {}
            // Open connections have shown certificates that nobody verified. They must not come to
            // name users.
            (Some(tls), Some(keys))
                if tls.keys.read().clients.is_none() && keys.clients.is_some() =>
            {
                return Err(format!("{flag}: leaving RequireAnyClientCert needs a restart"));
            }
            (Some(tls), Some(keys)) => *tls.keys.write() = keys,
            _ => return Err(format!("{flag}: TLS is turned on and off only by a restart")),
        }
        self.users.replace(config.users);
        *self.seen.lock() = seen;
        Ok(true)
    }

    /// Short hash of the file that counts; `None` without one.
    pub(super) fn hash(&self) -> Option<String> {
        self.seen.lock().hash.clone()
    }

    /// When the certificate of the HTTP ports ends, in seconds since 1970.
    pub(super) fn certificate_ends_at(&self) -> Option<i64> {
        first_end(&self.tls.as_ref()?.keys.read().own.cert)
    }
}

fn load(path: &Path, tenant_field: Option<TenantField>) -> Result<Loaded, Reason> {
    let flag = format!("--http.config={}", path.display());
    let mut context = Context::new(&SHA256);
    let mut read = |path: &Path| -> Result<Vec<u8>, Reason> {
        let bytes = read_bytes(path).map_err(|e| format!("{}: {e}", path.display()))?;
        context.update(&(bytes.len() as u64).to_le_bytes());
        context.update(&bytes);
        Ok(bytes)
    };
    let text = read(path).map_err(|error| format!("{flag}: {error}"))?;
    let text =
        String::from_utf8(text).map_err(|_| format!("{flag} is not UTF-8: save it as UTF-8"))?;
    let mut config = WebConfig::parse(path, &text).map_err(|error| format!("{flag}: {error}"))?;
    if tenant_field.is_some() && !config.tls.as_ref().is_some_and(TlsFiles::asks_clients) {
        return Err(format!(
            "{flag}: {TENANT_FIELD} needs client_auth_type in tls_server_config: set it to \
             VerifyClientCertIfGiven"
        ));
    }
    config.users.tenant_field = tenant_field;
    let keys = config.tls.as_ref().map(|files| Keys::read(files, &mut read)).transpose();
    let keys = keys.map_err(|error| format!("{flag}: {error}"))?;
    let issuers = &config.users.issuers;
    context.update(&issuers.files_digest);
    // Nodes must agree on the files of issuers too.
    let more = (!issuers.is_empty()).then(|| format!("{:?}", issuers.files_digest));
    let hash = Some(short_hash(&(text + &more.unwrap_or_default())));
    let digest = context.finish().as_ref().to_vec();
    Ok(Loaded { config, keys, seen: Seen { digest, hash } })
}

fn versions(files: &TlsFiles) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::Tls12, &TLS12), (TlsVersion::Tls13, &TLS13)];
    let spoken = all.into_iter().filter(|(version, _)| {
        files.min_version.is_none_or(|min| *version >= min)
            && files.max_version.is_none_or(|max| *version <= max)
    });
    spoken.map(|(_, version)| version).collect()
}

/// What a handshake needs.
#[derive(Debug)]
struct Keys {
    own: Arc<CertifiedKey>,
    /// Verifies certificates by the clients' CA; `None` takes any certificate.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    /// `client_allowed_sans`.
    allowed_names: Vec<String>,
}

/// Reads a file that the configuration names.
type Read<'a> = &'a mut dyn FnMut(&Path) -> Result<Vec<u8>, Reason>;

pub(super) const SUPPORTED_KEYS: &str =
    "supported keys are RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, and Ed25519";

impl Keys {
    fn read(files: &TlsFiles, read: Read<'_>) -> Result<Keys, Reason> {
        let cert = Pem::of("cert", &files.cert_file, &files.inline.cert, read)?;
        let key = Pem::of("key", &files.key_file, &files.inline.key, read)?;
        let key = PrivateKeyDer::from_pem_slice(&key.bytes)
            .map_err(|error| format!("{} has no private key: {error}", key.name))?;
        let own = CertifiedKey::from_der(cert.certificates()?, key, &provider())
            .map_err(|error| format!("{} and its key: {error}; {SUPPORTED_KEYS}", cert.name))?;
        let clients = if files.requires_any_certificate { None } else { Some(by_ca(files, read)?) };
        Ok(Keys { own: Arc::new(own), clients, allowed_names: files.allowed_names.clone() })
    }
}

fn by_ca(files: &TlsFiles, read: Read<'_>) -> Result<Arc<dyn ClientCertVerifier>, Reason> {
    if !files.asks_clients() {
        return Ok(Arc::new(NoClientAuth));
    }
    let path = files.client_ca_file.clone().unwrap_or_default();
    let ca = Pem::of("client_ca", &path, &files.inline.client_ca, read)?;
    let mut roots = RootCertStore::empty();
    for root in ca.certificates()? {
        roots.add(root).map_err(|error| format!("{}: {error}", ca.name))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    let verifier = match files.client_auth_type {
        ClientAuth::RequireAndVerifyClientCert => verifier,
        ClientAuth::NoClientCert | ClientAuth::VerifyClientCertIfGiven => {
            verifier.allow_unauthenticated()
        }
    };
    verifier.build().map_err(|error| format!("{}: {error}", ca.name))
}

/// Certificates or a key.
struct Pem {
    /// The path, or the key of the configuration; for messages.
    name: String,
    bytes: Vec<u8>,
}

impl Pem {
    fn of(key: &str, path: &Path, inline: &Option<String>, read: Read<'_>) -> Result<Pem, Reason> {
        Ok(match inline {
            Some(text) if path.as_os_str().is_empty() => {
                Pem { name: format!("`{key}`"), bytes: text.clone().into_bytes() }
            }
            _ => Pem { name: path.display().to_string(), bytes: read(path)? },
        })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Reason> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.bytes).collect();
        match all {
            Ok(all) if !all.is_empty() => Ok(all),
            Ok(_) => Err(format!("{} has no certificate", self.name)),
            Err(error) => Err(format!("{}: {error}", self.name)),
        }
    }
}

/// The certificates of a PEM file; at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Reason> {
    let name = path.display().to_string();
    let bytes = read_bytes(path).map_err(|error| format!("{name}: {error}"))?;
    Pem { name, bytes }.certificates()
}

/// TLS of the HTTP ports. Each handshake goes by the newest certificates.
#[derive(Debug)]
pub struct ClientTls {
    keys: RwLock<Keys>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl ClientTls {
    pub fn server(self: &Arc<ClientTls>) -> Result<ServerConfig, Reason> {
        let config = ServerConfig::builder_with_provider(provider());
        let config = config.with_protocol_versions(&self.versions).map_err(|e| e.to_string())?;
        let config = config.with_client_cert_verifier(self.clone());
        let mut config = config.with_cert_resolver(self.clone());
        // A resumed session would go by the certificates of its first handshake.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }
}

impl ResolvesServerCert for ClientTls {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.keys.read().own.clone())
    }
}

impl ClientCertVerifier for ClientTls {
    fn offer_client_auth(&self) -> bool {
        self.keys.read().clients.as_ref().is_none_or(|clients| clients.offer_client_auth())
    }

    fn client_auth_mandatory(&self) -> bool {
        let keys = self.keys.read();
        !keys.allowed_names.is_empty()
            || keys.clients.as_ref().is_none_or(|clients| clients.client_auth_mandatory())
    }

    /// Clients choose their certificate without a hint, as the CA may change.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let keys = self.keys.read();
        let verified = match &keys.clients {
            None => ClientCertVerified::assertion(),
            Some(clients) if clients.offer_client_auth() => {
                clients.verify_client_cert(end_entity, intermediates, now)?
            }
            // The CA was removed during the handshake.
            Some(_) => {
                return Err(Error::General("clients are not asked for certificates".to_owned()));
            }
        };
        if keys.allowed_names.is_empty() {
            return Ok(verified);
        }
        let names = alternative_names(end_entity).unwrap_or_default();
        let is_allowed = names.iter().any(|name| keys.allowed_names.contains(name));
        if is_allowed { Ok(verified) } else { Err(CertificateError::NotValidForName.into()) }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

#[cfg(test)]
mod tests;
