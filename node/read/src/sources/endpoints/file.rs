//! Reads `--endpoint` and `--endpoint.sd-config-file`. The YAML is that of Thanos Query, with keys
//! for tenants and tokens.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::endpoints::{OWN_TENANTS, host_of, split};
use config::value::tenant;
use config::yaml::{self, given, is_on, or_default};
use config::{Config, read_file};
use env::StoreTls;
use proto::TenantName;
use proto::scope::TenantScope;
use rustls::ClientConfig;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tenants::identity::tenants_named;
use tenants::otlp_file::on_or_off;
use tokio::sync::watch;
use tonic::metadata::AsciiMetadataValue;

/// Which tenant owns a store's series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// No tenant is configured: the default tenant, unless the store has tenants of its own.
    Unnamed,
    One(TenantName),
    /// Each series names its tenant in the tenant label. Tenants outside the scope are not read.
    Labeled(TenantScope),
}

/// A configured entry, with the contents of its token and TLS files.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Spec {
    /// May have a prefix such as `dns+`.
    pub address: String,
    pub owner: Owner,
    /// Whether the operator says that all servers at the address have the same data.
    pub is_group: bool,
    pub server_name: Option<String>,
    pub authorization: Option<AsciiMetadataValue>,
    tls: Option<StoreTls>,
}

pub(super) struct EndpointEntry {
    pub spec: Spec,
    pub tls: Option<Arc<ClientConfig>>,
}

impl EndpointEntry {
    /// An entry without any settings for connections.
    pub(super) fn bare(address: &str, owner: Owner) -> EndpointEntry {
        let address = address.to_owned();
        let spec = Spec {
            address,
            owner,
            is_group: false,
            server_name: None,
            authorization: None,
            tls: None,
        };
        EndpointEntry { spec, tls: None }
    }
}

pub struct EndpointsFile {
    flags: Vec<String>,
    inline: String,
    path: PathBuf,
    current: watch::Sender<Vec<Arc<EndpointEntry>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct FileContent {
    #[serde(deserialize_with = "or_default")]
    default_client_config: ClientSpec,
    /// Required, so that a half-written file does not remove all endpoints.
    endpoints: Option<Vec<FileEntry>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct FileEntry {
    address: String,
    #[serde(deserialize_with = "present")]
    tenant: Option<String>,
    #[serde(deserialize_with = "present")]
    tenants: Option<Vec<String>>,
    #[serde(deserialize_with = "is_on")]
    group: bool,
    #[serde(deserialize_with = "or_default")]
    client_config: ClientSpec,
    /// Accepted and ignored: every endpoint is strict.
    #[serde(rename = "strict")]
    _strict: Option<IgnoredAny>,
    #[serde(rename = "service_config")]
    _service_config: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ClientSpec {
    #[serde(deserialize_with = "or_default")]
    tls_config: Tls,
    #[serde(deserialize_with = "given")]
    server_name: Option<String>,
    #[serde(deserialize_with = "given")]
    bearer_token: Option<String>,
    #[serde(deserialize_with = "given")]
    bearer_token_file: Option<PathBuf>,
    #[serde(rename = "compression")]
    _compression: Option<IgnoredAny>,
}

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tls {
    #[serde(deserialize_with = "on_or_off")]
    enabled: Option<bool>,
    #[serde(deserialize_with = "on_or_off")]
    insecure_skip_verify: Option<bool>,
    #[serde(deserialize_with = "given")]
    ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    cert_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    key_file: Option<PathBuf>,
    #[serde(deserialize_with = "given")]
    min_version: Option<String>,
}

/// A key without a value must not mean the default tenant.
fn present<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    or_default(from).map(Some)
}

impl EndpointsFile {
    /// Reads the configuration. Opens no connection.
    pub fn open(config: &Config) -> Result<EndpointsFile, String> {
        if !config.endpoints_config.is_empty() && config.endpoints_file != PathBuf::new() {
            return Err(
                "--endpoint.sd-config and --endpoint.sd-config-file exclude each other".to_owned()
            );
        }
        let file = EndpointsFile {
            flags: config.endpoints.clone(),
            inline: config.endpoints_config.clone(),
            path: config.endpoints_file.clone(),
            current: watch::Sender::default(),
        };
        file.reload()?;
        Ok(file)
    }

    pub(super) fn is_given(&self) -> bool {
        !self.flags.is_empty() || !self.inline.is_empty() || self.path != PathBuf::new()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Vec<Arc<EndpointEntry>>> {
        self.current.subscribe()
    }

    /// The settings that must be equal on all nodes, one endpoint per line, without secrets.
    pub fn text(&self) -> Option<String> {
        let entries = self.current.borrow();
        let lines = entries.iter().map(|it| format!("{}={}", it.spec.owner, it.spec.address));
        let mut lines = Vec::from_iter(lines);
        lines.sort();
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// Rereads the configuration, and returns whether it changed. An error keeps the old endpoints.
    pub fn reload(&self) -> Result<bool, String> {
        let (flag, text) = if self.path != PathBuf::new() {
            (format!("--endpoint.sd-config-file={}", self.path.display()), read_file(&self.path))
        } else if !self.inline.is_empty() {
            ("--endpoint.sd-config".to_owned(), Ok(self.inline.clone()))
        } else {
            ("--endpoint".to_owned(), Ok("endpoints: []".to_owned()))
        };
        let read = text.map_err(|error| error.to_string()).and_then(|text| self.replace(&text));
        read.map_err(|error| format!("{flag}: {error}"))
    }

    fn replace(&self, text: &str) -> Result<bool, String> {
        let specs = specs_of(text, &self.flags, self.path.parent().unwrap_or(Path::new("")))?;
        if specs.iter().eq(self.current.borrow().iter().map(|entry| &entry.spec)) {
            return Ok(false);
        }
        let entries = specs.into_iter().map(|spec| {
            let tls = spec.tls.as_ref().map(StoreTls::config).transpose();
            let tls = tls.map_err(|error| format!("{}: {error}", spec.address))?;
            Ok(Arc::new(EndpointEntry { spec, tls }))
        });
        self.current.send_replace(entries.collect::<Result<_, String>>()?);
        Ok(true)
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Owner::Unnamed => Ok(()),
            Owner::One(tenant) => write!(f, "{tenant}"),
            Owner::Labeled(TenantScope::All) => f.write_str(OWN_TENANTS),
            Owner::Labeled(scope) => {
                write!(f, "[{}]", Vec::from_iter(scope.named().map(TenantName::as_str)).join(", "))
            }
        }
    }
}

/// Paths are relative to `folder`.
pub(super) fn specs_of(text: &str, flags: &[String], folder: &Path) -> Result<Vec<Spec>, String> {
    let FileContent { default_client_config, endpoints } =
        yaml::document(text).map_err(|error| match yaml::document::<Vec<IgnoredAny>>(text) {
            Ok(_) => "it is a list, as in Thanos' --store.sd-files: write its targets as \
                      `endpoints: [{address: 'HOST:PORT'}]`"
                .to_owned(),
            Err(_) => error,
        })?;
    let mut entries = endpoints.ok_or("it lists no endpoints: write `endpoints: []` for none")?;
    entries.extend(flags.iter().map(|flag| {
        let (name, address) = split(flag);
        let tenant = name.map(str::to_owned);
        FileEntry { address: address.to_owned(), tenant, ..FileEntry::default() }
    }));
    let mut specs = Vec::new();
    for entry in entries {
        let spec = entry.spec(&default_client_config, folder);
        let spec = spec.map_err(|error| format!("endpoint {:?}: {error}", entry.address))?;
        if !specs.contains(&spec) {
            specs.push(spec);
        }
    }
    Ok(specs)
}

impl FileEntry {
    fn spec(&self, default: &ClientSpec, folder: &Path) -> Result<Spec, String> {
        // `dns+` finds the addresses of both families.
        let address = self.address.replacen("dnsdualstack+", "dns+", 1);
        let mut address = address.as_str();
        if self.group {
            // Any one server of a group has all data, so we need not resolve the name to all.
            address = address.trim_start_matches("dns:///").trim_start_matches("dns+");
        }
        host_of(address).map_err(|why| format!("address {why}"))?;
        let own = &self.client_config;
        // As in Thanos, an entry's TLS settings override the default server name, and setting
        // `enabled` overrides all TLS defaults.
        let has_own_tls = own.tls_config != Tls::default();
        let inherited = default.server_name.clone().filter(|_| !has_own_tls);
        let server_name = own.server_name.clone().or(inherited);
        let base =
            if own.tls_config.enabled.is_some() { &own.tls_config } else { &default.tls_config };
        if let Some(name) = &server_name {
            host_of(&format!("{name}:1")).map_err(|_| "server_name must be a host name")?;
        }
        let has_token = own.bearer_token.is_some() || own.bearer_token_file.is_some();
        Ok(Spec {
            address: address.to_owned(),
            owner: self.owner()?,
            is_group: self.group,
            server_name,
            authorization: if has_token { own } else { default }.authorization(folder)?,
            tls: own.tls_config.over(base, folder)?,
        })
    }

    fn owner(&self) -> Result<Owner, String> {
        match (self.tenant.as_deref(), &self.tenants) {
            (None, None) => Ok(Owner::Unnamed),
            (Some(OWN_TENANTS), None) => Ok(Owner::Labeled(TenantScope::All)),
            (Some(name), None) => {
                tenant(name).map(Owner::One).map_err(|why| format!("tenant {why}"))
            }
            (None, Some(names)) if names.is_empty() => Err("tenants is empty".to_owned()),
            (None, Some(names)) if names.iter().any(|it| it.contains('*') && it != OWN_TENANTS) => {
                Err("tenants accepts exact names, or \"*\" for all".to_owned())
            }
            (None, Some(names)) => tenants_named(names).map(Owner::Labeled),
            (Some(_), Some(_)) => Err("tenant and tenants exclude each other".to_owned()),
        }
    }
}

impl ClientSpec {
    fn authorization(&self, folder: &Path) -> Result<Option<AsciiMetadataValue>, String> {
        let token = match (&self.bearer_token, text_of(self.bearer_token_file.as_ref(), folder)?) {
            (Some(_), Some(_)) => {
                return Err("bearer_token and bearer_token_file exclude each other".to_owned());
            }
            (inline, read) => read.or_else(|| inline.clone()),
        };
        let Some(token) = token.as_deref().map(str::trim) else { return Ok(None) };
        let value = format!("Bearer {token}").parse::<AsciiMetadataValue>().ok();
        let mut value = value.filter(|_| !token.is_empty()).ok_or("the token is not one line")?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

impl Tls {
    fn is_enabled(&self) -> Option<bool> {
        let has_file = [&self.ca_file, &self.cert_file, &self.key_file].map(Option::is_some);
        let is_implied = has_file.contains(&true) || self.insecure_skip_verify.is_some();
        self.enabled.or(is_implied.then_some(true))
    }

    /// Each key that is missing comes from the default.
    fn over(&self, default: &Tls, folder: &Path) -> Result<Option<StoreTls>, String> {
        if self.is_enabled().or(default.is_enabled()) != Some(true) {
            return Ok(None);
        }
        let [ca, certificate, key] = [
            self.ca_file.as_ref().or(default.ca_file.as_ref()),
            self.cert_file.as_ref().or(default.cert_file.as_ref()),
            self.key_file.as_ref().or(default.key_file.as_ref()),
        ]
        .map(|path| text_of(path, folder));
        let skips_verification = self.insecure_skip_verify.or(default.insecure_skip_verify);
        Ok(Some(StoreTls {
            ca: ca?,
            certificate_and_key: match (certificate?, key?) {
                (None, None) => None,
                (Some(certificate), Some(key)) => Some([certificate, key]),
                _ => return Err("cert_file and key_file need each other".to_owned()),
            },
            skips_verification: skips_verification == Some(true),
            needs_tls13: match self.min_version.as_deref().or(default.min_version.as_deref()) {
                None | Some("1.0" | "1.1" | "1.2") => false,
                Some("1.3") => true,
                Some(_) => return Err("min_version is 1.2 or 1.3".to_owned()),
            },
        }))
    }
}

fn text_of(path: Option<&PathBuf>, folder: &Path) -> Result<Option<String>, String> {
    let Some(path) = path.map(|path| folder.join(path)) else { return Ok(None) };
    read_file(&path).map(Some).map_err(|error| format!("{}: {error}", path.display()))
}
