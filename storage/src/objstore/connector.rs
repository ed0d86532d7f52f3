//! Stands between object_store and GCS or Azure.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use reqwest::Url;

use super::http::failure;

/// Sends the requests for a store to its service. Requests for tokens go to other hosts, for which
/// the store's certificates and time limits do not hold.
#[derive(Clone)]
pub(super) struct Connector {
    store: Url,
    service: Arc<dyn HttpService>,
    options: ClientOptions,
}

impl Connector {
    pub(super) fn new(store: Url, service: impl HttpService) -> Connector {
        Connector { store, service: Arc::new(service), options: ClientOptions::default() }
    }
}

/// The service may have credentials.
impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connector({})", self.store)
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Connector { options: options.clone(), ..self.clone() }))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let url = Url::parse(&request.uri().to_string()).map_err(failure)?;
        if url.origin() == self.store.origin() {
            return self.service.call(request).await;
        }
        // A token lasts about an hour, so a client of its own costs little.
        let client = ReqwestConnector::default().connect(&self.options).map_err(failure)?;
        client.execute(request).await
    }
}
