//! Thanos' StoreAPI: the gRPC services by which Thanos Query reads the whole cluster.
//!
//! [`gate`] lets a call in, [`call`] admits it as a query, and [`store`] and [`services`] answer.

mod call;
mod gate;
mod health;
mod series;
mod services;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use env::Incoming;
use env::readiness::Readiness;
use env::server::guard::Guard;
use proto::thanos::exemplars_server::ExemplarsServer;
use proto::thanos::info::info_server::InfoServer;
use proto::thanos::metadata_server::MetadataServer;
use proto::thanos::status_server::StatusServer;
use proto::thanos::store_server::StoreServer;
use read::Querier;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

use self::gate::Gate;
use self::health::NodeHealth;

/// A connection that is silent for so long gets a ping, and is closed if no answer comes in as
/// long again.
const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// A connection of this age is closed once its calls have ended, so no idle one stays. A client
/// that has more to ask connects again, and its certificate is verified again.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(120);
/// Most calls of a connection at the same time. Clients queue the others.
const CALLS_MAX: u32 = 128;

#[derive(Clone)]
pub struct StoreApi {
    pub querier: Arc<Querier>,
    /// The labels of `--thanos.label`.
    pub labels: BTreeMap<String, String>,
}

/// The running port. Dropping it closes the port.
pub struct ThanosServer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl ThanosServer {
    pub fn start(
        incoming: Incoming,
        api: StoreApi,
        guard: Arc<Guard>,
        readiness: Arc<Readiness>,
    ) -> ThanosServer {
        let metrics = api.querier.parts.metrics.clone();
        let routes = Routes::new(InfoServer::new(api.clone()))
            .add_service(StoreServer::new(api.clone()))
            .add_service(MetadataServer::new(api.clone()))
            .add_service(ExemplarsServer::new(api.clone()))
            .add_service(StatusServer::new(api))
            .add_service(HealthServer::new(NodeHealth(readiness)));
        let gate = Gate { guard, metrics, routes: routes.prepare() };
        let service = tower::service_fn(move |request| gate.clone().serve(request));
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(KEEP_ALIVE))
            .http2_keepalive_timeout(Some(KEEP_ALIVE))
            .max_connection_age(CONNECTION_AGE_MAX)
            .max_concurrent_streams(CALLS_MAX)
            .serve_with_incoming_shutdown(service, incoming, async move {
                // The signal is that the sender is dropped.
                let _ = stopped.await;
            });
        let task = tokio::spawn(async move {
            if let Err(error) = server.await {
                tracing::error!(%error, "--thanos.address is no longer served");
            }
        });
        ThanosServer { stop, task }
    }

    /// Answers the calls that have begun, however long that takes.
    pub async fn stop(self) {
        drop(self.stop);
        // A panic was logged when it happened.
        let _ = self.task.await;
    }
}
