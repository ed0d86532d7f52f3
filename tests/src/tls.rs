//! A CA for one test, and HTTP over TLS.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::http::{self, Request, Response};

/// The same cryptography as in the product.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Signs certificates.
pub struct Ca {
    certificate: rcgen::Certificate,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate with its key.
pub struct Signed {
    certificate: rcgen::Certificate,
    key: KeyPair,
}

impl Ca {
    /// Makes a CA and writes its certificate to `ca.crt` in `folder`.
    pub fn create(folder: &Path) -> Ca {
        let key = KeyPair::generate().expect("a key");
        let mut params = params_of("ca.example");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("a certificate");
        replace(&folder.join("ca.crt"), &certificate.pem());
        Ca { certificate, issuer: Issuer::new(params, key) }
    }

    /// A valid certificate for a host name or an IP address.
    pub fn sign(&self, name: &str) -> Signed {
        self.sign_params(&params_of(name))
    }

    /// A certificate that has expired.
    pub fn sign_expired(&self, name: &str) -> Signed {
        let mut params = params_of(name);
        params.not_after = date_time_ymd(2001, 1, 1);
        self.sign_params(&params)
    }

    fn sign_params(&self, params: &CertificateParams) -> Signed {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        Signed { certificate, key }
    }

    /// Settings of a client that trusts this CA, and shows a certificate or none.
    pub fn client(&self, shown: Option<&Signed>) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.der().clone()).expect("a valid CA");
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring has all versions")
            .with_root_certificates(roots);
        let Some(shown) = shown else { return builder.with_no_client_auth() };
        let key = PrivatePkcs8KeyDer::from(shown.key.serialize_der());
        builder.with_client_auth_cert(vec![shown.der()], key.into()).expect("the key fits")
    }
}

impl Signed {
    /// Writes `<stem>.crt` and `<stem>.key` in `folder`.
    pub fn save(&self, folder: &Path, stem: &str) {
        replace(&folder.join(format!("{stem}.crt")), &self.certificate.pem());
        replace(&folder.join(format!("{stem}.key")), &self.key.serialize_pem());
    }

    /// The certificate as a handshake shows it.
    pub fn der(&self) -> CertificateDer<'static> {
        self.certificate.der().clone()
    }
}

fn params_of(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).expect("a valid name");
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Writes a file in one step, so that a running node never reads half of it.
pub fn replace(path: &Path, text: &str) {
    let next = path.with_extension("next");
    std::fs::write(&next, text).expect("a temporary directory is writable");
    std::fs::rename(&next, path).expect("a temporary directory is writable");
}

/// Sends a request over a TLS connection of its own.
pub fn send(
    client: &ClientConfig,
    address: SocketAddr,
    request: &Request<'_>,
) -> Result<Response, String> {
    connect(client, address)
        .and_then(|stream| http::exchange(stream, address, request))
        .map_err(|error| format!("{address}{}: {error}", request.path))
}

/// The certificate that a server shows.
pub fn served(client: &ClientConfig, address: SocketAddr) -> CertificateDer<'static> {
    let mut stream = connect(client, address).expect("the port is open");
    stream.conn.complete_io(&mut stream.sock).expect("a handshake");
    stream.conn.peer_certificates().expect("a server shows a certificate")[0].clone()
}

fn connect(
    client: &ClientConfig,
    address: SocketAddr,
) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let name = ServerName::IpAddress(address.ip().into());
    let connection = ClientConnection::new(Arc::new(client.clone()), name);
    Ok(StreamOwned::new(connection.map_err(io::Error::other)?, http::connect(address)?))
}
