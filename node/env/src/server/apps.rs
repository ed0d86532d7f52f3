//! Serves the HTTP ports. An [`HttpApp`] describes routes, and an [`HttpListener`] runs them: on
//! worker threads in production, on a simulated network in the simulator.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::http::ConnectionType;
use actix_web::http::header::HeaderName;
use actix_web::middleware::{Compress, Condition, Next, from_fn};
use actix_web::{App, Error, web};
use futures::future::LocalBoxFuture;
use proto::Matcher;

use super::guard::Guard;
use super::prefix::{self, Prefixes};
pub(crate) use super::tcp::TcpHttp;
use super::{cors, long_urls, mimir, request_metrics};
use crate::error::NodeError;
use crate::readiness::Readiness;
use telemetry::metrics::Metrics;

/// Time limit for the head of a request. A later one gets a 408, on which Prometheus drops the
/// samples. So this must be longer than Prometheus' own timeout, 30 s by default, after which it
/// retries.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Mounts routes and their data; called once for each worker.
pub(crate) type Configure = Arc<dyn Fn(&mut web::ServiceConfig) + Send + Sync>;

#[derive(Clone)]
pub struct HttpApp {
    guard: Arc<Guard>,
    configure: Configure,
    pub(super) workers: Option<usize>,
    compress: bool,
    metrics: Arc<Metrics>,
    /// Set on the port for writes.
    tenant_header: Option<Arc<str>>,
    /// The tenant header, if requests for Mimir are accepted.
    mimir: Option<HeaderName>,
    origins: Option<Arc<Matcher>>,
    prefixes: Arc<Prefixes>,
    readiness: Option<Arc<Readiness>>,
}

impl HttpApp {
    /// Routes with one worker for each core and without compression.
    pub fn new(
        guard: Arc<Guard>,
        configure: impl Fn(&mut web::ServiceConfig) + Send + Sync + 'static,
    ) -> HttpApp {
        HttpApp {
            guard,
            configure: Arc::new(configure),
            workers: None,
            compress: false,
            metrics: Arc::default(),
            tenant_header: None,
            mimir: None,
            origins: None,
            prefixes: Arc::default(),
            readiness: None,
        }
    }

    /// Counts requests in these metrics.
    pub fn counted(self, metrics: Arc<Metrics>) -> HttpApp {
        request_metrics::start_at_zero(&metrics);
        HttpApp { metrics, ..self }
    }

    /// Counts each POST as a write, and finishes requests whose client has left.
    pub fn for_writes(self, tenant_header: &str) -> HttpApp {
        HttpApp { tenant_header: Some(tenant_header.into()), ..self }
    }

    pub(super) fn is_write_port(&self) -> bool {
        self.tenant_header.is_some()
    }

    /// With a tenant header, also accepts the paths and headers of Mimir.
    pub fn like_mimir(self, tenant_header: Option<&str>) -> HttpApp {
        HttpApp { mimir: tenant_header.and_then(|name| name.parse().ok()), ..self }
    }

    /// Lets pages of these origins read the query API.
    pub fn shared_with(self, origins: Option<Matcher>) -> HttpApp {
        HttpApp { origins: origins.map(Arc::new), ..self }
    }

    /// Serves the routes below a path.
    pub fn below(self, prefixes: Prefixes) -> HttpApp {
        HttpApp { prefixes: Arc::new(prefixes), ..self }
    }

    /// Keeps connections open only while the node is ready. A load balancer moves none that is
    /// open, so its client would stay with a node that leaves.
    pub fn kept_alive_while(self, readiness: Arc<Readiness>) -> HttpApp {
        HttpApp { readiness: Some(readiness), ..self }
    }

    pub fn workers(self, workers: usize) -> HttpApp {
        HttpApp { workers: Some(workers), ..self }
    }

    /// Compresses responses for clients that accept it.
    pub fn compressed(self) -> HttpApp {
        HttpApp { compress: true, ..self }
    }

    pub fn build(
        &self,
    ) -> App<
        impl ServiceFactory<
            ServiceRequest,
            Config = (),
            Response = ServiceResponse<impl MessageBody + use<>>,
            Error = Error,
            InitError = (),
        > + use<>,
    > {
        let configure = self.configure.clone();
        let guard = self.guard.clone();
        let origins = self.origins.clone();
        let metrics = self.metrics.clone();
        let tenant_header = self.tenant_header.clone();
        let mimir = self.mimir.clone();
        let prefixes = self.prefixes.clone();
        let readiness = self.readiness.clone();
        // A request passes these from the last to the first.
        App::new()
            .wrap(Condition::new(self.compress, Compress::default()))
            .wrap(from_fn(move |request, next| guard.clone().admit(request, next)))
            .wrap(from_fn(move |request, next| cors::share(origins.clone(), request, next)))
            .wrap(from_fn(move |request, next| {
                request_metrics::count(metrics.clone(), tenant_header.clone(), request, next)
            }))
            .wrap(from_fn(move |request, next| mimir::translate(mimir.clone(), request, next)))
            .wrap(from_fn(move |request, next| prefix::strip(prefixes.clone(), request, next)))
            .wrap(from_fn(move |request: ServiceRequest, next| {
                long_urls::take(request.request());
                close_if_due(readiness.clone(), request, next)
            }))
            .configure(move |config| configure(config))
    }
}

/// When a sender opened its connection.
pub(super) struct Opened(tokio::time::Instant);

impl Opened {
    /// A load balancer chooses a node only for a new connection. Without this limit, a sender would
    /// stay in another zone for good once its own zone's node has restarted.
    const AGE_MAX: std::time::Duration = std::time::Duration::from_mins(5);

    pub(super) fn now() -> Opened {
        Opened(tokio::time::Instant::now())
    }
}

/// Has the client connect anew if this node is not ready, or the connection is old or has lost its
/// rewriting of URLs.
async fn close_if_due<B: MessageBody>(
    readiness: Option<Arc<Readiness>>,
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let is_old = request.conn_data::<Opened>().is_some_and(|it| it.0.elapsed() > Opened::AGE_MAX);
    // A proxy shares its connections among clients.
    let is_strict = long_urls::has_stopped(request.request());
    let mut response = next.call(request).await?;
    if is_old || is_strict || readiness.is_some_and(|readiness| readiness.check().is_err()) {
        response.response_mut().head_mut().set_connection_type(ConnectionType::Close);
    }
    Ok(response)
}

/// A listener that runs one app at a time. The next one may start once `stop` of the last was
/// called.
pub trait HttpListener: Send + Sync {
    fn address(&self) -> SocketAddr;
    /// Whether new connections have to wait, for lack of file descriptors.
    fn is_full(&self) -> bool;
    fn serve(&self, app: HttpApp) -> Result<Box<dyn HttpServing>, NodeError>;
}

pub trait HttpServing: Send + Sync {
    /// Stops the app. If `graceful`, it first answers the requests that have begun, however long
    /// that takes.
    fn stop(&self, graceful: bool) -> LocalBoxFuture<'_, ()>;
}
