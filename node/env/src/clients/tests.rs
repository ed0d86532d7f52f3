//! Handshakes with the HTTP ports, by what the web configuration asks of clients.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tempfile::NamedTempFile;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

const SERVER: &str = "granary.example";

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Ca {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ca(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn sign(&self, name: &str) -> (rcgen::Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.signed_by(&key, &self.0).unwrap(), key)
    }

    /// A file that has all certificates and the key in itself.
    fn web_config(&self, client_auth: &str) -> String {
        let (cert, key) = self.sign(SERVER);
        format!(
            "tls_server_config: {{cert: {:?}, key: {:?}, client_ca: {:?}, \
             client_auth_type: {client_auth}}}",
            cert.pem(),
            key.serialize_pem(),
            self.0.pem()
        )
    }

    /// Whether the ports take a client that shows this certificate.
    async fn admits(
        &self,
        clients: &Clients,
        shown: Option<(rcgen::Certificate, KeyPair)>,
    ) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider());
        let client = client.with_safe_default_protocol_versions().unwrap();
        let client = client.with_root_certificates(roots);
        let client = match shown {
            None => client.with_no_client_auth(),
            Some((cert, key)) => {
                let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
                client.with_client_auth_cert(vec![cert.der().clone()], key).unwrap()
            }
        };
        let server = clients.tls.as_ref().unwrap().server().unwrap();
        let (near, far) = tokio::io::duplex(16 << 10);
        let name = ServerName::try_from(SERVER).unwrap();
        let connected = TlsConnector::from(Arc::new(client)).connect(name, near);
        let accepted = TlsAcceptor::from(Arc::new(server)).accept(far);
        tokio::join!(connected, accepted).1.is_ok()
    }
}

#[tokio::test]
async fn clients_get_in_as_they_do_at_prometheus() {
    let ca = Ca::new();
    let stranger = Ca::new();
    let file = NamedTempFile::new().unwrap();
    // Without a certificate; with the allowed name; with another name; of another CA.
    for (client_auth, expected) in [
        ("RequestClientCert", [true, true, true, true]),
        ("RequireAnyClientCert", [false, true, true, true]),
        ("RequireClientCert, client_allowed_sans: [a.example]", [false, true, false, true]),
        ("VerifyClientCertIfGiven", [true, true, true, false]),
        ("VerifyClientCertIfGiven, client_allowed_sans: [a.example]", [false, true, false, false]),
        ("RequireAndVerifyClientCert", [false, true, true, false]),
        (
            "RequireAndVerifyClientCert, client_allowed_sans: [c.example, a.example]",
            [false, true, false, false],
        ),
    ] {
        std::fs::write(&file, ca.web_config(client_auth)).unwrap();
        let clients = Clients::open(file.path(), None).unwrap();
        let admitted = [
            ca.admits(&clients, None).await,
            ca.admits(&clients, Some(ca.sign("a.example"))).await,
            ca.admits(&clients, Some(ca.sign("b.example"))).await,
            ca.admits(&clients, Some(stranger.sign("a.example"))).await,
        ];
        assert_eq!(admitted, expected, "{client_auth}");
    }
}

#[test]
fn a_certificate_that_nobody_verified_never_names_a_tenant() {
    let ca = Ca::new();
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, ca.web_config("RequireAnyClientCert")).unwrap();
    let refused = Clients::open(file.path(), Some(TenantField::CommonName)).unwrap_err();
    assert!(refused.contains("VerifyClientCertIfGiven"), "{refused}");
    let clients = Clients::open(file.path(), None).unwrap();
    std::fs::write(&file, ca.web_config("RequireAndVerifyClientCert")).unwrap();
    assert!(clients.reload().unwrap_err().contains("needs a restart"));
}
