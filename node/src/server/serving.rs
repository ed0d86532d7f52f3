//! Serves the HTTP ports. An [`HttpApp`] describes routes, and an [`HttpListener`] runs them: on
//! worker threads in production, on a simulated network in the simulator.

use std::any::Any;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::body::MessageBody;
use actix_web::dev::{Extensions, ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::middleware::{Compress, Condition, from_fn};
use actix_web::rt::net::TcpStream;
use actix_web::{App, Error, HttpServer, web};
use futures::future::LocalBoxFuture;
use proto::Matcher;
use rustls::ServerConfig;

use super::guard::{ClientCertificate, Guard};
use super::{cors, counting};
use crate::error::NodeError;
use crate::metrics::Metrics;

/// Time limit for the head of a request. A later one gets a 408, on which Prometheus drops the
/// samples. So this must be longer than Prometheus' own timeout, 30 s by default, after which it
/// retries.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an idle connection stays open. If the server closes it first, a request may be on its
/// way. So this is longer than the 60 s of nginx and the 90 s of Go's clients.
const KEEP_ALIVE: Duration = Duration::from_secs(120);

/// Most connections of one worker.
const WORKER_CONNECTIONS_MAX: usize = 25_600;

/// Mounts routes and their data; called once for each worker.
pub type Configure = Arc<dyn Fn(&mut web::ServiceConfig) + Send + Sync>;

/// The routes of one HTTP port.
#[derive(Clone)]
pub struct HttpApp {
    guard: Arc<Guard>,
    configure: Configure,
    workers: Option<usize>,
    compress: bool,
    metrics: Arc<Metrics>,
    is_write_port: bool,
    origins: Option<Arc<Matcher>>,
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
            is_write_port: false,
            origins: None,
        }
    }

    /// Counts requests in these metrics.
    pub(crate) fn counted(self, metrics: Arc<Metrics>) -> HttpApp {
        counting::start_at_zero(&metrics);
        HttpApp { metrics, ..self }
    }

    /// Counts each POST as a write, and finishes requests whose client has left.
    pub(crate) fn for_writes(self) -> HttpApp {
        HttpApp { is_write_port: true, ..self }
    }

    /// Lets pages of these origins read the query API.
    pub(crate) fn shared_with(self, origins: Option<Matcher>) -> HttpApp {
        HttpApp { origins: origins.map(Arc::new), ..self }
    }

    /// Sets the number of workers.
    pub fn workers(self, workers: usize) -> HttpApp {
        HttpApp { workers: Some(workers), ..self }
    }

    /// Compresses responses for clients that accept it.
    pub fn compressed(self) -> HttpApp {
        HttpApp { compress: true, ..self }
    }

    /// The app as actix builds it.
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
        let is_write_port = self.is_write_port;
        // A request passes these from the last to the first.
        App::new()
            .wrap(Condition::new(self.compress, Compress::default()))
            .wrap(from_fn(move |request, next| guard.clone().admit(request, next)))
            .wrap(from_fn(move |request, next| cors::share(origins.clone(), request, next)))
            .wrap(from_fn(move |request, next| {
                counting::count(metrics.clone(), is_write_port, request, next)
            }))
            .configure(move |config| configure(config))
    }
}

/// A listener that runs one app at a time. The next one may start once `stop` of the last was
/// called.
pub trait HttpListener: Send + Sync {
    /// Its address, with the actual port.
    fn address(&self) -> SocketAddr;
    /// Starts an app.
    fn serve(&self, app: HttpApp) -> Result<Box<dyn HttpServing>, NodeError>;
}

/// A running app.
pub trait HttpServing: Send + Sync {
    /// Stops the app. If `graceful`, it first answers the requests that have begun, however long
    /// that takes.
    fn stop(&self, graceful: bool) -> LocalBoxFuture<'_, ()>;
}

/// A TCP port, served by actix' worker threads.
pub(crate) struct TcpHttp {
    listener: TcpListener,
    address: SocketAddr,
    connections_max: usize,
    tls: Option<ServerConfig>,
}

impl TcpHttp {
    /// Listens. Connections over the limit wait until others close.
    pub(crate) fn bind(
        address: SocketAddr,
        connections_max: usize,
        tls: Option<ServerConfig>,
    ) -> std::io::Result<TcpHttp> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        Ok(TcpHttp { listener, address, connections_max, tls })
    }

    fn start(&self, app: HttpApp) -> std::io::Result<Serving> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let workers = app.workers.unwrap_or(cores);
        let connections_max = (self.connections_max / workers).clamp(1, WORKER_CONNECTIONS_MAX);
        let is_write_port = app.is_write_port;
        let server = HttpServer::new(move || app.build())
            .disable_signals()
            // Else actix does not notice that the client of a query has left.
            .h1_allow_half_closed(is_write_port)
            .keep_alive(KEEP_ALIVE)
            // The caller of `stop` has the time limit; actix' own would end requests after 30 s.
            .shutdown_timeout(u64::MAX)
            .client_request_timeout(HEAD_TIMEOUT)
            .workers(workers)
            .max_connections(connections_max)
            // TLS handshakes at the same time: silent ones must not keep others out.
            .max_connection_rate(connections_max)
            .on_connect(note_certificate);
        let listener = self.listener.try_clone()?;
        let server = match &self.tls {
            None => server.listen(listener)?,
            Some(tls) => server.listen_rustls_0_23(listener, tls.clone())?,
        };
        let server = server.run();
        let handle = server.handle();
        tokio::spawn(server);
        Ok(Serving(handle))
    }
}

/// Notes the certificate that a client showed, for the guard.
fn note_certificate(connection: &dyn Any, data: &mut Extensions) {
    let Some(stream) = connection.downcast_ref::<TlsStream<TcpStream>>() else { return };
    let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    if let Some(certificate) = shown {
        data.insert(ClientCertificate(certificate.clone().into_owned()));
    }
}

impl HttpListener for TcpHttp {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn serve(&self, app: HttpApp) -> Result<Box<dyn HttpServing>, NodeError> {
        match self.start(app) {
            Ok(serving) => Ok(Box::new(serving)),
            Err(error) => Err(NodeError::Internal(format!("HTTP at {}: {error}", self.address))),
        }
    }
}

/// A running server of actix.
struct Serving(actix_web::dev::ServerHandle);

impl HttpServing for Serving {
    fn stop(&self, graceful: bool) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.0.stop(graceful))
    }
}
