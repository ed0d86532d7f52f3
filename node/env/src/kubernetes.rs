//! The API server of the Kubernetes cluster that the node runs in.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use client::describe;
use client::kubernetes::{ApiServer, SERVICE_ACCOUNT};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use reqwest::Method;

/// Callers have shorter limits of their own.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// The body of a response, as it arrives.
pub type KubernetesBody = BoxStream<'static, Result<Bytes, String>>;

/// An API server. Paths have no leading slash, and any status but 2xx is an error.
#[async_trait]
pub trait Kubernetes: Send + Sync {
    /// Lists or watches objects.
    async fn get(&self, path: &str) -> Result<KubernetesBody, String>;
    /// Creates an object.
    async fn post(&self, path: &str, json: String) -> Result<(), String>;
}

/// Reads the pod's token for each request, because the kubelet rotates it.
pub(super) struct OwnCluster(());

impl OwnCluster {
    pub(super) fn open() -> Result<OwnCluster, String> {
        server().map(|_| OwnCluster(()))
    }
}

fn server() -> Result<ApiServer, String> {
    ApiServer::of_pod(Path::new(SERVICE_ACCOUNT))
}

#[async_trait]
impl Kubernetes for OwnCluster {
    async fn get(&self, path: &str) -> Result<KubernetesBody, String> {
        let response = server()?.send(Method::GET, path, String::new(), REQUEST_TIME_MAX).await?;
        Ok(response.bytes_stream().map_err(|error| describe(&error)).boxed())
    }

    async fn post(&self, path: &str, json: String) -> Result<(), String> {
        server()?.send(Method::POST, path, json, REQUEST_TIME_MAX).await.map(drop)
    }
}
