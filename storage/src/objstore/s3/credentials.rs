//! Where credentials come from: the bucket file, the environment, a profile, or a role.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::{ClientOptions, CredentialProvider, StaticCredentialProvider};

use super::{S3Config, is_url, read_file};
use crate::StorageError;
use crate::objstore::invalid;
use crate::objstore::keys::Section;
use crate::objstore::tokens::{Lasting, VALID_FOR};
use crate::objstore::variables::Variables;

impl Variables {
    pub(super) fn region(&self) -> Option<&str> {
        self.get("AWS_REGION").or(self.get("AWS_DEFAULT_REGION"))
    }

    /// A builder with all variables that object_store knows.
    pub(super) fn builder(&self) -> AmazonS3Builder {
        self.beginning_with("AWS_").fold(
            AmazonS3Builder::new(),
            |builder, (name, value)| match name.to_ascii_lowercase().parse() {
                Ok(key) => builder.with_config(key, value),
                Err(_) => builder,
            },
        )
    }

    pub(super) fn profile_files(&self) -> [Option<String>; 2] {
        [
            self.file("AWS_CONFIG_FILE", "config"),
            self.file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        ]
    }

    /// The path that a variable names, or else a file in `~/.aws`.
    fn file(&self, variable: &str, name: &str) -> Option<String> {
        let default = self.get("HOME").map(|home| format!("{home}/.aws/{name}"));
        self.get(variable).map(str::to_owned).or(default)
    }
}

#[derive(Default)]
pub(super) struct Profile(BTreeMap<String, String>);

impl Profile {
    /// Adds the settings of a section of an INI file. A file that cannot be read has none.
    fn read(&mut self, path: Option<String>, section: &str) {
        let bytes = path.and_then(|path| read_file(&path).ok()).unwrap_or_default();
        let mut is_inside = false;
        for line in String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').lines() {
            let line = line.split(" #").next().unwrap_or_default();
            let line = line.split(" ;").next().unwrap_or_default().trim();
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                is_inside = name.split_whitespace().eq(section.split_whitespace());
            } else if is_inside && let Some((key, value)) = line.split_once('=') {
                let value = value.trim().trim_matches(['"', '\'']);
                self.0.insert(key.trim().to_ascii_lowercase(), value.to_owned());
            }
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn region(&self) -> Option<&str> {
        self.get("region")
    }

    /// Going on to the next source would use another identity than the operator chose.
    fn check_supported(&self) -> Result<(), StorageError> {
        let keys = ["source_profile", "credential_source", "credential_process", "sso_account_id"];
        let Some(key) = keys.iter().find(|key| self.get(key).is_some()) else { return Ok(()) };
        Err(invalid(format!(
            "config.aws_sdk_auth: the AWS profile has {key}, which is not supported. Give the \
             node keys, a web identity, or the role of its pod or machine"
        )))
    }
}

/// The keys of the bucket file that steer the search.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Chain {
    /// `aws_sdk_auth`: `~/.aws/config` counts too, and a web identity beats the default profile.
    is_like_sdk: bool,
    sts_endpoint: String,
}

impl Chain {
    pub(super) fn parse(keys: &mut Section<'_>, s3: &S3Config) -> Result<Chain, StorageError> {
        let is_like_sdk = keys.flag("aws_sdk_auth")?;
        if is_like_sdk && !s3.access_key.is_empty() {
            return Err(keys.fault("aws_sdk_auth", "excludes access_key; leave one out"));
        }
        let sts_endpoint = keys.text("sts_endpoint")?;
        let is_valid = sts_endpoint.contains("://") && is_url(&sts_endpoint);
        if !sts_endpoint.is_empty() && !is_valid {
            return Err(keys.fault("sts_endpoint", "is no URL like https://sts.amazonaws.com"));
        }
        Ok(Chain { is_like_sdk, sts_endpoint })
    }

    /// The profile, unless an earlier source has credentials.
    pub(super) fn profile(
        &self,
        s3: &S3Config,
        variables: &Variables,
    ) -> Result<Profile, StorageError> {
        let mut profile = Profile::default();
        let chosen = variables.get("AWS_PROFILE");
        let has_identity = variables.get("AWS_WEB_IDENTITY_TOKEN_FILE").is_some();
        if keys_of(s3, variables, &profile)?.is_some()
            || self.is_like_sdk && has_identity && chosen.is_none()
        {
            return Ok(profile);
        }
        let name = chosen.unwrap_or("default");
        let [of_settings, of_credentials] = variables.profile_files();
        if self.is_like_sdk {
            let section =
                if name == "default" { name.to_owned() } else { format!("profile {name}") };
            profile.read(of_settings, &section);
        }
        profile.read(of_credentials, name);
        if self.is_like_sdk {
            profile.check_supported()?;
            if chosen.is_some() && profile.0.is_empty() {
                return Err(invalid(format!(
                    "AWS_PROFILE: no readable file has the profile {name}"
                )));
            }
        }
        Ok(profile)
    }

    /// A profile's role counts as keys.
    pub(super) fn has_keys(&self, s3: &S3Config, variables: &Variables) -> bool {
        self.profile(s3, variables).is_ok_and(|profile| {
            profile.get("role_arn").is_some()
                || keys_of(s3, variables, &profile).is_ok_and(|keys| keys.is_some())
        })
    }

    /// The first source that has credentials. A role is asked at the first request.
    pub(super) fn credentials(
        &self,
        s3: &S3Config,
        variables: &Variables,
        profile: &Profile,
        region: &str,
    ) -> Result<AwsCredentialProvider, StorageError> {
        if let Some(keys) = keys_of(s3, variables, profile)? {
            return Ok(Arc::new(StaticCredentialProvider::new(keys)));
        }
        let mut builder = variables.builder();
        if let Some(endpoint) = variables.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
        }
        if let Some((role, file)) =
            profile.get("role_arn").zip(profile.get("web_identity_token_file"))
        {
            builder = builder
                .with_config(AmazonS3ConfigKey::RoleArn, role)
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, file);
        }
        if let Some(endpoint) = sts_of_china(region)
            && builder.get_config_value(&AmazonS3ConfigKey::StsEndpoint).is_none()
        {
            builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint);
        }
        if !self.sts_endpoint.is_empty() {
            // Thanos asks this address for the role of the machine, too.
            builder = builder
                .with_config(AmazonS3ConfigKey::StsEndpoint, &self.sts_endpoint)
                .with_metadata_endpoint(self.sts_endpoint.trim_end_matches('/'))
                .with_http_connector(AnyScheme);
        }
        let client = ClientOptions::new().with_allow_invalid_certificates(s3.insecure_skip_verify);
        let store = builder
            .with_region(region)
            .with_bucket_name(&s3.bucket)
            .with_client_options(client)
            .with_retry(s3.retry())
            .build()
            .map_err(|error| StorageError::bucket("look for credentials", error))?;
        Ok(Arc::new(Role(Lasting::around(store.credentials(), VALID_FOR))))
    }
}

/// object_store knows only the domain of the other regions.
pub(super) fn sts_of_china(region: &str) -> Option<String> {
    region.starts_with("cn-").then(|| format!("https://sts.{region}.amazonaws.com.cn"))
}

fn keys_of(
    s3: &S3Config,
    variables: &Variables,
    profile: &Profile,
) -> Result<Option<AwsCredential>, StorageError> {
    let own_token = Some(s3.session_token.reveal()).filter(|token| !token.is_empty());
    let id = variables.get("AWS_ACCESS_KEY_ID").or(variables.get("AWS_ACCESS_KEY"));
    let secret = variables.get("AWS_SECRET_ACCESS_KEY").or(variables.get("AWS_SECRET_KEY"));
    let (source, id, secret, token) = if !s3.access_key.is_empty() {
        ("the file", Some(s3.access_key.as_str()), Some(s3.secret_key.reveal()), None)
    } else if id.is_some() || secret.is_some() {
        let token = variables.get("AWS_SESSION_TOKEN").or(variables.get("AWS_TOKEN"));
        ("the environment (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY)", id, secret, token)
    } else {
        let id = profile.get("aws_access_key_id");
        let secret = profile.get("aws_secret_access_key");
        ("the AWS profile", id, secret, profile.get("aws_session_token"))
    };
    let token = own_token.or(token);
    if [id, token].iter().flatten().any(|text| text.contains(char::is_control)) {
        return Err(invalid(format!("the credentials in {source} have a control character")));
    }
    match (id, secret) {
        (Some(id), Some(secret)) => {
            let token = token.map(str::to_owned);
            Ok(Some(AwsCredential { key_id: id.to_owned(), secret_key: secret.to_owned(), token }))
        }
        (None, None) => Ok(None),
        _ => Err(invalid(format!("{source} has only one of access key and secret key"))),
    }
}

/// object_store speaks only HTTPS with STS. An operator who wrote `http://` means it.
#[derive(Debug)]
struct AnyScheme;

impl HttpConnector for AnyScheme {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        ReqwestConnector::default().connect(&options.clone().with_allow_http(true))
    }
}

/// The last source. Its error says that the others had nothing.
#[derive(Debug)]
struct Role(AwsCredentialProvider);

#[derive(Debug, thiserror::Error)]
#[error(
    "the objstore configuration, the environment and the AWS profile have no keys, and asking for \
     a role failed"
)]
struct NoCredentials(#[source] object_store::Error);

#[async_trait]
impl CredentialProvider for Role {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.0.get_credential().await.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: Box::new(NoCredentials(error)),
        })
    }
}
