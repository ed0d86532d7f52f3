//! `tls_config`: which certificates of the store are trusted, and which one the node shows.

use std::sync::Arc;

use reqwest::{ClientBuilder, Identity};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::keys::Section;
use super::{invalid, read_named};
use crate::StorageError;

const SECTION: &str = "config.http_config.tls_config";

pub(super) fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

/// The store at the other end.
#[derive(Clone, Copy)]
pub(super) struct Server<'a> {
    pub(super) url: &'a str,
    /// Whether any certificate is accepted.
    pub(super) skips_verify: bool,
}

impl Server<'_> {
    fn is_plain(&self) -> bool {
        self.url.starts_with("http://")
    }

    fn host(&self) -> &str {
        let rest = self.url.split_once("://").map_or(self.url, |(_, rest)| rest);
        rest.split([':', '/']).next().unwrap_or_default()
    }
}

/// Paths; each may be empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TlsFiles {
    ca_file: String,
    cert_file: String,
    key_file: String,
    /// The name that the store's certificate must have instead of the endpoint's.
    server_name: Option<ServerName<'static>>,
}

impl TlsFiles {
    pub(super) fn paths(&self) -> Vec<String> {
        let all = [&self.ca_file, &self.cert_file, &self.key_file];
        all.into_iter().filter(|path| !path.is_empty()).cloned().collect()
    }

    pub(super) fn parse(
        mut keys: Section<'_>,
        server: Server<'_>,
    ) -> Result<TlsFiles, StorageError> {
        let mut files = TlsFiles {
            ca_file: keys.text("ca_file")?,
            cert_file: keys.text("cert_file")?,
            key_file: keys.text("key_file")?,
            server_name: None,
        };
        if files.cert_file.is_empty() != files.key_file.is_empty() {
            return Err(keys.fault("cert_file", "and key_file come together"));
        }
        let name = keys.text("server_name")?;
        if !name.is_empty() && name != server.host() && !server.is_plain() && !server.skips_verify {
            if files.ca_file.is_empty() {
                let fault = "needs ca_file, which may name the system's bundle of certificates";
                return Err(keys.fault("server_name", fault));
            }
            let name = ServerName::try_from(name);
            files.server_name = Some(name.map_err(|_| keys.fault("server_name", "is no host"))?);
        }
        keys.finish()?;
        Ok(files)
    }

    /// Reads the files.
    pub(super) fn client(&self, server: Server<'_>) -> Result<ClientBuilder, StorageError> {
        let client = ClientBuilder::new().https_only(!server.is_plain());
        let own = self.own_certificate()?;
        let verifier = (!self.ca_file.is_empty()).then(|| self.verifier()).transpose()?;
        let Some(verifier) = verifier.filter(|_| !server.skips_verify) else {
            let client = client.tls_danger_accept_invalid_certs(server.skips_verify);
            let Some(own) = own else { return Ok(client) };
            let identity =
                Identity::from_pem(&own.pem).map_err(|error| fault("key_file", error))?;
            return Ok(client.identity(identity));
        };
        let config = ClientConfig::builder_with_provider(provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = match own {
            Some(own) => config.with_client_auth_cert(own.chain, own.key),
            None => Ok(config.with_no_client_auth()),
        };
        Ok(client.tls_backend_preconfigured(config.map_err(|error| fault("key_file", error))?))
    }

    fn own_certificate(&self) -> Result<Option<OwnCertificate>, StorageError> {
        if self.cert_file.is_empty() {
            return Ok(None);
        }
        let (chain, chain_pem) = read_certificates("cert_file", &self.cert_file)?;
        let key_pem = read_pem("key_file", &self.key_file)?;
        let key = PrivateKeyDer::from_pem_slice(&key_pem)
            .map_err(|_| fault("key_file", format!("{} has no key in PEM", self.key_file)))?;
        rustls::sign::CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider())
            .map_err(|error| fault("key_file", format!("it does not fit cert_file: {error}")))?;
        Ok(Some(OwnCertificate { chain, key, pem: [chain_pem, key_pem].join(&b'\n') }))
    }

    fn verifier(&self) -> Result<OwnCa, StorageError> {
        let (trusted, _) = read_certificates("ca_file", &self.ca_file)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), provider().into());
        let chains = chains
            .build()
            .map_err(|_| fault("ca_file", format!("{} has no valid certificate", self.ca_file)))?;
        Ok(OwnCa { chains, trusted, server_name: self.server_name.clone() })
    }
}

struct OwnCertificate {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// Both, as reqwest takes them.
    pem: Vec<u8>,
}

fn fault(key: &str, fault: impl std::fmt::Display) -> StorageError {
    invalid(format!("{SECTION}.{key}: {fault}"))
}

fn read_pem(key: &str, path: &str) -> Result<Vec<u8>, StorageError> {
    // The message of a failed read would show the key.
    if path.contains("-----BEGIN") {
        return Err(fault(key, "it takes the path of a file, not its content"));
    }
    let pem = read_named(&format!("{SECTION}.{key}"), path)?;
    Ok(pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem).to_vec())
}

/// The certificates of a file, and its text.
fn read_certificates(
    key: &str,
    path: &str,
) -> Result<(Vec<CertificateDer<'static>>, Vec<u8>), StorageError> {
    let pem = read_pem(key, path)?;
    let found: Vec<_> = CertificateDer::pem_slice_iter(&pem).map_while(Result::ok).collect();
    if found.is_empty() {
        return Err(fault(key, format!("{path} has no certificate in PEM")));
    }
    Ok((found, pem))
}

/// Trusts only the certificates of `ca_file`.
#[derive(Debug)]
struct OwnCa {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    server_name: Option<ServerName<'static>>,
}

impl ServerCertVerifier for OwnCa {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name = self.server_name.as_ref().unwrap_or(host);
        match self.chains.verify_server_cert(shown, intermediates, name, ocsp, now) {
            // `openssl req -x509` makes one certificate that is both the CA and the server's. Go
            // accepts that. webpki does not, but it has checked the dates by then.
            Err(Error::InvalidCertificate(error))
                if lacks_only_chain(&error) && self.trusted.iter().any(|own| own == shown) =>
            {
                verify_server_name(&ParsedCertificate::try_from(shown)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, shown, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

fn lacks_only_chain(error: &CertificateError) -> bool {
    *error == CertificateError::UnknownIssuer || format!("{error:?}").contains("CaUsedAsEndEntity")
}
