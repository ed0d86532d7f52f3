//! Thanos' configuration of Google Cloud Storage.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::ObjectStore;
use object_store::client::{HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::gcp::GoogleCloudStorageBuilder;
use serde_json::Value;

use super::connector::Connector;
use super::http::{HttpOptions, has_parameter, is_url, parse_retries, reason, retry, text_of};
use super::keys::Section;
use super::link::Link;
use super::tls::Server;
use super::tokens::{Lasting, VALID_FOR_AT_GOOGLE};
use super::variables::Variables;
use super::{Bucket, Secret, invalid, lists, read_named};
use crate::StorageError;

const URL: &str = "https://storage.googleapis.com";
const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// The keys beside `bucket`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct GcsOptions {
    /// JSON.
    service_account: Secret,
    retries: Option<usize>,
    http: HttpOptions,
}

impl GcsOptions {
    /// Also returns the name of the bucket.
    pub(super) fn parse(
        mut keys: Section<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<(String, GcsOptions), StorageError> {
        let bucket = keys.required("bucket")?;
        if !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
            let fault = "is the name of the bucket alone, without gs:// or a folder; see prefix";
            return Err(keys.fault("bucket", fault));
        }
        let service_account = keys.secret("service_account")?;
        if !service_account.reveal().is_empty() {
            let parsed = parse_credentials(service_account.reveal().as_bytes());
            let fault = match parsed.map(|key| key["type"] == "service_account") {
                Ok(true) => None,
                Ok(false) => Some(format!("is no key of a service account; see {FILE_VARIABLE}")),
                Err(fault) => Some(fault),
            };
            if let Some(fault) = fault {
                return Err(keys.fault("service_account", &fault));
            }
        }
        let retries = parse_retries(&mut keys)?;
        let http = HttpOptions::parse(keys.section("http_config")?, URL, warnings)?;
        for key in ["use_grpc", "grpc_conn_pool_size", "chunk_size_bytes"] {
            keys.ignore(key, warnings);
        }
        keys.finish()?;
        Ok((bucket, GcsOptions { service_account, retries, http }))
    }

    pub(super) fn has_key(&self, variables: &Variables) -> bool {
        !self.service_account.reveal().is_empty() || variables.get(FILE_VARIABLE).is_some()
    }

    pub(super) fn key_files(&self, variables: &Variables) -> Vec<String> {
        let of_key = variables.get(FILE_VARIABLE).map(str::to_owned);
        self.http.tls.paths().into_iter().chain(of_key).collect()
    }

    pub(super) fn open(&self, bucket: &str, variables: &Variables) -> Result<Bucket, StorageError> {
        // Batches need the JSON API, and all other requests use the XML API.
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(bucket)
            .with_disable_bulk_delete(true);
        let emulator = variables.get("STORAGE_EMULATOR_HOST");
        let key = self.service_account.reveal().trim_start_matches('\u{feff}');
        if !key.is_empty() {
            builder = builder.with_service_account_key(key);
        } else if let Some(path) = variables.get(FILE_VARIABLE) {
            let text = read_named(FILE_VARIABLE, path)?;
            let key = parse_credentials(&text)
                .map_err(|fault| invalid(format!("{FILE_VARIABLE}: {path} {fault}")))?;
            builder = if key["type"] == "service_account" {
                builder.with_service_account_key(key.to_string())
            } else {
                builder.with_application_credentials(path)
            };
        } else if emulator.is_some() {
            builder = builder.with_bearer_token("emulator");
        }
        let url = match emulator.map(|host| host.trim_end_matches('/')) {
            Some(host) if host.contains("://") => host.to_owned(),
            Some(host) => format!("http://{host}"),
            None => URL.to_owned(),
        };
        let parsed = url.parse().ok().filter(|_| is_url(&url));
        let parsed = parsed.ok_or_else(|| invalid("STORAGE_EMULATOR_HOST is no host".into()))?;
        let link = self.http.link(Server { url: &url, skips_verify: self.http.skips_verify })?;
        let name = format!("the GCS bucket {bucket:?} at {url}");
        let builder = builder
            .with_base_url(&url)
            .with_http_connector(Connector::new(parsed, Service(link)))
            .with_retry(retry(self.retries));
        let store = (builder.clone().build())
            .map(|store| Lasting::around(store.credentials(), VALID_FOR_AT_GOOGLE))
            .and_then(|credentials| builder.with_credentials(credentials).build())
            .map_err(|error| invalid(format!("the credentials for {name}: {error}")))?;
        let store: Arc<dyn ObjectStore> = Arc::new(store);
        Ok(Bucket { secret_key_name: "service_account", ..Bucket::from_store(store, name) })
    }
}

/// Checks the JSON of credentials first, since the errors of its reader may quote it.
fn parse_credentials(text: &[u8]) -> Result<Value, String> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let key: Value = serde_json::from_slice(text).map_err(|error| {
        let place = format!("line {}, column {}", error.line(), error.column());
        format!("must have the JSON of the key itself, not a path or base64 ({place} of it)")
    })?;
    let needed: &[&str] = match key["type"].as_str() {
        Some("service_account") => &["private_key", "private_key_id", "client_email"],
        Some("authorized_user") => &["client_id", "client_secret", "refresh_token"],
        _ => {
            return Err("has neither the type service_account nor authorized_user; workload \
                        identity federation (external_account) is not supported"
                .to_owned());
        }
    };
    match needed.iter().find(|field| !key[**field].is_string()) {
        Some(field) => Err(format!("lacks the field {field}")),
        None => Ok(key),
    }
}

#[derive(Debug)]
struct Service(Link);

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.send(&request).await?;
        let is_success = response.status().is_success();
        if is_success && !has_parameter(&request, "list-type") {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let text = text_of(body).await?;
        let text = if is_success { lists::without_odd_keys(&text) } else { reason(&text) };
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}
