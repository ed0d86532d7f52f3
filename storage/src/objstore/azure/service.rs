//! Sends requests to Azure, and creates the container if it is missing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use hyper::http::request::Builder;
use object_store::CredentialProvider;
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::{HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpService};
use reqwest::StatusCode;
use reqwest::header::CONTENT_LENGTH;

use crate::objstore::http::{failure, reason, text_of};
use crate::objstore::link::Link;
use crate::objstore::lists;

/// Weak, since the provider has the client that has this service.
type Credentials = Weak<dyn CredentialProvider<Credential = AzureCredential>>;

#[derive(Debug)]
pub(super) struct Service {
    pub(super) link: Link,
    pub(super) account: String,
    /// `None` if the container may not be created.
    pub(super) container_url: Option<String>,
    /// Known once the store is built.
    pub(super) credentials: OnceLock<Credentials>,
    /// Whether a list has shown that the account has a hierarchical namespace.
    pub(super) has_folders: AtomicBool,
}

#[derive(Debug)]
pub(super) struct SharedService(pub(super) Arc<Service>);

#[async_trait]
impl HttpService for SharedService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.0.call(request).await
    }
}

impl Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut response = self.link.send(&request).await?;
        if has_code(&response, "ContainerNotFound")
            && let Some(url) = &self.container_url
        {
            match self.create_container(url).await {
                Ok(()) => response = self.link.send(&request).await?,
                Err(error) => tracing::error!(%error, url, "the container cannot be created"),
            }
        }
        let is_success = response.status().is_success();
        let mut parameters = request.uri().query().unwrap_or_default().split('&');
        if is_success && !parameters.any(|parameter| parameter == "comp=list") {
            return Ok(response);
        }
        // Readers know an archived object by the status that S3 gives it.
        if has_code(&response, "BlobArchived") {
            *response.status_mut() = StatusCode::FORBIDDEN;
        }
        let (head, body) = response.into_parts();
        let text = text_of(body).await?;
        if is_success && text.contains("<ResourceType>directory</ResourceType>") {
            self.has_folders.store(true, Ordering::Relaxed);
        }
        let text = if is_success { lists::without_odd_blobs(&text) } else { reason(&text) };
        Ok(HttpResponse::from_parts(head, text.into()))
    }

    /// Sends a request without a body that object_store does not offer.
    pub(super) async fn send_signed(&self, head: Builder) -> Result<HttpResponse, HttpError> {
        let provider = self.credentials.get().and_then(Weak::upgrade);
        let provider = provider.ok_or_else(|| failure("the store is closed"))?;
        let credential = provider.get_credential().await.map_err(failure)?;
        let request = head.header(CONTENT_LENGTH, 0).body(HttpRequestBody::empty());
        let mut request = request.map_err(failure)?;
        let authorizer = AzureAuthorizer::new(&credential, &self.account);
        authorizer.try_authorize(&mut request).map_err(failure)?;
        self.link.send(&request).await
    }

    async fn create_container(&self, url: &str) -> Result<(), HttpError> {
        let head = hyper::Request::put(format!("{url}?restype=container"));
        let response = self.send_signed(head).await?;
        if response.status().is_success() {
            tracing::info!(url, "created the container");
        } else if !has_code(&response, "ContainerAlreadyExists") {
            return Err(failure(reason(&text_of(response.into_body()).await?)));
        }
        Ok(())
    }
}

pub(super) fn has_code(response: &HttpResponse, code: &str) -> bool {
    response.headers().get("x-ms-error-code").is_some_and(|found| found == code)
}
