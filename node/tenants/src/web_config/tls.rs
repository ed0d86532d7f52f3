//! The section `tls_server_config` of Prometheus' web configuration.

use std::path::{Path, PathBuf};

use config::yaml::{given, or_default};
use serde::Deserialize;
use serde::de::{IgnoredAny, IntoDeserializer, value};

/// Whether clients show certificates. The names are those of Go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ClientAuth {
    /// They are not asked.
    #[default]
    NoClientCert,
    /// Those that have one show it.
    VerifyClientCertIfGiven,
    /// All do.
    RequireAndVerifyClientCert,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// Certificates of the HTTP ports.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "TlsSection")]
pub struct TlsFiles {
    /// The certificate, with those that lead to its CA; empty if the file itself has them.
    pub cert_file: PathBuf,
    /// Its key; empty if the file itself has it.
    pub key_file: PathBuf,
    pub client_ca_file: Option<PathBuf>,
    /// Whether clients show certificates that are verified.
    pub client_auth_type: ClientAuth,
    pub min_version: Option<TlsVersion>,
    pub max_version: Option<TlsVersion>,
    pub inline: InlinePem,
    /// Clients must show a certificate, but any will do. It names no user and no tenant.
    pub requires_any_certificate: bool,
    /// If there are any, a client must show a certificate with one of these names.
    pub allowed_names: Vec<String>,
    pub(super) without_effect: Vec<&'static str>,
}

/// Certificates and key in the file itself. A path beats them, as in Prometheus.
#[derive(Clone, PartialEq, Eq)]
pub struct InlinePem {
    pub cert: Option<String>,
    pub key: Option<String>,
    pub client_ca: Option<String>,
}

impl std::fmt::Debug for InlinePem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InlinePem").finish_non_exhaustive()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TlsSection {
    #[serde(deserialize_with = "given")]
    cert_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    key_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    client_ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    cert: Option<String>,
    #[serde(deserialize_with = "given")]
    key: Option<String>,
    #[serde(deserialize_with = "given")]
    client_ca: Option<String>,
    #[serde(deserialize_with = "given")]
    client_auth_type: Option<String>,
    client_allowed_sans: Option<Vec<String>>,
    #[serde(deserialize_with = "given")]
    min_version: Option<String>,
    #[serde(deserialize_with = "given")]
    max_version: Option<String>,
    #[serde(deserialize_with = "or_default")]
    cipher_suites: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    curve_preferences: Vec<String>,
    prefer_server_cipher_suites: Option<IgnoredAny>,
}

impl TlsSection {
    /// Versions and ciphers alone turn no TLS on, as in Prometheus.
    pub(super) fn is_on(&self) -> bool {
        let files = [&self.cert_file, &self.key_file, &self.client_ca_file];
        let texts = [&self.cert, &self.key, &self.client_ca, &self.client_auth_type];
        files.iter().any(|file| file.is_some())
            || texts.iter().any(|text| text.is_some())
            || self.client_allowed_sans.as_ref().is_some_and(|names| !names.is_empty())
    }

    fn without_effect(&self) -> Vec<&'static str> {
        let min_version = self.min_version.as_deref();
        let client_auth = self.client_auth_type.as_deref();
        let keys = [
            ("cipher_suites", !self.cipher_suites.is_empty()),
            ("curve_preferences", !self.curve_preferences.is_empty()),
            ("prefer_server_cipher_suites", self.prefer_server_cipher_suites.is_some()),
            ("min_version below TLS12", matches!(min_version, Some("TLS10" | "TLS11"))),
            ("client_auth_type: RequestClientCert", client_auth == Some("RequestClientCert")),
        ];
        keys.into_iter().filter(|(_, is_given)| *is_given).map(|(key, _)| key).collect()
    }
}

impl TryFrom<TlsSection> for TlsFiles {
    type Error = String;

    fn try_from(section: TlsSection) -> Result<TlsFiles, String> {
        if section.cert_file.is_none() && section.cert.is_none() {
            return Err("tls_server_config needs cert_file or cert".to_owned());
        }
        if section.key_file.is_none() && section.key.is_none() {
            return Err("tls_server_config needs key_file or key".to_owned());
        }
        let mut without_effect = section.without_effect();
        let auth = section.client_auth_type.as_deref().unwrap_or("NoClientCert");
        let client_auth_type = client_auth(auth)?;
        let verifies = client_auth_type != ClientAuth::NoClientCert;
        let requires_any_certificate = matches!(auth, "RequireAnyClientCert" | "RequireClientCert");
        match (section.client_ca_file.is_some() || section.client_ca.is_some(), verifies) {
            (true, false) if auth != "NoClientCert" => without_effect.push("the CA of clients"),
            (true, false) | (false, true) => {
                return Err("client_auth_type and client_ca_file need each other".to_owned());
            }
            (true, true) | (false, false) => {}
        }
        let min_version = match section.min_version.as_deref() {
            None | Some("TLS10" | "TLS11") => None,
            Some(name) => Some(version("min_version", name)?),
        };
        let max_version = section.max_version.map(|name| version("max_version", &name));
        let max_version = max_version.transpose()?;
        if min_version > max_version && max_version.is_some() {
            return Err("min_version is above max_version".to_owned());
        }
        let asks = verifies || requires_any_certificate;
        Ok(TlsFiles {
            cert_file: section.cert_file.unwrap_or_default(),
            key_file: section.key_file.unwrap_or_default(),
            client_ca_file: section.client_ca_file,
            client_auth_type,
            min_version,
            max_version,
            inline: InlinePem {
                cert: section.cert,
                key: section.key,
                client_ca: section.client_ca,
            },
            requires_any_certificate,
            allowed_names: allowed_names(section.client_allowed_sans, asks)?,
            without_effect,
        })
    }
}

/// Which certificates are verified.
fn client_auth(name: &str) -> Result<ClientAuth, String> {
    match name {
        "NoClientCert" | "RequestClientCert" | "RequireAnyClientCert" | "RequireClientCert" => {
            Ok(ClientAuth::NoClientCert)
        }
        "VerifyClientCertIfGiven" => Ok(ClientAuth::VerifyClientCertIfGiven),
        "RequireAndVerifyClientCert" => Ok(ClientAuth::RequireAndVerifyClientCert),
        _ => Err(format!(
            "client_auth_type {name:?} is none of NoClientCert, RequestClientCert, \
             RequireAnyClientCert, VerifyClientCertIfGiven, RequireAndVerifyClientCert"
        )),
    }
}

fn version(key: &str, name: &str) -> Result<TlsVersion, String> {
    let version: Result<_, value::Error> = TlsVersion::deserialize(name.into_deserializer());
    version.map_err(|_| format!("{key} is {name:?}, but granary speaks only TLS12 and TLS13"))
}

fn allowed_names(names: Option<Vec<String>>, asks_clients: bool) -> Result<Vec<String>, String> {
    match names {
        // Prometheus lets nobody in then; it must not come to mean everybody.
        Some(names) if names.is_empty() && asks_clients => {
            Err("client_allowed_sans is empty: name the clients, or leave it out".to_owned())
        }
        Some(names) if !names.is_empty() && !asks_clients => {
            Err("client_allowed_sans needs client_auth_type: set it to RequireAndVerifyClientCert"
                .to_owned())
        }
        names => Ok(names.unwrap_or_default()),
    }
}

impl TlsFiles {
    /// Whether clients are asked for certificates that their CA has signed.
    pub fn asks_clients(&self) -> bool {
        self.client_auth_type != ClientAuth::NoClientCert
    }

    /// Lets relative paths begin at `folder`.
    pub(super) fn resolve(&mut self, folder: &Path) {
        let files = [&mut self.cert_file, &mut self.key_file].into_iter();
        for file in files.chain(&mut self.client_ca_file) {
            if !file.as_os_str().is_empty() {
                *file = folder.join(&*file);
            }
        }
    }
}
