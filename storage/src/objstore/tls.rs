//! `tls_config`: which certificates of the store are trusted, and which one the node shows.

use std::sync::Arc;

use reqwest::{ClientBuilder, Identity};
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

use super::keys::Section;
use super::{invalid, read_named};
use crate::StorageError;
use crate::tls::{Trust, provider};

const SECTION: &str = "config.http_config.tls_config";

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
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("AWS-LC supports them")
            .dangerous()
            .with_custom_certificate_verifier(verifier);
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

    fn verifier(&self) -> Result<Arc<dyn ServerCertVerifier>, StorageError> {
        let (trusted, _) = read_certificates("ca_file", &self.ca_file)?;
        if !trusted.iter().any(|it| webpki::anchor_from_trusted_cert(it).is_ok()) {
            return Err(fault("ca_file", format!("{} has no valid certificate", self.ca_file)));
        }
        Ok(Trust::Only(trusted).verifier_for(self.server_name.clone()))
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
