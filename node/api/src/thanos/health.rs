//! `grpc.health.v1`: says what `/-/ready` says.

use std::sync::Arc;
use std::time::Duration;

use env::readiness::Readiness;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// Time between two looks for a client that watches.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// All services are as healthy as the node, so the name in a request does not count.
#[derive(Clone)]
pub(super) struct NodeHealth(pub(super) Arc<Readiness>);

impl NodeHealth {
    fn now(&self) -> HealthCheckResponse {
        let is_ready = self.0.check().is_ok();
        let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
        HealthCheckResponse { status: status.into() }
    }

    /// `None` once the node stops: an open stream would delay that.
    async fn change_from(&self, last: Option<HealthCheckResponse>) -> Option<HealthCheckResponse> {
        while last == Some(self.now()) {
            if self.0.is_stopping() {
                return None;
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
        Some(self.now())
    }
}

#[tonic::async_trait]
impl Health for NodeHealth {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(Response::new(self.now()))
    }

    async fn watch(
        &self,
        _: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let changes = stream::unfold((self.clone(), None), |(health, last)| async move {
            let next = health.change_from(last).await?;
            Some((Ok(next), (health, Some(next))))
        });
        Ok(Response::new(changes.boxed()))
    }
}
