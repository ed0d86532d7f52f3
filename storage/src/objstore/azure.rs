//! Thanos' configuration of Azure Blob Storage.

mod container;
mod service;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use object_store::ObjectStore;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};

use super::connector::Connector;
use super::http::{HttpOptions, is_url, parse_retries, retry};
use super::keys::Section;
use super::tls::Server;
use super::tokens::{Lasting, VALID_FOR};
use super::variables::Variables;
use super::{Bucket, Secret, invalid};
use crate::StorageError;
use container::Container;
use service::{Service, SharedService};

const CONNECTION: &str = "storage_connection_string";

/// The variables that Azure's own clients read. Workload identity sets some of them.
const LOGIN_VARIABLES: [&str; 4] =
    ["AZURE_TENANT_ID", "AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_FEDERATED_TOKEN_FILE"];
/// Those that say where to log in. They also hold for credentials in the file.
const ADDRESS_VARIABLES: [&str; 2] = ["AZURE_AUTHORITY_HOST", "IDENTITY_ENDPOINT"];

/// The keys beside `container`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct AzureOptions {
    account: String,
    /// Of the account, without a slash at its end.
    url: String,
    login: Login,
    pub(super) creates_container: bool,
    retries: Option<usize>,
    pub(super) http: HttpOptions,
}

#[derive(Clone, Debug, Default, PartialEq)]
enum Login {
    /// By the variables, or else as the machine.
    #[default]
    Environment,
    Key(Secret),
    SharedAccess(Secret),
    Application {
        tenant: String,
        client: String,
        secret: Secret,
    },
    ManagedIdentity(String),
}

impl AzureOptions {
    /// Also returns the name of the container.
    pub(super) fn parse(
        mut keys: Section<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<(String, AzureOptions), StorageError> {
        let container = keys.required("container")?;
        if !container.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '$')) {
            return Err(keys.fault("container", "has only small letters, digits and dashes"));
        }
        let mut options = AzureOptions {
            account: keys.line("storage_account")?,
            login: parse_login(&mut keys)?,
            creates_container: keys.flag_or("storage_create_container", true)?,
            retries: parse_retries(&mut keys)?,
            ..AzureOptions::default()
        };
        let endpoint = keys.line("endpoint")?;
        let connection = keys.text(CONNECTION)?;
        if connection.is_empty() {
            let suffix = if endpoint.is_empty() { "blob.core.windows.net" } else { &endpoint };
            options.url = format!("https://{}.{}", options.account, suffix.trim_end_matches('/'));
        } else if options.login == Login::Environment {
            options.connect(&connection).map_err(|fault| keys.fault(CONNECTION, fault))?;
        } else {
            return Err(keys.fault(CONNECTION, "has the credentials: remove the other ones"));
        }
        if options.account.is_empty() {
            return Err(keys.fault("storage_account", "is missing"));
        }
        if !options.account.chars().all(|c| c.is_ascii_alphanumeric()) {
            return Err(keys.fault("storage_account", "is the name alone: letters and digits"));
        }
        let has_account = endpoint.starts_with(&format!("{}.blob.", options.account));
        let is_wrong = has_account || endpoint.contains("://") || !is_url(&options.url);
        if connection.is_empty() && is_wrong {
            let fault = "is what follows the account in the host, such as blob.core.windows.net";
            return Err(keys.fault("endpoint", fault));
        }
        options.http = HttpOptions::parse(keys.section("http_config")?, &options.url, warnings)?;
        for key in ["reader_config", "pipeline_config", "msi_resource"] {
            keys.ignore(key, warnings);
        }
        keys.finish()?;
        Ok((container, options))
    }

    pub(super) fn has_login(&self) -> bool {
        self.login != Login::Environment
    }

    /// Takes account, address and credentials from a connection string.
    fn connect(&mut self, connection: &str) -> Result<(), &'static str> {
        let mut fields = BTreeMap::new();
        for field in connection.split(';').map(str::trim).filter(|field| !field.is_empty()) {
            let (name, value) = field.split_once('=').ok_or("is no list of Name=value;")?;
            fields.insert(name.to_ascii_lowercase(), value);
        }
        if let Some(account) = fields.get("accountname") {
            (*account).clone_into(&mut self.account);
        }
        self.url = match fields.get("blobendpoint") {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => format!(
                "{}://{}.blob.{}",
                fields.get("defaultendpointsprotocol").unwrap_or(&"https"),
                self.account,
                fields.get("endpointsuffix").unwrap_or(&"core.windows.net")
            ),
        };
        let is_http = ["http://", "https://"].iter().any(|scheme| self.url.starts_with(scheme));
        if !is_http || !is_url(&self.url) {
            return Err("names no valid address; see its BlobEndpoint");
        }
        self.login = match (fields.get("accountkey"), fields.get("sharedaccesssignature")) {
            (Some(key), _) => account_key(key).ok_or("has an AccountKey that is not base64")?,
            (None, Some(signature)) => Login::SharedAccess(Secret((*signature).to_owned())),
            (None, None) => return Err("has neither AccountKey nor SharedAccessSignature"),
        };
        Ok(())
    }

    pub(super) fn open(
        &self,
        container: &str,
        variables: &Variables,
    ) -> Result<Bucket, StorageError> {
        let name = format!("the Azure container {container:?} at {}", self.url);
        let url = self.url.parse().map_err(|_| invalid(format!("{name} has no address")))?;
        let container_url = format!("{}/{container}", self.url);
        let service = Arc::new(Service {
            link: self
                .http
                .link(Server { url: &self.url, skips_verify: self.http.skips_verify })?,
            account: self.account.clone(),
            container_url: self.creates_container.then(|| container_url.clone()),
            credentials: OnceLock::new(),
            has_folders: AtomicBool::new(false),
        });
        let builder = self
            .builder(variables)
            .with_account(&self.account)
            .with_container_name(container)
            .with_endpoint(self.url.clone())
            .with_http_connector(Connector::new(url, SharedService(service.clone())))
            .with_retry(retry(self.retries));
        let store = (builder.clone().build())
            .and_then(|it| {
                builder.with_credentials(Lasting::around(it.credentials(), VALID_FOR)).build()
            })
            .map_err(|error| invalid(format!("the credentials for {name}: {error}")))?;
        service.credentials.get_or_init(|| Arc::downgrade(store.credentials()));
        let url = container_url.parse().map_err(|_| invalid(format!("{name} has no address")))?;
        let retries = retry(self.retries).max_retries;
        let store: Arc<dyn ObjectStore> = Arc::new(Container { store, service, url, retries });
        let secret_key_name = "storage_account_key or the other credentials";
        Ok(Bucket { secret_key_name, ..Bucket::from_store(store, name) })
    }

    fn builder(&self, variables: &Variables) -> MicrosoftAzureBuilder {
        let mut builder = MicrosoftAzureBuilder::new();
        let logins = LOGIN_VARIABLES.into_iter().filter(|_| self.login == Login::Environment);
        for name in logins.chain(ADDRESS_VARIABLES) {
            let key = name.to_lowercase().parse().expect("object_store has keys of these names");
            if let Some(value) = variables.get(name) {
                // AKS ends this host with a slash, and object_store adds one.
                let is_host = name.ends_with("_HOST");
                let value = if is_host { value.trim_end_matches('/') } else { value };
                builder = builder.with_config(key, value);
            }
        }
        match &self.login {
            Login::Environment => builder,
            Login::Key(key) => builder.with_access_key(key.reveal()),
            Login::SharedAccess(sas) => builder.with_config(AzureConfigKey::SasKey, sas.reveal()),
            Login::Application { tenant, client, secret } => {
                builder.with_client_secret_authorization(client, secret.reveal(), tenant)
            }
            Login::ManagedIdentity(client) => builder.with_client_id(client),
        }
    }
}

fn parse_login(keys: &mut Section<'_>) -> Result<Login, StorageError> {
    let key = keys.text("storage_account_key")?;
    let identity = keys.line("user_assigned_id")?;
    let tenant = keys.line("az_tenant_id")?;
    let client = keys.line("client_id")?;
    let secret = keys.secret("client_secret")?;
    let given = [&tenant, &client, secret.reveal()].iter().filter(|t| !t.is_empty()).count();
    if given == 1 || given == 2 {
        return Err(keys.fault("client_id", "comes together with az_tenant_id and client_secret"));
    }
    if !identity.is_empty() && (!key.is_empty() || given > 0) {
        return Err(keys.fault("user_assigned_id", "names the login: remove the other credentials"));
    }
    if !key.is_empty() {
        account_key(&key).ok_or_else(|| keys.fault("storage_account_key", "is not base64"))
    } else if given > 0 {
        Ok(Login::Application { tenant, client, secret })
    } else if identity.is_empty() {
        Ok(Login::Environment)
    } else {
        Ok(Login::ManagedIdentity(identity))
    }
}

/// Go's decoder skips line breaks, so Thanos takes a key with them.
fn account_key(typed: &str) -> Option<Login> {
    let key: String = typed.split_whitespace().collect();
    BASE64_STANDARD.decode(&key).ok().map(|_| Login::Key(Secret(key)))
}
