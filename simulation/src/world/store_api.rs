//! A client of Thanos' StoreAPI over the simulated network, with a connection for each call.

use futures::TryStreamExt;
use proto::thanos::store_client::StoreClient;
use proto::thanos::{SeriesRequest, SeriesResponse};
use tonic::Status;
use tonic::transport::{Endpoint, Uri};

use super::net::connect;
use crate::host::THANOS_PORT;
use crate::trace::SharedTrace;

/// Calls `Store.Series` on a host, and returns all messages of the answer.
pub async fn series(
    host: &str,
    request: SeriesRequest,
    trace: SharedTrace,
) -> Result<Vec<SeriesResponse>, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{host}:{THANOS_PORT}"));
    let dial = tower::service_fn(move |uri: Uri| connect(uri, trace.clone()));
    let channel = endpoint.expect("a valid address").connect_with_connector_lazy(dial);
    StoreClient::new(channel).series(request).await?.into_inner().try_collect().await
}
