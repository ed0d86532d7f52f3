//! Thanos' configuration of S3.

mod credentials;
mod encryption;
mod metadata;
mod region;
mod transport;

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{ObjectStore, RetryConfig};

use super::http::{HttpOptions, is_url, parse_retries, retry};
use super::keys::Section;
use super::tls::Server;
use super::variables::Variables;
use super::{Secret, invalid, read_file, read_named};
use crate::StorageError;
use credentials::Chain;
use encryption::Encryption;
use metadata::UserMetadata;
use region::Region;
use transport::Transport;

/// AWS is withdrawing path style, and Alibaba refuses it.
const VIRTUAL_HOSTS: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".aliyuncs.com"];

/// The keys of Thanos' S3 configuration that say where the bucket is, and who asks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct S3Config {
    pub bucket: String,
    /// `host:port`, without a scheme.
    pub endpoint: String,
    /// Region. If it is empty, the endpoint, the environment or the store tells it.
    pub region: String,
    /// Key id. If it is empty, the credentials come from the environment.
    pub access_key: String,
    pub secret_key: Secret,
    pub session_token: Secret,
    /// Plain HTTP.
    pub insecure: bool,
    /// Whether any certificate is accepted.
    pub insecure_skip_verify: bool,
    /// Whether the bucket's name is a part of the host name, and not of the path.
    pub virtual_hosted: bool,
    pub max_retries: Option<usize>,
}

/// The other keys. They are no fields of [`S3Config`], which callers may build field by field.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct S3Options {
    chain: Chain,
    encryption: Encryption,
    http: HttpOptions,
    omits_md5: bool,
    lists_v1: bool,
    metadata: UserMetadata,
}

impl S3Config {
    pub(super) fn parse(
        mut keys: Section<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<(S3Config, S3Options), StorageError> {
        let mut config = S3Config {
            bucket: keys.required("bucket")?,
            endpoint: keys.required("endpoint")?,
            region: keys.line("region")?,
            access_key: keys.line("access_key")?,
            secret_key: keys.secret("secret_key")?,
            session_token: Secret(keys.line("session_token")?),
            insecure: keys.flag("insecure")?,
            max_retries: parse_retries(&mut keys)?,
            ..S3Config::default()
        };
        config.virtual_hosted = config.parse_lookup(&mut keys)?;
        let options = S3Options {
            chain: Chain::parse(&mut keys, &config)?,
            encryption: Encryption::parse(keys.section("sse_config")?, warnings)?,
            http: HttpOptions::parse(keys.section("http_config")?, &config.url(), warnings)?,
            metadata: UserMetadata::parse(&mut keys, warnings),
            omits_md5: !keys.flag_or("send_content_md5", true)?,
            lists_v1: match keys.text("list_objects_version")?.as_str() {
                "" | "v2" => false,
                "v1" => true,
                _ => return Err(keys.fault("list_objects_version", "is neither v1 nor v2")),
            },
        };
        config.insecure_skip_verify = options.http.skips_verify;
        if keys.flag("signature_version2")? {
            let fault = "is not supported: granary signs with version 4. Remove the key if the \
                         store accepts that version";
            return Err(keys.fault("signature_version2", fault));
        }
        let no_effect = ["part_size", "disable_multipart", "disable_dualstack", "trace"];
        no_effect.iter().for_each(|key| keys.ignore(key, warnings));
        keys.finish()?;
        config.check()?;
        Ok((config, options))
    }

    /// A certificate covers only one more label, so it does not fit a name with dots.
    fn parse_lookup(&self, keys: &mut Section<'_>) -> Result<bool, StorageError> {
        let fits_host = self.insecure || !self.bucket.contains('.');
        match keys.text("bucket_lookup_type")?.as_str() {
            "" | "auto" => {
                Ok(VIRTUAL_HOSTS.iter().any(|it| self.endpoint.ends_with(it)) && fits_host)
            }
            "path" => Ok(false),
            "virtual-hosted" => Ok(true),
            _ => Err(keys.fault("bucket_lookup_type", "is none of auto, path and virtual-hosted")),
        }
    }

    fn check(&self) -> Result<(), StorageError> {
        let message = if self.endpoint.contains("://") {
            "config.endpoint is host:port without a scheme; insecure: true selects plain HTTP"
        } else if !is_url(&self.url()) {
            "config.endpoint is no host:port"
        } else if self.bucket.contains("://") {
            "config.bucket is the name of the bucket alone, without s3://"
        } else if !is_url(&self.bucket_url()) {
            "config.bucket has a character that the name of a bucket cannot have"
        } else if self.access_key.is_empty() != self.secret_key.reveal().is_empty() {
            "config.access_key and config.secret_key come together"
        } else {
            return Ok(());
        };
        Err(invalid(message.to_owned()))
    }

    /// Kind, bucket and endpoint, for messages.
    pub(super) fn name(&self) -> String {
        format!("the S3 bucket {:?} at {}", self.bucket, self.url())
    }

    fn url(&self) -> String {
        let scheme = if self.insecure { "http" } else { "https" };
        format!("{scheme}://{}", self.endpoint)
    }

    /// The endpoint without its port.
    fn host(&self) -> &str {
        self.endpoint.split([':', '/']).next().unwrap_or_default()
    }

    fn bucket_url(&self) -> String {
        let url = self.url();
        let url = url.trim_end_matches('/');
        if self.virtual_hosted {
            url.replacen("://", &format!("://{}.", self.bucket), 1)
        } else {
            format!("{url}/{}", self.bucket)
        }
    }

    pub(super) fn open(
        &self,
        options: &S3Options,
        variables: &Variables,
    ) -> Result<Arc<dyn ObjectStore>, StorageError> {
        let server = Server { url: &self.url(), skips_verify: self.insecure_skip_verify };
        let link = options.http.link(server)?;
        let profile = options.chain.profile(self, variables)?;
        let region = Region::new(self, variables.region().or(profile.region()));
        let credentials = options.chain.credentials(self, variables, &profile, &region.name())?;
        let transport = Transport {
            link,
            credentials: credentials.clone(),
            region: Arc::new(region),
            bucket_url: self.bucket_url(),
            kms_context: options.encryption.kms_context(),
            sends_md5: !options.omits_md5,
            lists_v1: options.lists_v1,
            metadata: options.metadata.clone(),
        };
        let builder =
            if self.access_key.is_empty() { variables.builder() } else { AmazonS3Builder::new() };
        let endpoint = if self.virtual_hosted { self.bucket_url() } else { self.url() };
        let other = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
        if other.is_some_and(|other| other.trim_end_matches('/') != endpoint) {
            tracing::warn!(
                endpoint,
                "AWS_ENDPOINT_URL_S3 is ignored. Releases up to 0.6 stored the blocks there: if so, \
                 make it the endpoint of the objstore configuration"
            );
        }
        let store = options
            .encryption
            .add_to(builder)?
            .with_config(AmazonS3ConfigKey::S3Endpoint, endpoint)
            .with_region(transport.region.name())
            .with_bucket_name(&self.bucket)
            .with_virtual_hosted_style_request(self.virtual_hosted)
            .with_disable_bulk_delete(true)
            .with_credentials(credentials)
            .with_http_connector(transport)
            .with_retry(self.retry())
            .build()
            .map_err(|e| StorageError::bucket(format!("open {}", self.name()), e))?;
        Ok(Arc::new(store))
    }

    pub(super) fn key_files(&self, options: &S3Options, variables: &Variables) -> Vec<String> {
        let profiles = variables.profile_files().into_iter().flatten();
        let profiles = profiles.filter(|_| self.access_key.is_empty());
        options.http.tls.paths().into_iter().chain(profiles).collect()
    }

    pub(super) fn has_keys(&self, options: &S3Options, variables: &Variables) -> bool {
        options.chain.has_keys(self, variables)
    }

    fn retry(&self) -> RetryConfig {
        retry(self.max_retries)
    }
}

#[cfg(test)]
mod tests;
