//! Stands between object_store and the store, for what object_store has no setting for.
//!
//! It changes requests, so it signs each one anew.

use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use object_store::{ClientOptions, HeaderValue};
use reqwest::header::AUTHORIZATION;
use reqwest::{Method, Url};

use super::metadata::UserMetadata;
use super::region::{self, Region};
use crate::objstore::http::{failure, has_parameter, reason, text_of};
use crate::objstore::link::{Link, bytes_of};
use crate::objstore::{lists, xml};

/// Most unfinished uploads of one object that are aborted at a time.
const ABORTS_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) link: Link,
    pub(super) credentials: AwsCredentialProvider,
    pub(super) region: Arc<Region>,
    pub(super) bucket_url: String,
    pub(super) kms_context: Option<HeaderValue>,
    /// A bucket with Object Lock refuses uploads without a checksum. Every store knows this one.
    pub(super) sends_md5: bool,
    pub(super) lists_v1: bool,
    pub(super) metadata: UserMetadata,
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_list = has_parameter(&request, "list-type");
        if is_list && self.lists_v1 {
            let url = lists::request_v1(request.uri().to_string().parse().map_err(failure)?);
            *request.uri_mut() = url.as_str().parse().map_err(failure)?;
        }
        if request.method() == Method::DELETE
            && let Some(folder) = request.uri().to_string().strip_suffix(lists::FOLDER_OBJECT)
        {
            *request.uri_mut() = folder.parse().map_err(failure)?;
        }
        self.metadata.add_to(&mut request);
        self.add_headers(&mut request).await?;
        if has_parameter(&request, "uploads")
            && let Err(error) = self.abort_earlier_uploads(&request).await
        {
            tracing::debug!(%error, "unfinished uploads stay in the bucket");
        }
        let response = self.send_to_right_region(&request).await?;
        let is_success = response.status().is_success();
        if is_success && !is_list {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let text = text_of(body).await?;
        let text = if is_success {
            let page = lists::with_token(text, self.lists_v1).ok_or_else(|| {
                failure("the store does not say how its list goes on; set list_objects_version: v1")
            })?;
            let url = request.uri().to_string().parse().map_err(failure)?;
            lists::without_odd_keys(&lists::with_folder_objects(page, &url))
        } else {
            reason(&text)
        };
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}

impl Transport {
    async fn add_headers(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        if self.sends_md5 && request.method() == Method::PUT {
            let md5 = BASE64_STANDARD.encode(Md5::digest(bytes_of(request).await?));
            request.headers_mut().insert("content-md5", md5.parse().map_err(failure)?);
        }
        if let Some(context) = &self.kms_context
            && request.headers().contains_key("x-amz-server-side-encryption")
        {
            request.headers_mut().insert("x-amz-server-side-encryption-context", context.clone());
        }
        Ok(())
    }

    async fn send_to_right_region(&self, request: &HttpRequest) -> Result<HttpResponse, HttpError> {
        let guess = self.region.name();
        let response = self.send(request.clone(), &guess).await?;
        if response.status().is_success() {
            self.region.confirm();
        }
        if self.region.is_fixed || ![301, 307, 400, 403].contains(&response.status().as_u16()) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let text = text_of(body).await?;
        let named = match region::of_refusal(&head.headers, &text) {
            None if !self.region.is_confirmed() => self.ask_region(request).await,
            named => named,
        };
        // Another request may have corrected it meanwhile.
        let right = named.unwrap_or_else(|| self.region.name());
        if right == guess {
            return Ok(HttpResponse::from_parts(head, text.into()));
        }
        self.region.correct(&right);
        self.send(request.clone(), &right).await
    }

    async fn ask_region(&self, cause: &HttpRequest) -> Option<String> {
        let request =
            beside(cause, Method::GET, &format!("{}/?location=", self.bucket_url)).ok()?;
        let (head, body) = self.send(request, region::DEFAULT).await.ok()?.into_parts();
        let text = text_of(body).await.ok()?;
        region::of_location(&text).or_else(|| region::of_refusal(&head.headers, &text))
    }

    /// A node that stopped during an upload left parts, which the store bills. Only one node
    /// uploads a block, so earlier uploads of the same object are such remains.
    async fn abort_earlier_uploads(&self, begin: &HttpRequest) -> Result<(), HttpError> {
        let url = begin.uri().to_string();
        let object = url.split('?').next().unwrap_or_default();
        let Some(key) = object.strip_prefix(&format!("{}/", self.bucket_url)) else {
            return Ok(());
        };
        let list = format!("{}/?prefix={}&uploads=", self.bucket_url, key.replace('/', "%2F"));
        let listed = self.send_to_right_region(&beside(begin, Method::GET, &list)?).await?;
        let text = text_of(listed.into_body()).await?;
        for id in xml::all(&text, "UploadId").into_iter().take(ABORTS_MAX) {
            let id = xml::unescape(id).unwrap_or_default();
            let url = Url::parse_with_params(object, [("uploadId", &id)]).map_err(failure)?;
            // Without an id, a store might delete the object.
            if !id.is_empty() {
                self.send_to_right_region(&beside(begin, Method::DELETE, url.as_str())?).await?;
            }
        }
        Ok(())
    }

    async fn send(
        &self,
        mut request: HttpRequest,
        region: &str,
    ) -> Result<HttpResponse, HttpError> {
        if let Some(url) = self.region.moved(&request.uri().to_string(), region) {
            *request.uri_mut() = url.parse().map_err(failure)?;
        }
        if request.headers().contains_key(AUTHORIZATION) {
            let credential = self.credentials.get_credential().await.map_err(failure)?;
            let hash = request.headers().get("x-amz-content-sha256");
            let digest = hash.and_then(|hash| from_hex(hash.to_str().ok()?));
            AwsAuthorizer::new(&credential, "s3", region)
                .with_sign_payload(hash.is_none() || digest.is_some())
                .try_authorize(&mut request, digest.as_deref())
                .map_err(failure)?;
        }
        self.link.send(&request).await
    }
}

/// A request without a body, which is signed if `cause` is.
fn beside(cause: &HttpRequest, method: Method, url: &str) -> Result<HttpRequest, HttpError> {
    let mut request = hyper::Request::builder().method(method).uri(url);
    if let Some(signature) = cause.headers().get(AUTHORIZATION) {
        request = request.header(AUTHORIZATION, signature);
    }
    request.body(HttpRequestBody::empty()).map_err(failure)
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let starts = (0..digits.len()).step_by(2);
    starts.map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}
