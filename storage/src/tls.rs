//! Which servers a TLS client trusts, and which certificate it shows.

use std::error::Error;
use std::io;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, InconsistentKeys,
    RootCertStore, SignatureScheme, SupportedProtocolVersion,
};

type Certificates = Vec<CertificateDer<'static>>;

pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Gives libraries a provider. It does nothing if the process has one, and any will do.
pub fn install_provider() {
    Arc::unwrap_or_clone(provider()).install_default().ok();
}

/// The servers that a client accepts.
#[derive(Debug)]
pub enum Trust {
    /// Those that have one of these certificates, or a chain to one.
    Only(Certificates),
    /// The same, with the system's certificates too.
    SystemAnd(Certificates),
    Any,
}

impl Trust {
    /// `own` has the client's certificate and key in PEM.
    pub fn config(
        self,
        versions: &[&'static SupportedProtocolVersion],
        own: Option<&[String; 2]>,
    ) -> Result<ClientConfig, String> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(provider.clone());
        let builder = builder.with_protocol_versions(versions).map_err(|it| it.to_string())?;
        let builder = builder.dangerous().with_custom_certificate_verifier(self.verifier());
        let Some([chain, key]) = own else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok();
        let key = key.and_then(|key| provider.key_provider.load_private_key(key).ok());
        let key = key.ok_or("key_file needs an RSA, P-256, P-384 or Ed25519 key in PEM")?;
        let own = CertifiedKey::new(certificates("cert_file", chain)?, key);
        // Other errors are about certificates of version 1, which servers in Go accept.
        if own.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err("key_file is not the key of cert_file".to_owned());
        }
        Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))))
    }

    pub fn verifier(self) -> Arc<dyn ServerCertVerifier> {
        self.verifier_for(None)
    }

    /// With `name`, the certificate must have that name instead of the host's.
    pub(crate) fn verifier_for(
        self,
        name: Option<ServerName<'static>>,
    ) -> Arc<dyn ServerCertVerifier> {
        let algorithms = provider().signature_verification_algorithms;
        Arc::new(Verifier { trust: self, name, loaded: OnceLock::new(), algorithms })
    }

    fn load(&self) -> (Certificates, RootCertStore) {
        let all = match self {
            Trust::Only(own) => own.clone(),
            Trust::SystemAnd(own) => {
                [own.clone(), rustls_native_certs::load_native_certs().certs].concat()
            }
            Trust::Any => Vec::new(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(all.iter().cloned());
        (all, roots)
    }
}

pub fn certificates(key: &str, text: &str) -> Result<Certificates, String> {
    let all = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let all =
        all.ok().filter(|all| all.iter().any(|it| webpki::anchor_from_trusted_cert(it).is_ok()));
    all.ok_or(format!("{key} has no certificate in PEM"))
}

/// Accepts a certificate that has no valid chain, but is `trusted` itself, as Go and OpenSSL do.
/// `openssl req -x509` marks its certificate as a CA's, which webpki refuses.
pub fn accept_if_listed(
    error: rustls::Error,
    shown: &CertificateDer<'_>,
    trusted: &[CertificateDer<'static>],
) -> Result<(), rustls::Error> {
    use CertificateError::*;
    let rustls::Error::InvalidCertificate(fault) = &error else { return Err(error) };
    match fault {
        // webpki checks these first.
        BadEncoding | Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => {
            Err(error)
        }
        _ if trusted.iter().any(|it| it == shown) => Ok(()),
        Other(other) if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) => {
            Err(UnknownIssuer.into())
        }
        _ => Err(error),
    }
}

/// What to do if this is an error of TLS.
pub fn remedy(error: &(dyn Error + 'static)) -> Option<&'static str> {
    use AlertDescription::{BadCertificate, CertificateRequired, UnknownCA};
    use CertificateError::{BadSignature, UnknownIssuer};
    // The `source` of an I/O error skips the error that it wraps.
    if let Some(wrapper) = error.downcast_ref::<io::Error>() {
        return remedy(wrapper.get_ref()?);
    }
    match error.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            Some("to trust its CA, set ca_file under tls_config in the HTTP client configuration")
        }
        rustls::Error::AlertReceived(BadCertificate | CertificateRequired | UnknownCA) => {
            Some("check cert_file and key_file under tls_config in the HTTP client configuration")
        }
        rustls::Error::InvalidMessage(_) => Some("if the server does not use TLS, write http://"),
        _ => None,
    }
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    name: Option<ServerName<'static>>,
    /// At the first handshake, so that plain HTTP does not need the system's certificates.
    loaded: OnceLock<(Certificates, RootCertStore)>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if matches!(self.trust, Trust::Any) {
            return Ok(ServerCertVerified::assertion());
        }
        let (trusted, roots) = self.loaded.get_or_init(|| self.trust.load());
        let parsed = ParsedCertificate::try_from(shown)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, others, now, self.algorithms.all)
            .or_else(|error| accept_if_listed(error, shown, trusted))?;
        verify_server_name(&parsed, self.name.as_ref().unwrap_or(name))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.trust {
            Trust::Any => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls12_signature(message, shown, signed, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.trust {
            Trust::Any => Ok(HandshakeSignatureValid::assertion()),
            _ => verify_tls13_signature(message, shown, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    fn self_signed() -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2030, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_listed_certificate_needs_no_chain_but_its_name_and_dates() {
        let listed = self_signed();
        let verifier = Trust::Only(vec![listed.clone()]).verifier();
        for (shown, name, year, expected) in [
            (&listed, "a.example", 2025, "Ok"),
            (&listed, "b.example", 2025, "NotValidForName"),
            (&listed, "a.example", 2035, "Expired"),
            (&listed, "a.example", 2015, "NotValidYet"),
            (&self_signed(), "a.example", 2025, "UnknownIssuer"),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let found =
                verifier.verify_server_cert(shown, &[], &name.try_into().unwrap(), &[], now);
            assert!(format!("{found:?}").contains(expected), "{expected}: {found:?}");
        }
    }
}
